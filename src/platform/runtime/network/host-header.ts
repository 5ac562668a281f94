/**
 * Protects a process without a secret against DNS rebinding. In that attack, a web site points its own name at the
 * address of the process, so that the browser lets the site's scripts read the responses. Such a request has the name
 * of the site in its header `Host`.
 */

import type { IncomingMessage } from "node:http";
import { isIP } from "node:net";
import { allowsNoSecret } from "../../security/admission.ts";
import type { ListenOptions } from "../environment.ts";
import { tlsOf } from "./exposure.ts";
import { headerOf } from "./requests.ts";

/** Returns why a request is rejected for the name in its header `Host`, with the remedy; null if it is not. */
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
