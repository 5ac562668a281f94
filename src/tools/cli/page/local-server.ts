/** Serves the live page to browsers on this host. */

import { standardRandom } from "../../../base/async/clock.ts";
import type { HandlerResponse, HttpHandler } from "../../../base/environment.ts";
import { getPage } from "../../../live-page/page.ts";
import { network } from "../../../os/network/network.ts";
import { readSecrets } from "../../../security/secret-variables.ts";

const HOST = "127.0.0.1";
/** The page has no WebSockets. */
const NO_SOCKETS = { allowedOrigins: [], maxConnections: 0, maxMessageBytes: 0 };

export interface LocalServer {
  /** The address of the page. */
  readonly url: string;
  close(): Promise<void>;
}

/**
 * Serves the page. If this process has a secret, the address of the page contains a random password. Otherwise other
 * users of this host could use the secret through the page.
 * @param port 0 for a free port
 * @param handlers the paths that the live page requests, with their handlers
 * @param hasStoredSecret whether the process has a secret from a data directory or a database
 */
export async function servePage(
  port: number,
  handlers: Readonly<Record<string, Omit<HttpHandler, "right">>>,
  hasStoredSecret = false,
): Promise<LocalServer> {
  const start = readSecrets().length === 0 && !hasStoredSecret ? "" : `/${standardRandom.id()}`;
  const local = Object.entries({ "/ui": { respond: getDocument }, ...handlers }).map(([path, handler]) => [
    start + path,
    onlyLocal(handler),
  ]);
  // Without the option `security`, the listener accepts only connections from this host, and checks the header `Host`.
  const options = { host: HOST, port, ...NO_SOCKETS, handlers: Object.fromEntries(local) };
  const listener = await network.listen(options, (socket) => socket.terminate());
  return { url: `http://${HOST}:${listener.port}${start}/ui`, close: listener.close };
}

async function getDocument(): Promise<HandlerResponse> {
  const body = await getPage();
  return { headers: getUiHeaders(body), body };
}

/**
 * Returns the headers of the live page. They repeat the content security policy of the document, and also forbid other
 * pages to embed it, which only a header can do.
 */
export function getUiHeaders(html: string) {
  const policy = /"content-security-policy" content="([^"]+)"/.exec(html)?.[1] ?? "default-src 'none'";
  return {
    "content-type": "text/html; charset=utf-8",
    "content-security-policy": `${policy}; frame-ancestors 'none'`,
    // The URL of the page can contain a secret, which must not be sent as the referrer.
    "referrer-policy": "strict-origin",
  };
}

export const json = (value: object): HandlerResponse => ({
  headers: { "content-type": "application/json" },
  body: JSON.stringify(value),
});

/**
 * Without these headers, another web site in the same browser could load a response as a script, and learn its values.
 */
const ONLY_THIS_SITE = { "cross-origin-resource-policy": "same-origin", "x-content-type-options": "nosniff" };

const onlyLocal = ({ respond, ...handler }: Omit<HttpHandler, "right">): HttpHandler => ({
  ...handler,
  right: "none",
  respond: async (request) => {
    const content = await respond(request);
    return { ...content, headers: { ...content.headers, ...ONLY_THIS_SITE } };
  },
});
