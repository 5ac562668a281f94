/** The results of `npm run bench:journals`, and their tables in Markdown. */

import { grouped } from "../comparison.ts";
import { markdown, short } from "../ratios.ts";
import { median } from "../samples.ts";

export interface SleepersRow {
  readonly phase: string;
  readonly runs: number;
  readonly state_mib: number;
  readonly quota_mib: number;
  /** The resident memory of the process, now and at its highest since the process started. */
  readonly memory_mib: number;
  readonly peak_mib: number;
  readonly cpu_ms_per_s: number;
}

export interface LongRun {
  readonly steps: number;
  readonly first_hundred_ms: number;
  readonly last_hundred_ms: number;
  /** The time from a message until the result of the run, which replays all its steps in between. */
  readonly wake_up_ms: number;
}

/** The content of the file that `--save` writes. */
export interface JournalResults {
  /** The version of Node, and the processors. */
  readonly setup: string;
  readonly sleepers: readonly SleepersRow[];
  readonly longRuns: readonly LongRun[];
}

export function sleepersText({ setup, sleepers }: JournalResults): string {
  const header = ["", "sleeping runs", "used quota MiB", "memory MiB", "peak MiB", "CPU ms per s"];
  const cells = sleepers.map((row) => [
    row.phase,
    grouped(row.runs),
    `${row.state_mib} of ${row.quota_mib}`,
    grouped(row.memory_mib),
    grouped(row.peak_mib),
    short(row.cpu_ms_per_s),
  ]);
  return `${setup}.\n\n${markdown([header, ...cells])}`;
}

export function longRunsText({ longRuns }: JournalResults): string {
  const row = (name: string, figureOf: (run: LongRun) => number): string[] => {
    const values = longRuns.map(figureOf);
    return [name, short(median(values)), [Math.min(...values), Math.max(...values)].map(short).join(" to ")];
  };
  return markdown([
    [`a run with ${grouped(longRuns[0]?.steps ?? 0)} steps of 8 kB`, "median", "range"],
    row("ms for the first hundred steps", (run) => run.first_hundred_ms),
    row("ms for the last hundred steps", (run) => run.last_hundred_ms),
    row("the last hundred against the first", (run) => run.last_hundred_ms / run.first_hundred_ms),
    row("ms for a wake-up after the last step", (run) => run.wake_up_ms),
  ]);
}
