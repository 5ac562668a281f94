/** Routes HTTP requests by path to the handlers of a node or directory. */

import type { IncomingMessage, ServerResponse } from "node:http";
import type { HandlerResponse } from "../../base/environment.ts";
import { ownFields } from "../../base/own-fields.ts";
import type { GuardedHandler } from "./http-guard.ts";
import { admitRequest, warnOfFailedRequest } from "./requests.ts";

export class Router {
  readonly #webSocketPath: string;
  readonly #handlers: ReadonlyMap<string, GuardedHandler>;

  /** @param handlers by path */
  constructor(webSocketPath: string, handlers: Readonly<Record<string, GuardedHandler>>) {
    this.#webSocketPath = withoutSlash(webSocketPath);
    this.#handlers = new Map(Object.entries(handlers).map(([path, handler]) => [withoutSlash(path), handler]));
  }

  /** True if the request is for a handler, or for the path of the WebSocket. */
  hasRoute(request: IncomingMessage): boolean {
    const path = pathOf(request);
    return path === this.#webSocketPath || this.#handlers.has(path);
  }

  /** Handles a request without an upgrade. Never rejects, because that would end the program. */
  async respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    try {
      if (admitRequest(request)) send(request, response, await this.#getContent(request));
    } catch (error) {
      response.destroy?.(); // A program might have passed the wrapper of a framework, such as Fastify's `reply`.
      warnOfFailedRequest(error);
    }
  }

  /** An error of a handler results in status 500, and has no other effect. */
  async #getContent(request: IncomingMessage): Promise<HandlerResponse> {
    const path = pathOf(request);
    const handler = this.#handlers.get(path);
    if (!handler) return path === this.#webSocketPath ? WEB_SOCKETS_ONLY : { status: 404, body: "Not found.\n" };
    try {
      return await handler(request);
    } catch {
      return { status: 500, body: "This page has failed.\n" };
    }
  }
}

const WEB_SOCKETS_ONLY: HandlerResponse = { status: 426, body: "This path accepts WebSockets only.\n" };

/** Closes the connection after the response, because a connection can send only one request. */
function send({ httpVersionMajor }: IncomingMessage, response: ServerResponse, content: HandlerResponse): void {
  if (response.headersSent) return; // The program has responded first, for example at its own timeout.
  const { status = 200, headers, body } = ownFields(content);
  // HTTP/2 forbids the headers of a connection (RFC 9113, section 8.2.2).
  const ofConnection =
    httpVersionMajor > 1 ? {} : { connection: "close", ...(content === WEB_SOCKETS_ONLY && { upgrade: "websocket" }) };
  response.writeHead(status, { "content-type": "text/plain", ...headers, ...ofConnection });
  response.end(body); // Without the body, if the method is HEAD.
}

export const pathOf = ({ url = "/" }: IncomingMessage): string => withoutSlash(url.replace(/[?#].*$/, ""));

/** Without the look-behind, a long run of slashes would take quadratic time. */
export const withoutSlash = (path: string): string => path.replace(/(?<!\/)\/+$/, "");
