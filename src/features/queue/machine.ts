/**
 * Work queues as a replicated state machine. An active job is invisible to others for a time, and waits again if it is not
 * acknowledged by then. After its last attempt it is completed or has failed, and moves to the history. Clients that
 * find no job wait among the idle takers, as long as their leases live.
 *
 * `state.ts` has the tables, `steps.ts` moves jobs between states, `groups.ts` decides which job starts next, and
 * `settle.ts` ends each command.
 */

import { defineChanges, defineMachine } from "../../machine/typed/definition.ts";
import type { Access } from "../../platform/security/rights.ts";
import { nameOf, SEPARATOR } from "../shared/checks.ts";
import { QUEUE_ARGS } from "./arguments.ts";
import { takerCommands } from "./attempts.ts";
import { availableJobs, groupRow, MAX_WRITES, updateGroup, updateStaleGroups } from "./groups.ts";
import type { ListKind } from "./history.ts";
import { recentStarts } from "./limits.ts";
import { manageCommands } from "./manage.ts";
import { producerCommands } from "./producers.ts";
import { type JobAnswer, type JobRequest, metricsOf, ownJob, queueQueries } from "./queries.ts";
import { outboxCommands } from "./receipts.ts";
import type { OfTaker } from "./records.ts";
import { scheduleCommands } from "./schedules.ts";
import { openQueue, settling } from "./settle.ts";
import { type Context, type QueueChange, State } from "./state.ts";
import { enqueue, isWatched } from "./steps.ts";
import { take } from "./take.ts";

const ANY_VERB = ["read", "write", "take", "manage"];

/** A user who could choose any group would get any number of turns, and could hold up the ordered jobs of others. */
const toPushAccess = (key: string): Access =>
  key.includes(SEPARATOR) ? { verb: "group", name: key.replace(SEPARATOR, "/") } : { verb: "write" };

/** The state machine of `client.queue`. */
export const queues = defineMachine({
  name: "queues",
  version: 1,
  state: () => new State(),
  hasTables: true,
  key: "queue",
  otherKeys: "otherKeys",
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
  access: {
    push: toPushAccess,
    pushBulk: toPushAccess,
    pushFromOutbox: { verb: "manage", touches: "everything" },
    deleteReceipts: { verb: "manage", touches: "everything" },
    watchJob: { verb: ANY_VERB },
    take: "take",
    extend: "take",
    leave: "take",
    progress: "take",
    ack: "take",
    ackBulk: "take",
    nack: "take",
    moveToDelayed: "take",
    continueSchedule: "take",
    retry: "manage",
    changeDelay: "manage",
    remove: "manage",
    drain: "manage",
    setPaused: "manage",
    setLimits: "manage",
    setGroupLimits: "manage",
    schedule: "manage",
    unschedule: "manage",
    status: { verb: ["read", "manage"] },
    counts: { verb: ["read", "manage"] },
    summary: { verb: ["read", "manage"] },
    list: { verb: ["read", "manage"], touches: "prefix" },
    job: { verb: ANY_VERB },
    anyJob: "manage",
    jobs: "manage",
    groups: "manage",
    children: { verb: ["take", "manage"] },
    limits: { verb: ["read", "manage"] },
    schedules: "manage",
    // They only say that a job is available or has changed.
    changes: (topic) => ({ verb: ANY_VERB, name: nameOf(topic) }),
  },
  args: QUEUE_ARGS,
  commands: settling({
    ...producerCommands,
    ...outboxCommands,
    take,
    ...takerCommands,
    ...manageCommands,
    ...scheduleCommands,
    wake,

    /** Like the query `job`. From now on, `jobTopic` reports the changes of the job. */
    watchJob(state: State, request: JobRequest, context: Context): JobAnswer {
      context.useReserve();
      const job = state.jobs.get(request.queue, request.id);
      if (job !== undefined && !isWatched(job)) state.jobs.put(request.queue, { ...job, isWatched: true });
      return ownJob(state, request, context);
    },

    /** Committed by the timer that `IdleTakers.notify` starts. */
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

/** The timer of a queue has fired, see `settle.ts`. If one command is not enough, the timer is set again at once. */
function wake(state: State, { queue: name }: { readonly queue: string }, context: Context): void {
  const queue = openQueue(state, name, context);
  const { limits, starts, timerMs } = queue.row;
  // The present millisecond has not ended, and no delay may end early.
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
