/** The command with which clients take jobs, or begin to wait for them. */

import { full, joinNames } from "../../shared/checks.ts";
import { type AssignedJob, byteLengthOf, type OfTaker, type OpenJob, takerOf } from "../records.ts";
import { assign, cancelStalledAttempt, restartDeadline, type Start } from "./attempts.ts";
import { availableJobs, nextJob } from "./groups.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { finishCancelled } from "./steps.ts";

/** The maximum number of takers, which are requests for jobs, that wait in one queue. */
const MAX_IDLE = 10_000;
/** The maximum size of the job data in one answer. A larger job is sent in an answer of its own. */
const MAX_ANSWER_BYTES = 256 * 1024;

export interface TakeRequest extends OfTaker, Omit<Start, "label"> {
  /** The `label` for each of the jobs. */
  readonly labels?: readonly string[] | undefined;
  /** The maximum number of jobs to take. Default 1. */
  readonly count?: number | undefined;
  /**
   * The number of the first job to take, see `takerOf`. A repeated request has the same numbers, and so gets the same
   * jobs again. Default 0.
   */
  readonly first?: number | undefined;
  readonly wait: boolean;
  /** A random id that all takers of one client share. If one taker is silent, the cluster skips the whole client. */
  readonly client?: string | undefined;
}

export interface TakeAnswer {
  readonly jobs: readonly AssignedJob[];
  /** True if the taker now waits for more jobs. Its notification will have a later revision than `revision`. */
  readonly isIdle: boolean;
  readonly revision: number;
}

/**
 * Takes the next jobs, in the order that `groups.ts` decides. If there are too few jobs and `wait` is true, records the
 * taker as idle until the caller's lease ends. The client sends this command again when it is notified.
 */
export const take = (state: State, request: TakeRequest, context: Context): TakeAnswer =>
  takeUpTo(state, request, Number.POSITIVE_INFINITY, context);

/** Like `take`. @param maxStarts limits the jobs that start, but not those that a repeated request already holds */
export function takeUpTo(state: State, request: TakeRequest, maxStarts: number, context: Context): TakeAnswer {
  const { queue: name, taker, client = taker, count = 1, wait } = request;
  const queue = openQueue(state, name, context);
  const { idle } = queue;
  context.useReserve();
  // When the memory quota is used up, one job at a time may still start, even beyond the reserve of the quota.
  // Otherwise the queue would be stuck, because only finishing jobs frees memory.
  const isOnlyJob = count === 1 && queue.takers.size === 0;
  const share = Math.min(maxStarts, idle.shareOf(taker, availableJobs(queue, context)));
  idle.remove(taker, context);
  const { jobs, isFull } = takeJobs(queue, request, share, context);
  if (isOnlyJob && jobs.length > 0) context.overdraw();
  const isIdle = wait && !isFull && idle.size < MAX_IDLE;
  if (isIdle || (wait && jobs.length === 0)) addIdle(queue, taker, client, count - jobs.length, context);
  else context.detach(joinNames(name, taker));
  return { jobs, isIdle, revision: context.revision };
}

/** Records a taker as idle, until the caller's lease ends. @throws Rejection `BUSY` if too many takers wait */
export function addIdle(queue: QueueState, taker: string, client: string, count: number, context: Context): void {
  const { name, idle } = queue;
  // Asks for a long pause before a retry, because each retry is a log entry, and thousands of clients are waiting.
  if (idle.size >= MAX_IDLE) throw full("waiting takers", { waiting: MAX_IDLE, retryAfterMs: 2_000 });
  idle.add(taker, client, count, context);
  context.attach(joinNames(name, taker), "leave", { queue: name, taker });
}

/**
 * Assigns jobs to a taker. `isFull` is false if the queue had no more jobs for it.
 *
 * @param share the most jobs for this answer. Jobs that a repeated request already holds are returned in any case
 */
function takeJobs(
  queue: QueueState,
  request: TakeRequest,
  share: number,
  context: Context,
): { readonly jobs: readonly AssignedJob[]; readonly isFull: boolean } {
  const { taker: requester, first = 0, count = 1 } = request;
  // A client repeats these numbers only if it never received their jobs. If such a job has stalled in the meantime, it
  // never started, so it gets its attempt back.
  for (let i = 0; i < count && queue.stalled.size > 0; i++) cancelStalledAttempt(queue, takerOf(requester, first + i));
  const jobs: AssignedJob[] = [];
  for (let bytes = 0; jobs.length < count; ) {
    const taker = takerOf(requester, first + jobs.length);
    const held = heldJob(queue, taker, context);
    const job = held ?? (jobs.length < share ? nextJob(queue, context) : undefined);
    if (job === undefined) return { jobs, isFull: false };
    // A job that has stalled before is sent alone. It might crash the worker, and other jobs would lose an attempt too.
    bytes += job.hasStalled ? Number.POSITIVE_INFINITY : byteLengthOf(job.data);
    if (jobs.length > 0 && bytes > MAX_ANSWER_BYTES) break;
    const start = request.labels === undefined ? request : { ...request, label: request.labels[jobs.length] };
    const active = held === undefined ? assign(queue, job, taker, start, context) : job;
    // Restarts the timeout also for a job that the taker already holds, because the client counts from this request.
    jobs.push(restartDeadline(queue, active, context));
    if (bytes > MAX_ANSWER_BYTES) break;
  }
  return { jobs, isFull: true };
}

/** Returns the job that a taker has got with an answer that was lost. If that job was cancelled since, ends it. */
function heldJob(queue: QueueState, taker: string, context: Context): OpenJob | undefined {
  const id = queue.takers.get(taker);
  const job = id === undefined ? undefined : queue.job(id);
  if (job?.taken?.isCancelled !== true) return job;
  finishCancelled(queue, job, context);
  return undefined;
}
