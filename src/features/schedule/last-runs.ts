/**
 * The record of the last run of each scheduled job, for the adapters of cron packages and for the schedules of queues.
 * A run is identified by the time for which it is scheduled, and only runs after the last one are due. So no run is
 * made twice, whatever the clocks of the clients show.
 *
 * A record that an account has written counts for its share of the quota, and is never forgotten. So an account is
 * rejected when it has too many, and can't make the cluster forget the records of others.
 */

import { sizeOf, sizeOfKey } from "../../machine/size.ts";
import type { CommandContext } from "../../machine/typed/definition.ts";
import { maxRecentCount } from "../shared/recent-results.ts";

/** The values of the option `missed`: which runs are made later, if they could not be made at their time. */
export const MISSED_RUNS = ["skip", "last", "all"] as const;
export type MissedRuns = (typeof MISSED_RUNS)[number];

export interface LastRun {
  /** Runs up to this time are done, in milliseconds since 1970. */
  readonly doneMs: number;
  /** The process that has claimed the run; null if none has, or the run has ended. */
  readonly owner: string | null;
}

interface ChargedRun extends LastRun {
  readonly account: string;
}

export interface LastRuns {
  /** The jobs that an unlimited secret has changed last. By name, the job that was changed last at the end. */
  readonly jobs: Map<string, LastRun>;
  /** The jobs that an account has changed last, by name. */
  readonly charged: Map<string, ChargedRun>;
  /** The last run of any forgotten job. An unknown job may be one of those, so only its later runs are due. */
  forgottenMs: number;
}

/** If unlimited secrets have more jobs, the one that was not changed for the longest time is forgotten. */
export const MAX_JOBS = 100_000;
const CHARGE_GROUP = "last runs";

export const newLastRuns = (): LastRuns => ({ jobs: new Map(), charged: new Map(), forgottenMs: -1 });

export const findRun = ({ jobs, charged }: LastRuns, name: string): LastRun | undefined =>
  jobs.get(name) ?? charged.get(name);

/** Returns the time up to which the runs of a job are done. */
export const doneUntil = (runs: LastRuns, name: string): number => findRun(runs, name)?.doneMs ?? runs.forgottenMs;

const sizeOfRun = (name: string, run: ChargedRun): number => sizeOfKey(name) + sizeOf({ ...run });

export function recordRun(runs: LastRuns, name: string, run: LastRun, context: CommandContext<never>): void {
  const { account } = context;
  const last = runs.charged.get(name);
  if (last !== undefined) context.charge(CHARGE_GROUP, last.account, -sizeOfRun(name, last));
  runs.jobs.delete(name);
  if (account !== null) {
    const charged = { ...run, account };
    runs.charged.set(name, charged);
    context.charge(CHARGE_GROUP, account, sizeOfRun(name, charged));
    return;
  }
  runs.charged.delete(name);
  runs.jobs.set(name, run);
  const maxCount = maxRecentCount(MAX_JOBS, name, context);
  for (const [oldest, { doneMs }] of runs.jobs) {
    if (runs.jobs.size <= maxCount) return;
    runs.jobs.delete(oldest);
    // A job that claims to be done in the future must not stop all new ones.
    runs.forgottenMs = Math.max(runs.forgottenMs, Math.min(doneMs, context.loggedAt));
  }
}
