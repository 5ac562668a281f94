/**
 * Reports which users are subscribed to which actors, for `context.users` and the hooks. The reports are the members of a
 * presence topic for each type of actors. They therefore end with the link of this process, and are sent again to each
 * new leader. `features/actors/executor/present-users.ts` reads them.
 *
 * A member is a *batch* of subscriptions, so that a room with 10,000 users has a few hundred members. A changed batch
 * joins as a new member before the old member leaves.
 */

import { splitName } from "../../features/actors/machine/state.ts";
import type { UserReport } from "../../features/actors/messages.ts";
import type { GatewayContext } from "../../features/client.ts";
import { textBytes } from "../../platform/codec/bytes.ts";
import { hasCode, messageOf } from "../../platform/errors.ts";
import { Backoff, isRetryable } from "../../platform/retry.ts";
import { sleep } from "../../platform/runtime/async/abort.ts";
import { warn } from "../../platform/runtime/process/warning.ts";
import { USERS_PREFIX } from "../../transport/protocol/topics.ts";

interface Batch {
  readonly type: string;
  readonly entries: Set<UserReport[number]>;
  bytes: number;
  /** Is called when the next report has reached the leader, or has failed. */
  readonly listeners: (() => void)[];
  hasChanged: boolean;
  isSending: boolean;
  /** Removes the member that has the most recent report. */
  leave: (() => void) | null;
}

/** A batch of this size gets no further entries. The largest entry still fits into `MAX_REPORT_BYTES`. */
const FULL_BYTES = 2 * 1024;

/** Returns about the size of a subscription in a report. */
export const reportBytesOf = (name: string, user: string): number => textBytes(name) + textBytes(user) + 4;

export class UserReports {
  readonly #context: GatewayContext;
  /** The batches that are not full, by the type of their actors. */
  readonly #open = new Map<string, Set<Batch>>();

  constructor(context: GatewayContext) {
    this.#context = context;
  }

  /**
   * Reports that a user is subscribed to an actor, until the result is called.
   *
   * @param onSent is called when the leader has passed the report on, or when the first attempt has failed
   */
  add(name: string, user: string, onSent: () => void): () => void {
    const [type, id] = splitName(name);
    const [batch = createBatch(type)] = this.#open.get(type) ?? [];
    const entry = [id, user] as const;
    batch.entries.add(entry);
    batch.listeners.push(onSent);
    this.#update(batch, reportBytesOf(name, user));
    return () => {
      if (batch.entries.delete(entry)) this.#update(batch, -reportBytesOf(name, user));
    };
  }

  #update(batch: Batch, addedBytes: number): void {
    batch.bytes += addedBytes;
    batch.hasChanged = true;
    this.#setOpen(batch, batch.bytes < FULL_BYTES);
    if (!batch.isSending) void this.#send(batch);
  }

  #setOpen(batch: Batch, isOpen: boolean): void {
    const open = this.#open.get(batch.type) ?? new Set();
    if (isOpen) open.add(batch);
    else open.delete(batch);
    if (open.size > 0) this.#open.set(batch.type, open);
    else this.#open.delete(batch.type);
  }

  /** Sends one report of a batch at a time, so that the changes during a round trip share the next report. */
  async #send(batch: Batch): Promise<void> {
    const { environment, announce, closed: signal } = this.#context;
    const backoff = new Backoff(environment);
    batch.isSending = true;
    await Promise.resolve(); // The pages that come or go in this turn share the report.
    while (batch.hasChanged) {
      const { leave, entries } = batch;
      const listeners = batch.listeners.splice(0);
      Object.assign(batch, { hasChanged: false, leave: null });
      try {
        if (entries.size > 0) {
          batch.leave = await announce(USERS_PREFIX + batch.type, [...entries], { signal });
        }
      } catch (error) {
        this.#warn(error);
        batch.hasChanged ||= isRetryable(error);
        backoff.fail(error);
      }
      // The old member leaves even after a failure, because it might list users who have gone.
      leave?.();
      for (const listener of listeners) listener();
      if (backoff.remainingMs > 0) await sleep(environment.clock, backoff.remainingMs, signal);
    }
    batch.isSending = false;
    if (batch.entries.size === 0) this.#setOpen(batch, false);
  }

  #warn(error: unknown): void {
    if (!hasCode(error, "BUSY", "FORBIDDEN")) return;
    const { warn: ownWarn = warn } = this.#context.environment;
    ownWarn("users-not-reported", `Actors do not know some users of this process's pages: ${messageOf(error)}`);
  }
}

const createBatch = (type: string): Batch => ({
  type,
  entries: new Set(),
  bytes: 0,
  listeners: [],
  hasChanged: false,
  isSending: false,
  leave: null,
});
