/**
 * Work queues as a replicated state machine. A taken job is invisible to others for a time, and visible again if it is not
 * acknowledged by then. After too many failed attempts it becomes a dead letter. Clients that find no job wait in the queue of
 * takers, as long as their leases live.
 */

import { changesOf, machine } from "../../machine/typed/definition.ts";
import type { Metric } from "../../platform/codec/prometheus.ts";
import { full, joinNames, nameOf } from "../shared/checks.ts";
import { type PageRequest, pageOf } from "../shared/named-page.ts";
import { append, prepend } from "../shared/ordered-set.ts";
import { rememberToken } from "../shared/recent-results.ts";
import { QUEUE_ARGS } from "./arguments.ts";
import { scheduleCommands } from "./schedules.ts";
import {
  type AssignedJob,
  addJob,
  assign,
  bytesOf,
  checkItem,
  type DeadLetter,
  DONE_MAX,
  deleteIfEmpty,
  emitEnd,
  failAttempt,
  firstReady,
  getOrCreateQueue,
  makeReady,
  makeReadyAfter,
  newState,
  type OfJob,
  type OfTakenJob,
  type OfTaker,
  type QueueChange,
  type QueueState,
  queueWithTaken,
  rememberResult,
  removeDeadLetter,
  removeJob,
  removeTaker,
  restartDeadline,
  type State,
  type TakeOptions,
  unassign,
} from "./state.ts";

interface PushRequest extends OfJob {
  readonly item: Uint8Array;
  readonly delayMs: number;
  /** Jobs with a lower number are taken first. Default: 0. */
  readonly priority?: number;
  /** The most jobs in the queue, including dead letters. */
  readonly itemsMax: number;
  readonly bytesMax: number;
}

export const RESULT_BYTES_MAX = 64 * 1024;
/** The most waiting takers of one queue. */
const WAITING_MAX = 10_000;
const PAGE_BYTES_MAX = 1024 * 1024;
/** The most positions that a page of dead letters passes. Those of deleted letters are empty. */
const PAGE_POSITIONS_MAX = 10_000;

type JobOutcome =
  | { readonly type: "open"; readonly revision: number }
  | { readonly type: "done"; readonly result: Uint8Array | null }
  | { readonly type: "failed"; readonly reason: string | null }
  | { readonly type: "unknown" };

/** The status of a queue. */
export interface QueueStatus {
  /** Jobs that can be taken now. */
  readonly ready: number;
  readonly delayed: number;
  readonly taken: number;
  readonly dead: number;
  /** Clients that wait for a job. */
  readonly waiting: number;
  /** The size of all jobs. */
  readonly bytes: number;
  /** True from `pause` to `resume`. */
  readonly isPaused: boolean;
}

/** The state machine of `client.queue`. */
export const queues = machine({
  name: "queues",
  version: 1,
  state: newState,
  key: "queue",
  timerCommands: ["delayElapsed", "jobExpired", "scheduleDue"],
  changes: changesOf<QueueChange>({ countMax: 65_536 }),
  metrics: metricsOf,
  access: {
    push: "write",
    awaitResult: "write",
    take: "take",
    extend: "take",
    leave: "take",
    ack: "take",
    nack: "take",
    continueSchedule: "take",
    revive: "manage",
    discard: "manage",
    setPaused: "manage",
    schedule: "manage",
    unschedule: "manage",
    status: { verb: ["read", "manage"] },
    list: { verb: ["read", "manage"], touches: "prefix" },
    schedules: "manage",
    dead: "manage",
    // They only say that a job is assigned or has ended, on topics with secret ids.
    changes: (topic) => ({ verb: ["write", "take"], name: nameOf(topic) }),
  },
  partOf: ({ queues }, name) => queues.get(name),
  sharesLeaves: true,
  args: QUEUE_ARGS,
  commands: {
    /** Adds a job. False if a job with that id is in the queue, or was acknowledged recently. */
    push(state, { queue: name, id, item, delayMs, priority = 0, itemsMax, bytesMax }: PushRequest, context): boolean {
      checkItem(item);
      const present = state.queues.get(name);
      const isDone = state.done.tokens.has(joinNames(name, id));
      if (present?.jobs.has(id) || present?.dead.has(id) || isDone) return false;
      const queue = present ?? getOrCreateQueue(state, name);
      const items = queue.jobs.size + queue.dead.size;
      const bytes = queue.bytes + bytesOf(id, item);
      if (items >= itemsMax || bytes > bytesMax) {
        throw full("jobs", { items, bytes: queue.bytes, dead: queue.dead.size });
      }
      addJob(queue, id, { item, priority, schedule: null });
      queue.bytes = bytes;
      makeReadyAfter(queue, id, delayMs, context);
      return true;
    },

    /**
     * Takes the job with the lowest priority that has been ready longest. If there is none and `wait` is true, adds the taker to
     * the waiting ones until the lease of the call ends. It fetches the job that it is assigned by calling this again.
     */
    take(
      state,
      { queue: name, taker, wait, visibleMs, attemptsMax }: OfTaker & TakeOptions & { readonly wait: boolean },
      context,
    ): { readonly job: AssignedJob | null; readonly revision: number } {
      context.useReserve();
      const queue = getOrCreateQueue(state, name);
      const isKnown = queue.takers.has(taker);
      const id = isKnown || queue.isPaused ? null : firstReady(queue);
      if (id !== null) {
        queue.takers.set(taker, { visibleMs, attemptsMax, position: null, job: null });
        assign(queue, taker, id, context);
      } else if (wait && !isKnown) {
        if (queue.waiting.at.size >= WAITING_MAX) {
          // Each request is written to the log, so thousands of clients must not repeat theirs at once.
          throw full("waiting takers", { waiting: WAITING_MAX, retryAfterMs: 2_000 });
        }
        queue.takers.set(taker, { visibleMs, attemptsMax, position: append(queue.waiting, taker), job: null });
      }
      // The client counts the time for its job from this call on, also if it has lost an earlier answer.
      const job = restartDeadline(queue, taker, context);
      if (job === null && wait) context.attach(joinNames(name, taker), "leave", { queue: name, taker });
      else if (job === null) deleteIfEmpty(state, queue);
      else context.detach(joinNames(name, taker));
      return { job, revision: context.revision };
    },

    /** Restarts the deadline of a job. False if another taker has it. */
    extend(state, job: OfTakenJob, context): boolean {
      context.useReserve();
      const queue = queueWithTaken(state, job);
      if (queue !== null) restartDeadline(queue, job.taker, context);
      return queue !== null;
    },

    /** Stops waiting, or returns a job as if it had never been taken. False if the taker had neither. */
    leave(state, taker: OfTaker, context): boolean {
      context.useReserve();
      return removeTaker(state, taker, context);
    },

    /** Acknowledges a job, which is then deleted. False if another taker has it or has acknowledged it. */
    ack(state, { result = null, ...job }: OfTakenJob & { readonly result?: Uint8Array | null }, context): boolean {
      if (result !== null) checkItem(result, RESULT_BYTES_MAX);
      context.useReserve();
      const { queue: name, id, token } = job;
      const queue = queueWithTaken(state, job);
      // A retry of an acknowledgement whose answer was lost succeeds again.
      if (queue === null) return state.done.tokens.get(joinNames(name, id)) === token;
      unassign(queue, id, context);
      const done = queue.jobs.get(id);
      if (done !== undefined) {
        queue.bytes -= bytesOf(id, done.item);
        emitEnd(queue, id, done, context);
      }
      rememberResult(state, joinNames(name, id), result, context);
      queue.jobs.delete(id);
      rememberToken(state.done, joinNames(name, id), token, DONE_MAX, context);
      deleteIfEmpty(state, queue);
      return true;
    },

    /** Asks for the end of a job. If it has not ended, the topic `resultTopic` reports its end after the revision. */
    awaitResult(state, { queue: name, id }: OfJob, { revision, account }): JobOutcome {
      const queue = state.queues.get(name);
      const job = queue?.jobs.get(id);
      if (job !== undefined) {
        job.isAwaited = true;
        return { type: "open", revision };
      }
      const key = joinNames(name, id);
      if (state.done.tokens.has(key)) return { type: "done", result: state.results.values.get(key)?.result ?? null };
      const letter = queue?.dead.get(id);
      if (letter === undefined) return { type: "unknown" };
      // The reason is the text of an error in the worker, which is not for users.
      return { type: "failed", reason: account === null ? letter.reason : null };
    },

    /** Reports a failed attempt. False if another taker has the job. */
    nack(
      state,
      { delayMs, reason = null, ...job }: OfTakenJob & { readonly delayMs: number; readonly reason?: string | null },
      context,
    ): boolean {
      context.useReserve();
      const queue = queueWithTaken(state, job);
      if (queue !== null) failAttempt(queue, job.id, { delayMs, reason }, context);
      return queue !== null;
    },

    /** Makes a dead letter a new job. False if there is none with that id. */
    revive(state, { queue: name, id }: OfJob, context): boolean {
      const queue = state.queues.get(name);
      const letter = removeDeadLetter(queue, id);
      if (queue === undefined || letter === null) return false;
      addJob(queue, id, letter);
      makeReady(queue, id, append, context);
      return true;
    },

    /** Deletes a job that no taker has, or a dead letter. False if there is none with that id. */
    discard(state, { queue: name, id }: OfJob, context): boolean {
      const queue = state.queues.get(name);
      if (queue === undefined) return false;
      const letter = removeDeadLetter(queue, id);
      if (letter !== null) queue.bytes -= bytesOf(id, letter.item);
      else if (!removeJob(queue, id, context)) return false;
      deleteIfEmpty(state, queue);
      return true;
    },

    /** Stops giving jobs to takers, or starts again. */
    setPaused(state, { queue: name, isPaused }: { readonly queue: string; readonly isPaused: boolean }, context): void {
      context.useReserve();
      const queue = getOrCreateQueue(state, name);
      queue.isPaused = isPaused;
      while (!isPaused && queue.waiting.at.size > 0) {
        const id = firstReady(queue);
        if (id === null) break;
        makeReady(queue, id, prepend, context);
      }
      deleteIfEmpty(state, queue);
    },

    ...scheduleCommands,

    /** The delay of a job is over. Committed by the timer that `makeReadyAfter` starts. */
    delayElapsed(state, { queue: name, id }: OfJob, context): void {
      const queue = state.queues.get(name);
      if (queue !== undefined) makeReady(queue, id, append, context);
    },

    /** A job was not acknowledged in time. Committed by the timer that `restartDeadline` starts. */
    jobExpired(state, job: OfTakenJob, context): void {
      const queue = queueWithTaken(state, job);
      if (queue !== null) failAttempt(queue, job.id, { delayMs: 0, reason: "not acknowledged in time" }, context);
    },
  },
  queries: {
    /** The numbers of jobs by state and of waiting takers, and the size of all jobs. */
    status: (state, { queue }: Pick<OfJob, "queue">) => statusOf(state.queues.get(queue)),

    /** The status of each queue whose name starts with `queue`. */
    list: (state, { queue: prefix, ...request }: Pick<OfJob, "queue"> & PageRequest) =>
      pageOf(state.queues, prefix, request, (name, queue) => ({ name, ...statusOf(queue) })),

    /** All schedules of a queue, without their items. */
    schedules: (state, { queue }: Pick<OfJob, "queue">) =>
      [...(state.queues.get(queue)?.schedules ?? [])].map(([id, { cron, timeZone, timeMs, isAdded }]) => ({
        id,
        cron,
        timeZone,
        nextMs: isAdded ? null : timeMs,
      })),

    /** Dead letters from a position on, the oldest first. `next` is the position of the next page; null if there is none. */
    dead(
      state,
      { queue: name, from, limit }: { readonly queue: string; readonly from: number; readonly limit: number },
    ) {
      const queue = state.queues.get(name);
      const letters: (Pick<DeadLetter, "item" | "attempts" | "reason"> & { readonly id: string })[] = [];
      const { first, next } = queue?.deadOrder ?? { first: 0, next: 0 };
      let position = Math.max(first, from);
      const end = Math.min(next, position + PAGE_POSITIONS_MAX);
      for (let bytes = 0; position < end && letters.length < limit && bytes < PAGE_BYTES_MAX; position++) {
        const id = queue?.deadOrder.at.get(position);
        const letter = id === undefined ? undefined : queue?.dead.get(id);
        if (id === undefined || letter === undefined) continue;
        const { item, attempts, reason } = letter;
        letters.push({ id, item, attempts, reason });
        bytes += bytesOf(id, item) + (reason?.length ?? 0);
      }
      return { letters, next: position < next ? position : null };
    },
  },
});

function statusOf(queue: QueueState | undefined): QueueStatus {
  const ready = [...(queue?.ready.values() ?? [])].reduce((sum, { at }) => sum + at.size, 0);
  const waiting = queue?.waiting.at.size ?? 0;
  const taken = (queue?.takers.size ?? 0) - waiting;
  const delayed = (queue?.jobs.size ?? 0) - ready - taken;
  return {
    ready,
    delayed,
    taken,
    dead: queue?.dead.size ?? 0,
    waiting,
    bytes: queue?.bytes ?? 0,
    isPaused: queue?.isPaused ?? false,
  };
}

/** Returns totals, because the number of queues has no limit, and each would be a label. Reads every queue, but not all jobs. */
function metricsOf({ queues }: State): Metric[] {
  const counts = { ready: 0, delayed: 0, taken: 0, dead: 0 };
  let oldestMs = Number.POSITIVE_INFINITY;
  for (const queue of queues.values()) {
    const { ready, delayed, taken, dead } = statusOf(queue);
    counts.ready += ready;
    counts.delayed += delayed;
    counts.taken += taken;
    counts.dead += dead;
    for (const { at, first } of queue.ready.values()) {
      oldestMs = Math.min(oldestMs, queue.jobs.get(at.get(first) ?? "")?.readyMs ?? oldestMs);
    }
  }
  return [
    {
      name: "conclave_queue_jobs",
      type: "gauge",
      help: "Jobs in all queues of the cluster: ready, delayed, taken by a client, or dead after too many failed attempts.",
      samples: Object.entries(counts).map(([state, value]) => ({ labels: { state }, value })),
    },
    {
      name: "conclave_queue_oldest_ready_job_timestamp_seconds",
      type: "gauge",
      help: "Since when the oldest job that no client has taken is ready, in seconds since 1970.",
      samples: counts.ready === 0 ? [] : [{ value: oldestMs / 1_000 }],
    },
  ];
}
