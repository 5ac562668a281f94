/**
 * Jobs that several processes have scheduled, of which one makes each run. Adapters call `runDue` whenever their package would run
 * the job, and `runMissed` when the process starts.
 */

import { hasCode } from "../../platform/errors.ts";
import type { OptionTypes } from "../../platform/options.ts";
import { Backoff, isRetryable, retryUntilAvailable } from "../../platform/retry.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import { standardClock, standardRandom } from "../../platform/runtime/clock.ts";
import type { Clock, Random } from "../../platform/runtime/environment.ts";
import type { Lock } from "../lock/client.ts";
import type { RateLimiter } from "../rate-limit/client.ts";
import type { RateLimit } from "../rate-limit/machine.ts";
import type { RunBackend } from "./backend.ts";
import { MISSED_RUNS, type MissedRuns } from "./last-runs.ts";
import type { Claim } from "./machine.ts";

/** Options of a job that several processes have scheduled, and that only one of them runs. */
export interface OneProcessOptions {
  /**
   * The runs to make later if all processes were down at their time: none (`skip`), only the last one (`last`), or each of them, in
   * order (`all`). Default: `skip`.
   */
  readonly missed?: MissedRuns;
  /**
   * If a process dies during a run, another one repeats it after about 10 seconds. Runs of the job then never overlap, and `skip` has
   * the effect of `last`, because the cluster does not know which runs were started. Wait for the present run before you close the
   * client, or another process repeats it. Default: false, so that no run starts twice.
   */
  readonly repeat?: boolean;
}

export const ONE_PROCESS_OPTIONS: OptionTypes<OneProcessOptions> = {
  missed: MISSED_RUNS,
  repeat: "boolean?",
};

/** A run of a scheduled job. */
export interface ScheduledRun {
  /** The time for which the run is scheduled, in milliseconds since 1970. */
  readonly timeMs: number;
  /** Aborted before another process may repeat the run. */
  readonly signal: AbortSignal;
}

/** The members of a client of any backend that scheduled jobs use. */
export interface ScheduleClient {
  /** @internal */
  readonly runBackend: RunBackend;
  lock(name: string): Promise<Lock>;
  tryLock(name: string): Promise<Lock | null>;
  rateLimiter(name: string, limit: RateLimit): RateLimiter;
}

export interface ScheduledJobOptions extends OneProcessOptions {
  readonly client: ScheduleClient;
  /** The same in all processes. */
  readonly name: string;
  /** Returns the first time after this one at which the job is due; null if there is none. */
  next(afterMs: number): number | null;
  run(run: ScheduledRun): unknown;
  /** If false, a run is skipped while another one lasts, in whichever process. Default: true. */
  readonly mayOverlap?: boolean;
  readonly clock?: Clock;
  readonly random?: Random;
}

/** The most runs for which a process waits because its clock is ahead of the leader's. */
const EARLY_MAX = 100;
/** It asks again after this time, because clocks are corrected and leaders change. Its timer can delay the end of the process. */
const EARLY_WAIT_MS_MAX = 5_000;
/** Leap days are up to eight years apart. */
const SEARCH_MS_MAX = 9 * 366 * 24 * 60 * 60 * 1_000;
/** Ticks of an interval may come early by this share, because timers and messages are not exact. */
const INTERVAL_TOLERANCE = 0.1;

/** Returns true if a process has to call `runMissed` when it starts. */
export const canHaveMissed = ({ missed = "skip", repeat = false }: OneProcessOptions): boolean =>
  missed !== "skip" || repeat;

/** Returns true in one of the processes that call this every `intervalMs`. Their timers need not tick at the same time. */
export async function isIntervalDue(client: ScheduleClient, name: string, intervalMs: number): Promise<boolean> {
  const perMs = Math.ceil(intervalMs * (1 - INTERVAL_TOLERANCE));
  try {
    return (await client.rateLimiter(`${name}:schedule`, { limit: 1, perMs }).take()).allowed;
  } catch (error) {
    if (isRetryable(error) || hasCode(error, "CLOSED")) return false;
    throw error;
  }
}

/** Finds the last time up to `untilMs` at which a job is due, if only the next one after a time is known. */
export function findLatest(next: ScheduledJobOptions["next"], untilMs: number): number | null {
  let found: number | null = null;
  for (let agoMs = 1_000; found === null || found > untilMs; agoMs *= 2) {
    if (agoMs > SEARCH_MS_MAX) return null;
    found = next(untilMs - agoMs);
  }
  for (let highMs = untilMs; ; ) {
    const following = next(found);
    if (following === null || following > untilMs) return found;
    const middleMs = Math.floor((found + highMs) / 2);
    const later = next(middleMs);
    if (later !== null && later <= untilMs) found = later;
    else [found, highMs] = [following, middleMs];
  }
}

const lockName = (name: string): string => `${name}:schedule`;

export class ScheduledJob {
  readonly #options: ScheduledJobOptions;
  readonly #environment: { readonly clock: Clock; readonly random: Random };
  /** The last run for which `runDue` was called. */
  #latestMs = Number.NEGATIVE_INFINITY;
  /** The last run that `#runInTurn` has to make. */
  #dueMs = Number.NEGATIVE_INFINITY;
  #turn: Promise<void> | null = null;
  /** The runs that are not due yet by the leader's clock. */
  #earlyCount = 0;

  constructor(options: ScheduledJobOptions) {
    this.#options = options;
    this.#environment = { clock: options.clock ?? standardClock, random: options.random ?? standardRandom };
  }

  /**
   * Makes the run that is scheduled for this time, unless another process makes it. If the cluster can't be reached, waits for it
   * until the next run is due. If the client is closed, makes no run.
   *
   * @throws any error of the job; ConclaveError `INVALID_ARGUMENT`, `FORBIDDEN`
   */
  runDue(timeMs: number): Promise<void> {
    return this.#run(timeMs, true);
  }

  /** Makes the runs that were missed before this process started. The last of them was scheduled for this time. */
  async runMissed(timeMs: number): Promise<void> {
    if (canHaveMissed(this.#options)) await this.#run(timeMs, false);
  }

  async #run(timeMs: number, mayBeFirst: boolean): Promise<void> {
    const { client, name, run, missed, repeat = false, mayOverlap = true } = this.#options;
    this.#latestMs = Math.max(this.#latestMs, timeMs);
    const isInTurn = repeat || missed === "all";
    const claim = await this.#claim(timeMs, isInTurn ? null : this.#environment.random.id(), mayBeFirst);
    if (claim.type !== "due") return;
    if (isInTurn) {
      this.#dueMs = Math.max(this.#dueMs, timeMs);
      await this.#runInTurn();
      return;
    }
    const lock = mayOverlap ? null : await this.#retry(() => client.tryLock(lockName(name)));
    if (lock === null && !mayOverlap) return;
    try {
      await run({ timeMs, signal: lock?.signal ?? new AbortController().signal });
    } finally {
      await lock?.release();
    }
  }

  /** Repeats a call until the cluster answers. Returns null if the client is closed. */
  async #retry<T>(call: () => Promise<T>): Promise<T | null> {
    try {
      return await retryUntilAvailable(this.#environment, call);
    } catch (error) {
      if (hasCode(error, "CLOSED")) return null;
      if (hasCode(error, "LOST")) return this.#retry(call); // The leases of `tryLock` have expired before its answer.
      throw error;
    }
  }

  /** Asks whether a run is due. If so, and `owner` is not null, it is done for all others. */
  async #claim(timeMs: number, owner: string | null, mayBeFirst: boolean): Promise<Claim> {
    const { client, name } = this.#options;
    const backoff = new Backoff(this.#environment);
    for (;;) {
      try {
        const claim = await client.runBackend.claim({ name, timeMs, owner, mayBeFirst });
        if (claim.type !== "early") return claim;
        if (this.#earlyCount >= EARLY_MAX) return { type: "done" };
        this.#earlyCount++;
        await sleep(this.#environment.clock, Math.min(claim.leftMs, EARLY_WAIT_MS_MAX));
        this.#earlyCount--;
      } catch (error) {
        // The next run replaces this one.
        if (hasCode(error, "CLOSED") || (isRetryable(error) && timeMs < this.#latestMs)) return { type: "done" };
        if (!isRetryable(error)) throw error;
        await backoff.wait(error);
      }
    }
  }

  /** Makes all runs that are due, one after the other. Other processes wait until this one has finished or has died. */
  #runInTurn(): Promise<void> {
    // The loop in `#takeTurns` also makes runs that become due during it. Its first caller reports the errors.
    if (this.#turn !== null) return this.#turn.catch(() => {});
    this.#turn = this.#takeTurns();
    return this.#turn;
  }

  async #takeTurns(): Promise<void> {
    const { client, name } = this.#options;
    const errors: unknown[] = [];
    try {
      for (let doneMs = Number.NEGATIVE_INFINITY; doneMs < this.#dueMs; ) {
        const lock = await this.#retry(() => client.lock(lockName(name)));
        if (lock === null) break;
        try {
          const untilMs = this.#dueMs;
          if (await this.#runUntil(untilMs, lock.signal, errors)) doneMs = untilMs;
        } finally {
          await lock.release();
        }
      }
    } finally {
      this.#turn = null;
    }
    if (errors.length > 1) throw new AggregateError(errors, `${errors.length} runs of "${name}" have failed.`);
    if (errors.length === 1) throw errors[0];
  }

  /**
   * Returns false if the lock was lost before a run began: there may be no other process to continue.
   *
   * @param errors receives the errors of the job
   */
  async #runUntil(untilMs: number, signal: AbortSignal, errors: unknown[]): Promise<boolean> {
    const { client, name, next, run, missed, repeat = false } = this.#options;
    const claim = await this.#claim(untilMs, null, true);
    if (claim.type !== "due") return true;
    /** Both return false if another process may have continued. */
    const begin = async (timeMs: number): Promise<boolean> => {
      const request = { name, timeMs, owner: this.#environment.random.id(), mayBeFirst: true };
      return !signal.aborted && (await this.#retry(() => client.runBackend.claim(request)))?.type === "due";
    };
    const finish = async (timeMs: number): Promise<boolean> =>
      !signal.aborted && (await this.#retry(() => client.runBackend.finish({ name, timeMs }))) !== null;
    let timeMs = missed === "all" ? next(claim.doneMs) : untilMs;
    for (; timeMs !== null && timeMs <= untilMs; timeMs = next(timeMs)) {
      if (repeat ? signal.aborted : !(await begin(timeMs))) return !signal.aborted;
      try {
        await run({ timeMs, signal });
      } catch (error) {
        errors.push(error);
      }
      if (repeat && !(await finish(timeMs))) break;
    }
    return true;
  }
}
