/** Routes the requests of an HTTP server by path: WebSockets to a node or directory, other requests to its pages. */

import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import { ConclaveError } from "../errors.ts";
import type { PageHandler } from "./pages.ts";

export type UpgradeListener = (request: IncomingMessage, socket: Duplex, head: Buffer) => void;

/** Paths and what answers them. `/a` matches this path only, `/a/*` matches it and everything below. */
export interface Routes {
  readonly webSockets: Readonly<Record<string, UpgradeListener>>;
  readonly pages: Readonly<Record<string, PageHandler>>;
}

export class Router {
  readonly #webSockets = new Map<string, UpgradeListener>();
  readonly #pages = new Map<string, PageHandler>();

  get isEmpty(): boolean {
    return this.#webSockets.size === 0;
  }

  /** Returns a function that removes the routes. @throws ConclaveError `ADDRESS_IN_USE` if a path has a WebSocket */
  add({ webSockets, pages }: Routes): () => void {
    const used = Object.keys(webSockets).find((path) => this.#webSockets.has(withoutSlash(path)));
    if (used !== undefined) {
      const remedy = "Close the node that uses it, or change the path in this node's URL.";
      throw new ConclaveError("ADDRESS_IN_USE", `Path ${used} of this server is in use. ${remedy}`);
    }
    for (const [path, listener] of Object.entries(webSockets)) this.#webSockets.set(withoutSlash(path), listener);
    for (const [path, page] of Object.entries(pages)) this.#pages.set(withoutSlash(path), page);
    return () => {
      for (const path of Object.keys(webSockets)) this.#webSockets.delete(withoutSlash(path));
      for (const path of Object.keys(pages)) this.#pages.delete(withoutSlash(path));
    };
  }

  webSocketAt(request: IncomingMessage): UpgradeListener | null {
    return find(this.#webSockets, pathOf(request));
  }

  /** True if a request without an upgrade is for one of the routes. */
  hasPage(request: IncomingMessage): boolean {
    const path = pathOf(request);
    // A node without a path of its own leaves the home page to the program.
    return find(this.#pages, path) !== null || (path !== "" && this.#webSockets.has(path));
  }

  /** Answers a request without an upgrade. An error of a page is answered with 500, and has no other effect. */
  async answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const path = pathOf(request);
    const page = find(this.#pages, path);
    if (page === null && this.#webSockets.has(path)) send(response, 426, "This path accepts WebSockets only.\n");
    else if (page === null) send(response, 404, "Not found.\n");
    else {
      try {
        const { status = 200, headers, body } = await page(request);
        send(response, status, body, headers);
      } catch {
        send(response, 500, "This page has failed.\n");
      }
    }
  }
}

const STATUS_HEADERS: Readonly<Record<number, Readonly<Record<string, string>>>> = {
  426: { upgrade: "websocket", connection: "close" },
};

function send(
  response: ServerResponse,
  status: number,
  body: string | Uint8Array,
  headers: Readonly<Record<string, string>> = {},
): void {
  response.writeHead(status, { "content-type": "text/plain", ...STATUS_HEADERS[status], ...headers });
  response.end(body); // Without the body, if the method is HEAD.
}

/** Returns the exact match, or the longest match that ends with a star. */
function find<Target>(routes: ReadonlyMap<string, Target>, path: string): Target | null {
  const exact = routes.get(path);
  if (exact !== undefined) return exact;
  const matches = [...routes.keys()].filter(
    (pattern) => pattern.endsWith("/*") && `${path}/`.startsWith(pattern.slice(0, -1)),
  );
  const longest = matches.sort((a, b) => b.length - a.length)[0];
  return longest === undefined ? null : (routes.get(longest) ?? null);
}

const pathOf = ({ url = "/" }: IncomingMessage): string => withoutSlash(url.replace(/[?#].*$/, ""));

/** Without the look-behind, a long run of slashes would take quadratic time. */
const withoutSlash = (path: string): string => path.replace(/(?<!\/)\/+$/, "");

/** The router of a program's server, and what to call when the program closes the server. */
interface SharedRouter {
  readonly router: Router;
  readonly onClose: Set<() => void>;
  /** The server's listener for upgrade requests, which it has only while there are routes. */
  readonly onUpgrade: UpgradeListener;
  readonly onRequest: (request: IncomingMessage, response: ServerResponse) => void;
}

/** The same key in every copy of this module: bundlers and dev servers load a module more than once. */
const ROUTER: unique symbol = Symbol.for("conclave.router");

/**
 * Adds routes to a program's server. All other requests remain the program's, whatever listeners it has or adds later.
 *
 * @param onClose called when the program closes the server, which then waits until all of its connections have ended
 * @returns removes the routes
 * @throws ConclaveError `ADDRESS_IN_USE`
 */
export function shareServer(
  server: Server & { [ROUTER]?: SharedRouter },
  routes: Routes,
  onClose: () => void,
): () => void {
  server[ROUTER] ??= prepare(server);
  const shared = server[ROUTER];
  const isFirst = shared.router.isEmpty;
  const remove = shared.router.add(routes);
  shared.onClose.add(onClose);
  if (isFirst) server.prependListener("upgrade", shared.onUpgrade).prependListener("request", shared.onRequest);
  return () => {
    remove();
    shared.onClose.delete(onClose);
    if (shared.router.isEmpty) server.off("upgrade", shared.onUpgrade).off("request", shared.onRequest);
  };
}

/** Runs once for each server. Has no effect while there are no routes. */
function prepare(server: Server): SharedRouter {
  const router = new Router();
  /** Several listeners may pass on the same request. */
  const answered = new WeakSet<IncomingMessage>();

  const answerUpgrade = (request: IncomingMessage, socket: Duplex, head: Buffer): boolean => {
    const listener = router.webSocketAt(request);
    if (listener !== null && !answered.has(request)) {
      answered.add(request);
      listener(request, socket, head);
    }
    return listener !== null;
  };
  const answerRequest = (request: IncomingMessage, response: ServerResponse): boolean => {
    const isOurs = router.hasPage(request);
    if (isOurs && !answered.has(request)) {
      answered.add(request);
      void router.answer(request, response);
    }
    return isOurs;
  };
  const shared: SharedRouter = {
    router,
    onClose: new Set(),
    onUpgrade: (request, socket, head) => {
      if (answerUpgrade(request, socket, head) || server.listenerCount("upgrade") > 1) return;
      ignoreUpgrade(server, request, socket, head);
    },
    onRequest: answerRequest,
  };
  const answers = { upgrade: answerUpgrade, request: answerRequest };
  const wrapped = new WeakSet<object>([shared.onUpgrade, shared.onRequest]);

  /**
   * Hides our requests from all other listeners. Frameworks answer every request, and a `WebSocketServer` of `ws` throws if another
   * listener has accepted an upgrade.
   */
  const hide = (event: keyof typeof answers): void => {
    const answer = answers[event] as (...args: unknown[]) => boolean;
    for (const listener of server.rawListeners(event).filter(isListener)) {
      if (wrapped.has(listener)) continue;
      const filtered: EventListener = (...args) => {
        if (!answer(...args)) listener.apply(server, args);
      };
      wrapped.add(filtered);
      server.off(event, listener);
      // `off` finds a listener by this property, too, as it does for those that `once` wraps.
      server.on(event, Object.assign(filtered, { listener }));
    }
  };
  hide("upgrade");
  hide("request");
  server.on("newListener", (event) => {
    if (event === "upgrade" || event === "request") queueMicrotask(() => hide(event)); // It is added after this event.
  });

  const { close } = server;
  server.close = (callback) => {
    for (const onClose of shared.onClose) onClose();
    return close.call(server, callback);
  };
  return shared;
}

type EventListener = (...args: unknown[]) => void;

/** `rawListeners` has no types. */
const isListener = (listener: unknown): listener is EventListener => typeof listener === "function";

/**
 * Returns the connection to the server, which answers the request as one without an upgrade. So does any server without
 * "upgrade" listeners, and clients rely on it: some ask for HTTP/2 with their first request (`Upgrade: h2c`).
 */
function ignoreUpgrade(server: Server, request: IncomingMessage, socket: Duplex, head: Buffer): void {
  const { method, url, httpVersion, rawHeaders } = request;
  const lines = [`${method} ${url} HTTP/${httpVersion}`];
  for (let i = 0; i < rawHeaders.length; i += 2) {
    if (rawHeaders[i]?.toLowerCase() !== "upgrade") lines.push(`${rawHeaders[i]}: ${rawHeaders[i + 1]}`);
  }
  socket.unshift(Buffer.concat([Buffer.from(`${lines.join("\r\n")}\r\n\r\n`, "latin1"), head]));
  const isSecure = "encrypted" in socket && socket.encrypted === true;
  // Bun accepts both kinds of connections by the second event, and has no listeners for the first.
  if (!isSecure || !server.emit("secureConnection", socket)) server.emit("connection", socket);
}
