/** Workers, which run a function for each job of a queue. */

/// <reference lib="esnext.disposable" preserve="true" />

import { hasCode, invalidArgument, messageOf } from "../../platform/errors.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import { Backoff, isRetryable } from "../../platform/retry.ts";
import { bindCallbacks, bindContext } from "../../platform/runtime/async-context.ts";
import { ShortLivedSet } from "../../platform/runtime/collections.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { decodeError } from "../../platform/runtime/thread/bridge.ts";
import { formatStack } from "../../platform/stack.ts";
import { warnOfLateError } from "../shared/late-error.ts";
import { Turns } from "../shared/turns.ts";
import { resultNotStored } from "./child-results.ts";
import type { Completions } from "./completions.ts";
import { type EncodedResult, encodeResult } from "./data.ts";
import { MAX_EVENT_RESULT_BYTES } from "./events.ts";
import { type Job, type TakenJob, toReason, warnOfQueue } from "./job.ts";
import { createThreadPool, type ThreadPool } from "./threads/pool.ts";
import type { Thrown } from "./threads/protocol.ts";
import { UnrecoverableError } from "./unrecoverable.ts";

/** Options of `work`. */
export interface WorkOptions<T> {
  /** The most jobs that this worker runs at the same time. Default 1. */
  readonly concurrency?: number;
  /**
   * For jobs without `backoff`: the delay before the second attempt. Each further one is twice as long. Default 1,000 ms.
   */
  readonly backoffMs?: number;
  /**
   * Called with each error of the function, and if a result can't be stored. If it throws or rejects, the process gets a warning,
   * and the worker goes on. If the worker has to stop, for example because its secret has expired, it is called with that error and
   * `null`; without this option, or if it fails then, the error is an unhandled rejection.
   *
   * Default: a process warning for each job that has no attempt left, or that this worker has lost.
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
   * Stops taking jobs, and waits until the running ones have ended. Those that still run after `timeoutMs` are given to other
   * workers: their signals are aborted, and the attempts do not count. Default: no limit.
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

/** A thrown value may be anything, also one whose getters throw. */
function isUnrecoverable(error: unknown): boolean {
  try {
    return error instanceof UnrecoverableError || (error as Error).name === "UnrecoverableError";
  } catch {
    return false;
  }
}

/** Returns a copy of the error of a function in a thread. */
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
  /** Jobs that were taken together would otherwise compute in one turn, and all be lost if that takes too long. */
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

  /** Takes a job and keeps it. Returns null if the worker has to stop. */
  async #take(): Promise<TakenJob<T> | null> {
    const { signal } = this.#closing;
    if (signal.aborted) return null;
    try {
      if (typeof this.#run !== "function") await this.#run.ready(signal);
      const job = await this.#source.take(signal);
      this.#running.add(job);
      job.keep();
      return job;
    } catch (error) {
      if (signal.aborted || hasCode(error, "CLOSED")) return null;
      this.#closing.abort();
      if (!(await this.#report(error, null))) throw error;
      this.#warn("worker-stopped", `A worker of a queue has stopped: ${messageOf(error)}`); // `onError` may only expect errors of jobs.
      return null;
    }
  }

  /** Runs a job, and returns the next one. */
  async #runJob(job: TakenJob<T>): Promise<TakenJob<T> | null> {
    let next: Promise<TakenJob<T> | null> | undefined;
    let threadStack: string | undefined;
    try {
      for (let turn = this.#turns.wait("call"); turn !== null; turn = this.#turns.wait("call")) await turn;
      if (job.hasEnded) await this.#returnUnstarted(job);
      else {
        const run = this.#run;
        const returned = typeof run === "function" ? encodeResult(await run(job)) : await run.run(job);
        if ("error" in returned) {
          threadStack = returned.stack;
          throw toError(returned);
        }
        const completed = job.hasEnded && hasCode(job.signal.reason, "RELEASED") ? null : this.#complete(job, returned);
        next = this.#take(); // In the same turn as the acknowledgement, so that they share a commit.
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

  /** Completes a job also if its result can't be stored: it must not run again because of that. */
  async #complete(job: TakenJob<T>, returned: EncodedResult): Promise<void> {
    const { id, attempt } = job;
    const { environment, completions } = this.#source;
    let outcome = returned.resultError === undefined ? returned : { resultError: toReason(returned.resultError) };
    // Not `retryUntilAvailable`: that needs the signal of the job, and most jobs never create theirs.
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
        job.signal.throwIfAborted(); // After its time, others get the job.
      }
    }
    const hasResult = outcome.resultError === undefined && (outcome.result?.byteLength ?? 0) <= MAX_EVENT_RESULT_BYTES;
    completions.publish({ type: "completed", id, attempt, result: hasResult ? outcome.result : undefined, hasResult });
    if (outcome.resultError === undefined) return;
    if (this.#options.onError === undefined)
      this.#warn("job-result-missing", `The result of a job is missing. ${outcome.resultError}`);
    void this.#report(resultNotStored(id, outcome.resultError), job);
  }

  async #fail(job: TakenJob<T>, error: unknown, stack: string): Promise<void> {
    const { id, attempt } = job;
    const reason = toReason(messageOf(error));
    const delayMs = job.backoffMs(this.#options.backoffMs ?? 1_000);
    const failure = { delayMs, reason, stack, isUnrecoverable: isUnrecoverable(error) };
    // If the cluster does not answer, others get the job when its time has passed.
    const state = await job.fail(failure, { timeoutMs: this.#source.visibilityTimeoutMs }).catch(() => null);
    if (state !== null)
      job.publish({ type: "failed", id, attempt, failedReason: reason, willRetry: state !== "failed" });
    // Without an answer, the error may not be stored, and the attempt may have been the last.
    if (this.#options.onError === undefined && (state === "failed" || state === null))
      this.#warn("job-failed", `Job "${id}" has failed in attempt ${attempt}: ${reason}`, stack);
  }

  #returnUnstarted(job: TakenJob<T>): Promise<void> {
    if (!job.canRepeat && hasCode(job.signal.reason, "LOST")) {
      const remedy = "With `maxAttempts: 1` it may have failed: call `queue.retry`, and run blocking jobs in threads.";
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

  /** Calls `onError`. Returns false if there is none, or it has failed. Never rejects. */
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
