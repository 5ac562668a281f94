/**
 * Reports which users are subscribed to which actors, for `context.users` and the hooks. The reports are the members of a
 * presence topic for each type of actors. They therefore end with the link of this process, and are sent again to each
 * new leader. `features/actors/executor/present-users.ts` reads them.
 *
 * A member is a *batch* of subscriptions, so that a room with 10,000 users has a few hundred members. A changed batch
 * joins as a new member before the old member leaves.
 *
 * A report starts hooks, which never wait for a limit. So the new subscriptions of a user above `TOKEN_LIMITS.causedBytes`
 * wait here.
 */

import { isRetryable, RetryBackoff } from "../base/async/retry.ts";
import { sleep } from "../base/async/wait.ts";
import { utf8Length } from "../base/codec/bytes.ts";
import { hasCode, messageOf } from "../base/errors.ts";
import { warn } from "../base/warning.ts";
import { MAX_CHECKED_USERS } from "../features/actors/machine/arguments.ts";
import { CAUSED_TOO_MUCH } from "../features/actors/machine/caused-memory.ts";
import { splitName } from "../features/actors/machine/state.ts";
import type { UserReport } from "../features/actors/messages.ts";
import type { GatewayContext } from "../features/client.ts";
import { USERS_PREFIX } from "../features/topics/protocol.ts";

interface Batch {
  readonly type: string;
  readonly entries: Set<UserReport[number]>;
  bytes: number;
  /** Is called when the next report has reached the leader, or has failed. */
  readonly listeners: (() => void)[];
  /** Removes the member that has the most recent report. */
  leave: (() => void) | null;
}

/** A subscription that is in no batch yet. */
interface Joining {
  readonly user: string;
  addToBatch(): void;
}

/** A batch of this size gets no further entries. The largest entry still fits into `MAX_REPORT_BYTES`. */
const FULL_BYTES = 2 * 1024;
/** The pause between two rounds of reports. A round costs each executor of the type about as much as a new connection. */
const PAUSE_MS = 50;

/** Returns the approximate size of a subscription in a report. */
export const reportBytesOf = (name: string, user: string): number => utf8Length(name) + utf8Length(user) + 4;

export class UserReports {
  readonly #context: GatewayContext;
  /** The batches that are not full, by the type of their actors. */
  readonly #open = new Map<string, Set<Batch>>();
  readonly #changed = new Set<Batch>();
  readonly #joining = new Set<Joining>();
  #isSending = false;

  constructor(context: GatewayContext) {
    this.#context = context;
  }

  /**
   * Reports that a user is subscribed to an actor, until the result is called.
   *
   * @param onSent is called when the leader has passed the report on, or when the first attempt has failed
   */
  add(name: string, user: string, onSent: () => void): () => void {
    let remove = (): void => void this.#joining.delete(joining);
    const addToBatch = (): void => {
      remove();
      remove = this.#addToBatch(name, user, onSent);
    };
    const joining = { user, addToBatch };
    this.#joining.add(joining);
    if (!this.#isSending) void this.#sendChanged();
    return () => remove();
  }

  #addToBatch(name: string, user: string, onSent: () => void): () => void {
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
    this.#changed.add(batch);
    this.#setOpen(batch, batch.bytes < FULL_BYTES);
    if (!this.#isSending) void this.#sendChanged();
  }

  #setOpen(batch: Batch, isOpen: boolean): void {
    const open = this.#open.get(batch.type) ?? new Set();
    if (isOpen) open.add(batch);
    else open.delete(batch);
    if (open.size > 0) this.#open.set(batch.type, open);
    else this.#open.delete(batch.type);
  }

  async #sendChanged(): Promise<void> {
    const { environment, closed: signal } = this.#context;
    const backoff = new RetryBackoff(environment);
    this.#isSending = true;
    await Promise.resolve(); // The browsers that come or go in this turn share a round.
    while (this.#changed.size > 0 || this.#joining.size > 0) {
      const isAnyOverLimit = this.#joining.size > 0 && (await this.#admitJoining());
      const batches = [...this.#changed];
      this.#changed.clear();
      await Promise.all(batches.map((batch) => this.#send(batch, backoff)));
      // A test cluster does not pause, so that `advanceTime(leaveAfterMs)` is enough for a leave.
      const mustPause = environment.clock.test === undefined || isAnyOverLimit;
      const pauseMs = Math.max(backoff.remainingMs, mustPause ? PAUSE_MS : 0);
      if (pauseMs > 0) await sleep(environment.clock, pauseMs, signal);
    }
    this.#isSending = false;
  }

  /** Adds the new subscriptions to batches, unless their users have to wait. Returns whether any user has to wait. */
  async #admitJoining(): Promise<boolean> {
    const { environment, machine, closed: signal } = this.#context;
    const users = new Set<string>();
    for (const { user } of this.#joining) if (users.add(user).size === MAX_CHECKED_USERS) break;
    const query = machine().overLimit({ users: [...users] }, { signal });
    // If the query fails, the report most likely fails too, and is repeated.
    const overLimit = await query.catch(() => []);
    for (const user of overLimit) {
      users.delete(user);
      (environment.warn ?? warn)("token-limits", `User "${user}" joins no further actors for now, ${CAUSED_TOO_MUCH}`);
    }
    for (const joining of this.#joining) if (users.has(joining.user)) joining.addToBatch();
    return overLimit.length > 0;
  }

  /** Never rejects. */
  async #send(batch: Batch, backoff: RetryBackoff): Promise<void> {
    const { announce, closed: signal } = this.#context;
    const { leave, entries, type } = batch;
    const listeners = batch.listeners.splice(0);
    batch.leave = null;
    try {
      if (entries.size === 0) this.#setOpen(batch, false);
      else batch.leave = await announce(USERS_PREFIX + type, [...entries], { signal });
    } catch (error) {
      this.#warn(error);
      if (isRetryable(error)) this.#changed.add(batch);
      backoff.fail(error);
    }
    // The old member leaves even after a failure, because it might list users who have gone.
    leave?.();
    for (const listener of listeners) listener();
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
  leave: null,
});
