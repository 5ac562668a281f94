/** The sessions of all clients, which are part of the replicated state. `session.ts` describes a single session. */

import { emptyTree } from "../base/collections/tree.ts";
import type { Principal } from "../security/rights.ts";
import { type CommandBatch, processOf } from "../transport/protocol/entry.ts";
import type { Outcome } from "../transport/protocol/outcome.ts";
import {
  bytesOfOutcome,
  dropBefore,
  firstStoredNumber,
  newSession,
  SESSION_BYTES,
  type Session,
  type SessionTree,
  sizeOfPrincipal,
  storedShare,
  storeOutcome,
} from "./session.ts";

export class ClientSessions {
  readonly #sessions: SessionTree;
  /** The number of snapshots taken so far. */
  #snapshotCount = 0;
  /** The size of the sessions without their stored results, which `#storedBytes` counts. */
  #ownBytes = 0;
  #storedBytes = 0;

  constructor(sessions: SessionTree = emptyTree()) {
    this.#sessions = sessions;
    for (const session of sessions.values()) this.#count(session, 1);
  }

  get size(): number {
    return this.#sessions.size;
  }

  /** The estimated memory. */
  get bytes(): number {
    return this.#ownBytes + this.#storedBytes;
  }

  get(id: number): Readonly<Session> | undefined {
    return this.#sessions.get(id);
  }

  entries(): Iterable<readonly [id: number, session: Readonly<Session>]> {
    return this.#sessions.entries();
  }

  open(id: number, secret: string, principal: Principal): void {
    const session = newSession(this.#snapshotCount, secret, principal);
    this.#sessions.set(id, session);
    this.#count(session, 1);
  }

  end(id: number): void {
    const session = this.#sessions.get(id);
    if (session !== undefined) this.#count(session, -1);
    this.#sessions.delete(id);
  }

  /** Ends the sessions that were opened with a revoked secret, or with a secret derived from it. */
  endAllOf(secretId: string): void {
    for (const [id, { principal }] of this.#sessions.toArray())
      if (principal.secretIds.includes(secretId)) this.end(id);
  }

  /** Ends the sessions of ended processes, so that none of their commands that are still in transit takes effect. */
  endProcesses(processes: ReadonlySet<string>): void {
    for (const [id, { secret }] of this.#sessions.toArray()) if (processes.has(processOf(secret))) this.end(id);
  }

  /**
   * Applies those commands of a batch whose sequence numbers the session expects next. Returns an outcome for every
   * command of the batch, including repeated commands, or null if the session does not exist.
   */
  applyBatch(batch: CommandBatch, quotaBytes: number, apply: (position: number) => Outcome): Outcome[] | null {
    const session = this.#getWritable(batch.session);
    if (session === undefined) return null;
    this.#storedBytes -= session.outcomeBytes;
    dropBefore(session, batch.floor);
    const shareBytes = storedShare(this.#storedBytes + session.outcomeBytes, quotaBytes);
    let resultBytes = session.outcomeBytes;
    const outcomes: Outcome[] = [];
    for (let position = 0, number = batch.first; position < batch.commands.length; position++, number++) {
      let outcome = outcomeOf(session, number);
      if (number === session.next && resultBytes < shareBytes) {
        session.next++;
        outcome = apply(position);
        resultBytes += bytesOfOutcome(outcome);
        storeOutcome(session, bytesOfOutcome(outcome) > shareBytes ? { type: "forgotten" } : outcome);
      }
      outcomes.push(outcome);
    }
    this.#storedBytes += session.outcomeBytes;
    return outcomes;
  }

  /** Returns the sessions as they are now. Later changes do not affect them. */
  snapshot(): SessionTree {
    this.#snapshotCount++;
    return this.#sessions.clone();
  }

  /** Returns the session, after copying it if a snapshot might share the object. */
  #getWritable(id: number): Session | undefined {
    const session = this.#sessions.get(id);
    if (session === undefined || session.snapshotCount === this.#snapshotCount) return session;
    const copy = { ...session, outcomes: [...session.outcomes], snapshotCount: this.#snapshotCount };
    this.#sessions.set(id, copy);
    return copy;
  }

  #count(session: Session, sign: 1 | -1): void {
    this.#ownBytes += sign * (SESSION_BYTES + sizeOfPrincipal(session.principal));
    this.#storedBytes += sign * session.outcomeBytes;
  }
}

/** Returns the outcome of a command, which might have been applied earlier. */
function outcomeOf(session: Session, number: number): Outcome {
  if (number >= session.next) return { type: "gap" };
  return session.outcomes[number - firstStoredNumber(session)] ?? { type: "forgotten" };
}
