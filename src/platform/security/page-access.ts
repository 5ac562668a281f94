/** Checks the right of a process that requests an HTTP page, as `ActorSystem` does for messages. */

import { messageOf } from "../errors.ts";
import type { Verifier } from "./authenticator.ts";
import { findMissingRight, type Right } from "./rights.ts";

export interface PageDenial {
  /** 401 without a valid secret, 403 if the secret lacks the right. */
  readonly status: 401 | 403;
  readonly reason: string;
}

/**
 * Returns why a request is denied, or null if it is allowed.
 *
 * @param authorization the header `Authorization`, with a derived secret: `Bearer conclave-access-…`
 */
export function findPageDenial(verifier: Verifier, required: Right, authorization = ""): PageDenial | null {
  if (required === "none") return null;
  try {
    const identity = verifier.identifyBearer(/^Bearer +(\S+)$/i.exec(authorization)?.[1] ?? null);
    const reason = findMissingRight(identity, required);
    return reason === null ? null : { status: 403, reason };
  } catch (error) {
    return { status: 401, reason: messageOf(error) };
  }
}
