/** Selects the jobs of a queue in one state, in pages. */

import { createdAtOf, dueAtOf, isFinished, type JobState, type OfJob, type StoredJob } from "../records.ts";
import { type Cursor, type JobList, sortKeyOf } from "./job-list.ts";
import type { State } from "./state.ts";

export interface Selection extends Pick<OfJob, "queue"> {
  readonly state: JobState;
  /** Selects only the jobs with a priority above 0, or only the others. */
  readonly isPrioritized?: boolean | undefined;
  /**
   * Waiting and delayed jobs come in the order in which they will start, and others oldest first. This reverses that.
   */
  readonly isReversed?: boolean | undefined;
  /** Selects only the jobs that were added, most recently started, or finished by this time, whichever came last. */
  readonly until?: number | undefined;
  /** Selects only the jobs whose delay ends by this time. */
  readonly dueUntil?: number | undefined;
  readonly cursor: Cursor | null;
  /** The maximum number of selected jobs. */
  readonly limit: number;
}

/** Yields the jobs after the cursor, each with whether it is selected. It is safe to change jobs in between. */
export function* select(state: State, selection: Selection): Generator<readonly [StoredJob, isSelected: boolean]> {
  const { queue, state: jobState, cursor, isPrioritized, isReversed = false } = selection;
  const open = state.queues.get(queue);
  const isOpen = jobState !== "completed" && jobState !== "failed";
  const list: JobList<StoredJob> | undefined = isOpen ? open?.lists[jobState] : state.history.listOf(queue, jobState);
  if (list === undefined) return;
  if (jobState === "waiting" && isPrioritized !== undefined && open?.prioritized === (isPrioritized ? 0 : list.size))
    return;
  const isNewestFirst = !isOpen || jobState === "waiting-children";
  const isForward = isNewestFirst === isReversed;
  const next = (key: Parameters<typeof list.after>[0]) => (isForward ? list.after(key) : list.before(key));
  const first = cursor === null ? (isForward ? list.first : list.last) : next(sortKeyOf(cursor));
  for (let job = first; job !== undefined; job = next(job)) yield [job, isSelected(job, selection)];
}

function isSelected(job: StoredJob, { isPrioritized, until, dueUntil }: Selection): boolean {
  if (isPrioritized !== undefined && isPrioritized !== Boolean(job.options.priority)) return false;
  if (isFinished(job)) return until === undefined || job.finishedAt <= until;
  if (until !== undefined && (job.processedAt ?? createdAtOf(job)) > until) return false;
  return dueUntil === undefined || dueAtOf(job) <= dueUntil;
}
