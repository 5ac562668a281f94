/** Opens WebSocket connections on Node, Deno and Bun, encrypted as the secrets of the process require. */

import type { ClientRequest } from "node:http";
import type { Duplex } from "node:stream";
import { checkServerIdentity, type PeerCertificate } from "node:tls";
import { WebSocket } from "#ws";
import type { Socket, SocketHandlers, SocketOptions } from "../../base/environment.ts";
import { ownFields, TLS_DEFAULTS } from "../../base/own-fields.ts";
import { LOOPBACK } from "../../security/admission.ts";
import { CERTIFICATE_NAME, type Encryption } from "../../security/encryption.ts";
import type { Security } from "../../security/security.ts";
import { getTlsGroups } from "./client-hello.ts";
import { connectFailure, isUntrusted, mayBePlainText } from "./connect-failure.ts";
import { requestTls } from "./tls-upgrade.ts";
import { attach, LINK_PROTOCOL, SOCKET_OPTIONS, wrapWebSocket } from "./web-socket.ts";

/**
 * Whether WebSocket frames can be sent with a zero mask, which saves both sides a pass over every byte. Masking only
 * protects proxies from scripts in browsers (RFC 6455, section 10.3). No proxy can read TLS, and none is involved on
 * loopback.
 */
function needsNoMask(url: string): boolean {
  const { protocol, hostname } = new URL(url);
  return protocol === "wss:" || LOOPBACK.test(hostname);
}

const leaveMaskAtZero = (): void => {};

/**
 * How a connection is encrypted: with the certificates of the cluster, with those that the runtime trusts, or not at
 * all. `upgrade` is like `cluster`, but TLS begins after an HTTP request (`tls-upgrade.ts`).
 */
type Protection = "cluster" | "upgrade" | "public" | "none";

const expectsNode = (protection: Protection): boolean => protection === "cluster" || protection === "upgrade";

/** Returns the kinds of encryption to try, one after the other. */
function protectionsOf(url: string, security: Security | undefined): readonly Protection[] {
  const encryption = security?.encryption;
  const { protocol, hostname } = new URL(url);
  const isSecure = protocol === "wss:";
  if (!encryption) return [isSecure ? "public" : "none"];
  // With mutual TLS, trust only the configured authorities, because the certificate might be the only proof that the
  // other side is a node.
  if (encryption.requestsCertificates) return ["cluster"];
  // A gateway has the certificate of its program's HTTP server, or none, so try those cases too.
  if (isSecure) return ["cluster", "public"];
  if (encryption.allowsPlainText) return ["cluster", "none"];
  // Even loopback needs TLS, because another user of this host can listen on the port while the node is down.
  return LOOPBACK.test(hostname) ? ["cluster", "upgrade"] : ["cluster"];
}

/** Whether this kind of encryption might succeed after another one has failed with the error. */
const canHelp = (protection: Protection, error: Error): boolean =>
  protection === "public" ? isUntrusted(error) : mayBePlainText(error);

/** Returns the URL with wss://, and with the same port. The default port of ws:// is 80, but that of wss:// is 443. */
export function toTlsUrl(url: string): string {
  const { protocol, hostname, port, pathname, search } = new URL(url);
  return protocol === "wss:" ? url : `wss://${hostname}:${port || 80}${pathname}${search}`;
}

type Dial = (options: unknown, done: (error: Error | null, connection?: Duplex) => void) => void;

/** @param dial opens a connection that does not leave this host, in place of one to the URL. It needs no TLS */
export function connectWebSocket(url: string, options: SocketOptions, handlers: SocketHandlers, dial?: Dial): Socket {
  const { security, maxMessageBytes } = ownFields(options);
  const encryption = security?.encryption;
  const left = dial ? [] : [...protectionsOf(url, security)];
  let certificate: string | undefined;
  let current: Socket;
  let cancelUpgrade = (): void => {};

  const finishRequest = (request: ClientRequest): void => {
    request.once("socket", (socket) => socket.once("connect", () => handlers.onConnect?.()));
    request.end();
  };

  const open = (protection: Protection, isFallback: boolean): void => {
    const tls = protection === "none" ? {} : tlsOptions(protection, encryption, (seen) => (certificate = seen));
    const address = protection === "none" ? url : toTlsUrl(url);
    const mask = needsNoMask(address) ? { generateMask: leaveMaskAtZero } : {};
    const upgrade: Dial = (_options, done) => {
      const request = requestTls(url, tls, done);
      cancelUpgrade = () => void request.destroy();
    };
    // The types of `ws` lack the form of `createConnection` that has a callback.
    const route: object = { agent: undefined, createConnection: protection === "upgrade" ? upgrade : dial };
    const settings = { ...SOCKET_OPTIONS, ...mask, ...tls, ...route, maxPayload: maxMessageBytes };
    const socket = new WebSocket(address, LINK_PROTOCOL, { ...settings, finishRequest });
    let hasOpened = false;
    let failure: Error | undefined;
    socket.once("error", (error) => (failure = error));
    let rejectionCode: number | undefined;
    const explain = (error: Error): string => {
      if (hasOpened) return error.message;
      const attempt = { url: address, expectsNode: expectsNode(protection), isFallback };
      const { closeCode, reason } = connectFailure(error, attempt);
      rejectionCode = closeCode;
      return reason;
    };
    const onClose = (code: number, reason: string): void => {
      cancelUpgrade();
      const next = left.shift();
      if (hasOpened || next === undefined || failure === undefined || !canHelp(next, failure)) {
        handlers.onClose(rejectionCode ?? code, reason);
      } else open(next, true);
    };
    attach(socket, { ...handlers, onClose }, explain);
    socket.once("open", () => {
      hasOpened = true;
      handlers.onOpen();
    });
    current = wrapWebSocket(socket);
  };
  open(left.shift() ?? "none", false);

  return {
    isTrusted: false,
    send: (message) => current.send(message),
    get bufferedBytes() {
      return current.bufferedBytes;
    },
    get certificate() {
      return certificate;
    },
    close: (code, reason) => {
      left.length = 0;
      current.close(code, reason);
    },
    terminate: () => {
      left.length = 0;
      current.terminate();
    },
  };
}

/** @param onCertificate receives the fingerprint of the server's certificate */
function tlsOptions(
  protection: Protection,
  encryption: Encryption | undefined,
  onCertificate: (fingerprint: string) => void,
) {
  return {
    ...TLS_DEFAULTS,
    ...(expectsNode(protection) ? { ca: [...(encryption?.authorities ?? [])], ecdhCurve: getTlsGroups() } : {}),
    ...encryption?.clientCertificate,
    checkServerIdentity: (host: string, seen: PeerCertificate): Error | undefined => {
      const certificate = ownFields(seen);
      onCertificate(certificate.fingerprint256);
      // Skip the check of the host name for nodes, because their certificate already proves that they belong to the
      // cluster.
      const isNode = expectsNode(protection) && certificate.subjectaltname === `DNS:${CERTIFICATE_NAME}`;
      return isNode ? undefined : checkServerIdentity(host, certificate);
    },
  };
}
