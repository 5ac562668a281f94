/**
 * Collects the jobs that the slots of a worker have taken, and decides when they run together. Takes and
 * acknowledgements need nothing of their own, because slots share those commands anyway.
 *
 * A batch *waits* until it is due, and fewer than `concurrency` batches run. It accepts jobs until it is full or starts.
 */

import { bindContext } from "../../../../base/async/async-context.ts";
import { yieldToIo } from "../../../../base/async/wait.ts";
import type { ClientEnvironment, Timer } from "../../../../base/environment.ts";
import { invalidArgument } from "../../../../base/errors.ts";
import { Turns } from "../../../shared/turns.ts";
import { needsConfirmation } from "../../protocol.ts";
import { toThrown } from "../failures.ts";
import { warnIfLastAfterStall } from "../take-requests.ts";
import type { TakenJob } from "../taken-job.ts";
import type { ThreadOutcome } from "../threads/pool.ts";
import { MAX_SLOTS } from "../work-options.ts";
import { runBatch } from "./batch-run.ts";
import type { BatchFunction, WorkBatchOptions } from "./options.ts";

const DEFAULT_SIZE = 100;
/** Each further attempt of a job divides the size of its batch by this number. */
const RETRY_DIVISOR = 10;
/** A batch with `mayCrash` waits for this share of `visibilityTimeoutMs`, which ends before its job is extended. */
const MAY_CRASH_WAIT_SHARE = 0.2;
const HAS_STEPS = "A job with steps can't run in a batch. Start a worker of `queue.work` for it.";

interface Batch<T> {
  /** Is equal for the jobs that can share a batch. */
  readonly key: string;
  /**
   * True for the final attempt of a job that has stalled, and so might crash its process. Such batches start first, and
   * one at a time. They are given back after a short wait, because extending a job would confirm its start.
   */
  readonly mayCrash: boolean;
  /** Each job has the function that continues its slot. */
  readonly jobs: Map<TakenJob<T>, (outcome: ThreadOutcome | null) => void>;
  isDue: boolean;
  /** Limits the wait. */
  timer: Timer | null;
}

export class Batcher<T> {
  readonly size: number;
  readonly #environment: ClientEnvironment;
  readonly #waitMs: number;
  readonly #call: (jobs: readonly TakenJob<T>[]) => Promise<Map<TakenJob<T>, ThreadOutcome>>;
  readonly #turns: Turns;
  /** The batches that accept jobs, by their keys. */
  readonly #open = new Map<string, Batch<T>>();
  /** The oldest comes first. */
  readonly #waiting = new Set<Batch<T>>();
  readonly #running = new Set<Batch<T>>();
  #concurrency = 0;
  /** Aborted and replaced when the worker pauses or closes. */
  #stopped = new AbortController();

  constructor(environment: ClientEnvironment, run: BatchFunction<T>, options: WorkBatchOptions<T>) {
    const { size = DEFAULT_SIZE, waitMs = 0 } = options;
    if (typeof run !== "function")
      throw invalidArgument("queue.workBatch needs a function. Only `queue.work` can run a module in threads.");
    if (!(Number.isInteger(size) && size > 0 && size <= MAX_SLOTS))
      throw invalidArgument(`size must be an integer from 1 to ${MAX_SLOTS}, not ${size}.`);
    if (!(Number.isFinite(waitMs) && waitMs >= 0))
      throw invalidArgument(`waitMs must be a finite number from 0 on, not ${waitMs}.`);
    const { clock, wrapHandler = (handler) => handler } = environment;
    this.size = size;
    this.#environment = environment;
    this.#waitMs = waitMs;
    this.#call = wrapHandler(bindContext((jobs: readonly TakenJob<T>[]) => runBatch(clock, run, jobs)));
    this.#turns = new Turns(clock);
  }

  /** @param concurrency is 0 while the worker is paused or closing, which ends the wait of all jobs */
  setConcurrency(concurrency: number): void {
    this.#concurrency = concurrency;
    if (concurrency === 0) {
      this.#stopped.abort();
      this.#stopped = new AbortController();
      for (const batch of this.#waiting) this.#end(batch);
    }
    this.#startDueBatches();
  }

  /** Runs a job in a batch. Returns its outcome, or null if the function has not got the job. Never rejects. */
  async run(job: TakenJob<T>): Promise<ThreadOutcome | null> {
    if (this.#concurrency === 0) return null;
    // The job would complete without its remaining steps, or without its undos.
    if (job.journalStart.hasSteps) return { ...toThrown(invalidArgument(HAS_STEPS)), isBlocking: true };
    const size = this.#sizeFor(job);
    const key = `${size} ${job.maxRunMs}`; // The function can have only one time limit.
    const batch = this.#open.get(key) ?? this.#begin(key, job);
    const outcome = new Promise<ThreadOutcome | null>((resolve) => batch.jobs.set(job, resolve));
    const isFull = batch.jobs.size === size;
    if (isFull) this.#seal(batch);
    if (isFull || job.assigned.attempt > 1 || this.#waitMs === 0) this.#setDue(batch);
    return outcome;
  }

  /** Retries run in smaller batches, and the final one alone, so that one bad job can't make other jobs fail. */
  #sizeFor({ job: { attempt, maxAttempts } }: TakenJob<T>): number {
    const isFinalRetry = attempt > 1 && attempt >= maxAttempts;
    return isFinalRetry ? 1 : Math.max(1, Math.floor(this.size / RETRY_DIVISOR ** (attempt - 1)));
  }

  #begin(key: string, { assigned, reservation }: TakenJob<T>): Batch<T> {
    const { clock } = this.#environment;
    const mayCrash = assigned.hasStalled && assigned.isLast && assigned.attempt > 1;
    const batch: Batch<T> = { key, mayCrash, jobs: new Map(), isDue: false, timer: null };
    const limitMs = reservation.delivery.visibilityTimeoutMs * MAY_CRASH_WAIT_SHARE;
    if (mayCrash) batch.timer = clock.setTimer(limitMs, () => this.#end(batch));
    else if (this.#waitMs > 0) batch.timer = clock.setTimer(this.#waitMs, () => this.#setDue(batch));
    this.#open.set(key, batch);
    this.#waiting.add(batch);
    return batch;
  }

  #setDue(batch: Batch<T>): void {
    if (batch.isDue) return;
    batch.isDue = true;
    this.#startDueBatches();
  }

  #startDueBatches(): void {
    while (this.#running.size < this.#concurrency) {
      const isCrashPossible = this.#running.values().some(({ mayCrash }) => mayCrash);
      const batch =
        (isCrashPossible ? undefined : this.#waiting.values().find(({ mayCrash }) => mayCrash)) ??
        this.#waiting.values().find(({ isDue, mayCrash }) => isDue && !mayCrash);
      if (batch === undefined) return;
      batch.timer?.cancel();
      this.#waiting.delete(batch);
      this.#running.add(batch);
      void this.#start(batch, this.#stopped.signal);
    }
  }

  async #start(batch: Batch<T>, stopped: AbortSignal): Promise<void> {
    // Lets the other jobs of the same responses join, and the acknowledgements of the previous batch leave.
    await yieldToIo(this.#environment.clock);
    this.#seal(batch);
    const unconfirmed = await this.#confirm([...batch.jobs.keys()], stopped);
    for (let turn = this.#turns.wait("call"); turn !== null; turn = this.#turns.wait("call")) await turn;
    const canStart = (job: TakenJob<T>): boolean => job.interruption === null && !unconfirmed.has(job);
    const jobs = stopped.aborted ? [] : [...batch.jobs.keys()].filter(canStart);
    const started = new Set(jobs);
    for (const [job, resume] of batch.jobs) if (!started.has(job)) resume(null);
    this.#end(batch, jobs.length === 0 ? undefined : await this.#call(jobs));
    this.#startDueBatches();
  }

  /**
   * Confirms the start of jobs, see `needsConfirmation`. Returns the jobs for which that has failed. The consumer leaves
   * this to the batcher, so that a batch which crashes the process costs these jobs no attempt while they only wait.
   */
  async #confirm(jobs: readonly TakenJob<T>[], signal: AbortSignal): Promise<Set<TakenJob<T>>> {
    const unconfirmed = new Set(jobs.filter(({ assigned }) => needsConfirmation(assigned)));
    const extensions = Array.from(unconfirmed, async (job) => {
      const { queue, assigned, reservation } = job;
      warnIfLastAfterStall(this.#environment, queue, assigned);
      if (await reservation.extend({ signal, timeoutMs: reservation.remainingMs })) unconfirmed.delete(job);
    });
    await Promise.allSettled(extensions);
    return unconfirmed;
  }

  #seal(batch: Batch<T>): void {
    if (this.#open.get(batch.key) === batch) this.#open.delete(batch.key);
  }

  /** Continues the slots of a batch. A job without an outcome is given back. */
  #end(batch: Batch<T>, outcomes?: ReadonlyMap<TakenJob<T>, ThreadOutcome>): void {
    batch.timer?.cancel();
    this.#seal(batch);
    this.#waiting.delete(batch);
    this.#running.delete(batch);
    for (const [job, resume] of batch.jobs) resume(outcomes?.get(job) ?? null);
  }
}
