/**
 * Work queues as a replicated state machine. A client takes a job for a limited time, its visibility timeout. If the
 * client does not acknowledge the job in time, the job waits for another client. A job that has completed or failed
 * moves to the history. Clients that find no job are recorded as idle, until their leases end.
 *
 * `state.ts` has the tables, `steps.ts` moves jobs between states, `groups.ts` decides which job starts next, and
 * `settle.ts` runs at the end of each command. The guide "How a queue works" explains the design.
 */

import { defineChanges, defineMachine } from "../../../machine/typed/definition.ts";
import type { OfTaker } from "../records.ts";
import { QUEUE_ARGS } from "./arguments.ts";
import { takerCommands } from "./attempts.ts";
import { availableJobs, groupRow, MAX_WRITES, updateGroup, updateStaleGroups } from "./groups.ts";
import type { ListKind } from "./history.ts";
import { recentStarts } from "./limits.ts";
import { manageCommands } from "./manage.ts";
import { producerCommands } from "./producers.ts";
import { findJob, type JobAnswer, type JobRequest, metricsOf, queueQueries } from "./queries.ts";
import { outboxCommands } from "./receipts.ts";
import { scheduleCommands } from "./schedules.ts";
import { openQueue, settling } from "./settle.ts";
import { type Context, type QueueChange, State } from "./state.ts";
import { enqueue } from "./steps.ts";
import { take } from "./take.ts";

/** The state machine of `client.queue`. */
export const queues = defineMachine({
  name: "queues",
  version: 1,
  state: () => new State(),
  key: "queue",
  timerCommands: [
    "wake",
    "jobExpired",
    "takerLate",
    "scheduleDue",
    "deduplicationExpired",
    "historyExpired",
    "historyFull",
  ],
  changes: defineChanges<QueueChange>({ maxCount: 65_536 }),
  metrics: metricsOf,
  args: QUEUE_ARGS,
  commands: settling({
    ...producerCommands,
    ...outboxCommands,
    take,
    ...takerCommands,
    ...manageCommands,
    ...scheduleCommands,
    wake,

    /** Returns a job like the query `job`, and marks it as watched, so that its changes are emitted on `jobTopic`. */
    watchJob(state: State, request: JobRequest, context: Context): JobAnswer {
      context.useReserve();
      const job = state.jobs.get(request.queue, request.id);
      if (job !== undefined && !job.isWatched) state.jobs.put(request.queue, { ...job, isWatched: true });
      return findJob(state, request, context);
    },

    /**
     * Runs when a notified taker, which is a client's waiting request for jobs, has not asked for a job in time.
     * `IdleTakers.notify` sets the timer for this.
     */
    takerLate(state: State, { queue: name, taker }: OfTaker, context: Context): void {
      const queue = openQueue(state, name, context);
      queue.idle.passOver(taker, availableJobs(queue, context), context);
    },

    historyExpired(state: State, { queue, kind }: { queue: string; kind: ListKind }, context: Context): void {
      state.history.expire(queue, kind, context);
    },

    historyFull(state: State, _: undefined, context: Context): void {
      state.history.makeRoom(context);
    },
  }),
  queries: queueQueries,
});

/**
 * Runs when the timer of a queue fires: ends the delays that are over, and updates the groups whose rate limits have
 * room again. If one command can't do it all, `settle.ts` sets the timer again with no delay.
 */
function wake(state: State, { queue: name }: { readonly queue: string }, context: Context): void {
  const queue = openQueue(state, name, context);
  const { limits, starts, timerMs } = queue.row;
  // Subtracts 1 ms because the current millisecond is not over yet, and a delay must never end early.
  const passedMs = Math.max(timerMs, context.elapsedMs - 1);
  queue.update({ starts: recentStarts(starts, limits, context.elapsedMs), timerMs: Number.POSITIVE_INFINITY });
  while (state.writes < MAX_WRITES) {
    const [job, group] = [queue.lists.delayed.first, queue.sleeping.minKey()];
    if (group !== undefined && group.wakeMs <= context.elapsedMs)
      updateGroup(queue, groupRow(queue, group.id), context);
    else if (job?.dueMs !== undefined && job.dueMs <= passedMs) enqueue(queue, job, 0, context);
    else break;
  }
  updateStaleGroups(queue, context);
}
