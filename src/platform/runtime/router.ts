/** Routes the requests of an HTTP server by path: WebSockets to a node or directory, other requests to its pages. */

import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import { ConclaveError } from "../errors.ts";
import { ownFields } from "./own-fields.ts";
import type { PageHandler } from "./pages.ts";
import { admitRequest, upgradeOf } from "./requests.ts";
import { TLS_PROTOCOL } from "./tls-upgrade.ts";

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
    if (!admitRequest(request)) return;
    const path = pathOf(request);
    const page = find(this.#pages, path);
    if (page === null && this.#webSockets.has(path))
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
  response.writeHead(status, { "content-type": "text/plain", ...headers, connection: "close" });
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
  /** The functions that restore the server's original methods and listeners. */
  readonly undoSteps: readonly (() => void)[];
}

/** The same key in every copy of this module: bundlers and dev servers load a module more than once. */
const ROUTER: unique symbol = Symbol.for("conclave.router");

/**
 * Adds routes to a program's server. The server handles all other requests as it does without the routes.
 *
 * @param onClose called when the program closes the server, which then waits until all of its connections have ended
 * @returns a function that removes the routes. After the last route is removed, the server is unchanged again
 * @throws ConclaveError `ADDRESS_IN_USE`
 */
export function shareServer(
  server: Server & { [ROUTER]?: SharedRouter },
  routes: Routes,
  onClose: () => void,
): () => void {
  server[ROUTER] ??= intercept(server);
  const shared = server[ROUTER];
  const remove = shared.router.add(routes);
  shared.onClose.add(onClose);
  return () => {
    if (!shared.onClose.delete(onClose)) return;
    remove();
    if (!shared.router.isEmpty) return;
    for (const undo of shared.undoSteps) undo();
    delete server[ROUTER];
  };
}

/**
 * Intercepts the requests for the routes, and hides them from the program, because frameworks answer every request that
 * they see.
 */
function intercept(server: Server): SharedRouter {
  const router = new Router();
  const onClose = new Set<() => void>();
  const findAcceptor = (request: IncomingMessage) => {
    const accept = router.webSocketAt(request);
    return accept !== null && PROTOCOLS.includes(upgradeOf(request)) ? accept : null;
  };
  /** True between the server's decision to upgrade a request for a route, and the event "upgrade". */
  let isUpgrading = false;

  const onUpgrade: UpgradeListener = (request, socket, head) => {
    isUpgrading = false;
    findAcceptor(request)?.(request, socket, head);
  };
  const takeRequest = (request: IncomingMessage, response: ServerResponse): boolean => {
    // Node 20 has no `shouldUpgradeCallback`. Instead, it reads `request.upgrade` after the event "request", and then
    // emits "upgrade".
    const canUpgrade = findAcceptor(request) !== null && server.listeners("upgrade").includes(onUpgrade);
    if (canUpgrade) Object.assign(request, { upgrade: true });
    else if (router.hasPage(request)) void router.answer(request, response);
    else return false;
    return true;
  };
  const undoSteps = [
    addUpgradeListener(server, onUpgrade, (request) => findAcceptor(request) !== null),
    // Hide our listener from the count. A server with a listener for "upgrade" stops parsing every request that offers
    // any upgrade, such as to HTTP/2.
    wrapMethod(server, "listenerCount", (callOriginal, event: string, listener?: unknown) =>
      event === "upgrade" && listener === undefined && !isUpgrading
        ? server.listeners(event).filter((other) => other !== onUpgrade).length
        : callOriginal(),
    ),
    wrapMethod(server, "shouldUpgradeCallback", (callOriginal, request: IncomingMessage) => {
      isUpgrading = findAcceptor(request) !== null;
      return isUpgrading || callOriginal();
    }),
    wrapMethod(server, "emit", (callOriginal, event: string, request: IncomingMessage, response: ServerResponse) =>
      event === "request" && takeRequest(request, response) ? true : callOriginal(),
    ),
    wrapMethod(server, "close", (callOriginal) => {
      for (const notify of onClose) notify();
      return callOriginal();
    }),
  ];
  return { router, onClose, undoSteps };
}

/**
 * A listener as `rawListeners` returns it. The wrappers of `once` have the property `listener`, by which `off` finds
 * them.
 */
type RawListener = UpgradeListener & { readonly listener?: UpgradeListener; readonly unfiltered?: RawListener };

/**
 * Adds a listener, and hides its requests from all other listeners. Returns a function that undoes this. Wrapping
 * `emit` would miss some upgrades, because Fastify forwards the upgrades at the second address of "localhost" to an
 * `emit` that it has bound earlier.
 */
function addUpgradeListener(server: Server, own: UpgradeListener, isOwn: (request: IncomingMessage) => boolean) {
  let isRemoved = false;
  const filter = (raw: RawListener): RawListener => {
    const filtered: UpgradeListener = (request, socket, head) => {
      if (isOwn(request)) return;
      if (raw.listener !== undefined) server.off("upgrade", filtered);
      return raw.call(server, request, socket, head);
    };
    return Object.assign(filtered, { listener: raw.listener ?? raw, unfiltered: raw });
  };
  const update = (): void => {
    const others = (server.rawListeners("upgrade") as RawListener[]).filter((raw) => raw !== own);
    const originals = others.map((raw) => raw.unfiltered ?? raw);
    server.off("newListener", onNewListener).removeAllListeners("upgrade");
    for (const listener of isRemoved ? originals : [own, ...originals.map(filter)]) server.on("upgrade", listener);
    if (!isRemoved) server.on("newListener", onNewListener);
  };
  const onNewListener = (event: string): void => {
    if (event === "upgrade") queueMicrotask(() => isRemoved || update()); // The listener is added after this event.
  };
  update();
  return (): void => {
    isRemoved = true;
    update();
  };
}

/** The protocols to which a node upgrades a connection. */
const PROTOCOLS: readonly (string | null)[] = ["websocket", TLS_PROTOCOL];

/** Replaces a method of one object, if it has the method. Returns a function that undoes this. */
function wrapMethod<Args extends unknown[]>(
  target: object,
  name: string,
  wrapper: (callOriginal: () => unknown, ...args: Args) => unknown,
): () => void {
  const own = Object.hasOwn(target, name) ? Reflect.get(target, name) : undefined;
  // The prototype is read at each call, because tracing packages might change it later.
  const wrapped = (...args: Args): unknown =>
    wrapper(() => (own ?? Object.getPrototypeOf(target)[name]).apply(target, args), ...args);
  if (name in target) Reflect.set(target, name, wrapped);
  return () => {
    // The program has wrapped the method too, so leave its wrapper in place.
    if (Reflect.get(target, name) !== wrapped) return;
    if (own === undefined) Reflect.deleteProperty(target, name);
    else Reflect.set(target, name, own);
  };
}
