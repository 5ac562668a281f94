/** Selects the jobs of a queue in one state, for the queries that list jobs, and for sweeps. */

import { MAX_PRIORITY } from "../bounds.ts";
import {
  createdAtOf,
  dueAtOf,
  groupOf,
  isFinished,
  type JobState,
  type OfJob,
  type OpenJob,
  type StoredJob,
} from "../records.ts";
import { type JobCursor, type JobList, type SortKey, sortKeyOf, startOf } from "./job-list.ts";
import type { JobFilter } from "./operation-records.ts";
import { hasReason } from "./reasons.ts";
import type { State } from "./state.ts";

export interface Selection extends Pick<OfJob, "queue">, JobFilter {
  readonly state: JobState;
  readonly cursor: JobCursor | null;
  /** Reverses the order of the list, see `isNewestFirst`. */
  readonly isReversed?: boolean | undefined;
}

/** The lists of the other states have their jobs in the order in which they start. */
export const isNewestFirst = (state: JobState): boolean => ["completed", "failed", "waiting-children"].includes(state);

const listOf = ({ queues, history }: State, { queue, state }: Selection): JobList<StoredJob> | undefined =>
  state === "completed" || state === "failed" ? history.listOf(queue, state) : queues.get(queue)?.lists[state];

/** Yields the jobs after the cursor, each with whether it is selected. It is safe to change jobs in between. */
export function* select(tables: State, selection: Selection): Generator<readonly [StoredJob, isSelected: boolean]> {
  const { state, cursor, group, isPrioritized, isReversed } = selection;
  const queue = tables.queues.get(selection.queue);
  const isOpen = state !== "completed" && state !== "failed";
  const list = listOf(tables, selection);
  if (list === undefined) return;
  if (state === "waiting" && isPrioritized !== undefined && queue?.prioritized === (isPrioritized ? 0 : list.size))
    return;
  const next = (key: SortKey) => (isReversed ? list.before(key) : list.after(key));
  // The waiting jobs of a group follow each other in their list.
  const isByGroup = state === "waiting" && group !== undefined && !isReversed;
  const start = cursor === null ? (isByGroup ? startOf(group) : null) : sortKeyOf(cursor);
  for (let job = start ? next(start) : isReversed ? list.last : list.first; job !== undefined; job = next(job)) {
    if (isOpen && group !== undefined && queue?.countsOf(group)[state] === 0) return;
    if (isByGroup && group !== groupOf(job)) return;
    yield [job, matches(job, selection)];
  }
}

/**
 * Finds a *run*, without visiting its jobs: up to `max` jobs from `job` on, of which the selection has either all or
 * none. If the order of the list does not show which jobs are selected, the run has only `job`.
 */
export function findRun(tables: State, selection: Selection, job: StoredJob, max: number) {
  const list = listOf(tables, selection) as JobList<StoredJob>;
  const range = rangeOfRun(tables, selection, list, job);
  if (range === null) return { count: 1, last: job };
  const index = list.countBefore(job);
  const lastIndex = selection.isReversed
    ? Math.max(range.start, index + 1 - max)
    : Math.min(range.end, index + max) - 1;
  return { count: Math.abs(lastIndex - index) + 1, last: list.at(lastIndex) as StoredJob };
}

/** Returns the indexes of the jobs around `job` that are selected if, and only if, it is. Null if they are unknown. */
function rangeOfRun({ queues }: State, selection: Selection, list: JobList<StoredJob>, job: StoredJob) {
  const { queue, state, isPrioritized } = selection;
  if (OTHER_FILTERS.some((filter) => selection[filter] !== undefined)) return null;
  const isUniform = state === "waiting" && [0, list.size].includes(queues.get(queue)?.prioritized ?? 0);
  if (isPrioritized === undefined || isUniform) return { start: 0, end: list.size };
  if (state !== "waiting" || (job as OpenJob).isBehind) return null;
  const indexOf = (priority: number): number => list.countBefore(startOf(groupOf(job), priority));
  return job.options.priority
    ? { start: indexOf(1), end: indexOf(MAX_PRIORITY + 1) }
    : { start: indexOf(0), end: indexOf(1) };
}

/** All filters except `isPrioritized`. The compiler checks that none is missing. */
const OTHER_FILTERS = Object.keys({
  group: 0,
  name: 0,
  reason: 0,
  isBlocked: 0,
  until: 0,
  dueUntil: 0,
} satisfies Record<Exclude<keyof JobFilter, "isPrioritized">, 0>) as (keyof JobFilter)[];

export function matches(job: StoredJob, filter: JobFilter): boolean {
  const { group, name, reason, isPrioritized, isBlocked, until, dueUntil } = filter;
  if (isBlocked && !job.journal?.isBlocked) return false;
  if ((group ?? groupOf(job)) !== groupOf(job) || (name ?? job.options.name) !== job.options.name) return false;
  if (isPrioritized !== undefined && isPrioritized !== Boolean(job.options.priority)) return false;
  if (reason !== undefined && !hasReason(job, reason)) return false;
  if (isFinished(job)) return until === undefined || job.finishedAt <= until;
  if (until !== undefined && (job.processedAt ?? createdAtOf(job)) > until) return false;
  return dueUntil === undefined || dueAtOf(job) <= dueUntil;
}
