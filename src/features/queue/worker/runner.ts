/** Runs the function of a worker for a job, and ends the attempt in the way that the function has ended. */

import { bindContext } from "../../../base/async/async-context.ts";
import { isRetryable, RetryBackoff } from "../../../base/async/retry.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";
import { type ConclaveError, hasCode, messageOf } from "../../../base/errors.ts";
import { warnOfLateError } from "../../shared/late-error.ts";
import { decodeData, type EncodedResult, encodeJobResult } from "../data.ts";
import { readResult } from "../schemas.ts";
import type { SendAck } from "./completions.ts";
import { type Failures, type Thrown, toReason, toThrown } from "./failures.ts";
import type { Job } from "./job.ts";
import { MAX_JOB_STOP_MS } from "./job-signal.ts";
import type { Ending } from "./steps/outcomes.ts";
import { SuspendedRuns } from "./suspended-runs.ts";
import type { EndListeners, TakenJob } from "./taken-job.ts";
import { type OnLateEnd, type ThreadOutcome, ThreadPool } from "./threads/pool.ts";

/** The function of a worker, or the URL of its module. */
export type JobFunction<T> = ((job: Job<T>) => unknown) | URL;

/** Resolves when the function has ended, or is abandoned. Never rejects. */
type CallFunction<T> = (taken: TakenJob<T>) => Promise<ThreadOutcome>;

interface Returned extends EncodedResult {
  /** The value that has caused `resultError`, for `onCompleted`. Such a value can't leave a thread. */
  readonly unencodable?: unknown;
}

/** The id that a job scheduler of BullMQ gives its jobs: the id of the scheduler, and a time. */
const SCHEDULER_JOB_ID = /^repeat:(.+):\d{13}$/;

export class Runner<T> {
  /** Null unless the function runs in threads. */
  readonly threads: ThreadPool | null = null;
  /** Waits until a thread has loaded the module. Null unless the function runs in threads. */
  readonly loadThread: ThreadPool["ready"] | null = null;
  readonly #suspended: SuspendedRuns<T>;
  readonly #environment: ClientEnvironment;
  readonly #sendAck: SendAck;
  readonly #failures: Failures<T>;
  /** Null if a `Batcher` calls the function. Each job then comes with its outcome. */
  readonly #call: CallFunction<T> | null = null;

  constructor(
    environment: ClientEnvironment,
    sendAck: SendAck,
    run: JobFunction<T> | null,
    failures: Failures<T>,
    onLateEnd: OnLateEnd,
  ) {
    this.#environment = environment;
    this.#sendAck = sendAck;
    this.#failures = failures;
    this.#suspended = new SuspendedRuns(environment.clock);
    const { wrapHandler = (handler) => handler } = environment;
    if (typeof run === "function") {
      const call = (taken: TakenJob<T>) => callFunction(taken, this.#suspended.take(taken) ?? run, onLateEnd);
      this.#call = wrapHandler(bindContext(call));
    } else if (run !== null) {
      const threads = new ThreadPool(environment, run, onLateEnd);
      this.threads = threads;
      this.loadThread = wrapHandler((signal: AbortSignal) => threads.ready(signal));
      this.#call = wrapHandler((taken: TakenJob<T>) => threads.run(taken as TakenJob<unknown>).catch(toThrown));
    }
  }

  /**
   * Runs a job. Returns its result for `complete`, or null if the attempt has ended in another way. Never rejects.
   *
   * @param late the outcome of a function that has already ended
   */
  async run(taken: TakenJob<T>, late?: ThreadOutcome): Promise<EncodedResult | null> {
    this.#warnOfJobScheduler(taken.job);
    let outcome = late ?? (await (this.#call as CallFunction<T>)(taken));
    // If the function has not awaited `waitForChildren`, the job must not complete without its children.
    if (taken.ends.openWait !== null && !taken.isAbandoned) outcome = (await taken.ends.openWait) ?? outcome;
    const interruption = taken.finish();
    // A step that has finished before an interruption is still stored.
    const journalClosed = taken.journal?.close();
    if (journalClosed !== undefined) await journalClosed;
    const thrown = "error" in outcome ? outcome : null;
    if (interruption === null && thrown === null) this.#suspended.add(taken);
    if (interruption !== null) await this.#endInterrupted(taken, interruption, thrown);
    else if (taken.hasEnded) await this.#endAfterOwnCall(taken, thrown);
    else if (thrown?.needsReplay) await taken.ends.giveBack({ hasStarted: true });
    else if (thrown !== null) await taken.ends.fail(thrown);
    else return outcome as EncodedResult;
    void this.#reportCompleted(taken); // The function might have called `ack`.
    return null;
  }

  /**
   * Completes a job. If its result can never be stored, completes it without one, so that it does not run again. Only
   * the callers that ask for the result get an error, because many functions return a value by accident.
   */
  async complete(taken: TakenJob<T>, returned: EncodedResult): Promise<void> {
    try {
      await this.#acknowledge(taken, returned);
      void this.#reportCompleted(taken, returned);
    } catch (error) {
      if (!taken.hasEnded) await taken.ends.fail(toThrown(error));
      else if (!taken.isCancelled) this.#reportGone(taken.job, error, taken.ended);
    }
  }

  /** Drops the suspended runs, and stops the threads. */
  close(): Promise<void> | undefined {
    this.#suspended.clear();
    return this.threads?.close();
  }

  async #acknowledge(taken: TakenJob<T>, returned: EncodedResult): Promise<void> {
    let outcome = returned.resultError === undefined ? returned : { resultError: toReason(returned.resultError) };
    // Does not use `retryUntilAvailable`, which needs the costly signal `ended` from the start.
    for (const backoff = new RetryBackoff(this.#environment); ;) {
      try {
        return await taken.ends.complete(outcome, this.#sendAck);
      } catch (error) {
        if (hasCode(error, "TOO_LARGE", "NOT_SUPPORTED") && outcome.resultError === undefined)
          outcome = { resultError: toReason(error.message) };
        else if (isRetryable(error)) await backoff.wait(error, taken.ended);
        else throw hasCode(error, "ABORTED") ? taken.ended.reason : error;
        taken.ended.throwIfAborted(); // Stops retrying once another worker might have the job.
      }
    }
  }

  /** Ends a job whose signal was aborted. Its result does not count, because it might be incomplete. */
  async #endInterrupted(taken: TakenJob<T>, interruption: ConclaveError, thrown: Thrown | null): Promise<void> {
    const { code } = interruption;
    // `close` gives up on running functions on purpose, so that needs no warning. If the interruption itself was thrown,
    // the job has only waited for a thread.
    if (taken.isAbandoned && code !== "RELEASED" && thrown?.error !== interruption) {
      const text = `The function of job "${taken.id}" is still running ${MAX_JOB_STOP_MS} ms after its signal was aborted.`;
      const signal = this.#call === null ? "the `signal` of the batch" : "`job.signal`";
      const remedy = `Pass ${signal} to the calls that the function awaits, and check it in long loops.`;
      this.#warnOfAbandoned(text, remedy, interruption.message);
    }
    const stopped = taken.ends.failIfStopped();
    if (stopped !== null) {
      if (code === "TIMEOUT" && thrown !== null && !taken.isAbandoned && !hasCode(thrown.error, "TIMEOUT"))
        warnOfLateError(this.#environment, "A job of a queue", thrown.error, taken.signal);
      await stopped;
    } else if (!(await taken.ends.whenEnded()) && (thrown !== null || code === "LOST"))
      this.#reportGone(taken.job, thrown === null ? interruption : thrown.error, taken.signal);
  }

  /** Ends a job whose function has called `ack`, `nack`, `moveToDelayed` or `waitForChildren`. */
  async #endAfterOwnCall(taken: TakenJob<T>, thrown: Thrown | null): Promise<void> {
    if (taken.isAbandoned) {
      const text = `The function of job "${taken.id}" has ended its attempt, but is still running after \`maxRunMs\`.`;
      this.#warnOfAbandoned(text, "Return after `ack`, `nack`, `moveToDelayed` or `waitForChildren`.");
    }
    if ((await taken.ends.whenEnded()) || thrown === null || taken.isAbandoned) return;
    const text = `Job "${taken.id}" has thrown an error after its attempt had ended: ${thrown.reason}`;
    if (!this.#failures.hasOnError) this.#failures.warn("job-late-error", text, thrown.stack);
    void this.#failures.report(thrown.error, taken.job);
  }

  /** @param returned is set if the function has returned the result, and not passed it to `ack` */
  async #reportCompleted(taken: TakenJob<T>, returned?: Returned): Promise<void> {
    const { onCompleted } = this.#failures.options;
    const { completion } = taken.ends;
    if (onCompleted === undefined || completion === null) return;
    const { result, unencodable }: Returned = (completion.resultError !== undefined && returned) || completion;
    try {
      await this.#failures.runCallback("onCompleted", () =>
        onCompleted(taken.job, readResult(taken.definition, unencodable ?? decodeData("result", result))[0]),
      );
    } catch (bug) {
      this.#failures.warn("on-completed-failed", `onCompleted of a queue's worker has failed: ${messageOf(bug)}`);
    }
  }

  /** Reports an error of a job that was lost or given back. The reason of the signal says which. */
  #reportGone(job: Job<T>, error: unknown, signal: AbortSignal): void {
    void this.#failures.report(error, job);
    if (this.#failures.hasOnError) return;
    warnOfLateError(this.#environment, "A job of a queue", error, signal);
    if (!hasCode(signal.reason, "LOST")) return;
    const text = `Job "${job.id}" was not acknowledged in time in attempt ${job.attempt}.`;
    const remedy = "If it blocks the event loop, run it in a thread, or raise `visibilityTimeoutMs`.";
    this.#failures.warn("job-lost", `${text} ${remedy}`);
  }

  #warnOfJobScheduler({ id }: Job<T>): void {
    const scheduler = SCHEDULER_JOB_ID.exec(id)?.[1];
    if (scheduler === undefined) return;
    const text = `The job scheduler "${scheduler}" of BullMQ stops, because only a worker of BullMQ adds its next job.`;
    this.#failures.warn("job-scheduler-stopped", `${text} Replace it with \`queue.schedule\`.`);
  }

  #warnOfAbandoned(text: string, remedy: string, detail?: string): void {
    const effect =
      this.threads === null
        ? "The worker no longer waits for it, so it can overlap later jobs."
        : "Its thread is stopped.";
    this.#failures.warn("job-abandoned", `${text} ${effect} ${remedy}`, detail);
  }
}

function toOutcome(ending: Ending): Returned | Thrown {
  if ("error" in ending) return { ...toThrown(ending.error), ...ending };
  const encoded = encodeJobResult(ending.value);
  return encoded.resultError === undefined ? encoded : { ...encoded, unencodable: ending.value };
}

/** @param run the function, or the earlier attempt in which it waits */
function callFunction<T>(
  taken: TakenJob<T>,
  run: ((job: Job<T>) => unknown) | TakenJob<T>,
  report: OnLateEnd,
): Promise<ThreadOutcome> {
  return new Promise((resolve) => {
    const { id, serial, token } = taken.assigned;
    taken.start({ onAbandon: () => resolve({}) });
    const listeners: EndListeners = {
      onEnd(ending) {
        taken.finish(); // Before the encoding, which can take long.
        resolve(toOutcome(ending));
      },
      onLateEnd: (ending) => report({ id, serial, token }, toOutcome(ending)),
    };
    if (typeof run === "function") taken.callFunction(run, listeners);
    else taken.continueFunction(run, listeners);
  });
}
