/** The command with which clients take jobs. */

import { type AssignedJob, byteLengthOf, type OfTaker, type OpenJob, takerOf } from "../records.ts";
import { assign, cancelStalledAttempt, restartDeadline, type Start } from "./attempts.ts";
import { availableJobs, nextJob } from "./groups.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { finishCancelled } from "./steps.ts";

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
}

export interface TakeAnswer {
  readonly jobs: readonly AssignedJob[];
  /** True if a further request would get jobs. */
  readonly hasMore: boolean;
  /** A cancellation of these jobs has a later revision. */
  readonly revision: number;
}

/** Takes the next jobs, in the order that `groups.ts` decides. */
export const take = (state: State, request: TakeRequest, context: Context): TakeAnswer =>
  takeUpTo(state, request, Number.POSITIVE_INFINITY, context);

/** Like `take`. @param maxStarts limits the jobs that start, but not those that a repeated request already holds */
export function takeUpTo(state: State, request: TakeRequest, maxStarts: number, context: Context): TakeAnswer {
  const { queue: name, taker, first = 0, count = 1 } = request;
  const queue = openQueue(state, name);
  context.idleWorkers?.handleTake(taker);
  context.useReserve();
  // When the memory quota is used up, one job at a time may still start, even beyond the reserve of the quota.
  // Otherwise the queue would be stuck, because only finishing jobs frees memory.
  const isOnlyJob = count === 1 && queue.takers.size === 0;
  const jobs = takeJobs(queue, request, maxStarts, context);
  if (isOnlyJob && jobs.length > 0) context.overdraw();
  // Starts the counters of a new queue at 0, because an alert can see only the growth of a counter that exists.
  if (jobs.length === 0) state.statistics.count(name, [], 0, context.elapsedMs, state.queues);
  const hasMore = availableJobs(queue, context) > 0 || queue.takers.has(takerOf(taker, first + jobs.length));
  return { jobs, hasMore, revision: context.revision };
}

/** Assigns jobs to a taker, as many as fit into one answer. */
function takeJobs(queue: QueueState, request: TakeRequest, maxStarts: number, context: Context): AssignedJob[] {
  const { taker: requester, first = 0, count = 1 } = request;
  // A client repeats these numbers only if it never received their jobs. If such a job has stalled in the meantime, it
  // never started, so it gets its attempt back.
  for (let i = 0; i < count && queue.stalled.size > 0; i++) cancelStalledAttempt(queue, takerOf(requester, first + i));
  const jobs: AssignedJob[] = [];
  for (let bytes = 0; jobs.length < count; ) {
    const taker = takerOf(requester, first + jobs.length);
    const held = heldJob(queue, taker, context);
    const job = held ?? (jobs.length < maxStarts ? nextJob(queue, context) : undefined);
    if (job === undefined) break;
    // A job that has stalled before is sent alone. It might crash the worker, and other jobs would lose an attempt too.
    bytes += job.hasStalled ? Number.POSITIVE_INFINITY : byteLengthOf(job.data);
    if (jobs.length > 0 && bytes > MAX_ANSWER_BYTES) break;
    const start = request.labels === undefined ? request : { ...request, label: request.labels[jobs.length] };
    const active = held === undefined ? assign(queue, job, taker, start, context) : job;
    // Restarts the timeout also for a job that the taker already holds, because the client counts from this request.
    jobs.push(restartDeadline(queue, active, context));
    if (bytes > MAX_ANSWER_BYTES) break;
  }
  return jobs;
}

/** Returns the job that a taker has got with an answer that was lost. If that job was cancelled since, ends it. */
function heldJob(queue: QueueState, taker: string, context: Context): OpenJob | undefined {
  const id = queue.takers.get(taker);
  const job = id === undefined ? undefined : queue.job(id);
  if (job?.taken?.isCancelled !== true) return job;
  finishCancelled(queue, job, context);
  return undefined;
}
