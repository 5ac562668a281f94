/** `Network` over the package `ws`, for Node, Deno and Bun. */

import cluster from "node:cluster";
import { type AddressInfo, createServer, type Server as NetServer, type Socket } from "node:net";
import type { AcceptedSocket, Listener, ListenOptions, Network } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import { ownFields } from "../../base/own-fields.ts";
import { mayHaveSecret, REDACTED } from "../../base/redact.ts";
import { GlobalMap } from "../process/global-map.ts";
import { Acceptor } from "./acceptor.ts";
import { connectWebSocket } from "./connect.ts";
import { findExposure, localConnections } from "./exposure.ts";
import { guardHandlers } from "./http-guard.ts";
import { createHttpServer } from "./requests.ts";
import { Router } from "./router.ts";
import { withTls } from "./tls-front.ts";

interface PortListener extends Listener {
  /** Serves a connection that has not arrived at the port, and does not leave this host. It needs no TLS. */
  serveLocal(connection: Socket): void;
}

/** Listens on a port of its own. Accepts WebSockets at every path, because a proxy might change the path. */
export async function listen(given: ListenOptions, accept: (socket: AcceptedSocket) => void): Promise<PortListener> {
  const options = ownFields(given);
  if (mayHaveSecret(options.host)) throw new ConclaveError("LISTEN_FAILED", `Invalid host ${REDACTED}. ${OTHER_HOST}`);
  const encryption = options.security?.encryption;
  const exposure = findExposure(options.host, options.security);
  if (exposure !== null) throw exposure;
  if (options.isSecure && !encryption?.certificate) throw new ConclaveError("LISTEN_FAILED", NEEDS_TLS);
  // Bun ignores `exclusive`, so workers of `node:cluster` would share the port.
  const isShared = thisProcess.isWorker && "Bun" in globalThis && options.port !== 0;
  if (isShared) throw new ConclaveError("ADDRESS_IN_USE", PORTS_ARE_SHARED);
  const sockets = new Acceptor(options, accept);
  const router = new Router("/", guardHandlers(options, sockets.unauthenticated));
  const http = createHttpServer((request, response) => void router.respond(request, response));
  http.on("upgrade", (request, stream, head) => {
    if (request.url?.startsWith("/")) sockets.onUpgrade(request, stream, head);
    else stream.destroy(); // Otherwise nothing would handle its errors.
  });
  const servePlain = (connection: Socket): void => void http.emit("connection", connection);
  const serve = encryption?.certificate ? withTls(http, encryption) : servePlain;
  const track = (connection: Socket): Socket => {
    connection.on("error", () => {}); // `close` follows.
    sockets.unauthenticated.add(connection);
    return connection;
  };
  // The HTTP server does not listen itself, because Bun would not report its connections.
  const server = createServer({ noDelay: true }, (connection) => serve(track(connection)));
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
    serveLocal: (connection) => {
      localConnections.add(connection);
      servePlain(track(connection));
    },
    close: async () => {
      ownPorts.delete(port);
      await Promise.all([new Promise((resolve) => void server.close(resolve)), sockets.close()]);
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

export const addressOf = (server: NetServer): Partial<AddressInfo> => {
  const address = server.address();
  return typeof address === "object" && address !== null ? address : {};
};

const NEEDS_TLS =
  "This node has an address with wss://, and no secret for TLS. Set CONCLAVE_SECRET to the output of " +
  '"npx --no-install conclave secret", or write ws:// for wss://.';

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
    case undefined: // Bun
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

export const network: Network = { connect: connectWebSocket, listen };
