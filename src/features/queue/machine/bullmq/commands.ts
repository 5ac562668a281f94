/**
 * The commands and queries that only the backend for BullMQ calls. This folder also has the rules in which BullMQ
 * differs from `client.queue`. To understand `client.queue`, skip it.
 */

import type { QueryContext } from "../../../../machine/typed/definition.ts";
import { MAX_PROGRESS_BYTES } from "../../bounds.ts";
import {
  createdAtOf,
  type FinishedJob,
  JOB_STATES,
  type OfJob,
  type OpenJob,
  type StoredJob,
  stateOfAny,
  withoutUndefined,
} from "../../records.ts";
import { canStoreProgress } from "../capacity.ts";
import { releaseKey } from "../deduplication.ts";
import { groupRow, updateGroup } from "../groups.ts";
import { cursorOf, type JobCursor } from "../job-list.ts";
import { checkDataSize } from "../lifecycle.ts";
import { rateLimitEndMs } from "../limits.ts";
import { trimmed } from "../logs.ts";
import { manageCommands } from "../manage.ts";
import { countsOf, MAX_PAGE_VISITS } from "../queries.ts";
import { clearAway } from "../removal.ts";
import { scheduleCommands } from "../schedules.ts";
import { findRun, type Selection, select } from "../selection.ts";
import { notify, openQueue } from "../settle.ts";
import type { Context, QueueState, State } from "../state.ts";
import { seriesOf, totalsOf } from "../statistics.ts";
import { amend, transition } from "../transition.ts";
import { detach } from "./dependencies.ts";
import { jobSchedulerCommands, jobSchedulerQueries } from "./job-schedulers.ts";
import { throttle } from "./throttle.ts";

export const bullmqCommands = {
  ...jobSchedulerCommands,
  detach,
  obliterate,
  throttle,

  /** Sets the progress of a job in any state. Returns false if there is no such job. */
  updateProgress(state: State, request: OfJob & { readonly progress: Uint8Array }, context: Context): boolean {
    const { queue: name, progress } = request;
    checkDataSize("progress", progress, MAX_PROGRESS_BYTES);
    const job = state.findJob(request);
    if (job?.data === undefined) return false;
    // An error would keep a running job from ending, and thus from freeing memory.
    if (state.isActive(request) && !canStoreProgress(name, progress, context)) return true;
    transition(openQueue(state, name), "progress", { ...job, progress }, context);
    return true;
  },

  /** Drops all but the `keep` newest lines of a job's log. */
  trimLog(state: State, request: OfJob & { readonly keep: number }, context: Context): void {
    const job = state.findJob(request);
    if (job?.log === undefined) return;
    amend(openQueue(state, request.queue), { ...job, log: trimmed(job.log, request.keep) }, context);
  },

  /** Sends a string to the subscribers of a queue. Returns the revision of that change. */
  announce(state: State, { queue, text }: { readonly queue: string; readonly text: string }, context: Context): number {
    notify(openQueue(state, queue), { type: "announcement", text }, context);
    return context.revision + 1;
  },
};

/**
 * Deletes a paused queue with all its jobs, schedules, job schedulers and limits. The response `more` asks for another
 * command. The pause ends last, so that no job starts in between.
 */
function obliterate(state: State, request: { readonly queue: string; readonly force: boolean }, context: Context) {
  const queue = openQueue(state, request.queue);
  if (queue.row.pause === null) return "not-paused";
  if (queue.lists.active.size > 0 && !request.force) return "has-active";
  for (const _ of deleteAll(queue, context)) if (state.batch.isFull) return "more";
  state.numbers.delete(queue.name, "");
  const none = { concurrency: null, rateLimit: null };
  manageCommands.setLimits(state, { queue: queue.name, limits: { ...none, group: none } }, context);
  queue.update({ pause: null, throttle: null });
  return "done";
}

/** Deletes the rows of a queue, and yields after each. */
function* deleteAll(queue: QueueState, context: Context): Generator<unknown> {
  const { state, name } = queue;
  for (const { id } of state.schedules.valuesOf(name))
    yield scheduleCommands.unschedule(state, { queue: name, id }, context);
  for (const { id } of state.jobSchedulers.valuesOf(name)) yield state.jobSchedulers.delete(name, id);
  // Needs several passes, because removing a job can move other jobs to another position or state.
  while (Object.values(countsOf(state, name)).some((count) => count > 0)) {
    for (const jobState of ["waiting-children", ...JOB_STATES] as const) {
      for (const [job] of select(state, { queue: name, state: jobState, cursor: null }))
        yield clearAway(queue, job, context);
    }
  }
  for (const { id } of state.deduplications.valuesOf(name)) yield releaseKey(queue, id, context);
  for (let id = queue.groupIds.minKey(); id !== undefined; id = queue.groupIds.nextHigherKey(id)) {
    yield updateGroup(queue, { ...groupRow(queue, id), limits: null, pause: null, starts: [] }, context);
  }
}

type OfQueue = Pick<OfJob, "queue">;

export type JobRecordView = ReturnType<typeof recordOf>;

const MAX_PAGE_IDS = 1_000;

export const bullmqQueries = {
  ...jobSchedulerQueries,

  /** All that is stored about a job, except for its log and its children. A recently removed job has no data. */
  record(state: State, of: OfJob): JobRecordView | null {
    const job = state.findJob(of);
    return job === undefined ? null : recordOf(job);
  },

  /** The ids of selected jobs after the first `skip` of them. With `next`, the client asks for more. */
  ids(state: State, request: Selection & { readonly skip: number; readonly limit: number }) {
    const ids: string[] = [];
    const page = (next: JobCursor | null) => ({ ids, skipped, next });
    let skipped = 0;
    let jobs = select(state, request);
    for (let visits = 1, next = jobs.next(); !next.done; visits++, next = jobs.next()) {
      const [job, isSelected] = next.value;
      const maxPassed = isSelected ? request.skip - skipped : Number.POSITIVE_INFINITY;
      const { count, last } = maxPassed > 0 ? findRun(state, request, job, maxPassed) : { count: 0, last: job };
      if (count === 0) ids.push(job.id);
      if (isSelected) skipped += count;
      if (ids.length === Math.min(request.limit, MAX_PAGE_IDS) || visits === MAX_PAGE_VISITS)
        return page(cursorOf(last));
      if (last !== job) jobs = select(state, { ...request, cursor: cursorOf(last) });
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
  return withoutUndefined({
    id,
    serial,
    name,
    priority,
    metadata,
    data,
    attempts,
    starts,
    stalls,
    delayMs,
    progress,
    result,
    resultError,
    reason,
    cause,
    stack,
    parent,
    processedAt,
    processedBy,
    finishedAt,
    state: stateOfAny(job),
    createdAt: createdAtOf(job),
    /** The options of a job that was added without metadata. */
    options: metadata === undefined ? { ...options, text: undefined } : undefined,
    taken: taken && { consumer: taken.consumer, token: taken.token, label: taken.label },
    children: children && { pending: children.pending, aborts: children.aborts, abortedBy: children.abortedBy },
  });
}
