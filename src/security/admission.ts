/**
 * Decides for each incoming connection whether it is admitted, and how it must authenticate. Links and HTTP requests
 * get their `Verifier` from `admit`. Only this file grants rights to a connection that has no secret.
 */

import { ConclaveError } from "../base/errors.ts";
import type { Verifier } from "./authenticator.ts";
import { UNRESTRICTED } from "./rights.ts";
import { SECURITY_DEFAULTS, type Security } from "./security.ts";

/** Describes how an incoming connection has reached this process. */
export interface Channel {
  /**
   * The IP address of the other side, or of the visitor behind a trusted proxy. Null if the other side has none, as on a
   * Unix socket. It is only for logs.
   */
  readonly address: string | null;
  /** The connection does not leave this host. */
  readonly isLoopback: boolean;
  /** The other side has an address in the option `proxies`. */
  readonly isFromProxy: boolean;
  /** A header such as `X-Forwarded-For` says that a proxy has forwarded the connection. */
  readonly isForwarded: boolean;
  /** `mutual`: the other side has a certificate that this side trusts. */
  readonly tls: "none" | "server" | "mutual";
  /**
   * The connection needs no secret, because both sides can already change the cluster's stored data, for example in its
   * database.
   */
  readonly isTrusted: boolean;
}

/**
 * The channel of a connection within this process. It counts as mutual TLS, because no other process can read it or
 * pose as either side.
 */
export const IN_PROCESS: Channel = {
  address: null,
  isLoopback: true,
  isFromProxy: false,
  isForwarded: false,
  tls: "mutual",
  isTrusted: false,
};

export type AdmissionResult =
  | { readonly type: "admitted"; readonly verifier: Verifier }
  /** `plain-text` rejects only this unencrypted connection. The peer can connect again with TLS. */
  | { readonly type: "forbidden" | "plain-text"; readonly reason: string };

/** @param security undefined if the process has no secret, and no other security option */
export function admit(security: Security | undefined, channel: Channel): AdmissionResult {
  const { verifier, encryption } = security ?? SECURITY_DEFAULTS;
  if (channel.isTrusted) return { type: "admitted", verifier: orAnyone(verifier) };
  if (encryption?.requestsCertificates && channel.tls !== "mutual") {
    return { type: "forbidden", reason: "this process requires the certificate of a client" };
  }
  if (allowsNoSecret(security)) {
    const isLocal = channel.isLoopback && !channel.isForwarded;
    if (isLocal || !isLocalOnly(security)) return { type: "admitted", verifier: orAnyone(verifier) };
    return { type: "forbidden", reason: "without a secret, this process only accepts connections from its own host" };
  }
  if (verifier === undefined)
    return { type: "forbidden", reason: "this process does not have the secret of a cluster" };
  return needsTls(security, channel) ? { type: "plain-text", reason: "TLS required" } : { type: "admitted", verifier };
}

/** Whether a connection is unencrypted, although other hosts might read its secret or token. */
export const needsTls = (security: Security | undefined, channel: Channel): boolean =>
  channel.tls === "none" && !channel.isLoopback && !channel.isFromProxy && security?.isInsecure !== true;

/** Whether a connection without a secret can get all rights. */
export const allowsNoSecret = (security: Security | undefined): boolean =>
  security === undefined || security.allowsNoSecret === true;

/**
 * Whether the process must reject other hosts, because it requires neither a secret nor a certificate, and `insecure`
 * is not set.
 */
export const isLocalOnly = (security: Security | undefined): boolean =>
  allowsNoSecret(security) && security?.isInsecure !== true && security?.encryption?.requestsCertificates !== true;

const NOTHING = new Uint8Array(0);

/**
 * Grants all rights to a peer that offers no secret. A secret that a peer does offer is always checked, because the
 * peer relies on the restrictions of that secret.
 */
const orAnyone = (verifier: Verifier | undefined): Verifier => ({
  respond: (offer, exchange) => verifier?.respond(offer, exchange) ?? NOTHING,
  identify: async (proof, response, exchange) =>
    proof.byteLength === 0 ? UNRESTRICTED : requireVerifier(verifier).identify(proof, response, exchange),
  identifyBearer: (secret) => (secret === null ? UNRESTRICTED : requireVerifier(verifier).identifyBearer(secret)),
});

function requireVerifier(verifier: Verifier | undefined): Verifier {
  if (verifier !== undefined) return verifier;
  throw new ConclaveError("WRONG_SECRET", "it has no secret. Start it with the secret of the cluster");
}

/** Matches the host names and IP addresses of the loopback interface. */
export const LOOPBACK = /^(localhost|\[?::1\]?|127(\.\d+){3})$/;

/** Returns the canonical form of an IP address. Servers that listen on `::` report IPv4 addresses as IPv6. */
export function normalAddress(address: string): string {
  const plain = address.replace(/^::ffff:(?=\d+\.)/i, "");
  const url = `ws://[${plain}]`;
  return URL.canParse(url) ? new URL(url).hostname.slice(1, -1) : plain;
}
