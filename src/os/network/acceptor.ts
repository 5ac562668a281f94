/** Turns requests for upgrades into the WebSockets of a listener, on its own port or on the server of a program. */

import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { createSecureContext, type SecureContext, TLSSocket } from "node:tls";
import { type WebSocket, WebSocketServer } from "#ws";
import type { AcceptedSocket, ListenOptions } from "../../base/environment.ts";
import { ownFields, TLS_DEFAULTS } from "../../base/own-fields.ts";
import { warn } from "../../base/warning.ts";
import { admit, type Channel, needsTls } from "../../security/admission.ts";
import type { ServerCertificate } from "../../security/encryption.ts";
import { getTlsGroups } from "./client-hello.ts";
import { ONLY_BROWSERS } from "./connect-failure.ts";
import { channelOf, isReset } from "./exposure.ts";
import { REJECTION_STATUS } from "./http-guard.ts";
import { limitInput } from "./input-limits.ts";
import { findHostDenial, isAllowedOrigin, warnOfOrigin } from "./origins.ts";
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
import { attach, LINK_PROTOCOL, SOCKET_OPTIONS, wrapWebSocket } from "./web-socket.ts";

/** The default of `ListenOptions.upgradeTimeoutMs`. */
const UPGRADE_TIMEOUT_MS = 10_000;

export type UpgradeListener = (request: IncomingMessage, socket: Duplex, head: Buffer) => void;

/** Takes one kind of WebSockets: those of browsers, or the links of programs. */
export interface SocketReceiver extends Pick<ListenOptions, "maxMessageBytes" | "maxHandshakeBytes"> {
  accept(socket: AcceptedSocket): void;
}

type Rejection = readonly [status: number, reason: string];

/** The parts of an `Acceptor` on the server of a program. */
export interface SharedServer {
  isClosing(): boolean;
  readonly browsers: SocketReceiver;
  /** Called if other code of the program ends a connection that has become a WebSocket. */
  onTaken(): void;
}

export class Acceptor {
  readonly unauthenticated: UnauthenticatedConnections;
  readonly #options: ListenOptions;
  /** Null if only browsers can connect. */
  readonly #links: SocketReceiver | null;
  readonly #shared: SharedServer | undefined;
  readonly #server: WebSocketServer;
  /** Reads the request that follows an upgrade to TLS. */
  readonly #withinTls = createHttpServer(breakConnection);
  /** The channels of connections after an upgrade to TLS. Only their first request shows the address and any proxy. */
  readonly #channels = new WeakMap<Socket, Channel>();
  readonly #contexts = new WeakMap<ServerCertificate, SecureContext>();
  #authenticatedCount = 0;

  constructor(options: ListenOptions, accept: SocketReceiver["accept"] | null, shared?: SharedServer) {
    this.unauthenticated = new UnauthenticatedConnections(options.upgradeTimeoutMs ?? UPGRADE_TIMEOUT_MS);
    this.#options = options;
    this.#links = accept && ownFields({ ...options, accept });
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
    const isLink = headerOf(request, "sec-websocket-protocol") === LINK_PROTOCOL || upgradeOf(request) === TLS_PROTOCOL;
    const receiver = isLink || this.#shared === undefined ? this.#links : this.#shared.browsers;
    if (receiver === null) {
      rejectUpgrade(stream, ONLY_BROWSERS, "this server serves only pages");
      return;
    }
    const rejection = this.#findRejection(request, channel, receiver !== this.#links);
    if (rejection !== null) rejectUpgrade(stream, ...rejection);
    else if (upgradeOf(request) === TLS_PROTOCOL && channel.tls === "none") this.#startTls(connection, channel);
    else {
      // `ws` reads this option during `handleUpgrade`, which completes at once.
      this.#server.options.maxPayload = receiver.maxMessageBytes;
      const open = (socket: WebSocket): void => receiver.accept(this.#open(socket, connection, channel, receiver));
      this.#server.handleUpgrade(request, stream, head, open);
    }
  }

  /** Starts the closing handshake on every WebSocket. */
  closeSockets(code: number, reason: string): void {
    for (const socket of this.#server.clients) wrapWebSocket(socket).close(code, reason);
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

  #findRejection(request: IncomingMessage, channel: Channel, isBrowser: boolean): Rejection | null {
    if (request.method !== "GET") return [405, "use GET"];
    const denial = isBrowser ? this.#findBrowserDenial(request, channel) : this.#findLinkDenial(request, channel);
    if (denial !== null) return denial;
    if (this.#authenticatedCount >= this.#options.maxConnections) return [503, "too many connections"];
    return this.#shared?.isClosing() ? [503, "the server is closing"] : null;
  }

  /** A browser tells its scripts no reason, so only the warnings show it. The gateway checks the token later. */
  #findBrowserDenial(request: IncomingMessage, channel: Channel): Rejection | null {
    const origin = headerOf(request, "origin");
    if (origin !== null && !isAllowedOrigin(origin, request, this.#options)) {
      warnOfOrigin(origin, request);
      return [403, "origin not allowed"];
    }
    if (!needsTls(this.#options.security, channel)) return null;
    if (!isReset(request.socket)) warn("page-without-tls", describePlainText(channel));
    return [REJECTION_STATUS["plain-text"], "TLS required"];
  }

  #findLinkDenial(request: IncomingMessage, channel: Channel): Rejection | null {
    const { security } = this.#options;
    // A link can have all rights without a secret, so no web page may open one.
    if (headerOf(request, "origin") !== null) {
      warn("page-at-node", BROWSERS_NEED_GATEWAY);
      return [403, "pages can't connect to a node"];
    }
    const admission = admit(security, channel);
    if (admission.type !== "admitted") return [REJECTION_STATUS[admission.type], admission.reason];
    // With `insecure`, skip the check of `Host`, because programs can use any name, such as that of a service.
    const hostDenial = security?.isInsecure ? null : findHostDenial(request, this.#options);
    return hostDenial === null ? null : [403, hostDenial];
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

  #open(socket: WebSocket, connection: Socket, channel: Channel, receiver: SocketReceiver): AcceptedSocket {
    this.unauthenticated.cancelTimeout(connection);
    upgraded.add(connection);
    const liftLimit = limitInput(connection, socket, receiver);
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
    return Object.assign(wrapWebSocket(socket), {
      handle,
      endHandshake,
      certificate: fingerprintOf(connection),
      channel,
    });
  }
}

const describePlainText = ({ address }: Channel): string =>
  `A page was rejected, because its connection from ${address ?? "a Unix socket"} is not encrypted. If that is a proxy ` +
  "that decrypts connections, pass its IP address or its range in the option `proxies`. Otherwise use an HTTPS " +
  "server, or pass `insecure: true` if the network is secure by other means.";

const BROWSERS_NEED_GATEWAY =
  'A page was rejected, because it has connected to a node or a directory. Use "conclave/browser" with the URL of your ' +
  "own server, and pass that server to `join` or `createGateway` as `server`.";

/** `close` follows each error. Without a listener, an error would end the process. */
const ignore = (): void => {};

/** Returns the fingerprint of this side's certificate. */
function fingerprintOf(connection: Socket): string | undefined {
  const certificate = connection instanceof TLSSocket ? connection.getCertificate() : null;
  return Object.getOwnPropertyDescriptor(certificate ?? {}, "fingerprint256")?.value;
}
