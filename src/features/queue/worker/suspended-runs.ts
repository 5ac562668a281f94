/**
 * The runs of a worker whose jobs are suspended. If such a job returns to the worker unchanged, its function continues
 * where it has waited. A replay would bring the function to the same place, but costs more with each turn of a loop.
 *
 * Any run can be dropped at any time, because the journal has all that a replay needs.
 */

import { isSameData } from "../data.ts";
import { ProgramJob } from "./program-job.ts";
import type { TakenJob } from "./taken-job.ts";

/** The limit for the sum of the runs' sizes. The size of a journal also stands for the variables of its function. */
const MAX_BYTES = 32 * 2 ** 20;
/** Each run counts as at least this, so a worker keeps at most 1,024 runs. */
const MIN_RUN_BYTES = 32 * 2 ** 10;

export class SuspendedRuns<T> {
  /** The attempts that have suspended their jobs, by the ids of these. The oldest comes first. */
  readonly #runs = new Map<string, { readonly taken: TakenJob<T>; readonly bytes: number }>();
  #bytes = 0;

  /** Keeps the run of an attempt that has ended, if it might continue. */
  add(taken: TakenJob<T>): void {
    // Most jobs wait only once. Their replay is cheap, and shows the mistakes of a function in its first test.
    if (!taken.journalStart.hasSteps || !canContinue(taken)) return;
    const bytes = Math.max(MIN_RUN_BYTES, taken.functionRun?.steps?.bytes ?? 0);
    this.#delete(taken.id);
    if (bytes > MAX_BYTES) return;
    this.#runs.set(taken.id, { taken, bytes });
    this.#bytes += bytes;
    for (const id of this.#runs.keys()) {
      if (this.#bytes <= MAX_BYTES) break;
      this.#delete(id);
    }
  }

  /** Removes the run of a job. Returns its attempt, or null if the new attempt needs a replay. */
  take(taken: TakenJob<T>): TakenJob<T> | null {
    const earlier = this.#delete(taken.id);
    return earlier !== undefined && canContinue(earlier) && isUnchanged(earlier, taken) ? earlier : null;
  }

  clear(): void {
    this.#runs.clear();
    this.#bytes = 0;
  }

  #delete(id: string): TakenJob<T> | undefined {
    const run = this.#runs.get(id);
    if (run === undefined) return undefined;
    this.#runs.delete(id);
    this.#bytes -= run.bytes;
    return run.taken;
  }
}

/** The function must hold nothing that belongs to its attempt: neither the fencing token nor a tracing span. */
function canContinue<T>({ functionRun, job, span }: TakenJob<T>): boolean {
  return functionRun?.steps?.canContinue === true && !ProgramJob.hasExposedToken(job) && span === null;
}

/** Returns true if only time has passed and messages have come. A job that is retried has a new serial. */
function isUnchanged<T>(earlier: TakenJob<T>, taken: TakenJob<T>): boolean {
  const { serial, attempt, journal } = taken.assigned;
  if (journal?.token === undefined || journal.token !== earlier.journal?.token || journal.isUndoing) return false;
  if (serial !== earlier.assigned.serial || attempt !== earlier.assigned.attempt) return false;
  return taken.span === null && isSameData(earlier.data, taken.data);
}
