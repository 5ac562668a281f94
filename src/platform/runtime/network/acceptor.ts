/** Turns requests for upgrades into the WebSockets of a listener, on its own port or on the server of a program. */

import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { createSecureContext, type SecureContext, TLSSocket } from "node:tls";
import { type WebSocket, WebSocketServer } from "#ws";
import { admit, type Channel } from "../../security/admission.ts";
import type { ServerCertificate } from "../../security/encryption.ts";
import { TLS_DEFAULTS } from "../../security/own-fields.ts";
import type { AcceptedSocket, ListenOptions, SocketOptions } from "../environment.ts";
import { warn } from "../process/warning.ts";
import { getTlsGroups } from "./client-hello.ts";
import { channelOf } from "./exposure.ts";
import { limitInput } from "./input-limits.ts";
import { findHostDenial, isAllowedOrigin, warnOfOrigin } from "./origins.ts";
import { REJECTION_STATUS } from "./pages.ts";
import {
  admitRequest,
  breakConnection,
  createHttpServer,
  headerOf,
  rejectUpgrade,
  upgraded,
  upgradeOf,
  warnOfFailedRequest,
} from "./requests.ts";
import { acceptTls, NO_CERTIFICATE, TLS_PROTOCOL } from "./tls-upgrade.ts";
import { UnauthenticatedConnections } from "./unauthenticated.ts";
import { attach, LINK_PROTOCOL, SOCKET_OPTIONS, wrap } from "./web-socket.ts";

/** The default of `ListenOptions.upgradeTimeoutMs`. */
const UPGRADE_TIMEOUT_MS = 10_000;

export type UpgradeListener = (request: IncomingMessage, socket: Duplex, head: Buffer) => void;

/** Takes the WebSockets of pages. */
export interface PageListener extends SocketOptions {
  accept(socket: AcceptedSocket): void;
}

/** The parts of an `Acceptor` on the server of a program. */
export interface SharedServer {
  isClosing(): boolean;
  readonly pages: PageListener;
  /** Called if other code of the program ends a connection that has become a WebSocket. */
  onTaken(): void;
}

export class Acceptor {
  readonly unauthenticated: UnauthenticatedConnections;
  readonly #options: ListenOptions;
  readonly #accept: (socket: AcceptedSocket) => void;
  readonly #shared: SharedServer | undefined;
  readonly #server: WebSocketServer;
  /** Reads the request that follows an upgrade to TLS. */
  readonly #withinTls = createHttpServer(breakConnection);
  /** The channels of connections after an upgrade to TLS. Only their first request shows the address and any proxy. */
  readonly #channels = new WeakMap<Socket, Channel>();
  readonly #contexts = new WeakMap<ServerCertificate, SecureContext>();
  #authenticatedCount = 0;

  constructor(options: ListenOptions, accept: (socket: AcceptedSocket) => void, shared?: SharedServer) {
    this.unauthenticated = new UnauthenticatedConnections(options.upgradeTimeoutMs ?? UPGRADE_TIMEOUT_MS);
    this.#options = options;
    this.#accept = accept;
    this.#shared = shared;
    this.#server = new WebSocketServer({ ...SOCKET_OPTIONS, noServer: true });
    this.#withinTls.on("upgrade", this.onUpgrade);
  }

  /** Never throws, because the exception would end the program. */
  readonly onUpgrade: UpgradeListener = (request, stream, head) => {
    stream.on("error", ignore);
    try {
      this.#upgrade(request, stream, head);
    } catch (error) {
      stream.destroy();
      warnOfFailedRequest(error);
    }
  };

  #upgrade(request: IncomingMessage, stream: Duplex, head: Buffer): void {
    if (!admitRequest(request)) return;
    // A client has to wait for the response (RFC 6455, section 4.1).
    if (head.byteLength > 0) {
      breakConnection(request);
      return;
    }
    const connection = request.socket;
    this.unauthenticated.add(connection);
    const channel = this.#channels.get(connection) ?? channelOf(request, this.#options.security);
    const rejection = this.#findRejection(request, channel);
    if (rejection !== null) rejectUpgrade(stream, ...rejection);
    else if (upgradeOf(request) === TLS_PROTOCOL && channel.tls === "none") this.#startTls(connection, channel);
    else {
      const receiver = this.#isPage(request) ? this.#shared?.pages : null;
      const { maxMessageBytes, accept } = receiver ?? { ...this.#options, accept: this.#accept };
      // `ws` reads this option during `handleUpgrade`, which completes at once.
      this.#server.options.maxPayload = maxMessageBytes;
      const open = (socket: WebSocket): void => accept(this.#open(socket, connection, channel, maxMessageBytes));
      this.#server.handleUpgrade(request, stream, head, open);
    }
  }

  #isPage(request: IncomingMessage): boolean {
    const isLink = headerOf(request, "sec-websocket-protocol") === LINK_PROTOCOL || upgradeOf(request) === TLS_PROTOCOL;
    return this.#shared !== undefined && !isLink;
  }

  /** Starts the closing handshake on every WebSocket. */
  closeSockets(code: number, reason: string): void {
    for (const socket of this.#server.clients) wrap(socket).close(code, reason);
  }

  /** Breaks all connections. */
  async close(): Promise<void> {
    const { clients } = this.#server;
    const all = [...clients].map((socket) => new Promise((resolve) => void socket.once("close", resolve)));
    for (const socket of clients) socket.terminate();
    this.unauthenticated.breakAll();
    // Do not wait for its callback, which uses `process.nextTick`. Fake timers might replace that function.
    this.#server.close();
    await Promise.all(all);
  }

  #findRejection(request: IncomingMessage, channel: Channel): readonly [status: number, reason: string] | null {
    const { security, maxConnections } = this.#options;
    const origin = headerOf(request, "origin");
    if (request.method !== "GET") return [405, "use GET"];
    // A link can have all rights without a secret, so no web page may open one.
    if (origin !== null && !this.#isPage(request)) {
      warn("page-at-node", PAGES_NEED_GATEWAY);
      return [403, "pages can't connect to a node"];
    }
    if (origin !== null && !isAllowedOrigin(origin, request, this.#options)) {
      warnOfOrigin(origin, request);
      return [403, "origin not allowed"];
    }
    if (this.#authenticatedCount >= maxConnections) return [503, "too many connections"];
    const admission = admit(security, channel);
    // A browser tells the page no reason, so only this warning shows it.
    if (admission.type === "plain-text" && this.#isPage(request)) warn("page-without-tls", describePlainText(channel));
    if (admission.type !== "admitted") return [REJECTION_STATUS[admission.type], admission.reason];
    // With `insecure`, skip the check of `Host`, because programs can use any name, such as that of a service.
    const hostDenial = security?.isInsecure ? null : findHostDenial(request, this.#options);
    if (hostDenial !== null) return [403, hostDenial];
    return this.#shared?.isClosing() ? [503, "the server is closing"] : null;
  }

  #startTls(connection: Socket, channel: Channel): void {
    const certificate = this.#options.security?.encryption?.certificate;
    if (!certificate) {
      rejectUpgrade(connection, NO_CERTIFICATE, "this process has no secret");
      return;
    }
    const context =
      this.#contexts.get(certificate) ??
      createSecureContext({ ...TLS_DEFAULTS, ...certificate, minVersion: "TLSv1.3", ecdhCurve: getTlsGroups() });
    this.#contexts.set(certificate, context);
    this.unauthenticated.remove(connection);
    upgraded.add(connection);
    const secure = acceptTls(connection, context);
    this.unauthenticated.add(secure);
    this.#channels.set(secure, { ...channel, tls: "server" });
    this.#withinTls.emit("connection", secure);
  }

  #open(socket: WebSocket, connection: Socket, channel: Channel, maxMessageBytes: number): AcceptedSocket {
    this.unauthenticated.cancelTimeout(connection);
    upgraded.add(connection);
    const liftLimit = limitInput(connection, socket, { ...this.#options, maxMessageBytes });
    if (this.#shared !== undefined) {
      // `ws` has left the state OPEN before it ends a connection itself.
      const check = (hadError = false): void => {
        if (socket.readyState === socket.OPEN && !hadError && !connection.readableEnded) this.#shared?.onTaken();
      };
      connection.on("finish", check).prependListener("close", check);
    }
    const handle: AcceptedSocket["handle"] = (handlers) => attach(socket, handlers);
    const endHandshake: AcceptedSocket["endHandshake"] = () => {
      liftLimit();
      this.unauthenticated.remove(connection);
      this.#authenticatedCount++;
      socket.once("close", () => this.#authenticatedCount--);
    };
    return Object.assign(wrap(socket), { handle, endHandshake, certificate: fingerprintOf(connection), channel });
  }
}

const describePlainText = ({ address }: Channel): string =>
  `A page was rejected, because its connection from ${address ?? "a Unix socket"} is not encrypted. If that is a proxy ` +
  "that decrypts connections, pass its IP address or its range in the option `proxies` of join. Otherwise use an HTTPS " +
  "server, or pass `insecure: true` if the network is secure by other means.";

const PAGES_NEED_GATEWAY =
  'A page was rejected, because it has connected to a node or a directory. Use "conclave/browser" with the URL of your ' +
  "own server, and pass that server to join as `server`, or its sockets to `createGateway`.";

/** `close` follows each error. Without a listener, an error would end the process. */
const ignore = (): void => {};

/** Returns the fingerprint of this side's certificate. The HTTPS server of Bun does not tell it. */
function fingerprintOf(connection: Socket): string | undefined {
  const certificate = connection instanceof TLSSocket ? connection.getCertificate() : null;
  return Object.getOwnPropertyDescriptor(certificate ?? {}, "fingerprint256")?.value;
}
