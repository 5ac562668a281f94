/**
 * Records the most recent run of each scheduled job, both for the cron adapters and for the schedules of queues. A run
 * is identified by its scheduled time, and only a time after the recorded run is due. No run is therefore made twice,
 * whatever the clients' clocks show.
 */

import { emptyTree } from "../../base/collections/tree.ts";
import { sizeOf } from "../../machine/size.ts";
import type { CommandContext } from "../../machine/typed/definition.ts";
import { NO_NAME, type Table, type Tables } from "../../machine/typed/tables.ts";
import { maxRecentCount } from "../shared/recent-results.ts";

/** The values of the option `missed`: which runs are made later, if they could not be made at their time. */
export const MISSED_RUNS = ["skip", "last", "all"] as const;
export type MissedRuns = (typeof MISSED_RUNS)[number];

export interface LastRun {
  /** Runs up to this time are done, in milliseconds since 1970. */
  readonly doneMs: number;
  /** The random id with which a process has claimed the run. Null if no process has, or the run has ended. */
  readonly owner: string | null;
}

interface RunRow extends LastRun {
  /** The name of the job. */
  readonly id: string;
  /** Increases with each change of any job. */
  readonly serial: number;
}

/** The maximum number of records. Beyond that, the record that was changed longest ago is evicted. */
export const MAX_LAST_RUNS = 100_000;
/** The memory of a row's entries in its table and in `#bySerial`. */
const ENTRY_BYTES = 64;

const sizeOfRun = (run: RunRow): number => ENTRY_BYTES + sizeOf(run);

export class LastRuns {
  readonly #runs: Table<RunRow>;
  readonly #forgotten: Table<{ readonly id: ""; readonly doneMs: number }>;
  readonly #bySerial = emptyTree<number, RunRow>();

  constructor(tables: Tables) {
    const onChange = (_: string, before: RunRow | undefined, after: RunRow | undefined): void => {
      if (before !== undefined) this.#bySerial.delete(before.serial);
      if (after !== undefined) this.#bySerial.set(after.serial, after);
    };
    this.#runs = tables.addTable("lastRuns", { sizeOf: sizeOfRun, isExempt: true, onChange });
    this.#forgotten = tables.addTable("forgottenRuns", { sizeOf, isExempt: true });
  }

  /**
   * The latest run time of all evicted records. A job without a record might have been evicted, so only its runs after
   * this time are due.
   */
  get forgottenMs(): number {
    return this.#forgotten.get(NO_NAME, "")?.doneMs ?? -1;
  }

  find(name: string): LastRun | undefined {
    return this.#runs.get(NO_NAME, name);
  }

  *names(): Generator<string> {
    for (const { id } of this.#runs.valuesOf(NO_NAME)) yield id;
  }

  /** Returns the time up to which the runs of a job are done. */
  doneUntil(name: string): number {
    return this.find(name)?.doneMs ?? this.forgottenMs;
  }

  record(name: string, { doneMs, owner }: LastRun, context: CommandContext<never>): void {
    this.#runs.put(NO_NAME, { id: name, doneMs, owner, serial: context.fencingToken() });
    for (const maxCount = maxRecentCount(MAX_LAST_RUNS, name, context); this.#bySerial.size > maxCount;) {
      const oldest = this.#bySerial.get(this.#bySerial.minKey() as number) as RunRow;
      this.#runs.delete(NO_NAME, oldest.id);
      // Caps the time at the current time, because a record with a future time would otherwise block all new jobs.
      const forgottenMs = Math.max(this.forgottenMs, Math.min(oldest.doneMs, context.loggedAt));
      this.#forgotten.put(NO_NAME, { id: "", doneMs: forgottenMs });
    }
  }
}
