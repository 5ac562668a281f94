/** Decides which web pages can reach a process, by the headers `Origin` and `Host` that browsers send. */

import type { IncomingMessage } from "node:http";
import { isIP } from "node:net";
import type { ListenOptions } from "../../base/environment.ts";
import { shorten } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import { allowsNoSecret } from "../../security/admission.ts";
import { tlsOf } from "./exposure.ts";
import { headerOf } from "./requests.ts";

const MAX_QUOTED_LENGTH = 100;

/**
 * Decides whether a page can open a WebSocket, which browsers do not check themselves. Allows the listed origins, and a
 * page from the host to which it connects. Each page needs a token too.
 */
export function isAllowedOrigin(origin: string, request: IncomingMessage, options: ListenOptions): boolean {
  if (options.allowedOrigins.includes(origin)) return true;
  if (!/^https?:/.test(origin) || !URL.canParse(origin)) return false;
  const { hostname, port, protocol } = new URL(origin);
  const withPort = `${hostname}:${port || (protocol === "https:" ? 443 : 80)}`;
  // A page can't set these headers. Some proxies leave out the port, as nginx does in `$host`.
  const hosts = ["host", "x-forwarded-host"].map((name) => headerOf(request, name)?.split(",")[0]?.toLowerCase());
  return hosts.includes(hostname) || hosts.includes(withPort);
}

export function warnOfOrigin(origin: string, request: IncomingMessage): void {
  const [page, host] = [origin, headerOf(request, "host") ?? ""].map((text) => shorten(text, MAX_QUOTED_LENGTH));
  const remedy = "If that page is yours, add its origin to the option `allowedOrigins`";
  const other = ", or let your proxy pass the header Host on";
  warn("origin-rejected", `A page of the origin ${page} was rejected at the host ${host}. ${remedy}${other}.`);
}

/**
 * Returns why a request is rejected for the name in its header `Host`, with the remedy; null if it is not.
 *
 * This protects a process without a secret against DNS rebinding. In that attack, a web site points its own name at the
 * address of the process, so that the browser lets the site's scripts read the responses. Such a request has the name
 * of the site in its header `Host`.
 */
export function findHostDenial(request: IncomingMessage, options: ListenOptions): string | null {
  const { security, url, allowedOrigins } = options;
  const host = headerOf(request, "host");
  // Browsers always send the header, and with TLS they check the name themselves.
  if (!allowsNoSecret(security) || host === null || tlsOf(request.socket) !== "none") return null;
  const name = nameOf(`http://${host}`);
  if (name !== null) {
    // No web site controls these names (RFC 6761, section 6.3).
    if (isIP(name.replace(/^\[(.*)\]$/, "$1")) !== 0 || /(^|\.)localhost$/.test(name)) return null;
    if ([url ?? "", ...allowedOrigins].some((known) => nameOf(known) === name)) return null;
  }
  const problem = "this process does not accept the name in the header Host. Use its IP address";
  if (url === undefined) return problem;
  return `without a secret, ${problem} or the name in its URL, add http://NAME to \`allowedOrigins\`, or set CONCLAVE_SECRET`;
}

const nameOf = (url: string): string | null => (URL.canParse(url) ? new URL(url).hostname : null);
