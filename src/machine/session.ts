/** The session of one client: it makes a retried command take effect only once (thesis, 6.3). */

import { bytesInHoles } from "../base/codec/payload.ts";
import type { Tree } from "../base/collections/tree.ts";
import type { Principal } from "../security/rights.ts";
import type { Outcome } from "../transport/protocol/outcome.ts";
import { clientBytesOf, maxCountOf } from "./quota.ts";
import { BINARY_BYTES, sizeOfText } from "./size.ts";

export interface Session {
  /** Proves that a command comes from the client that opened the session. */
  readonly secret: string;
  /** The client that has opened the session. */
  readonly principal: Principal;
  /** The number of the next command to apply. */
  next: number;
  /** The outcomes of the most recent commands before `next`, as far back as the client might still retry them. */
  outcomes: Outcome[];
  /** The size of all results in `outcomes`. */
  outcomeBytes: number;
  /**
   * How many snapshots the replicated state had taken when this object was created. If it has taken another snapshot
   * after that, the new snapshot shares this object, so the object must be copied before it is changed.
   */
  readonly snapshotCount: number;
}

/** The sessions by id, which is the index of the entry that opened the session. Snapshots clone the tree cheaply. */
export type SessionTree = Tree<number, Session>;

/** The number of the first command whose outcome is stored. */
export const firstStoredNumber = ({ next, outcomes }: Session): number => next - outcomes.length;

export const newSession = (snapshotCount: number, secret: string, principal: Principal): Session => ({
  secret,
  principal,
  next: 1,
  outcomes: [],
  outcomeBytes: 0,
  snapshotCount,
});

/** The memory of a session without its outcomes. */
export const SESSION_BYTES = 256;
const OUTCOME_BYTES = 64;

export const maxSessionsOf = (quotaBytes: number): number => maxCountOf(quotaBytes, SESSION_BYTES);

/**
 * The limit for the stored results of all sessions. When it is reached, each session can still store `MIN_SHARE_BYTES`.
 */
const MAX_STORED_BYTES = 64 * 1024 * 1024;
const MAX_SHARE_BYTES = 4 * 1024 * 1024;
const MIN_SHARE_BYTES = 32 * 1024;

/**
 * Returns the maximum bytes of results that one session stores. If the session has reached this limit, no further
 * commands are applied until the client has received some results and retries. Results of ordinary size never reach
 * this limit. A single result that exceeds the limit is sent, but not stored.
 *
 * @param storedBytes the size of the stored results of all sessions
 */
export function storedShare(storedBytes: number, quotaBytes: number): number {
  const limit = Math.min(MAX_STORED_BYTES, clientBytesOf(quotaBytes));
  return Math.max(MIN_SHARE_BYTES, Math.min(MAX_SHARE_BYTES, (limit - storedBytes) / 4));
}

/** Returns the memory that a session or a lease needs for its client. */
export const sizeOfPrincipal = ({ caller, secretIds }: Principal): number =>
  secretIds.reduce((sum, id) => sum + sizeOfText(id), caller === null ? 0 : sizeOfText(caller));

/** Stores the outcome of the next command, in case the client retries it. */
export function storeOutcome(session: Session, outcome: Outcome): void {
  session.outcomes.push(outcome);
  session.outcomeBytes += bytesOfOutcome(outcome);
}

/**
 * Drops the outcomes of the commands before `floor`, which the client no longer waits for. If some of these commands
 * have not arrived yet, they will never be applied.
 */
export function dropBefore(session: Session, floor: number): void {
  const first = firstStoredNumber(session);
  if (floor > first) {
    // Uses one `splice`, because a client can have 100,000 outcomes, and removing them one by one would take seconds.
    for (const dropped of session.outcomes.splice(0, floor - first)) session.outcomeBytes -= bytesOfOutcome(dropped);
  }
  if (floor > session.next) session.next = floor;
}

/**
 * Returns the memory of a stored outcome. Its payloads count in full, because that also bounds the size of responses.
 */
export function bytesOfOutcome(outcome: Outcome): number {
  if (outcome.type === "applied")
    return OUTCOME_BYTES + BINARY_BYTES + outcome.result.byteLength + bytesInHoles(outcome.holes);
  return OUTCOME_BYTES + (outcome.type === "over-quota" ? sizeOfText(outcome.name) : 0);
}
