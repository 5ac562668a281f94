/** The command that deletes a queue. */

import { JOB_STATES, type OfJob } from "../../records.ts";
import { releaseKey } from "../deduplication.ts";
import { groupRow, updateGroup } from "../groups.ts";
import { manageCommands } from "../manage.ts";
import { countsOf } from "../queries.ts";
import { clearAway } from "../removal.ts";
import { scheduleCommands } from "../schedules.ts";
import { select } from "../selection.ts";
import { openQueue } from "../settle.ts";
import type { Context, QueueState, State } from "../state.ts";

/**
 * Deletes a paused queue with all its jobs, schedules, job schedulers and limits. The answer `more` asks for another
 * command. The pause ends last, so that no job starts in between.
 */
export function obliterate(
  state: State,
  request: Pick<OfJob, "queue"> & { readonly force: boolean },
  context: Context,
) {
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
