/** Workers, which run a function for each job of a queue. */

/// <reference lib="esnext.disposable" preserve="true" />

import { addAsyncStacks } from "../../../base/api/async-stacks.ts";
import { checkOptions } from "../../../base/api/options.ts";
import { onAbort } from "../../../base/async/abort.ts";
import { bindCallbacks, bindContext } from "../../../base/async/async-context.ts";
import { waitAtMost } from "../../../base/async/wait.ts";
import { ShortLivedMap, ShortLivedSet } from "../../../base/collections/short-lived.ts";
import { hasCode, invalidArgument, messageOf } from "../../../base/errors.ts";
import { Turns } from "../../shared/turns.ts";
import type { QueueClientOptions } from "../context.ts";
import type { EncodedResult } from "../data.ts";
import { checkMaxRunMs } from "../options.ts";
import { Batcher } from "./batches/batcher.ts";
import { batchAcks } from "./completions.ts";
import type { Caller } from "./consumer.ts";
import { Failures } from "./failures.ts";
import { MAX_JOB_STOP_MS } from "./job-signal.ts";
import { type JobFunction, Runner } from "./runner.ts";
import { takeAgain, takeNext, unblockJobs } from "./take.ts";
import type { TakenJob } from "./taken-job.ts";
import type { ThreadOutcome } from "./threads/pool.ts";
import type { LateAttempt } from "./threads/protocol.ts";
import { MAX_SLOTS, type WorkOptions } from "./work-options.ts";

/** Options of `QueueWorker.close`. */
export interface WorkerCloseOptions {
  /** The longest time to wait for running jobs. Default: no limit. */
  readonly timeoutMs?: number;
}

/** Runs a function for each job of a queue, as returned by `queue.work` and `queue.workBatch`. */
export interface QueueWorker {
  /** The maximum number of jobs that this worker runs at the same time. With `workBatch`, it counts batches. */
  readonly concurrency: number;
  /** True between `pause` and `resume`. */
  readonly isPaused: boolean;
  /** Changes `concurrency`. Running jobs are not interrupted. @throws ConclaveError `INVALID_ARGUMENT` */
  setConcurrency(concurrency: number): void;
  /**
   * Stops taking jobs until `resume`. Running jobs and other workers continue. Resolves when the running jobs have ended,
   * or when the worker resumes. So a job of this worker must not await it.
   */
  pause(): Promise<void>;
  /** Takes jobs again after `pause`. */
  resume(): void;
  /**
   * Stops taking jobs, and waits until the running jobs have ended. Jobs that are still running after `timeoutMs` go to
   * other workers: their signals are aborted, and their attempts do not count. But a job that has `attempts: 1` and no
   * steps fails then. By default there is no time limit.
   *
   * A job with steps is given back when its running steps are stored, and another worker runs its next step.
   *
   * Jobs also stop waiting for capacity: a `push` with `from` fails, and a job whose result does not fit is given back.
   * Only a job that must not start again keeps waiting until its result fits.
   *
   * A job of this worker must not await `close`, because the job would wait for itself.
   */
  close(options?: WorkerCloseOptions): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/**
 * The worker that `queue.work` and `queue.workBatch` return. It has a *slot* for each job that it can run, which is a
 * loop over jobs.
 */
export class FunctionWorker<T> implements QueueWorker {
  readonly #client: QueueClientOptions;
  readonly #caller: Caller;
  readonly #failures: Failures<T>;
  readonly #runner: Runner<T>;
  /** Null unless the jobs run in batches. */
  readonly #batcher: Batcher<T> | null;
  /**
   * Paces the starts of jobs. Jobs that were taken together would otherwise all compute in one turn of the event loop,
   * and time out if that takes too long.
   */
  readonly #turns: Turns;
  /** The jobs that this worker has taken, until their attempts have ended. Each has its completion, once that is sent. */
  readonly #jobs = new ShortLivedMap<TakenJob<T>, Promise<void> | null>();
  /** Runs a slot in the async context of `work`, also if another request resumes the worker. */
  readonly #startSlot = bindContext(() => this.#runSlot());
  readonly #closing = new AbortController();
  readonly #ended = Promise.withResolvers<void>();
  /** The functions that remove this worker from its client, when the worker has ended. */
  readonly #registrations: readonly ((() => void) | undefined)[];
  /** Aborted and replaced to make the slots that wait for a job check whether they are still needed. */
  #taking = new AbortController();
  #concurrency = 0;
  /** The number of slots that run a job or wait for one. */
  #slots = 0;
  /** Like `#slots`, but also counts the slots that only wait for their last acknowledgement. */
  #unfinishedSlots = 0;
  #pause: PromiseWithResolvers<void> | null = null;

  static {
    addAsyncStacks(FunctionWorker.prototype);
  }

  constructor(client: QueueClientOptions, caller: Caller, run: JobFunction<T> | Batcher<T>, options: WorkOptions<T>) {
    const isBatcher = run instanceof Batcher;
    if (!isBatcher && typeof run !== "function" && typeof run?.href !== "string") {
      throw invalidArgument("queue.work needs a function, or the URL of a module. For a path, use `pathToFileURL`.");
    }
    const { concurrency = 1, maxRunMs } = options;
    checkMaxRunMs(maxRunMs);
    const { environment, reloads, work } = client;
    const { queue } = caller.options;
    this.#client = client;
    this.#caller = isBatcher ? { ...caller, leavesConfirmation: true } : caller;
    this.#batcher = isBatcher ? run : null;
    this.#failures = new Failures(client, queue, bindCallbacks(options));
    const sendAck = batchAcks(client, queue, this.#caller);
    this.#runner = new Runner(
      environment,
      sendAck,
      isBatcher ? null : run,
      this.#failures,
      (...late) => void this.#endLate(...late),
    );
    this.#turns = new Turns(environment.clock);
    this.setConcurrency(concurrency);
    this.#registrations = [
      work.add(`jobs of the queue "${queue}"`),
      onAbort(work.closing, () => this.#stop()),
      // A function might hang after it has ended its attempt.
      environment.closed && onAbort(environment.closed, () => void this.#runner.close()),
      reloads?.addWorker(queue, () => void this.close()),
    ];
    if (work.closing.aborted) this.#stop();
    void unblockJobs(client, queue, this.#closing.signal);
  }

  get concurrency(): number {
    return this.#concurrency;
  }

  get isPaused(): boolean {
    return this.#pause !== null;
  }

  setConcurrency(concurrency: number): void {
    const size = this.#batcher?.size ?? 1;
    const max = Math.floor(MAX_SLOTS / size);
    if (!(Number.isInteger(concurrency) && concurrency > 0 && concurrency <= max)) {
      const reason = size > 1 ? ` A worker has at most ${MAX_SLOTS} jobs, and its \`size\` is ${size}.` : "";
      throw invalidArgument(`concurrency must be an integer from 1 to ${max}, not ${concurrency}.${reason}`);
    }
    this.#concurrency = concurrency;
    this.#runner.threads?.setMaxSize(concurrency);
    this.#adjustSlots();
  }

  pause(): Promise<void> {
    this.#pause ??= Promise.withResolvers<void>();
    const { promise } = this.#pause;
    this.#adjustSlots();
    return promise;
  }

  resume(): void {
    this.#pause?.resolve();
    this.#pause = null;
    this.#adjustSlots();
  }

  async close(options: WorkerCloseOptions = {}): Promise<void> {
    checkOptions("worker.close", options, { timeoutMs: "number?" });
    const { timeoutMs } = options;
    this.#stop();
    if (timeoutMs === undefined) return this.#ended.promise;
    await new Promise<void>((resolve, reject) => {
      const timer = this.#client.environment.clock.setTimer(timeoutMs, () => {
        void this.#releaseJobs().then(() => resolve(this.#runner.close()));
      });
      this.#ended.promise.then(resolve, reject).finally(() => timer.cancel());
    });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Gives all jobs back. First waits briefly for the responses to completions that are in flight. */
  async #releaseJobs(): Promise<void> {
    const releases = Array.from(this.#jobs.entries(), async ([job, completed]) => {
      if (completed !== null) await waitAtMost(this.#client.environment.clock, MAX_JOB_STOP_MS, completed);
      await job.ends.release();
    });
    await Promise.all(releases);
  }

  #stop(): void {
    this.#closing.abort();
    this.#adjustSlots();
  }

  get #wantedSlots(): number {
    return this.#closing.signal.aborted || this.isPaused ? 0 : this.#concurrency * (this.#batcher?.size ?? 1);
  }

  #adjustSlots(): void {
    this.#batcher?.setConcurrency(this.#wantedSlots / this.#batcher.size);
    if (this.#slots > this.#wantedSlots) {
      const taking = this.#taking;
      this.#taking = new AbortController();
      taking.abort();
    }
    while (this.#slots < this.#wantedSlots) void this.#startSlot();
    this.#resolveIfIdle();
  }

  #resolveIfIdle(): void {
    if (this.#unfinishedSlots > 0) return;
    this.#pause?.resolve();
    if (!this.#closing.signal.aborted) return;
    for (const remove of this.#registrations) remove?.();
    this.#ended.resolve(this.#runner.close());
  }

  /** Runs one job after the other, until the slot is no longer needed. */
  async #runSlot(): Promise<void> {
    this.#slots++;
    this.#unfinishedSlots++;
    /** The completions of this slot that are still in flight. There are at most two. */
    const completions = new ShortLivedSet<Promise<void>>();
    while (this.#slots <= this.#wantedSlots) {
      const job = await this.#take();
      if (job === null) continue;
      let result: EncodedResult | null;
      if (this.#batcher === null) {
        for (let turn = this.#turns.wait("call"); turn !== null; turn = this.#turns.wait("call")) await turn;
        result = await (this.#canStart(job) ? this.#runner.run(job) : this.#returnUnstarted(job));
      } else {
        const outcome = await this.#batcher.run(job);
        result = await (outcome === null ? this.#returnUnstarted(job) : this.#runner.run(job, outcome));
      }
      if (result === null) {
        this.#jobs.delete(job);
        continue;
      }
      const completed: Promise<void> = this.#runner.complete(job, result).then(() => {
        this.#jobs.delete(job);
        completions.delete(completed);
      });
      this.#jobs.set(job, completed);
      completions.add(completed);
      // Asks for the next job in the same tick as the acknowledgement, so that both share one commit. That job can run
      // while a result waits for capacity, which matters if that job is the parent that frees the capacity.
      if (completions.size > 1) await Promise.race(completions);
    }
    this.#slots--;
    await Promise.all(completions);
    this.#unfinishedSlots--;
    this.#resolveIfIdle();
  }

  /**
   * Ends the attempt of a function that has continued after its job was suspended. It has either misused its job, or has
   * only awaited something after its last step, as a wrapper does that flushes traces. Never rejects.
   */
  async #endLate(attempt: LateAttempt, outcome: ThreadOutcome): Promise<void> {
    this.#unfinishedSlots++;
    // If the client is closed, the job stays suspended until one of its waits ends.
    const job = await takeAgain<T>(this.#client, this.#caller, attempt).catch(() => null);
    job?.keep(this.#failures, this.#closing.signal);
    const result = job && (await this.#runner.run(job, outcome));
    if (job !== null && result !== null) await this.#runner.complete(job, result);
    this.#unfinishedSlots--;
    this.#resolveIfIdle();
  }

  /** Takes a job, and starts extending it. Returns null if the slot might no longer be needed. Never rejects. */
  async #take(): Promise<TakenJob<T> | null> {
    const { signal } = this.#taking;
    try {
      if (this.#runner.loadThread !== null) await this.#runner.loadThread(signal);
      const job = await takeNext<T>(this.#client, this.#caller, signal, this.#failures);
      this.#jobs.set(job, null);
      job.keep(this.#failures, this.#closing.signal);
      return job;
    } catch (error) {
      if (signal.aborted) return null;
      this.#stop();
      if (!hasCode(error, "CLOSED")) void this.#reportStop(error); // Not awaited, because `onError` might await `close`.
      return null;
    }
  }

  /** Rejects on purpose if `onError` fails, so that the error is not lost. */
  async #reportStop(error: unknown): Promise<void> {
    if (!this.#failures.hasOnError) return this.#ended.reject(error);
    if (!(await this.#failures.report(error, null))) throw error;
    // Warns too, because `onError` might be written only for errors of jobs, and hide this error.
    this.#failures.warn("worker-stopped", `A worker has stopped, and takes no more jobs: ${messageOf(error)}`);
  }

  #canStart(job: TakenJob<T>): boolean {
    return job.interruption === null && this.#slots <= this.#wantedSlots;
  }

  async #returnUnstarted({ job, interruption, ends }: TakenJob<T>): Promise<null> {
    if (job.attempt >= job.maxAttempts && interruption?.code === "LOST") {
      const text = `Job "${job.id}" has not started in time, because the event loop was blocked.`;
      const remedy =
        "That was its last attempt, so it may have failed. Call `queue.retry` for it, and run blocking jobs in threads.";
      this.#failures.warn("job-lost", `${text} ${remedy}`);
    }
    await ends.giveBack();
    return null;
  }
}
