/** The options of `queue.work`. */

import type { OptionTypes } from "../../../base/api/options.ts";
import type { QueueDefinition } from "../definition.ts";
import type { TakeOptions } from "../options.ts";
import type { Backoff } from "../records.ts";
import type { ResultOutput } from "../types.ts";
import type { Job } from "./job.ts";

/** The maximum number of jobs that one worker has at the same time. */
export const MAX_SLOTS = 1_000;

/** Declared as a method, like the other callbacks, so that a worker of any data counts as a worker of unknown data. */
type BackoffOf<T> = { backoff(error: unknown, job: Job<T>): number | undefined }["backoff"];

/** Options of `work`. */
export interface WorkOptions<T, D extends QueueDefinition = QueueDefinition>
  extends Pick<TakeOptions, "visibilityTimeoutMs"> {
  /** The maximum number of jobs that this worker runs at the same time. Default 1. */
  readonly concurrency?: number;
  /**
   * The default for jobs without the option `backoff`, in the same form. Default: a delay that starts at 1,000 ms, and
   * doubles with each attempt.
   *
   * A function instead decides for all jobs. It returns the delay in milliseconds, or undefined for the job's usual
   * back-off. It is called after an error, a timeout or `nack`, if the job has attempts left. A negative delay counts
   * as 0. If it throws or returns anything else, the process gets a warning, and the job gets its usual back-off.
   */
  readonly backoff?: Backoff | number | BackoffOf<T>;
  /**
   * The longest delay of an exponential back-off, whether the worker, the job or a step has set that back-off. Default:
   * the delay stops doubling at 24 hours.
   */
  readonly maxBackoffMs?: number;
  /** The default for jobs without the option `maxRunMs`. It counts from the start of the function. Default: no limit. */
  readonly maxRunMs?: number;
  /**
   * Called with the result, when the cluster has stored that a job of this worker is completed. A worker that is
   * killed can miss the call. If `onCompleted` fails, the process gets a warning.
   */
  onCompleted?(job: Job<T, D>, result: ResultOutput<D> | undefined): void;
  /**
   * Called with each error that the job's function throws, for each timeout, when a job is lost, when `nack` makes a
   * job fail permanently, and when a result can't be stored. It gets `JOB_BLOCKED` for each run that blocks
   * its job. It is not called for a cancelled job, unless an undo fails. If `onError` itself fails, the process gets a
   * warning, and the worker continues. Without `onError`, the process gets a warning for each job that fails its final
   * attempt, is blocked, or that this worker loses.
   *
   * If the worker has to stop, for example because its secret has expired, `onError` gets that error, and null as the
   * job. That error becomes an unhandled rejection if `onError` is missing or fails.
   */
  onError?(error: unknown, job: Job<T> | null): void;
}

export const WORK_OPTIONS: OptionTypes<WorkOptions<never>> = {
  concurrency: "number?",
  visibilityTimeoutMs: "number?",
  backoff: "number or object or function?" as "number or object?",
  maxBackoffMs: "number?",
  maxRunMs: "number?",
  onCompleted: "function?",
  onError: "function?",
};
