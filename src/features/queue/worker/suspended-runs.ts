/**
 * The runs of a worker whose jobs are suspended. If such a job returns to the worker unchanged, its function continues
 * where it has waited. A replay would bring the function to the same place, but costs more with each turn of a loop.
 * If the job needs a replay after all, that does not read the packs of its journal again.
 *
 * Any run can be dropped at any time, because the journal has all that a replay needs.
 */

import type { Clock } from "../../../base/environment.ts";
import { isSameData } from "../data.ts";
import type { ReadPacks } from "../journal.ts";
import type { TakenJob } from "./taken-job.ts";

/**
 * A function continues only this long after it was called. It can have a timer from its start, such as
 * `AbortSignal.timeout`, or a copy of a setting, and relies on a replay to renew these.
 */
const MAX_AGE_MS = 1_000;
/** The limit for the sum of the runs' sizes. The size of a journal also stands for the variables of its function. */
const MAX_BYTES = 32 * 2 ** 20;
/** Each run counts as at least this, so a worker keeps at most 1,024 runs. */
const MIN_RUN_BYTES = 32 * 2 ** 10;

interface Run {
  readonly serial: number;
  readonly packs: ReadPacks;
  readonly bytes: number;
}

export class SuspendedRuns<T> {
  /** By the ids of their jobs, as in the next map. The oldest comes first. */
  readonly #runs = new Map<string, Run>();
  /** The attempts of the runs whose functions might continue. */
  readonly #attempts = new Map<string, TakenJob<T>>();
  readonly #clock: Clock;
  #bytes = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Keeps the run of an attempt that has ended, if it has suspended its job. */
  add(taken: TakenJob<T>): void {
    const steps = taken.functionRun?.steps;
    // Most jobs wait only once. Their replay is cheap, and shows the mistakes of a function in its first test.
    if (!steps?.isWaiting || !taken.journalStart.hasSteps) return;
    const bytes = Math.max(MIN_RUN_BYTES, steps.bytes);
    this.#delete(taken.id);
    if (bytes > MAX_BYTES) return;
    this.#runs.set(taken.id, { serial: taken.assigned.serial, packs: taken.openJournal().packs, bytes });
    this.#attempts.set(taken.id, taken);
    this.#bytes += bytes;
    for (const id of this.#runs.keys()) {
      if (this.#bytes <= MAX_BYTES) break;
      this.#delete(id);
    }
    for (const [id, attempt] of this.#attempts) {
      if (this.#canContinue(attempt)) break;
      this.#attempts.delete(id);
    }
  }

  /** Passes the run of a job on to its new attempt. Returns the earlier attempt, or null if the job needs a replay. */
  take(taken: TakenJob<T>): TakenJob<T> | null {
    const [run, earlier] = [this.#runs.get(taken.id), this.#attempts.get(taken.id)];
    this.#delete(taken.id);
    if (run?.serial !== taken.assigned.serial) return null; // A job that is retried has a new serial.
    taken.openJournal().packs = run.packs;
    return earlier !== undefined && this.#canContinue(earlier) && isUnchanged(earlier, taken) ? earlier : null;
  }

  clear(): void {
    this.#runs.clear();
    this.#attempts.clear();
    this.#bytes = 0;
  }

  #delete(id: string): void {
    this.#bytes -= this.#runs.get(id)?.bytes ?? 0;
    this.#runs.delete(id);
    this.#attempts.delete(id);
  }

  /** The function must hold nothing that belongs to its attempt: neither the fencing token nor a tracing span. */
  #canContinue({ functionRun, replayedMs, hasExposedToken, span }: TakenJob<T>): boolean {
    if (this.#clock.nowMs() - replayedMs > MAX_AGE_MS) return false;
    return functionRun?.steps?.canContinue === true && !hasExposedToken && span === null;
  }
}

/** Returns true if only time has passed and messages have come. */
function isUnchanged<T>(earlier: TakenJob<T>, taken: TakenJob<T>): boolean {
  const { attempt, journal } = taken.assigned;
  if (journal?.token === undefined || journal.token !== earlier.journal?.token || journal.isUndoing) return false;
  return attempt === earlier.assigned.attempt && taken.span === null && isSameData(earlier.data, taken.data);
}
