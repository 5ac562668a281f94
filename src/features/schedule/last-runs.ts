/**
 * The record of the last run of each scheduled job, for the adapters of cron packages and for the schedules of queues.
 * A run is identified by the time for which it is scheduled, and only runs after the last one are due. So no run is
 * made twice, whatever the clocks of the clients show.
 */

import type { CommandContext } from "../../machine/typed/definition.ts";
import { recentCountMax } from "../shared/recent-results.ts";

/** The values of the option `missed`: which runs are made later, if they could not be made at their time. */
export const MISSED_RUNS = ["skip", "last", "all"] as const;
export type MissedRuns = (typeof MISSED_RUNS)[number];

export interface LastRun {
  /** Runs up to this time are done, in milliseconds since 1970. */
  readonly doneMs: number;
  /** The process that has claimed the run; null if none has. */
  readonly owner: string | null;
}

export interface LastRuns {
  /** By name, the job that was changed last at the end. */
  readonly jobs: Map<string, LastRun>;
  /** The last run of any forgotten job. An unknown job may be one of those, so only its later runs are due. */
  forgottenMs: number;
}

/** If there are more jobs, the one that was not changed for the longest time is forgotten. */
export const JOBS_MAX = 100_000;

export const newLastRuns = (): LastRuns => ({ jobs: new Map(), forgottenMs: -1 });

/** Returns the time up to which the runs of a job are done. An unknown job has no runs up to `startMs`. */
export const doneUntil = ({ jobs, forgottenMs }: LastRuns, name: string, startMs = -1): number =>
  jobs.get(name)?.doneMs ?? Math.max(startMs, forgottenMs);

export function recordRun(runs: LastRuns, name: string, run: LastRun, context: CommandContext<never>): void {
  runs.jobs.delete(name);
  runs.jobs.set(name, run);
  const countMax = recentCountMax(JOBS_MAX, name, context);
  for (const [oldest, { doneMs }] of runs.jobs) {
    if (runs.jobs.size <= countMax) return;
    runs.jobs.delete(oldest);
    // A job that claims to be done in the future must not stop all new ones.
    runs.forgottenMs = Math.max(runs.forgottenMs, Math.min(doneMs, context.timeMs));
  }
}
