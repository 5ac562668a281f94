/**
 * The network of a gateway on the HTTP server of a program. The server belongs to the program, so this file only
 * listens for its documented events, and reads its documented properties.
 */

import type { IncomingMessage, Server, ServerResponse } from "node:http";
import { runSoon, standardClock } from "../../base/async/clock.ts";
import type { AcceptedSocket, Listener, ListenOptions, Network, Timer } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import { ownFields } from "../../base/own-fields.ts";
import { warn } from "../../base/warning.ts";
import { Acceptor, type SocketReceiver, type UpgradeListener } from "./acceptor.ts";
import { connectWebSocket } from "./connect.ts";
import { guardHandlers } from "./http-guard.ts";
import { addressOf } from "./network.ts";
import { rejectUpgrade } from "./requests.ts";
import { pathOf, Router, withoutSlash } from "./router.ts";

/** RFC 6455, section 7.4.1. */
const GOING_AWAY = 1001;
const CLOSE_CHECK_MS = 100;

export interface SharedNetwork extends Network {
  /** @param accept takes the links of programs. With null, the server accepts only browsers */
  listen(options: ListenOptions, accept: ((socket: AcceptedSocket) => void) | null): Promise<Listener>;
  /** Handles a request for one of the gateway's HTTP handlers. Returns false for all other requests. */
  handleRequest(request: IncomingMessage, response: ServerResponse): boolean;
}

/** Returns a network that accepts WebSockets at `path`, and has its HTTP handlers below that path. */
export function acceptOn(server: Server, path: string, browsers: SocketReceiver): SharedNetwork {
  let router: Router | null = null;
  const onTaken = (): void => {
    if (!listUpgradePaths(server).includes(undefined)) return;
    warn("upgrade-taken", `Conclave can't accept connections at ${path}. ${UPGRADE_IS_TAKEN}`);
  };
  return {
    connect: connectWebSocket,
    handleRequest: (request, response) => {
      if (upgrades.has(request)) return true;
      if (!router?.hasRoute(request)) return false;
      void router.respond(request, response);
      return true;
    },
    listen: async (given, accept) => {
      const options = ownFields(given);
      const obstacle = findObstacle(server, path, options);
      if (obstacle !== null) throw obstacle;
      const closing = watchClosing(server, () => sockets.closeSockets(GOING_AWAY, "the server is closing"));
      const sockets = new Acceptor(options, accept, { isClosing: closing.isClosing, browsers, onTaken });
      const routes = Object.entries(guardHandlers(options, sockets.unauthenticated));
      router = new Router(path, Object.fromEntries(routes.map(([at, handler]) => [path + at, handler])));
      const stopUpgrades = listenForUpgrades(server, path, sockets.onUpgrade, onTaken);
      return {
        port: addressOf(server).port ?? options.port,
        close: () => {
          router = null;
          stopUpgrades();
          closing.stop();
          return sockets.close();
        },
      };
    },
  };
}

function findObstacle(server: Server, path: string, { security }: ListenOptions): ConclaveError | null {
  if (security?.encryption?.requestsCertificates) return new ConclaveError("LISTEN_FAILED", NEEDS_OWN_PORT);
  if (!listUpgradePaths(server).includes(withoutSlash(path))) return null;
  const remedy = "Close the node or the gateway that uses it, or choose another path.";
  return new ConclaveError("ADDRESS_IN_USE", `Path ${path} of this server is in use. ${remedy}`);
}

/**
 * The key under which the listener of a gateway has its path. It is the same in every copy of this module, because bundlers
 * and dev servers load a module more than once.
 */
const PATH = Symbol.for("conclave.path");

/** Returns the path of each listener for "upgrade". It is undefined for a listener of the program. */
const listUpgradePaths = (server: Server): unknown[] =>
  server.listeners("upgrade").map((listener) => Reflect.get(listener, PATH));

/** The requests for the WebSocket of a gateway. `@fastify/websocket` also passes them to the program's request hooks. */
const upgrades = new WeakSet<IncomingMessage>();

/** `close` follows each error. A closure in the listener would keep the request in memory for as long as its socket. */
const ignore = (): void => {};

/** Passes the requests for an upgrade at `path` to `accept`. Returns a function that removes the listener. */
function listenForUpgrades(server: Server, path: string, accept: UpgradeListener, onTaken: () => void): () => void {
  const ownPath = withoutSlash(path);
  const listener: UpgradeListener = (request, stream, head) => {
    const requested = pathOf(request);
    if (requested === ownPath) {
      upgrades.add(request);
      stream.on("error", ignore);
      const { bytesWritten } = request.socket;
      // Wait for the program's listeners, so that a connection never gets two responses.
      runSoon(() => {
        if (stream.writable && request.socket.bytesWritten === bytesWritten) return accept(request, stream, head);
        // After an error, such as a reset by the client, no listener is to blame.
        if (!stream.errored) onTaken();
        stream.destroy();
      });
    } else if (stream.writable && listUpgradePaths(server).every((one) => one !== undefined && one !== requested)) {
      // The server has given the connection up, and no other listener would close it.
      stream.on("error", ignore);
      rejectUpgrade(stream, 400, "this path accepts no upgrade");
      if (request.headers.upgrade === "h2c") warn("h2c-rejected", H2C_IS_REJECTED);
    }
  };
  server.prependListener("upgrade", Object.assign(listener, { [PATH]: ownPath }));
  return () => void server.off("upgrade", listener);
}

/**
 * Calls `onClosing` after each `server.close()`. This polls `listening`, because the server emits "close" only after all
 * connections have ended, including those of the gateway.
 */
function watchClosing(server: Server, onClosing: () => void): { isClosing(): boolean; stop(): void } {
  /** Null until the server listens for the first time. */
  let timer: Timer | null = null;
  const check = (): void => {
    timer?.cancel();
    if (server.listening) timer = standardClock.setTimer(CLOSE_CHECK_MS, check);
    else if (timer !== null) onClosing();
  };
  check();
  server.on("listening", check);
  return {
    isClosing: () => timer !== null && !server.listening,
    stop: () => {
      timer?.cancel();
      server.off("listening", check);
    },
  };
}

const NEEDS_OWN_PORT =
  "The server of a program decides itself whether clients need a certificate. To use `requestCertificates`, leave " +
  "out `server`, and serve pages with `createGateway`.";

const H2C_IS_REJECTED =
  'A request that offers HTTP/2 with "Upgrade: h2c" was rejected, because a server that accepts WebSockets can\'t ignore ' +
  "such an offer. If your clients send it, pass a second server with a port of its own as `server`.";

const UPGRADE_IS_TAKEN =
  'Another listener for the event "upgrade" of the server handles or closes them. Let that listener ignore this path. ' +
  "With the package ws, use `noServer: true` and `handleUpgrade`. With Next.js, pass a second server as its option " +
  '`httpServer`, as the guide "use-pages-with-your-stack" shows. With another framework, pass a second server, with ' +
  "a port of its own, as `server`.";
