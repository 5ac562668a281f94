/**
 * Work queues as a replicated state machine. An active job is invisible to others for a time, and waits again if it is not
 * acknowledged by then. After its last attempt it is completed or has failed, and moves to the history. Clients that
 * find no job wait among the idle takers, as long as their leases live.
 */

import { defineChanges, defineMachine } from "../../machine/typed/definition.ts";
import { nameOf } from "../shared/checks.ts";
import { QUEUE_ARGS } from "./arguments.ts";
import { expire, findFinished, type ListKind, makeRoom } from "./history.ts";
import { notifyTakers, passOver } from "./idle.ts";
import { producerCommands } from "./producers.ts";
import { type JobAnswer, type JobRequest, metricsOf, ownJob, queueQueries } from "./queries.ts";
import { outboxCommands } from "./receipts.ts";
import { type Ack, MAX_PROGRESS_BYTES, type OfJob, type OfTakenJob, type OfTaker, type Report } from "./records.ts";
import { scheduleCommands } from "./schedules.ts";
import {
  type Context,
  cancelAttempt,
  checkBytes,
  deleteIfEmpty,
  emitChange,
  enqueueAfter,
  expireAttempt,
  type Failure,
  failAttempt,
  findTaken,
  finish,
  getOrCreateQueue,
  newState,
  type QueueChange,
  removeTaker,
  restartDeadline,
  type State,
  unlist,
} from "./state.ts";
import { take } from "./take.ts";

const ANY_VERB = ["read", "write", "take", "manage"];

/** The state machine of `client.queue`. */
export const queues = defineMachine({
  name: "queues",
  version: 1,
  state: newState,
  key: "queue",
  timerCommands: [
    "delayElapsed",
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
    push: "write",
    pushBulk: "write",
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
    setPaused: "manage",
    schedule: "manage",
    unschedule: "manage",
    status: { verb: ["read", "manage"] },
    counts: { verb: ["read", "manage"] },
    list: { verb: ["read", "manage"], touches: "prefix" },
    job: { verb: ANY_VERB },
    anyJob: "manage",
    jobs: "manage",
    schedules: "manage",
    // They only say that a job is available or has changed.
    changes: (topic) => ({ verb: ANY_VERB, name: nameOf(topic) }),
  },
  partOf: ({ queues }, name) => queues.get(name),
  sharesLeaves: true,
  args: QUEUE_ARGS,
  commands: {
    ...producerCommands,
    ...outboxCommands,

    take,

    /** Restarts the deadline of a job, and confirms its attempt. False if another taker has it. */
    extend(state, request: OfTakenJob, context): boolean {
      const found = report(state, request, context);
      if (found?.job.taken?.isUnconfirmed === true) found.job.taken.isUnconfirmed = false;
      if (found !== null) restartDeadline(found.queue, request.id, found.job, context);
      return found !== null;
    },

    /** Stops waiting, or returns a job as if it had never been taken. False if the taker had neither. */
    leave(state, taker: OfTaker, context): boolean {
      context.useReserve();
      return removeTaker(state, taker, context);
    },

    /** Stores the progress of a job. False if another taker has it. */
    progress(state, request: Report, context): boolean {
      const found = report(state, request, context);
      if (found !== null) emitChange(found.queue, request.id, found.job, context);
      return found !== null;
    },

    ack,

    ackBulk(state, { queue, acks }: { readonly queue: string; readonly acks: readonly Omit<Ack, "queue">[] }, context) {
      return acks.map((one) => ack(state, { queue, ...one }, context));
    },

    /** Reports a failed attempt. Returns the new state of the job; null if another taker has it. */
    nack(state, request: Report & Omit<Failure, "isStalled">, context) {
      report(state, request, context);
      return failAttempt(state, request, request, context);
    },

    /** Returns a job for a time. The attempt does not count. False if another taker has the job. */
    moveToDelayed(state, request: Report & { readonly delayMs: number }, context): boolean {
      const found = report(state, request, context);
      if (found === null) return false;
      cancelAttempt(found.queue, request.id, found.job, context);
      enqueueAfter(found.queue, request.id, found.job, request.delayMs, context);
      return true;
    },

    /** Like the query `job`. From now on, `jobTopic` reports the changes of the job. */
    watchJob(state, request: JobRequest, context): JobAnswer {
      context.useReserve();
      const job = state.queues.get(request.queue)?.jobs.get(request.id);
      if (job !== undefined) job.isWatched = true;
      return ownJob(state, request, context);
    },

    /** Stops giving jobs to takers, or starts again. */
    setPaused(state, { queue: name, isPaused }: { readonly queue: string; readonly isPaused: boolean }, context): void {
      context.useReserve();
      const queue = getOrCreateQueue(state, name);
      queue.isPaused = isPaused;
      notifyTakers(queue, context);
      deleteIfEmpty(state, queue);
    },

    ...scheduleCommands,

    /** The delay of a job is over. Committed by the timer that `enqueueAfter` starts. */
    delayElapsed(state, { queue: name, id }: OfJob, context): void {
      const queue = state.queues.get(name);
      const job = queue?.jobs.get(id);
      if (queue === undefined || job?.state !== "delayed") return;
      unlist(queue, id, job, context);
      enqueueAfter(queue, id, job, 0, context);
    },

    /** A job was not acknowledged in time. Committed by the timer that `restartDeadline` starts. */
    jobExpired: expireAttempt,

    /** Committed by the timer that `notifyTakers` starts. */
    takerLate(state, { queue: name, taker }: OfTaker, context): void {
      const queue = state.queues.get(name);
      if (queue !== undefined) passOver(queue, taker, context);
    },

    historyExpired(state, { queue, kind }: { readonly queue: string; readonly kind: ListKind }, context): void {
      expire(state.history, queue, kind, context);
    },

    historyFull(state, _: undefined, context): void {
      makeRoom(state.history, context);
    },
  },
  queries: queueQueries,
});

/** Completes a job. False if another taker has it or has completed it. */
function ack(state: State, request: Ack, context: Context): boolean {
  const { id, token, result, resultError } = request;
  checkBytes("result", result);
  const found = report(state, request, context);
  if (found !== null) finish(state, found.queue, id, { state: "completed", token, result, resultError }, context);
  // A retry of an acknowledgement whose answer was lost succeeds again.
  const finished = found === null ? findFinished(state.history, request) : undefined;
  return found !== null || (finished?.state === "completed" && finished.token === token);
}

/** Returns the job if its taker still has it, and stores its progress. */
function report(state: State, request: Report, context: Context): ReturnType<typeof findTaken> {
  const { progress } = request;
  checkBytes("progress", progress, MAX_PROGRESS_BYTES);
  context.useReserve();
  const found = findTaken(state, request);
  if (found !== null && progress !== undefined) found.job.progress = progress;
  return found;
}
