/** Routes HTTP requests by path to the pages of a node or directory. */

import type { IncomingMessage, ServerResponse } from "node:http";
import { ownFields } from "../../security/own-fields.ts";
import type { PageHandler } from "./pages.ts";
import { admitRequest } from "./requests.ts";

export class Router {
  readonly #webSocketPath: string;
  readonly #pages: ReadonlyMap<string, PageHandler>;

  /** @param pages by path. `/a` matches this path only, `/a/*` matches it and everything below */
  constructor(webSocketPath: string, pages: Readonly<Record<string, PageHandler>>) {
    this.#webSocketPath = withoutSlash(webSocketPath);
    this.#pages = new Map(Object.entries(pages).map(([path, page]) => [withoutSlash(path), page]));
  }

  /** True if the request is for a page, or for the path of the WebSocket. */
  hasRoute(request: IncomingMessage): boolean {
    const path = pathOf(request);
    return path === this.#webSocketPath || find(this.#pages, path) !== null;
  }

  /** Answers a request without an upgrade. An error of a page is answered with 500, and has no other effect. */
  async answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (!admitRequest(request)) return;
    const path = pathOf(request);
    const page = find(this.#pages, path);
    if (page === null && path === this.#webSocketPath)
      send(response, 426, "This path accepts WebSockets only.\n", { upgrade: "websocket" });
    else if (page === null) send(response, 404, "Not found.\n");
    else {
      try {
        const { status = 200, headers, body } = ownFields(await page(request));
        send(response, status, body, headers);
      } catch {
        send(response, 500, "This page has failed.\n");
      }
    }
  }
}

/** Closes the connection after the response, because a connection can send only one request. */
function send(
  response: ServerResponse,
  status: number,
  body: string | Uint8Array,
  headers: Readonly<Record<string, string>> = {},
): void {
  if (response.headersSent) return; // The program has answered first, for example at its own timeout.
  response.writeHead(status, { "content-type": "text/plain", ...headers, connection: "close" });
  response.end(body); // Without the body, if the method is HEAD.
}

/** Returns the exact match, or the longest match that ends with a star. */
function find(routes: ReadonlyMap<string, PageHandler>, path: string): PageHandler | null {
  const exact = routes.get(path);
  if (exact !== undefined) return exact;
  const matches = [...routes.keys()].filter(
    (pattern) => pattern.endsWith("/*") && `${path}/`.startsWith(pattern.slice(0, -1)),
  );
  const longest = matches.sort((a, b) => b.length - a.length)[0];
  return longest === undefined ? null : (routes.get(longest) ?? null);
}

export const pathOf = ({ url = "/" }: IncomingMessage): string => withoutSlash(url.replace(/[?#].*$/, ""));

/** Without the look-behind, a long run of slashes would take quadratic time. */
export const withoutSlash = (path: string): string => path.replace(/(?<!\/)\/+$/, "");
