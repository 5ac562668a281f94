/** Selects the jobs of a queue in one state, for the queries that list jobs, and for sweeps. */

import { createdAtOf, dueAtOf, groupOf, isFinished, type JobState, type OfJob, type StoredJob } from "../records.ts";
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

/** Yields the jobs after the cursor, each with whether it is selected. It is safe to change jobs in between. */
export function* select(
  { queues, history }: State,
  selection: Selection,
): Generator<readonly [StoredJob, isSelected: boolean]> {
  const { state, cursor, group, isPrioritized, isReversed } = selection;
  const queue = queues.get(selection.queue);
  const isOpen = state !== "completed" && state !== "failed";
  const list: JobList<StoredJob> | undefined = isOpen ? queue?.lists[state] : history.listOf(selection.queue, state);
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
