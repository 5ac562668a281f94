/** Decides which web pages can open a WebSocket. Browsers send the origin of the page, and check nothing themselves. */

import type { IncomingMessage } from "node:http";
import { shorten } from "../../errors.ts";
import type { ListenOptions } from "../environment.ts";
import { warn } from "../process/warning.ts";
import { headerOf } from "./requests.ts";

const MAX_QUOTED_LENGTH = 100;

/** Allows the listed origins, and a page from the host to which it connects. Each page needs a token too. */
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
  const remedy = "If that page is yours, add its origin to `allowedOrigins`, an option of join";
  const other = ", or let your proxy pass the header Host on";
  warn("origin-rejected", `A page of the origin ${page} was rejected at the host ${host}. ${remedy}${other}.`);
}
