/**
 * An epoch is the time in which one process holds the lock. Its writes are numbered, and a write succeeds only if it
 * directly follows the latest write that the database has. A write therefore fails after a takeover, and after the
 * database has lost a write. A repeated or delayed write can't take effect twice. None of this depends on a clock.
 */

import { onAbort } from "../../base/async/abort.ts";
import { sleep } from "../../base/async/wait.ts";
import type { Clock } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { HeldNodeLock } from "../../join/takeover/takeover.ts";
import type { DatabaseConnection } from "./connection.ts";
import {
  type Fence,
  type FileRange,
  type FileRow,
  fenceAfter,
  type PostgresTables,
  type WriteEffect,
} from "./tables.ts";

/** The holder writes at least this often, to show that it runs. */
const HEARTBEAT_MS = 750;
/** Other processes take over after this time without a write. That lets the holder's event loop be blocked for 2 s. */
export const MAX_SILENCE_MS = 3_000;
/**
 * If the holder's database session has ended, other processes wait only this long. That is enough for a living holder
 * to reconnect.
 */
export const ENDED_SILENCE_MS = 1_000;

const RENEW: WriteEffect = { type: "renew" };

interface Write {
  change: WriteEffect;
  readonly done: Promise<void>;
}

/**
 * The methods wait while the database is unreachable. They throw ConclaveError `DATA_LOCKED` once `lost` is aborted.
 */
export class Epoch implements Pick<HeldNodeLock, "lost" | "release"> {
  readonly #tables: PostgresTables;
  readonly #clock: Clock;
  readonly #lost = new AbortController();
  readonly lost: AbortSignal = this.#lost.signal;
  /** How long this holder had not written, if it has lost the lock to another process before `settle` has ended. */
  startSilenceMs: number | null = null;
  #fence: Fence;
  #last: Promise<unknown> = Promise.resolve();
  /** The newest write in the queue, as long as it has not started. */
  #waiting: Write | null = null;
  #isHandedOver = false;
  #isSettled = false;
  /** The time (`clock.nowMs`) at which the most recent successful write was sent. */
  #wroteMs: number;
  /** The time at which a write most recently ended a silence of over `MAX_SILENCE_MS`. */
  #lateMs = Number.NEGATIVE_INFINITY;

  private constructor(tables: PostgresTables, clock: Clock, fence: Fence, closing: AbortSignal) {
    this.#tables = tables;
    this.#clock = clock;
    this.#fence = fence;
    this.#wroteMs = clock.nowMs();
    const giveUp = (): void => {
      const isAway = tables.connection.failure !== null && clock.nowMs() - this.#wroteMs > MAX_SILENCE_MS;
      void sleep(clock, isAway ? 0 : MAX_SILENCE_MS, this.lost).then(() => this.lose());
    };
    onAbort(this.lost, onAbort(closing, giveUp));
    if (closing.aborted) giveUp();
  }

  /**
   * Takes the lock. Returns null if any process has written after `seen` was read.
   *
   * @param closing once it is aborted, writes wait for the database for at most `MAX_SILENCE_MS`, and not at all if the
   * database has been unreachable for that long
   */
  static async acquire(
    tables: PostgresTables,
    clock: Clock,
    seen: Fence,
    holder: string,
    closing: AbortSignal,
  ): Promise<Epoch | null> {
    const epoch = new Epoch(tables, clock, seen, closing);
    await epoch.write({ type: "acquire", holder }).catch(() => {});
    if (epoch.lost.aborted) return null;
    void epoch.#keep();
    return epoch;
  }

  /** Continues an epoch with the result of `handOver`, which can come from another thread. */
  static resume(tables: PostgresTables, clock: Clock, fence: Fence, closing: AbortSignal): Epoch {
    const epoch = new Epoch(tables, clock, fence, closing);
    void epoch.#keep();
    return epoch;
  }

  /** Stops writing through this object, and returns the fence with which `resume` continues. */
  async handOver(): Promise<Fence> {
    this.#isHandedOver = true;
    await this.#last;
    if (this.lost.aborted) throw this.lose();
    return this.#fence;
  }

  /** Resolves when the change is durable. Changes take effect in the order of the calls. */
  write(change: WriteEffect): Promise<void> {
    const waiting = this.#waiting;
    // Merges a renewal with the write that already waits, because every write also renews the lock.
    if (waiting !== null && (change === RENEW || waiting.change === RENEW)) {
      if (change !== RENEW) waiting.change = change;
      return waiting.done;
    }
    const start = (): Promise<void> => {
      if (this.#waiting === write) this.#waiting = null;
      return this.#commit(write.change);
    };
    const write: Write = { change, done: this.#last.then(start) };
    this.#waiting = write;
    this.#last = write.done.catch(() => {});
    return write.done;
  }

  /** See `SharedStorage.confirm`. This is a write, because an old primary can still serve a read after a failover. */
  readonly confirm = (): Promise<void> => this.write(RENEW);

  /** Ends the start, and so its grace period, as soon as this holder has done without it for `MAX_SILENCE_MS`. */
  async settle(): Promise<void> {
    await this.confirm();
    while (this.#clock.nowMs() - this.#lateMs < MAX_SILENCE_MS) {
      await sleep(this.#clock, HEARTBEAT_MS, this.lost);
      await this.confirm();
    }
    await this.write({ type: "settle" });
    this.#isSettled = true;
  }

  readFiles(): Promise<FileRow[]> {
    return this.#orLose(this.#tables.readFiles(this.#fence, this.lost));
  }

  /** See `PostgresTables.read`. */
  read(ranges: readonly FileRange[]): Promise<Uint8Array[]> {
    return this.#orLose(this.#tables.read(this.#fence, ranges, this.lost));
  }

  /**
   * Checks regularly that another connection leads to the server that takes these writes, and reconnects it otherwise.
   * Runs until the signal is aborted, and never rejects.
   */
  async keepAtPrimary(connection: DatabaseConnection, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      await sleep(this.#clock, MAX_SILENCE_MS, signal);
      await this.#tables.reachPrimary(this.#fence, connection, signal).catch(() => {});
    }
  }

  /**
   * Releases the lock. Never rejects: if the release does not reach the database, other processes take over a little
   * later.
   */
  async release(): Promise<void> {
    if (this.#isHandedOver) this.lose();
    else await this.write({ type: "release" }).catch(() => {});
  }

  /** Aborts `lost`. Returns the error for the writes that fail because of that. */
  lose(startSilenceMs: number | null = null): ConclaveError {
    if (!this.lost.aborted) this.startSilenceMs = startSilenceMs;
    this.#lost.abort();
    return new ConclaveError("DATA_LOCKED", "This process no longer holds the lock in the database.");
  }

  async #keep(): Promise<void> {
    while (!this.lost.aborted) {
      await sleep(this.#clock, HEARTBEAT_MS, this.lost);
      if (this.#isHandedOver) return;
      await this.confirm().catch(() => {});
    }
  }

  async #commit(change: WriteEffect): Promise<void> {
    // After an unknown outcome, a renewal shows whether the write has taken effect, because it succeeds only directly
    // after that write.
    for (let next = change; ; next = RENEW) {
      const sentMs = this.#clock.nowMs();
      const outcome = await this.#orLose(this.#tables.write(this.#fence, next, this.lost));
      if (outcome === "fenced") throw this.#loseToOther();
      this.#fence = fenceAfter(this.#fence, next);
      if (this.#clock.nowMs() - this.#wroteMs > MAX_SILENCE_MS) this.#lateMs = this.#clock.nowMs();
      if (outcome === "done") this.#wroteMs = sentMs;
      if (change.type === "release") this.lose();
      if (outcome === "done" || change.type === "release") return;
    }
  }

  async #orLose<T>(response: Promise<T | null>): Promise<T> {
    return (await response.catch(() => null)) ?? Promise.reject(this.#loseToOther());
  }

  #loseToOther(): ConclaveError {
    return this.lose(this.#isSettled ? null : this.#clock.nowMs() - this.#wroteMs);
  }
}
