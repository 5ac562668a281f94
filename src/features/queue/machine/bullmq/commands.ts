/**
 * The commands and queries that only the backend for BullMQ calls. This folder also has the rules in which BullMQ
 * differs from `client.queue`. To understand `client.queue`, skip it.
 */

import { MAX_PROGRESS_BYTES } from "../../bounds.ts";
import { JOB_STATES, type OfJob } from "../../records.ts";
import { canStoreProgress } from "../capacity.ts";
import { releaseKey } from "../deduplication.ts";
import { groupRow, updateGroup } from "../groups.ts";
import { checkBytes } from "../lifecycle.ts";
import { trimmed } from "../logs.ts";
import { manageCommands } from "../manage.ts";
import { countsOf } from "../queries.ts";
import { clearAway } from "../removal.ts";
import { scheduleCommands } from "../schedules.ts";
import { select } from "../selection.ts";
import { notify, openQueue } from "../settle.ts";
import type { Context, QueueState, State } from "../state.ts";
import { amend, transition } from "../transition.ts";
import { detach } from "./dependencies.ts";
import { inspectQueries } from "./inspect.ts";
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
    checkBytes("progress", progress, MAX_PROGRESS_BYTES);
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

export const bullmqQueries = { ...inspectQueries, ...jobSchedulerQueries };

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
  manageCommands.setLimits(
    state,
    { queue: queue.name, limits: { concurrency: null, rateLimit: null, group: {} } },
    context,
  );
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
