/** Workers, which run a function for each job of a queue. */

/// <reference lib="esnext.disposable" preserve="true" />

import { hasCode, invalidArgument, messageOf } from "../../../platform/errors.ts";
import { checkOptions, type OptionTypes } from "../../../platform/options.ts";
import { Backoff, isRetryable } from "../../../platform/retry.ts";
import { bindCallbacks, bindContext } from "../../../platform/runtime/async-context.ts";
import { ShortLivedSet } from "../../../platform/runtime/collections.ts";
import type { ClientEnvironment } from "../../../platform/runtime/environment.ts";
import { decodeError } from "../../../platform/runtime/thread/bridge.ts";
import { formatStack } from "../../../platform/stack.ts";
import { warnOfLateError } from "../../shared/late-error.ts";
import { Turns } from "../../shared/turns.ts";
import { warnOfQueue } from "../context.ts";
import { type EncodedResult, encodeResult, resultNotStored } from "../data.ts";
import type { Completions } from "./completions.ts";
import { type Job, type TakenJob, toReason } from "./job.ts";
import { createThreadPool, type ThreadPool } from "./threads/pool.ts";
import type { Thrown } from "./threads/protocol.ts";
import { UnrecoverableError } from "./unrecoverable.ts";

/** Options of `work`. */
export interface WorkOptions<T> {
  /** The maximum number of jobs that this worker runs at the same time. Default 1. */
  readonly concurrency?: number;
  /**
   * The delay before the second attempt of a job that has no `backoff` option. The delay doubles with each further
   * attempt. Default 1,000 ms.
   */
  readonly backoffMs?: number;
  /**
   * Called with each error that the job's function throws, and when a result can't be stored. If `onError` itself
   * fails, the process gets a warning, and the worker continues. Without `onError`, the process gets a warning for each
   * job that fails its final attempt, or that this worker loses.
   *
   * If the worker has to stop, for example because its secret has expired, `onError` gets that error, and null as the
   * job. That error becomes an unhandled rejection if `onError` is missing or fails.
   */
  onError?(error: unknown, job: Job<T> | null): void;
}

const WORK_OPTIONS: OptionTypes<WorkOptions<never>> = {
  concurrency: "number?",
  backoffMs: "number?",
  onError: "function?",
};

/** Runs a function for each job of a queue, as returned by `queue.work`. */
export interface QueueWorker {
  /**
   * Stops taking jobs, and waits until the running jobs have ended. Jobs that still run after `timeoutMs` go to other
   * workers: their signals are aborted, and their attempts do not count. By default there is no time limit.
   */
  close(options?: { readonly timeoutMs?: number }): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

const MAX_CONCURRENCY = 1_000;

export interface WorkerSource<T> {
  readonly environment: ClientEnvironment;
  readonly queue: string;
  readonly visibilityTimeoutMs: number;
  readonly completions: Completions;
  take(signal: AbortSignal): Promise<TakenJob<T>>;
}

/** Never throws, although the job's function might have thrown null, or an object whose getters throw. */
function isUnrecoverable(error: unknown): boolean {
  try {
    return error instanceof UnrecoverableError || (error as Error).name === "UnrecoverableError";
  } catch {
    return false;
  }
}

/** Rebuilds the error that a job's function has thrown in a thread. */
function toError(end: Thrown): Error {
  const error = decodeError(end.error);
  return end.isUnrecoverable ? Object.setPrototypeOf(error, UnrecoverableError.prototype) : error;
}

/** The worker that `queue.work` returns. */
export class FunctionWorker<T> implements QueueWorker {
  readonly #source: WorkerSource<T>;
  readonly #run: ((job: TakenJob<T>) => unknown) | ThreadPool;
  readonly #options: WorkOptions<T>;
  readonly #closing = new AbortController();
  readonly #running = new ShortLivedSet<TakenJob<T>>();
  readonly #ended: Promise<unknown>;
  /**
   * Paces the starts of jobs. Jobs that were taken together would otherwise all compute in one turn of the event loop,
   * and time out if that takes too long.
   */
  readonly #turns: Turns;

  constructor(source: WorkerSource<T>, run: ((job: Job<T>) => unknown) | URL, options: WorkOptions<T>) {
    checkOptions("queue.work", options, WORK_OPTIONS);
    this.#source = source;
    this.#turns = new Turns(source.environment.clock);
    if (typeof run !== "function" && typeof run?.href !== "string") {
      throw invalidArgument("queue.work needs a function, or the URL of a module. For a path, use `pathToFileURL`.");
    }
    this.#run =
      typeof run === "function" ? bindContext((job) => job.runTraced(run)) : createThreadPool(source.environment, run);
    this.#options = bindCallbacks(options);
    const { concurrency = 1 } = options;
    if (!(Number.isInteger(concurrency) && concurrency > 0 && concurrency <= MAX_CONCURRENCY)) {
      throw invalidArgument(`concurrency must be an integer from 1 to ${MAX_CONCURRENCY}, not ${concurrency}.`);
    }
    if (Number.isNaN(options.backoffMs)) throw invalidArgument("backoffMs must not be NaN.");
    const loops = Array.from({ length: concurrency }, () => this.#runJobs());
    this.#ended = Promise.all([...loops, Promise.allSettled(loops).then(() => this.#closeThreads())]);
  }

  async close(options: { readonly timeoutMs?: number } = {}): Promise<void> {
    checkOptions("worker.close", options, { timeoutMs: "number?" });
    const { timeoutMs } = options;
    this.#closing.abort();
    if (timeoutMs === undefined) {
      await this.#ended;
      return;
    }
    const { clock } = this.#source.environment;
    await new Promise<void>((resolve, reject) => {
      const timer = clock.setTimer(timeoutMs, () => {
        void Promise.all([...this.#running].map((job) => job.release())).then(() => resolve(this.#closeThreads()));
      });
      this.#ended.then(() => resolve(), reject).finally(() => timer.cancel());
    });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #closeThreads(): Promise<void> | undefined {
    return typeof this.#run === "function" ? undefined : this.#run.close();
  }

  /** Runs one job after the other, until the worker or its client is closed. */
  async #runJobs(): Promise<void> {
    for (let job = await this.#take(); job !== null; ) job = await this.#runJob(job);
  }

  /** Takes a job, and starts extending it. Returns null if the worker has to stop. */
  async #take(): Promise<TakenJob<T> | null> {
    const { signal } = this.#closing;
    if (signal.aborted) return null;
    try {
      if (typeof this.#run !== "function") await this.#track(this.#run.ready(signal));
      const job = await this.#source.take(signal);
      this.#running.add(job);
      job.keep();
      return job;
    } catch (error) {
      if (signal.aborted || hasCode(error, "CLOSED")) return null;
      this.#closing.abort();
      if (!(await this.#report(error, null))) throw error;
      // Warns too, because `onError` might be written only for errors of jobs, and hide this error.
      this.#warn("worker-stopped", `A worker has stopped, and takes no more jobs: ${messageOf(error)}`);
      return null;
    }
  }

  /** Runs a job. Returns the next job, or null if the worker has to stop. */
  async #runJob(job: TakenJob<T>): Promise<TakenJob<T> | null> {
    let next: Promise<TakenJob<T> | null> | undefined;
    let threadStack: string | undefined;
    try {
      for (let turn = this.#turns.wait("call"); turn !== null; turn = this.#turns.wait("call")) await turn;
      if (job.hasEnded) await this.#returnUnstarted(job);
      else {
        const run = this.#run;
        const returned =
          typeof run === "function" ? encodeResult(await this.#track(run(job))) : await this.#track(run.run(job));
        if ("error" in returned) {
          threadStack = returned.stack;
          throw toError(returned);
        }
        const completed = job.hasEnded && hasCode(job.signal.reason, "RELEASED") ? null : this.#complete(job, returned);
        next = this.#take(); // Asks in the same tick as the acknowledgement, so that both share one commit.
        await completed;
      }
    } catch (error) {
      if (!job.hasEnded) await this.#fail(job, error, threadStack ?? formatStack(error));
      else if (this.#options.onError === undefined) this.#warnOfAbort(job, error);
      void this.#report(error, job);
    }
    this.#running.delete(job);
    return next ?? this.#take();
  }

  /** Lets `advanceTime` of a test cluster wait for a result. */
  #track<R>(result: R): R | Promise<Awaited<R>> {
    const { test } = this.#source.environment.clock;
    if (test === undefined) return result;
    const promise = Promise.resolve(result); // Calls `then` only once: a query builder would run its query again.
    test.trackHandler(promise);
    return promise;
  }

  /** Completes a job. If its result can't be stored, completes it without the result, so that it does not run again. */
  async #complete(job: TakenJob<T>, returned: EncodedResult): Promise<void> {
    const { id } = job;
    const { environment, completions } = this.#source;
    let outcome = returned.resultError === undefined ? returned : { resultError: toReason(returned.resultError) };
    // Does not use `retryUntilAvailable`, which needs `job.signal`. That signal is costly, and created only on first
    // use.
    for (const backoff = new Backoff(environment); ; ) {
      try {
        await job.complete(outcome, (ack) => completions.ack(ack, job));
        break;
      } catch (error) {
        if (outcome.result !== undefined && hasCode(error, "TOO_LARGE")) {
          outcome = { resultError: toReason(messageOf(error)) };
          continue;
        }
        if (!isRetryable(error)) throw hasCode(error, "ABORTED") ? job.signal.reason : error;
        await backoff.wait(error, job.signal);
        job.signal.throwIfAborted(); // Stops retrying once another worker might have the job.
      }
    }
    if (outcome.resultError === undefined) return;
    if (this.#options.onError === undefined)
      this.#warn(
        "job-result-missing",
        `The result of a job is missing, although the job is completed. ${outcome.resultError}`,
      );
    void this.#report(resultNotStored(id, outcome.resultError), job);
  }

  async #fail(job: TakenJob<T>, error: unknown, stack: string): Promise<void> {
    const { id, attempt } = job;
    const reason = toReason(messageOf(error));
    const delayMs = job.backoffMs(this.#options.backoffMs ?? 1_000);
    const failure = { delayMs, reason, stack, isUnrecoverable: isUnrecoverable(error) };
    // If the cluster does not answer, another worker gets the job after its visibility timeout.
    const state = await job.fail(failure, { timeoutMs: this.#source.visibilityTimeoutMs }).catch(() => null);
    // Also warns if the cluster has not answered: the error might not be stored, and the attempt might have been the
    // final one.
    if (this.#options.onError === undefined && (state === "failed" || state === null))
      this.#warn("job-failed", `Job "${id}" has failed in attempt ${attempt}: ${reason}`, stack);
  }

  #returnUnstarted(job: TakenJob<T>): Promise<void> {
    if (!job.canRepeat && hasCode(job.signal.reason, "LOST")) {
      const remedy =
        "With `maxAttempts: 1` it may have failed. Call `queue.retry` for it, and run blocking jobs in threads.";
      this.#warn("job-lost", `Job "${job.id}" has not started in time, because the event loop was blocked. ${remedy}`);
    }
    return job.releaseUnstarted();
  }

  #warnOfAbort({ id, attempt, signal }: Job<T>, error: unknown): void {
    warnOfLateError(this.#source.environment, "A job of a queue", error, signal);
    if (!hasCode(signal.reason, "LOST")) return;
    const remedy = "If it blocks the event loop, run it in a thread, or raise `visibilityTimeoutMs`.";
    this.#warn("job-lost", `Job "${id}" was not acknowledged in time in attempt ${attempt}. ${remedy}`);
  }

  /** Calls `onError`. Returns false if that option is missing, or has thrown. Never rejects. */
  async #report(error: unknown, job: Job<T> | null): Promise<boolean> {
    try {
      await this.#options.onError?.(error, job);
      return this.#options.onError !== undefined;
    } catch (bug) {
      this.#warn(
        "on-error-failed",
        `onError of a queue's worker has failed: ${messageOf(bug)}`,
        `It was called with: ${messageOf(error)}`,
      );
      return false;
    }
  }

  #warn(kind: string, text: string, detail = ""): void {
    warnOfQueue(this.#source.environment, kind, this.#source.queue, text, detail);
  }
}
