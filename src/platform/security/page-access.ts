/** Checks the right of a process that requests an HTTP page, as `ActorSystem` does for messages. */

import { ConclaveError } from "../errors.ts";
import type { Exchange, Verifier } from "./authenticator.ts";
import { findMissingRight, NOT_FOR_TOKENS, type Right } from "./rights.ts";
import { proofOfToken } from "./token-authenticator.ts";

export interface PageDenial {
  /** 401 without a valid secret, 403 if the secret lacks the right. */
  readonly status: 401 | 403;
  readonly reason: string;
}

const NOTHING = new Uint8Array(0);
/** An HTTP request has no handshake. It contains the secret itself, like the token of a browser. */
const NO_EXCHANGE: Exchange = { dialerHello: NOTHING, acceptorHello: NOTHING, certificate: null };

/**
 * Returns why a request is denied, or null if it is allowed. Pages show data about the whole process, so the token of
 * an end user opens none of them.
 *
 * @param authorization the header `Authorization`, with a derived secret: `Bearer conclave-access-…`
 */
export async function findPageDenial(
  verifier: Verifier,
  required: Right,
  authorization = "",
): Promise<PageDenial | null> {
  if (required === "none") return null;
  const token = /^Bearer +(\S+)$/i.exec(authorization)?.[1];
  try {
    const proof = token === undefined ? NOTHING : proofOfToken(token);
    const identity = await verifier.identify(proof, NOTHING, NO_EXCHANGE);
    const reason = identity.token === null ? findMissingRight(identity, required) : NOT_FOR_TOKENS;
    return reason === null ? null : { status: 403, reason };
  } catch (error) {
    return { status: 401, reason: error instanceof ConclaveError ? error.message : "the token can't be checked" };
  }
}
