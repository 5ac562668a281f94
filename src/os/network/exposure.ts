/**
 * Finds out where a connection comes from. Also checks at the start that the security settings fit the address on which
 * a process listens.
 */

import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { ConclaveError } from "../../base/errors.ts";
import { ownField } from "../../base/own-fields.ts";
import { type Channel, isLocalOnly, LOOPBACK, normalAddress } from "../../security/admission.ts";
import { findVisitor } from "../../security/proxies.ts";
import type { Security } from "../../security/security.ts";
import { headerOf } from "./requests.ts";

/**
 * Headers that reveal a proxy. A proxy on the same host connects over the loopback interface, but on behalf of any
 * host.
 */
const FORWARDING_HEADERS = [
  "forwarded",
  "x-forwarded-for",
  "x-forwarded-host",
  "x-forwarded-proto",
  "x-real-ip",
  "via",
];

/**
 * The connections to a socket that Conclave has created (`unix-socket.ts`). Other Unix sockets do not count as local,
 * because a program's server usually has a proxy in front of its socket.
 */
export const localConnections = new WeakSet<Socket>();

export function channelOf(request: IncomingMessage, security: Security | undefined): Channel {
  const { socket } = request;
  const address = addressOf(socket);
  const isProxy = security?.isProxy;
  const isFromProxy = address !== null && isProxy?.(address) === true;
  return {
    address: isFromProxy ? findVisitor(address, headerOf(request, "x-forwarded-for") ?? "", isProxy) : address,
    isLoopback: address === null ? localConnections.has(socket) : LOOPBACK.test(address),
    isFromProxy,
    isForwarded: FORWARDING_HEADERS.some((name) => headerOf(request, name) !== null),
    tls: tlsOf(socket),
    isTrusted: false,
  };
}

/**
 * Returns the peer's IP address, or null for a Unix socket or after a reset. In these cases `remoteAddress` is the field
 * `address` of an empty object, so it does not count if it could come from a polluted `Object.prototype`.
 */
function addressOf({ remoteAddress }: Socket): string | null {
  const isInherited = remoteAddress === Reflect.get(Object.prototype, "address");
  return remoteAddress && !isInherited ? normalAddress(remoteAddress) : null;
}

/** Whether the other side has reset a connection. Its address is then lost, so it looks like that of a Unix socket. */
export const isReset = ({ destroyed, localAddress, remoteAddress }: Socket): boolean =>
  destroyed || (localAddress !== undefined && !remoteAddress);

/** Checks for a certificate, because on Deno a socket without one can be `authorized`. */
export function tlsOf(socket: Socket): Channel["tls"] {
  if (ownField(socket as Partial<TLSSocket>, "encrypted") !== true) return "none";
  const isAuthorized = socket instanceof TLSSocket && Object.hasOwn(socket, "authorized") && socket.authorized;
  return isAuthorized && Object.hasOwn(socket.getPeerCertificate() ?? {}, "raw") ? "mutual" : "server";
}

/**
 * Returns why a process would reject the connections that reach it at `host`, or null. This is only an early warning
 * for the operator. `admit` still checks each connection.
 */
export function findExposure(host: string, security: Security | undefined): ConclaveError | null {
  if (security !== undefined && !security.verifier && !security.allowsNoSecret) {
    return new ConclaveError("LISTEN_FAILED", NEEDS_CLUSTER_SECRET);
  }
  if (LOOPBACK.test(host) || !isLocalOnly(security)) return null;
  const risk = `Other hosts can reach ${host}, and without a secret they could read and change everything.`;
  return new ConclaveError("SECRET_REQUIRED", `${risk} ${security?.verifier ? REMOVE_NONE : SET_SECRET}`);
}

const SET_SECRET =
  'Set CONCLAVE_SECRET on every node to the output of "npx --no-install conclave secret", ' +
  "or allow this with `insecure`.";
const REMOVE_NONE = 'Remove "none" from the secrets, or allow this with `insecure`.';

const NEEDS_CLUSTER_SECRET =
  "This process has the secret of a client. Nodes and directories need the secret of the cluster: CONCLAVE_SECRET.";
