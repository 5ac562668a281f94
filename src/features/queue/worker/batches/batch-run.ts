/**
 * One call of the function of `workBatch`. Each job stays an ordinary job, with its own attempt, signal and span. This
 * file decides when the whole batch stops, and what the end of the function means for each job.
 */

import type { Clock } from "../../../../base/environment.ts";
import type { ConclaveError } from "../../../../base/errors.ts";
import { type Thrown, toThrown } from "../failures.ts";
import type { Watcher } from "../job-run.ts";
import { JobSignal } from "../job-signal.ts";
import type { TakenJob } from "../taken-job.ts";
import type { ThreadOutcome } from "../threads/pool.ts";
import type { BatchFunction } from "./options.ts";

/** Returns the outcomes of the jobs when the function has ended, or is abandoned. Never rejects. */
export async function runBatch<T>(
  clock: Clock,
  run: BatchFunction<T>,
  jobs: readonly TakenJob<T>[],
): Promise<Map<TakenJob<T>, ThreadOutcome>> {
  const batchSignal = new BatchSignal(clock, jobs);
  const ended = Promise.withResolvers<Thrown | null>();
  const watcher: Watcher = { onInterrupt: () => batchSignal.update(), onAbandon: () => ended.resolve(null) };
  for (const job of jobs) job.start(watcher);
  const given = jobs.map(({ job }) => job);
  Promise.try(run, given, { signal: batchSignal.signal }).then(
    () => ended.resolve(null),
    (error) => ended.resolve(toThrown(error)),
  );
  const thrown = await ended.promise;
  const reason = batchSignal.finish();
  for (const job of jobs) job.finish();
  // A function that returns after the abort might have skipped jobs, also those that are not interrupted themselves.
  const failure = thrown ?? (reason && toThrown(reason));
  // An error of several jobs does not say which of them can't be run. Their retries find that out.
  const shared = failure && jobs.length > 1 ? { ...failure, isUnrecoverable: false } : failure;
  const blamed = jobs.filter((job) => !job.hasEnded || (thrown !== null && job.interruption !== null));
  // An error is reported even if the function has ended all attempts before it.
  const failed = new Set(blamed.length === 0 && thrown !== null ? jobs.slice(0, 1) : blamed);
  return new Map(jobs.map((job) => [job, (failed.has(job) && shared) || {}]));
}

/**
 * The signal of a batch. Until it is aborted, the function is not abandoned. So a job that is cancelled alone stays with
 * its batch, and the next job of its ordered group does not overlap it.
 */
class BatchSignal {
  readonly #clock: Clock;
  readonly #jobs: readonly TakenJob<unknown>[];
  readonly #signal = new JobSignal(
    () => this.#findReason(),
    () => this.#jobs.find(({ interruption }) => interruption !== null)?.abandonLater(),
  );
  /** The millisecond of the most recent search, because a loop over the jobs might read `aborted` for each of them. */
  #searchedMs: number | null = null;
  #isSearching = false;

  constructor(clock: Clock, jobs: readonly TakenJob<unknown>[]) {
    this.#clock = clock;
    this.#jobs = jobs;
  }

  get signal(): AbortSignal {
    return this.#signal.signal;
  }

  /** Reacts to the interruption of a job. */
  update(): void {
    if (this.#isSearching) return;
    this.#searchedMs = null;
    this.#signal.check();
  }

  /** Keeps the signal as it is from now on. Returns its reason, or null. */
  finish(): ConclaveError | null {
    this.#searchedMs = null;
    return this.#signal.suspend();
  }

  #findReason(): ConclaveError | null {
    const nowMs = Math.floor(this.#clock.nowMs());
    if (this.#searchedMs === nowMs) return null;
    this.#searchedMs = nowMs;
    this.#isSearching = true; // Reading `interruption` can interrupt a job, which calls `update`.
    const reasons = this.#jobs.flatMap(({ interruption }) => interruption ?? []);
    this.#isSearching = false;
    const isOver = this.#jobs.every((job) => job.interruption !== null || job.hasEnded);
    const cause = reasons.find(({ code }) => code !== "ABORTED") ?? reasons[0] ?? null;
    // Another worker might get a job that is lost or given back, so one such job stops the batch.
    return reasons.find(({ code }) => code === "LOST" || code === "RELEASED") ?? (isOver ? cause : null);
  }
}
