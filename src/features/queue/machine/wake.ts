/** The command of a queue's timer. If one command can't do all the work, `settle.ts` sets the timer again at once. */

import type { OfJob } from "../records.ts";
import { keepsPosition } from "./flows.ts";
import { groupRow, updateGroup, updateStaleGroups } from "./groups.ts";
import { enqueued } from "./lifecycle.ts";
import { recentStarts } from "./limits.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { transition } from "./transition.ts";

/** Ends the delays and pauses that are over, and updates the groups whose rate limits allow jobs again. */
export function wake(state: State, { queue: name }: Pick<OfJob, "queue">, context: Context): void {
  const queue = openQueue(state, name);
  const { limits, starts, pause, throttle, timerMs, waking } = queue.row;
  const { elapsedMs } = context;
  // Subtracts 1 ms because the current millisecond is not over yet, and a delay must never end early.
  endDelays(queue, waking?.untilMs ?? Math.max(timerMs, elapsedMs - 1), context);
  for (let group = queue.sleeping.minKey(); !state.batch.isFull; group = queue.sleeping.minKey()) {
    if (group === undefined || group.wakeMs > elapsedMs) break;
    updateGroup(queue, groupRow(queue, group.id), context);
  }
  updateStaleGroups(queue, context);
  queue.update({
    starts: recentStarts(starts, limits, elapsedMs),
    pause: pause !== null && pause.untilMs > elapsedMs ? pause : null,
    throttle: throttle !== null && throttle.untilMs > elapsedMs ? throttle : null,
    timerMs: Number.POSITIVE_INFINITY,
  });
}

/** Ends the delays that were over at `untilMs`, the earliest first. */
function endDelays(queue: QueueState, untilMs: number, context: Context): void {
  const { delayed } = queue.lists;
  let reserved = queue.row.waking?.position;
  for (let job = delayed.first; job?.dueMs !== undefined && job.dueMs <= untilMs; job = delayed.first) {
    if (queue.state.batch.isFull) {
      // A job that is delayed from now on is due after `elapsedMs`, so it can't take one of the reserved positions.
      const position = reserved ?? context.fencingToken(delayed.size);
      queue.update({ waking: { untilMs: Math.min(untilMs, context.elapsedMs), position } });
      return;
    }
    const waiting = enqueued(job, 0, context);
    const position = reserved === undefined || keepsPosition(job) ? waiting.position : reserved++;
    transition(queue, "due", { ...waiting, position }, context);
  }
  if (reserved !== undefined) queue.update({ waking: null });
}
