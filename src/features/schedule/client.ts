/**
 * Cron jobs that every process schedules, but that run in only one process each time. The adapters for cron packages
 * call `runDue` whenever their package would run the job, and `runMissed` when the process starts.
 */

import type { OptionTypes } from "../../base/api/options.ts";
import { bindCallbacks } from "../../base/async/async-context.ts";
import { formatTime, standardClock, standardRandom } from "../../base/async/clock.ts";
import { isRetryable, RetryBackoff, retryUntilAvailable } from "../../base/async/retry.ts";
import { sleep } from "../../base/async/wait.ts";
import type { Clock, Random } from "../../base/environment.ts";
import { ConclaveError, hasCode, messageOf } from "../../base/errors.ts";
import { MAX_TIME_MS } from "../../base/limits.ts";
import { formatStack } from "../../base/stack.ts";
import { warn } from "../../base/warning.ts";
import type { StartedWork } from "../../client/started-work.ts";
import type { Lock } from "../lock/client.ts";
import type { RateLimiter } from "../rate-limit/client.ts";
import type { RateLimit } from "../rate-limit/machine.ts";
import type { RunBackend } from "./backend.ts";
import { MISSED_RUNS, type MissedRuns } from "./last-runs.ts";
import type { TickClaim } from "./machine.ts";

/** Options of a job that several processes have scheduled, and that only one of them runs. */
export interface OneProcessOptions {
  /**
   * Chooses which runs to catch up on if all processes were down when they were due: none (`skip`), only the most
   * recent missed run (`last`), or every missed run, in order (`all`). Default: `skip`.
   */
  readonly missed?: MissedRuns;
  /**
   * If true, a run whose process dies is repeated by another process after the client's `ttlMs`, normally 10 seconds.
   * Default: false, so that no run starts twice.
   *
   * With this option, runs never overlap. `missed: "skip"` then acts like `"last"`, because the cluster can't tell a
   * missed run from an interrupted run.
   */
  readonly repeat?: boolean;
  /**
   * Called with the error `RUN_MISSED` for each run that is late, is skipped, or has not ended in time. Errors that the
   * job itself throws go to your cron package instead. Default: a process warning, at most one a minute for each
   * reason.
   */
  readonly onError?: (error: ConclaveError) => unknown;
}

export const ONE_PROCESS_OPTIONS: OptionTypes<OneProcessOptions> = {
  missed: MISSED_RUNS,
  repeat: "boolean?",
  onError: "function?",
};

/** A run of a scheduled job. */
export interface ScheduledRun {
  /** The time for which the run is scheduled, in milliseconds since 1970. */
  readonly scheduledAt: number;
  /** Aborted before another process can repeat the run. */
  readonly signal: AbortSignal;
}

/** The members of a client of any backend that scheduled jobs use. */
interface ScheduleClient {
  /** @internal */
  readonly runBackend: RunBackend;
  /** @internal */
  readonly clock?: Clock;
  /** @internal */
  readonly leases: { readonly isClosing: boolean };
  /** @internal */
  readonly work: StartedWork;
  lock(name: string, options: { readonly signal: AbortSignal }): Promise<Lock>;
  tryLock(name: string): Promise<Lock | null>;
  rateLimiter(name: string, limit: RateLimit): RateLimiter;
}

export interface ScheduledJobOptions extends OneProcessOptions {
  readonly client: ScheduleClient;
  /** The name of the job, which must be the same in all processes. */
  readonly name: string;
  /** Returns the first scheduled time after `afterMs`, or null if there is none. */
  next(afterMs: number): number | null;
  /** False if `next` might leave out times. Gaps between runs are then not reported as missed. Default: true. */
  readonly knowsTimes?: boolean;
  run(run: ScheduledRun): unknown;
  /** If false, a run is skipped while an earlier run is still in progress in any process. Default: true. */
  readonly mayOverlap?: boolean;
  readonly clock?: Clock;
  readonly random?: Random;
}

/**
 * If this process's clock is ahead of the leader's, runs have to wait. At most this many runs wait, and any further
 * runs are skipped.
 */
const MAX_EARLY = 100;
/**
 * A run that is early asks the cluster again after at most this time, because clocks get corrected and leaders change.
 * The wait is also short because its timer keeps the process from exiting.
 */
const MAX_EARLY_WAIT_MS = 5_000;
/** How far `findLatest` searches back. The rarest schedule is 29 February, which can be eight years apart. */
const MAX_SEARCH_MS = 9 * 366 * 24 * 60 * 60 * 1_000;
/** A run of an interval may come early by this fraction, because timers and network delays are not exact. */
const INTERVAL_TOLERANCE = 0.1;

/** Returns true if a process has to call `runMissed` when it starts. */
export const canHaveMissed = ({ missed = "skip", repeat = false }: OneProcessOptions): boolean =>
  missed !== "skip" || repeat;

/**
 * Returns the latest scheduled time up to `untilMs`, or null. Cron packages can only compute the next time, so this
 * steps back until it finds any time, and then searches forward by bisection.
 */
export function findLatest(next: ScheduledJobOptions["next"], untilMs: number): number | null {
  let found: number | null = null;
  for (let agoMs = 1_000; found === null || found > untilMs; agoMs *= 2) {
    if (agoMs > MAX_SEARCH_MS) return null;
    found = next(untilMs - agoMs);
  }
  for (let highMs = untilMs; ;) {
    const following = next(found);
    if (following === null || following > untilMs) return found;
    const middleMs = Math.floor((found + highMs) / 2);
    const later = next(middleMs);
    if (later !== null && later <= untilMs) found = later;
    else {
      found = following;
      highMs = middleMs;
    }
  }
}

/** The messages. Each completes the sentence `The run of the job "name" for <time> …`. */
const PROBLEMS = {
  late: "is late in this process, because the cluster does not respond.",
  unanswered: "is skipped in this process, because the cluster has not responded.",
  closed: "is skipped in this process, because its client is closed. Stop the job before you close the client.",
  rejected: "is skipped in this process, because the cluster has rejected a request.",
  early: "is late or skipped in this process, whose clock is ahead of the cluster's. Correct the clocks.",
  future: "is recorded as done, although that time has not come. Earlier runs are skipped. Give the job another name.",
  overlap: "is skipped, because an earlier run has not ended, and runs must not overlap.",
  waiting: "is late, because an earlier run has not ended.",
  unfinished: "has not ended before the next one. Either it still lasts, or its process has stopped during the run.",
  missed: "was skipped: no process had the job, or none reached the cluster. To catch up on such runs, set `missed`.",
  foreign:
    "was made by a process with another expression or time zone. Unless you have just changed them, give each job a " +
    "name of its own, and set the time zone in its options.",
  unknownTask: "may follow missed runs, which are only made if you pass the task to `coordinator.runMissed`.",
  failed: "has failed.",
} as const;

type Problem = keyof typeof PROBLEMS;

const DONE: TickClaim = { type: "done" };

const lockName = (name: string): string => `${name}:schedule`;

export class ScheduledJob {
  readonly #options: ScheduledJobOptions;
  readonly #environment: { readonly clock: Clock; readonly random: Random };
  /** The scheduled time of the latest run that this process was asked to make. */
  #latestMs = Number.NEGATIVE_INFINITY;
  /** The scheduled time up to which `#runInTurn` has to make runs. */
  #dueMs = Number.NEGATIVE_INFINITY;
  #turn: Promise<void> | null = null;
  /** The number of runs that wait because they are not due yet by the leader's clock. */
  #earlyCount = 0;

  constructor(options: ScheduledJobOptions) {
    this.#options = bindCallbacks(options);
    // Cron packages use the real clock. Only the clock of a test cluster replaces it.
    const { clock } = options.client;
    const defaultClock = clock?.test === undefined ? standardClock : clock;
    this.#environment = { clock: options.clock ?? defaultClock, random: options.random ?? standardRandom };
  }

  /** The time of day, in milliseconds since 1970. */
  get timeMs(): number {
    return this.#environment.clock.timeMs();
  }

  /** Tells the program about a run that is late, is skipped, or has not ended. Never throws. */
  report(problem: Problem, timeMs: number, cause?: unknown): void {
    const { name, onError } = this.#options;
    // A time in the cluster's record can be too large for a date.
    const time = formatTime(Math.min(timeMs, MAX_TIME_MS));
    const why = cause === undefined ? "" : ` ${messageOf(cause)}`;
    const message = `The run of the job "${name}" for ${time} ${PROBLEMS[problem]}${why}`;
    const error = new ConclaveError("RUN_MISSED", message, { cause, details: { name, scheduledAt: timeMs, problem } });
    // The warning leaves out the time, because only equal warnings are limited to one a minute.
    const report = (detail: string): void =>
      warn(`run-missed ${name}`, `A run of the job "${name}" ${PROBLEMS[problem]}${why}`, detail);
    if (onError === undefined) report(cause === undefined ? `It was due at ${time}.` : formatStack(cause));
    else {
      const call = async (): Promise<unknown> => onError(error);
      call().catch((thrown: unknown) => report(`\`onError\` threw: ${messageOf(thrown)}`));
    }
  }

  /**
   * Lets `advanceTime` of a test cluster start the runs of this job. Has no effect with other clients.
   *
   * @param next returns the first time of the job after a time; null if there is none, or the job is stopped
   * @param run makes the run for a time
   */
  followTestClock(next: ScheduledJobOptions["next"], run = (timeMs: number) => this.runDue(timeMs)): void {
    const { client } = this.#options;
    this.#environment.clock.test?.addCronJob(
      (afterMs) => (client.work.closing.aborted ? null : next(afterMs)),
      (timeMs) => run(timeMs).catch((error: unknown) => this.report("failed", timeMs, error)),
    );
  }

  /**
   * Makes a run of a job that every process calls once in `intervalMs`. The timers of the processes tick at different
   * moments, so a rate limiter lets one call in each interval through.
   *
   * @throws like `runDue`
   */
  runInterval(intervalMs: number): Promise<void> {
    const timeMs = this.#environment.clock.timeMs();
    return this.#start(timeMs, () => this.#runInterval(timeMs, intervalMs));
  }

  async #runInterval(timeMs: number, intervalMs: number): Promise<void> {
    const { client, name, run } = this.#options;
    const windowMs = Math.ceil(intervalMs * (1 - INTERVAL_TOLERANCE));
    try {
      if (!(await client.rateLimiter(lockName(name), { limit: 1, windowMs }).take()).allowed) return;
    } catch (error) {
      return isRetryable(error) ? this.report("unanswered", timeMs, error) : this.#giveUp(timeMs, error);
    }
    await run({ scheduledAt: timeMs, signal: new AbortController().signal });
  }

  /**
   * Makes the run that is scheduled for this time, unless another process makes it. If the cluster can't be reached,
   * waits for the cluster until the next run is due. If the client is closed, skips the run. Each delay or skip is
   * reported as `RUN_MISSED`.
   *
   * @throws any error of the job; ConclaveError `INVALID_ARGUMENT`, `FORBIDDEN`
   */
  runDue(timeMs: number): Promise<void> {
    return this.#start(timeMs, () => this.#run(timeMs, true));
  }

  /**
   * Makes the runs that were missed before this process started. @param timeMs the latest scheduled time that has
   * passed
   */
  async runMissed(timeMs: number): Promise<void> {
    if (canHaveMissed(this.#options) && !this.#closing.aborted)
      await this.#start(timeMs, () => this.#run(timeMs, false));
  }

  get #closing(): AbortSignal {
    return this.#options.client.work.closing;
  }

  /** Makes `close` wait for a run. A client that closes leaves new runs to the other processes. */
  async #start(timeMs: number, run: () => Promise<void>): Promise<void> {
    const { client, name } = this.#options;
    if (!this.#closing.aborted) await client.work.run(`the cron job "${name}"`, run);
    else if (client.leases.isClosing) this.report("closed", timeMs);
  }

  async #run(timeMs: number, mayBeFirst: boolean): Promise<void> {
    const { client, name, run, missed, repeat = false, mayOverlap = true } = this.#options;
    this.#latestMs = Math.max(this.#latestMs, timeMs);
    const isInTurn = repeat || missed === "all";
    const claim = await this.#claim(timeMs, isInTurn ? null : this.#environment.random.id(), mayBeFirst);
    if (claim.type !== "due") return;
    if (isInTurn) {
      if (this.#turn !== null && timeMs > this.#dueMs) this.report("waiting", timeMs);
      this.#dueMs = Math.max(this.#dueMs, timeMs);
      await this.#runInTurn();
      return;
    }
    const lock = mayOverlap ? null : await this.#retry(timeMs, () => client.tryLock(lockName(name)));
    if (lock === undefined) return;
    try {
      if (lock === null && !mayOverlap) return this.report("overlap", timeMs);
      this.#checkLastRun(claim, timeMs);
      await run({ scheduledAt: timeMs, signal: lock?.signal ?? new AbortController().signal });
    } finally {
      this.#recordEnd(timeMs);
      await lock?.release();
    }
  }

  /** Reports problems of earlier runs, in any process, that the cluster's record of the job reveals. */
  #checkLastRun({ doneMs, isUnfinished }: TickClaim & { type: "due" }, timeMs: number): void {
    const { next, knowsTimes = true } = this.#options;
    if (isUnfinished) this.report("unfinished", doneMs);
    const nextMs = knowsTimes ? next(doneMs) : null;
    if (nextMs === null) return;
    // If `doneMs` is not a time of this schedule, a process with another schedule has made that run. The exception is a
    // new job, whose `doneMs` is one millisecond before its first run.
    if (nextMs !== doneMs + 1 && doneMs !== timeMs - 1 && next(doneMs - 1) !== doneMs) this.report("foreign", doneMs);
    else if (nextMs < timeMs && !canHaveMissed(this.#options)) this.report("missed", nextMs);
  }

  /** Tells the cluster that a run has ended, without waiting. If that fails, the next run reports it as unfinished. */
  #recordEnd(timeMs: number): void {
    const { client, name } = this.#options;
    const endWork = client.work.add(`the cron job "${name}"`);
    client.runBackend.finish({ name, timeMs }).then(endWork, endWork);
  }

  /** Reports an error that a retry can't fix. @throws the error, unless it only says that the client closes */
  #giveUp(timeMs: number, error: unknown): undefined {
    if (hasCode(error, "ABORTED") && this.#closing.aborted) return;
    if (hasCode(error, "CLOSED")) return void this.report("closed", timeMs);
    this.report("rejected", timeMs, error);
    throw error;
  }

  /** Repeats a call for a run until the cluster responds. Returns undefined if the client is closed. */
  async #retry<T>(timeMs: number, call: () => Promise<T>): Promise<T | undefined> {
    try {
      return await retryUntilAvailable(this.#environment, call);
    } catch (error) {
      // `LOST` means that the lease of `tryLock` expired before the response came. A new attempt gets a new lease.
      return hasCode(error, "LOST") ? this.#retry(timeMs, call) : this.#giveUp(timeMs, error);
    }
  }

  /**
   * Asks the cluster whether a run is due, and waits if it is too early. With an `owner`, also claims the run, so that
   * no other process makes it.
   */
  async #claim(timeMs: number, owner: string | null, mayBeFirst: boolean): Promise<TickClaim> {
    const { client, name } = this.#options;
    const backoff = new RetryBackoff(this.#environment);
    let isReported = false;
    const reportDelay = (problem: Problem, cause?: unknown): void => {
      if (!isReported) this.report(problem, timeMs, cause);
      isReported = true;
    };
    while (!this.#closing.aborted) {
      try {
        const claim = await client.runBackend.claim({ name, timeMs, owner, mayBeFirst });
        if (claim.type === "done" && claim.futureMs !== undefined) this.report("future", claim.futureMs);
        if (claim.type !== "early") return claim;
        if (this.#earlyCount >= MAX_EARLY || claim.leftMs > MAX_EARLY_WAIT_MS) reportDelay("early");
        if (this.#earlyCount >= MAX_EARLY) return DONE;
        this.#earlyCount++;
        await sleep(this.#environment.clock, Math.min(claim.leftMs, MAX_EARLY_WAIT_MS), this.#closing);
        this.#earlyCount--;
      } catch (error) {
        // A missed run needs no report here, because the next process that starts looks for missed runs again.
        if (!mayBeFirst && hasCode(error, "CLOSED")) return DONE;
        if (!isRetryable(error)) return this.#giveUp(timeMs, error) ?? DONE;
        // A later run has become due in the meantime, so this run is skipped.
        if (timeMs < this.#latestMs) {
          this.report("unanswered", timeMs, error);
          return DONE;
        }
        reportDelay("late", error);
        await backoff.wait(error, this.#closing);
      }
    }
    if (isReported && mayBeFirst) this.report("closed", timeMs);
    return DONE;
  }

  /** Makes all due runs one at a time, under a lock. Other processes wait until this process has finished or died. */
  #runInTurn(): Promise<void> {
    // A running `#takeTurns` also makes the runs that become due during it. Only its first caller gets their errors.
    if (this.#turn !== null) return this.#turn.catch(() => {});
    this.#turn = this.#takeTurns();
    return this.#turn;
  }

  async #takeTurns(): Promise<void> {
    const { client, name } = this.#options;
    const failures = new Map<number, unknown>();
    /**
     * Reports the collected errors of the job, instead of throwing them at the end. This is needed when the loop
     * continues, and when the error of a request is about to be thrown in their place.
     */
    const reportFailures = (): void => {
      for (const [timeMs, error] of failures) this.report("failed", timeMs, error);
      failures.clear();
    };
    try {
      for (let doneMs = Number.NEGATIVE_INFINITY; doneMs < this.#dueMs;) {
        reportFailures();
        const lock = await this.#retry(this.#dueMs, () => client.lock(lockName(name), { signal: this.#closing }));
        if (lock === undefined) break;
        try {
          const untilMs = this.#dueMs;
          if (await this.#runUntil(untilMs, lock.signal, failures)) doneMs = untilMs;
        } finally {
          await lock.release();
        }
      }
    } catch (error) {
      reportFailures();
      throw error;
    } finally {
      this.#turn = null;
    }
    const errors = [...failures.values()];
    if (errors.length > 1) throw new AggregateError(errors, `${errors.length} runs of "${name}" have failed.`);
    if (errors.length === 1) throw errors[0];
  }

  /**
   * Makes the due runs up to `untilMs`, while this process holds the lock. Returns false if the lock was lost before a
   * run began. The caller must then take the lock again, because there might be no other process to make that run.
   *
   * @param failures receives the errors of the job, by the times of their runs
   */
  async #runUntil(untilMs: number, signal: AbortSignal, failures: Map<number, unknown>): Promise<boolean> {
    const { client, name, next, run, missed, repeat = false } = this.#options;
    const claim = await this.#claim(untilMs, null, true);
    if (claim.type !== "due") return true;
    this.#checkLastRun(claim, untilMs);
    /** `begin` and `finish` return false if another process might have taken over. */
    const begin = async (timeMs: number): Promise<boolean> => {
      const request = { name, timeMs, owner: this.#environment.random.id(), mayBeFirst: true };
      return !signal.aborted && (await this.#retry(timeMs, () => client.runBackend.claim(request)))?.type === "due";
    };
    const finish = async (timeMs: number): Promise<boolean> => {
      const record = () => client.runBackend.finish({ name, timeMs }).then(() => true);
      return !signal.aborted && (await this.#retry(timeMs, record)) === true;
    };
    for (let timeMs = claim.doneMs; timeMs < untilMs && !this.#closing.aborted;) {
      // `next` returns null during the final run of a job, because the cron package knows no further times.
      timeMs = missed === "all" ? Math.min(next(timeMs) ?? untilMs, untilMs) : untilMs;
      if (repeat ? signal.aborted : !(await begin(timeMs))) return !signal.aborted;
      try {
        await run({ scheduledAt: timeMs, signal });
      } catch (error) {
        failures.set(timeMs, error);
      }
      if (!repeat) this.#recordEnd(timeMs);
      else if (!(await finish(timeMs))) break;
    }
    return true;
  }
}
