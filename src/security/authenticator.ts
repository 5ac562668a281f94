/**
 * Authentication in the first messages (the handshake) of a connection. The dialer is the side that opens the
 * connection, and the acceptor is the side that listens. First the acceptor proves that it is a node of the cluster.
 * Then the dialer proves which secret it has. Both proofs cover everything that was exchanged, so an attacker in
 * between can't change or reuse any part of the exchange.
 */

import type { Identity } from "./rights.ts";

/** The longest secret or token. It has to fit into a handshake. */
export const MAX_SECRET_LENGTH = 15 * 1024;

/** The data that both sides have exchanged before a proof, which covers all of it. */
export interface Exchange {
  /** The dialer's first message (its hello), including the result of `offer`. */
  readonly dialerHello: Uint8Array;
  /** The acceptor's first message, without the result of `respond`. */
  readonly acceptorHello: Uint8Array;
  /** The SHA-256 fingerprint of the server's certificate; null without TLS, or if this side does not know it. */
  readonly certificate: string | null;
}

/** The dialer's side. `prove` throws a ConclaveError, such as `WRONG_SECRET`, if the acceptor is not a node. */
export interface Authenticator {
  /** Returns the authentication data for the dialer's hello message. */
  offer(): Uint8Array;
  /** Checks the acceptor's response, and proves which secret this process has. */
  prove(response: Uint8Array, exchange: Exchange): Promise<Uint8Array>;
}

/** The acceptor's side. `identify` throws a ConclaveError, such as `WRONG_SECRET`, if the dialer is not accepted. */
export interface Verifier {
  /** Returns the response to the dialer's offer, for the acceptor's hello. */
  respond(offer: Uint8Array, exchange: Exchange): Uint8Array;
  /** Checks the dialer's proof. */
  identify(proof: Uint8Array, response: Uint8Array, exchange: Exchange): Promise<Identity>;
  /** Checks a derived secret that an HTTP request contains as it is; null if the request has none. */
  identifyBearer(secret: string | null): Identity;
}

const NOTHING = new Uint8Array(0);

/** The dialer's side of a process without a secret. */
export const WITHOUT_SECRETS: Authenticator = { offer: () => NOTHING, prove: () => Promise.resolve(NOTHING) };
