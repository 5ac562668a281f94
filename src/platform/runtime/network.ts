/** `Network` over the package `ws`, for Node, Deno and Bun. */

import cluster from "node:cluster";
import { X509Certificate } from "node:crypto";
import { createServer, type Server } from "node:http";
import type { AddressInfo, Server as NetServer, Socket as NetSocket } from "node:net";
import type { Duplex } from "node:stream";
import { TLSSocket } from "node:tls";
import { type WebSocket, WebSocketServer } from "#ws";
import { ConclaveError } from "../errors.ts";
import { admit } from "../security/admission.ts";
import { mayHaveSecret, REDACTED } from "../security/redact.ts";
import { connect } from "./connect.ts";
import type { AcceptedSocket, Listener, ListenOptions, Network, SocketHandlers } from "./environment.ts";
import { channelOf, findExposure, usesTls } from "./exposure.ts";
import { GlobalMap } from "./global-map.ts";
import { findHostDenial } from "./host-header.ts";
import { guardPages, REJECTION_STATUS } from "./pages.ts";
import { Router, shareServer, type UpgradeListener } from "./router.ts";
import { Strangers } from "./strangers.ts";
import { withTls } from "./tls-front.ts";
import { warn } from "./warning.ts";
import { attach, SOCKET_OPTIONS, TOO_BIG, wrap } from "./web-socket.ts";

/** The time limit for a new connection to request a WebSocket. It keeps idle connections from staying open forever. */
const UPGRADE_TIMEOUT_MS = 10_000;
/** The maximum number of connections that are not authenticated yet, including plain HTTP requests. */
const MAX_STRANGERS = 1_000;

/** RFC 6455, section 7.4.1. */
const GOING_AWAY = 1001;

/**
 * Accepts WebSockets from the upgrade requests that are passed to `onUpgrade`.
 *
 * @param getFingerprint returns the fingerprint of the certificate that the server uses for a connection
 */
function acceptor(
  options: ListenOptions,
  accept: (socket: AcceptedSocket) => void,
  getFingerprint: (stream: TLSSocket) => string | undefined,
  isClosing = () => false,
) {
  const strangers = new Strangers(MAX_STRANGERS);
  let acceptedCount = 0;
  const server = new WebSocketServer({
    ...SOCKET_OPTIONS,
    noServer: true,
    maxPayload: options.maxMessageBytes,
    verifyClient: ({ req }, decide) => {
      const { origin } = req.headers;
      const admission = admit(options.security, channelOf(req));
      // With `insecure`, skip the check of `Host` for programs, which can use any name, such as that of a service.
      // Browsers are recognized by the header `Origin`.
      const hostDenial = options.security?.isInsecure && origin === undefined ? null : findHostDenial(req, options);
      if (origin !== undefined && !options.allowedOrigins.includes(origin)) decide(false, 403, "origin not allowed");
      else if (acceptedCount >= options.maxConnections) decide(false, 503, "too many connections");
      else if (admission.type !== "admitted") decide(false, REJECTION_STATUS[admission.type], admission.reason);
      else if (hostDenial !== null) decide(false, 403, hostDenial);
      else if (isClosing()) decide(false, 503, "the server is closing");
      else decide(true);
    },
  });
  const onUpgrade: UpgradeListener = (request, stream, head) => {
    strangers.add(request.socket);
    const certificate = stream instanceof TLSSocket ? getFingerprint(stream) : undefined;
    const channel = channelOf(request);
    server.handleUpgrade(request, stream, head, (socket) => {
      const handle = (handlers: Omit<SocketHandlers, "onOpen">): void => attach(socket, handlers);
      const liftLimit = limitHandshake(stream, socket, options.maxHandshakeBytes);
      const endHandshake: AcceptedSocket["endHandshake"] = (addIncomplete) => {
        liftLimit();
        if (addIncomplete !== undefined) countIncomplete(stream, socket, addIncomplete);
        strangers.remove(request.socket);
        acceptedCount++;
        socket.once("close", () => acceptedCount--);
      };
      accept(Object.assign(wrap(socket), { handle, endHandshake, certificate, channel }));
    });
  };
  return {
    onUpgrade,
    strangers,
    /** Starts the closing handshake on every connection. */
    closeSockets: (code: number, reason: string): void => {
      for (const socket of server.clients) wrap(socket).close(code, reason);
    },
    close: async (): Promise<void> => {
      const all = [...server.clients].map((socket) => new Promise((resolve) => void socket.once("close", resolve)));
      for (const socket of server.clients) socket.terminate();
      // Do not wait for its callback, which uses `process.nextTick`. Fake timers might replace that function.
      server.close();
      await Promise.all(all);
    },
  };
}

/**
 * Closes a connection that sends more than `maxBytes` before it is authenticated. Otherwise `ws` would buffer up to
 * `maxMessageBytes` for each connection, which is too much for unauthenticated peers. Has no effect on Bun, whose
 * streams emit no data events.
 *
 * @returns a function that lifts the limit
 */
function limitHandshake(stream: Duplex, socket: WebSocket, maxBytes = Number.POSITIVE_INFINITY): () => void {
  let bytes = 0;
  const count = (chunk: Uint8Array): void => {
    bytes += chunk.byteLength;
    if (bytes <= maxBytes) return;
    // As `ws` does for a message that is too large: reads and drops the rest.
    stream.removeAllListeners("data");
    stream.resume();
    socket.close(TOO_BIG, "too much was sent before the end of the handshake");
    stream.end();
  };
  stream.on("data", count);
  return () => void stream.off("data", count);
}

/** See `AcceptedSocket.endHandshake`. Has no effect on Bun, like `limitHandshake`. */
function countIncomplete(stream: Duplex, socket: WebSocket, add: (bytes: number) => boolean): void {
  let bytes = 0;
  const release = (): void => {
    add(-bytes);
    bytes = 0;
  };
  // Prepend the listener, so that it counts a chunk before `ws` reads it. The chunk might complete a message, which
  // resets the count.
  stream.prependListener("data", (chunk: Uint8Array) => {
    bytes += chunk.byteLength;
    if (!add(chunk.byteLength)) socket.terminate();
  });
  socket.on("message", release).once("close", release);
}

/** Returns the fingerprint of the certificate with which this side has accepted a connection. Only Node knows it. */
function fingerprintOf(stream: TLSSocket): string | undefined {
  const certificate = stream.getCertificate?.();
  return certificate != null && "fingerprint256" in certificate ? String(certificate.fingerprint256) : undefined;
}

/** Listens on a port of its own. Accepts WebSockets at every path, because a proxy might change the path. */
async function listen(options: ListenOptions, accept: (socket: AcceptedSocket) => void): Promise<Listener> {
  if (mayHaveSecret(options.host)) throw new ConclaveError("LISTEN_FAILED", `Invalid host ${REDACTED}. ${OTHER_HOST}`);
  const encryption = options.security?.encryption;
  const exposure = findExposure(options.host, Boolean(encryption?.certificate), options.security);
  if (exposure !== null) throw exposure;
  if (options.isSecure && !encryption?.certificate) throw new ConclaveError("LISTEN_FAILED", NEEDS_TLS);
  // Bun ignores `exclusive`, so workers of `node:cluster` would share the port.
  const isShared = thisProcess.isWorker && "Bun" in globalThis && options.port !== 0;
  if (isShared) throw new ConclaveError("ADDRESS_IN_USE", PORTS_ARE_SHARED);
  const { upgradeTimeoutMs = UPGRADE_TIMEOUT_MS } = options;
  const http = createServer({
    requestTimeout: upgradeTimeoutMs,
    headersTimeout: upgradeTimeoutMs,
    connectionsCheckingInterval: upgradeTimeoutMs,
  });
  http.setTimeout(upgradeTimeoutMs); // Closes silent connections. It does not apply to WebSockets.
  const server = encryption?.certificate ? withTls(http, encryption, upgradeTimeoutMs) : http;
  const getFingerprint = (stream: TLSSocket): string | undefined => {
    const own = encryption?.certificate?.cert;
    return fingerprintOf(stream) ?? (own === undefined ? undefined : new X509Certificate(own).fingerprint256);
  };
  const sockets = acceptor(options, accept, getFingerprint);
  const connections = new Set<NetSocket>();
  server.on("connection", (connection: NetSocket) => {
    sockets.strangers.add(connection);
    connections.add(connection);
    connection.once("close", () => connections.delete(connection));
  });
  const router = new Router();
  router.add({ webSockets: { "/": sockets.onUpgrade, "/*": sockets.onUpgrade }, pages: guardPages(options) });
  http.on("request", (request, response) => void router.answer(request, response));
  http.on("upgrade", (request, stream, head) => {
    const accept = router.webSocketAt(request);
    if (accept !== null) accept(request, stream, head);
    else stream.destroy(); // Otherwise nothing would handle its errors.
  });
  await new Promise<void>((resolve, reject) => {
    server.once("listening", resolve);
    server.once("error", (error) => reject(listenError(error, options)));
    // An IPv6 address has brackets in a URL, and none here.
    const host = options.host.replace(/^\[(.*)\]$/, "$1");
    // Without `exclusive`, all workers of `node:cluster` listen on the port, and a connection reaches any of them.
    server.listen({ port: options.port, host, exclusive: true });
  });
  const port = addressOf(server).port ?? options.port;
  ownPorts.set(port, true);
  // Once the server listens, it has no errors of its own. Each connection handles its own errors.
  server.on("error", () => {});
  return {
    port,
    close: async () => {
      ownPorts.delete(port);
      await sockets.close();
      await new Promise<void>((resolve) => {
        server.close(() => resolve());
        for (const connection of connections) connection.destroy();
      });
    },
  };
}

/** The ports on which this process listens. A worker thread has to copy them from the thread that starts it. */
export const ownPorts = new GlobalMap<number, true>("ports");

/**
 * `isWorker` is true in a worker process of `node:cluster`. A worker thread has to copy it from the thread that starts
 * it.
 */
export const thisProcess = { isWorker: cluster.isWorker };

const addressOf = (server: NetServer): Partial<AddressInfo> => {
  const address = server.address();
  return typeof address === "object" && address !== null ? address : {};
};

/**
 * The network of a node that shares the HTTP server of a program. The node accepts WebSockets at `path`, and has its
 * pages below it. All other requests remain the program's, and the program closes the server.
 *
 * @param onClose called when the program closes the server. The connections stay open until its promise has resolved
 */
export function networkOn(http: Server, path: string, onClose = async (): Promise<void> => {}): Network {
  return {
    connect,
    listen: async (options, accept) => {
      if (cluster.isWorker) throw new ConclaveError("ADDRESS_IN_USE", SERVER_IS_SHARED);
      if (options.security?.encryption?.requestsCertificates) throw new ConclaveError("LISTEN_FAILED", NEEDS_OWN_PORT);
      const findProblem = (): ConclaveError | null => {
        const address = http.address();
        const host = typeof address === "string" ? address : (address?.address ?? options.host);
        return findExposure(host, usesTls(http), options.security);
      };
      const exposure = findProblem();
      if (exposure !== null) throw exposure;
      // The program might listen later, or again at another address.
      const warnIfExposed = (): void => {
        const problem = findProblem();
        if (problem !== null)
          warn("node-exposed", `The node at ${path} rejects connections from other hosts. ${problem.message}`);
      };
      let hasClosed = false;
      const sockets = acceptor(options, accept, fingerprintOf, () => hasClosed && !http.listening);
      // A node at the path "/" has no pages, because they would hide the pages of the program.
      const pages = path === "/" ? [] : Object.entries(guardPages(options));
      const routes = {
        webSockets: { [path]: sockets.onUpgrade },
        pages: Object.fromEntries(pages.map(([at, page]) => [path + at, page])),
      };
      const removeRoutes = shareServer(http, routes, () => {
        hasClosed = true;
        void onClose().then(() => sockets.closeSockets(GOING_AWAY, "the server is closing"));
      });
      http.on("listening", warnIfExposed);
      return {
        port: addressOf(http).port ?? options.port,
        close: () => {
          http.off("listening", warnIfExposed);
          removeRoutes();
          return sockets.close();
        },
      };
    },
  };
}

const NEEDS_OWN_PORT =
  "The server of a program decides itself whether clients need a certificate. Leave out `server` to use `requestCertificates`.";

const NEEDS_TLS =
  "This node has an address with wss://, and no secret for TLS. Set CONCLAVE_SECRET to the output of " +
  '"npx --no-install conclave secret", or pass the HTTPS server of your program to `join` as `server`.';

const SERVER_IS_SHARED =
  "All workers of a cluster (node:cluster, pm2 in cluster mode) share the port of this server, so connections to this " +
  "node would reach any of them. Leave out `server`, and give the node a URL with a port of its own.";

const PORTS_ARE_SHARED =
  "On Bun, all workers of a cluster (node:cluster, pm2 in cluster mode) share their ports, so connections would reach " +
  "any of them. Start this in a process that is not a worker.";

function listenError(error: Error, { host, port }: ListenOptions): ConclaveError {
  const code = "code" in error ? error.code : undefined;
  const failed = (message: string): ConclaveError => new ConclaveError("LISTEN_FAILED", message, { cause: error });
  switch (code) {
    case "EADDRINUSE": {
      const remedy = ownPorts.get(port)
        ? "This process uses it itself: close that node before you start another one, also when your program reloads its modules."
        : thisProcess.isWorker
          ? "Only one worker of a cluster (node:cluster, pm2 in cluster mode) can use it: give each its own id and URL."
          : "Stop the process that listens there, or choose another port.";
      return new ConclaveError("ADDRESS_IN_USE", `Port ${port} on ${host} is in use. ${remedy}`, { cause: error });
    }
    case "EADDRNOTAVAIL":
    case "EINVAL": // Deno
      return failed(`This host does not have the address ${host}. ${OTHER_HOST}`);
    case "ENOTFOUND":
    case "EAI_AGAIN":
    case "EAGAIN": // Bun
      return failed(`The host name ${host} has no address. Correct it, or ${OTHER_HOST.toLowerCase()}`);
    case "EACCES":
      // Windows reserves ranges of higher ports, for example for Hyper-V.
      return failed(
        `This process may not listen on port ${port}. Choose ${port > 1023 ? "another port" : "a port above 1023"}.`,
      );
    default:
      return failed(`Can't listen on port ${port} of ${host}: ${error.message}`);
  }
}

const OTHER_HOST = "Set `host` to the address on which to listen, such as 0.0.0.0 for all.";

export const network: Network = { connect, listen };
