/** The command with which clients take jobs, or begin to wait for them. */

import { full, joinNames } from "../shared/checks.ts";
import { assign, cancelStalledAttempt, restartDeadline } from "./attempts.ts";
import { availableJobs, nextJob } from "./groups.ts";
import { type AssignedJob, byteLengthOf, type OfTaker, type TakeOptions, takerOf } from "./records.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";

/** The most idle takers of one queue. */
const MAX_IDLE = 10_000;
/** The most bytes of data in one answer, unless it has only one job. */
const MAX_ANSWER_BYTES = 256 * 1024;

export interface TakeRequest extends OfTaker, TakeOptions {
  /** The most jobs to take. Default 1. */
  readonly count?: number | undefined;
  /** The number of the first of them, see `takerOf`. A request that is repeated gets the same jobs. Default 0. */
  readonly first?: number | undefined;
  readonly wait: boolean;
  /** A random id that the takers of one client share: if one of them does not answer, the others will not either. */
  readonly client?: string | undefined;
}

export interface TakeAnswer {
  readonly jobs: readonly AssignedJob[];
  /** The taker waits for further jobs, and is notified after `revision`. */
  readonly isIdle: boolean;
  readonly revision: number;
}

/**
 * Takes the next jobs, see `groups.ts`. If there are too few and `wait` is true, adds the taker to the idle ones until
 * the lease of the call ends. It calls this again when it is notified.
 */
export function take(state: State, request: TakeRequest, context: Context): TakeAnswer {
  const { queue: name, taker, client = taker, count = 1, wait } = request;
  const queue = openQueue(state, name, context);
  const { idle } = queue;
  context.useReserve();
  // Jobs grow when they fail. If that has used up the reserve, one still has to start: only its end makes room.
  const isOnlyJob = count === 1 && queue.takers.size === 0;
  const share = idle.shareOf(taker, availableJobs(queue, context));
  idle.remove(taker, context);
  const { jobs, isFull } = takeJobs(queue, request, share, context);
  if (isOnlyJob && jobs.length > 0) context.overdraw();
  const isIdle = wait && !isFull && idle.size < MAX_IDLE;
  // Each request is written to the log, so thousands of clients must not repeat theirs at once.
  if (wait && !isIdle && jobs.length === 0) throw full("waiting takers", { waiting: MAX_IDLE, retryAfterMs: 2_000 });
  if (isIdle) {
    idle.add(taker, client, count - jobs.length, context);
    context.attach(joinNames(name, taker), "leave", { queue: name, taker });
  } else context.detach(joinNames(name, taker));
  return { jobs, isIdle, revision: context.revision };
}

/** @param share the most jobs to assign, beside those that an earlier request has got */
function takeJobs(
  queue: QueueState,
  request: TakeRequest,
  share: number,
  context: Context,
): { readonly jobs: readonly AssignedJob[]; readonly isFull: boolean } {
  const { taker: requester, first = 0, count = 1 } = request;
  // The client asks for these numbers again only if it has not received their jobs.
  for (let i = 0; i < count && queue.stalled.size > 0; i++) cancelStalledAttempt(queue, takerOf(requester, first + i));
  const jobs: AssignedJob[] = [];
  for (let bytes = 0; jobs.length < count; ) {
    const taker = takerOf(requester, first + jobs.length);
    const held = queue.takers.get(taker);
    const job = held !== undefined ? queue.job(held) : jobs.length < share ? nextJob(queue, context) : undefined;
    if (job === undefined) return { jobs, isFull: false };
    // A job that has stalled gets an answer of its own: it may end the process before the other jobs start.
    bytes += job.hasStalled ? Number.POSITIVE_INFINITY : byteLengthOf(job.data);
    if (jobs.length > 0 && bytes > MAX_ANSWER_BYTES) break;
    const active = held === undefined ? assign(queue, job, taker, request, context) : job;
    // The client counts the time for its job from this call on, also if it has lost an earlier answer.
    jobs.push(restartDeadline(queue, active, context));
    if (bytes > MAX_ANSWER_BYTES) break;
  }
  return { jobs, isFull: true };
}
