/** The commands that change many jobs. Each does a bounded part of the work, and its client repeats it. */

import { isFinished, JOB_STATES, type OfJob, type StoredJob } from "../../records.ts";
import { endDeduplication, releaseKey } from "../deduplication.ts";
import { groupRow, updateGroup } from "../groups.ts";
import { type Cursor, cursorOf } from "../job-list.ts";
import { clearAway, isRemovable, manageCommands } from "../manage.ts";
import { countsOf } from "../queries.ts";
import { scheduleCommands } from "../schedules.ts";
import { type Selection, select } from "../selection.ts";
import { openQueue } from "../settle.ts";
import type { Context, QueueState, State } from "../state.ts";
import { enqueued } from "../steps.ts";
import { transition } from "../transition.ts";
import { requeue } from "./edit.ts";

export interface SweepRequest extends Selection {
  /** `enqueue` lets delayed and finished jobs wait. */
  readonly action: "remove" | "enqueue";
}

export interface Swept {
  readonly ids: readonly string[];
  /** The cursor for the next command; null at the end of the jobs. */
  readonly next: Cursor | null;
}

export const sweepCommands = {
  sweep(state: State, request: SweepRequest, context: Context): Swept {
    const queue = openQueue(state, request.queue);
    const change = request.action === "remove" ? remove : enqueue;
    const ids: string[] = [];
    let visits = 0;
    for (const [job, isSelected] of select(state, request)) {
      if (isSelected && change(queue, job, context)) ids.push(job.id);
      if (ids.length === request.limit || ++visits >= state.batchSize || state.isBatchFull)
        return { ids, next: cursorOf(job) };
    }
    return { ids, next: null };
  },

  /**
   * Deletes a paused queue with all its jobs, schedules, series and limits. The answer `more` asks for another command.
   * The pause ends last, so that no job starts in between.
   */
  obliterate(state: State, request: Pick<OfJob, "queue"> & { readonly force: boolean }, context: Context) {
    const queue = openQueue(state, request.queue);
    if (queue.row.pause === null) return "not-paused";
    if (queue.lists.active.size > 0 && !request.force) return "has-active";
    context.skipQuota();
    for (const _ of deleteAll(queue, context)) if (state.isBatchFull) return "more";
    state.numbers.delete(queue.name, "");
    manageCommands.setLimits(state, { queue: queue.name, limits: {} }, context);
    queue.update({ pause: null, throttle: null });
    return "done";
  },
};

function remove(queue: QueueState, job: StoredJob, context: Context): boolean {
  if (!isRemovable(queue, job, context)) return false;
  clearAway(queue, job, context);
  endDeduplication(queue, job, context);
  return true;
}

function enqueue(queue: QueueState, job: StoredJob, context: Context): boolean {
  if (isFinished(job)) return requeue(queue, job, {}, context);
  if (job.dueMs === undefined) return false;
  transition(queue, "rescheduled", enqueued(job, 0, context), context);
  return true;
}

/** Deletes the rows of a queue, and yields after each. */
function* deleteAll(queue: QueueState, context: Context): Generator<unknown> {
  const { state, name } = queue;
  // Sorts the rows, because their order in a table differs on a node that has loaded a snapshot.
  const idsOf = (rows: Iterable<{ readonly id: string }>): string[] => Array.from(rows, ({ id }) => id).sort();
  for (const id of idsOf(state.schedules.valuesOf(name)))
    yield scheduleCommands.unschedule(state, { queue: name, id }, context);
  for (let row = queue.seriesByTime.minKey(); row; row = queue.seriesByTime.minKey())
    yield state.series.delete(name, row.id);
  // Needs several passes, because removing a job can move other jobs to another position or state.
  while (Object.values(countsOf(state, name)).some((count) => count > 0)) {
    for (const jobState of ["waiting-children", ...JOB_STATES] as const) {
      for (const [job] of select(state, { queue: name, state: jobState, cursor: null, limit: 1 }))
        yield clearAway(queue, job, context);
    }
  }
  for (const key of idsOf(state.deduplications.valuesOf(name))) yield releaseKey(queue, key, context);
  for (let id = queue.groupIds.minKey(); id !== undefined; id = queue.groupIds.nextHigherKey(id)) {
    yield updateGroup(queue, { ...groupRow(queue, id), limits: null, pause: null, starts: [] }, context);
  }
}
