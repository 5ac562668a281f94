/** The queries for libraries that show jobs in their own way. */

import type { QueryContext } from "../../../../machine/typed/definition.ts";
import {
  createdAtOf,
  type FinishedJob,
  type OfJob,
  type OpenJob,
  type StoredJob,
  stateOfAny,
  withoutUndefined,
} from "../../records.ts";
import { type Cursor, cursorOf } from "../job-list.ts";
import { rateLimitEndMs } from "../limits.ts";
import { countsOf } from "../queries.ts";
import { type Selection, select } from "../selection.ts";
import type { State } from "../state.ts";
import { seriesOf, totalsOf } from "../statistics.ts";

type OfQueue = Pick<OfJob, "queue">;

export type JobRecordView = ReturnType<typeof recordOf>;

const MAX_PAGE_VISITS = 5_000;
const MAX_PAGE_IDS = 1_000;

export const inspectQueries = {
  /** All that is stored about a job, except for its log and its children. A recently removed job has no data. */
  record(state: State, of: OfJob): JobRecordView | null {
    const job = state.findJob(of);
    return job === undefined ? null : recordOf(job);
  },

  /** The ids of selected jobs after the first `skip` of them. With `next`, the client asks for more. */
  ids(state: State, request: Selection & { readonly skip: number; readonly limit: number }) {
    const ids: string[] = [];
    const page = (next: Cursor | null) => ({ ids, skipped, next });
    let [skipped, visits] = [0, 0];
    for (const [job, isSelected] of select(state, request)) {
      if (isSelected && skipped < request.skip) skipped++;
      else if (isSelected) ids.push(job.id);
      if (ids.length === Math.min(request.limit, MAX_PAGE_IDS) || ++visits === MAX_PAGE_VISITS)
        return page(cursorOf(job));
    }
    return page(null);
  },

  /** The counts and the limits of a queue. `byPriority` counts the waiting jobs for each of the given priorities. */
  tally(state: State, request: OfQueue & { readonly priorities: readonly number[] }, { nowMs }: QueryContext) {
    const queue = state.queues.get(request.queue);
    const counts = countsOf(state, request.queue);
    const prioritized = queue?.prioritized ?? 0;
    const { pause = null, limits = {}, starts = [], throttle = null } = queue?.row ?? {};
    const limitEndMs = rateLimitEndMs(limits, starts);
    return {
      counts,
      prioritized,
      byPriority: request.priorities.map((one) =>
        one === 0 ? counts.waiting - prioritized : (queue?.priorities.get(one) ?? 0),
      ),
      isPaused: pause !== null,
      limits,
      /** The time until the rate limit of the queue allows another job. */
      limitedMs: Number.isFinite(limitEndMs) ? Math.max(0, limitEndMs - nowMs) : 0,
      throttle:
        throttle !== null && throttle.untilMs > nowMs
          ? { starts: throttle.starts, leftMs: throttle.untilMs - nowMs }
          : null,
    };
  },

  /**
   * The numbers of jobs that have ever completed and failed in a queue, and those for each minute of the last hour, the
   * oldest first. Null if the queue has no statistics of its own.
   */
  ends({ statistics }: State, { queue }: OfQueue, { nowMs }: QueryContext) {
    const row = statistics.get(queue);
    if (row === undefined) return null;
    const [completed, failed] = totalsOf(row);
    return { completed, failed, minutes: seriesOf(row, "hour", nowMs) };
  },
};

export function recordOf(job: StoredJob) {
  const { id, serial, data, options, attempts = 0, starts = attempts, stalls = 0, children } = job;
  const { processedAt, processedBy, progress, reason, cause, stack, parent } = job;
  const { taken, delayMs } = job as Partial<OpenJob>;
  const { result, resultError, finishedAt } = job as Partial<FinishedJob>;
  const { name, priority, metadata } = options;
  // biome-ignore format: one line for each kind of field
  return withoutUndefined({
    id, serial, name, priority, metadata, data, attempts, starts, stalls, delayMs, progress, result, resultError,
    reason, cause, stack, parent, processedAt, processedBy, finishedAt,
    state: stateOfAny(job),
    createdAt: createdAtOf(job),
    /** The options of a job that was added without metadata. */
    options: metadata === undefined ? { ...options, text: undefined } : undefined,
    taken: taken && { consumer: taken.consumer, token: taken.token, label: taken.label },
    children: children && { pending: children.pending, aborts: children.aborts, abortedBy: children.abortedBy },
  });
}
