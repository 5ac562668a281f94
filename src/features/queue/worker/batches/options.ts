/** The function and the options of `queue.workBatch`. */

import type { OptionTypes } from "../../../../base/api/options.ts";
import type { QueueDefinition } from "../../definition.ts";
import type { Job } from "../job.ts";
import { WORK_OPTIONS, type WorkOptions } from "../work-options.ts";

/** A job of a batch. It has no steps, because a job with steps needs a call of the function for itself. */
export type BatchJob<T, D extends QueueDefinition = QueueDefinition> = Omit<
  Job<T, D>,
  "step" | "sleep" | "receive" | "child" | "patched"
>;

/** The second argument of the function of `workBatch`. */
export interface BatchContext {
  /**
   * Aborted if the whole batch has to stop: at `maxRunMs`, when one of its jobs is lost, when the worker stops waiting
   * for it, and when all its jobs are cancelled. A job that is cancelled alone aborts only its own `job.signal`.
   *
   * A worker completes no further job of the batch after the abort, and waits for the function for at most one second.
   */
  readonly signal: AbortSignal;
}

/** The function of `workBatch`. It gets at least one job. Its return value is ignored. */
export type BatchFunction<T, D extends QueueDefinition = QueueDefinition> = (
  jobs: BatchJob<T, D>[],
  context: BatchContext,
) => unknown;

/** Options of `workBatch`. The callbacks are called for each job of a batch. */
export interface WorkBatchOptions<T, D extends QueueDefinition = QueueDefinition> extends WorkOptions<T, D> {
  /** The maximum number of jobs in a batch. `size` times `concurrency` can be at most 1,000. Default 100. */
  readonly size?: number;
  /**
   * How long a batch that is not full waits for more jobs, counted from its first job. Retries do not wait. Default 0,
   * so that a batch has the jobs that are due when it can start.
   */
  readonly waitMs?: number;
  /** The maximum number of batches that this worker runs at the same time. Default 1. */
  readonly concurrency?: number;
}

export const WORK_BATCH_OPTIONS: OptionTypes<WorkBatchOptions<never>> = {
  size: "number?",
  waitMs: "number?",
  ...WORK_OPTIONS,
};
