/**
 * Decides whether a job with the option `deduplication` is added. An identity has at most two unfinished jobs: one that
 * has started, and one that waits behind it. See `QueueState.hasEarlierJob`.
 */

import { joinNames } from "../../shared/checks.ts";
import { createdAtOf, hasSteps, isCancelling, type OfJob, type OpenJob, type StoredJob } from "../records.ts";
import type { AddedJob } from "./lifecycle.ts";
import { delayed } from "./placement.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { amend, transition } from "./transition.ts";

/**
 * Keeps a job from being added while a similar job exists. Jobs are similar if they have the same `id` here. Similar
 * jobs never run at the same time, unless they have the option `mayOverlap`.
 */
export interface DeduplicationOptions {
  /** The job is not added while an unfinished job has the same deduplication id. */
  readonly id: string;
  /**
   * Rejects duplicates for this time after the first job was added, whether or not that job has finished. After that
   * time, a job is added unless a similar job still waits.
   */
  readonly ttlMs?: number;
  /** If true, each duplicate `push` restarts `ttlMs`. */
  readonly extend?: boolean;
  /**
   * If true, the data and the options of the new job replace those of the existing job, whose delay starts again. If a
   * worker has already started the existing job, the new job is added behind it, and the existing job gets no further
   * attempt.
   */
  readonly replace?: boolean;
}

export interface Pushed {
  /** The id of the job that was added or replaced. For a duplicate, the id of the existing job. */
  readonly id: string;
  readonly isDuplicate: boolean;
  /** The reason why a job with a `parent` has changed nothing. */
  readonly problem?: "no-parent" | "other-parent";
}

/** The result for the client, and whether the caller has to add the job. */
export interface PushVerdict extends Pushed {
  readonly isAdded: boolean;
}

/** Applies the deduplication options of a new job. */
export function deduplicate(
  queue: QueueState,
  job: AddedJob,
  { id: key, ttlMs = 0, extend = false, replace = false }: DeduplicationOptions,
  context: Context,
): PushVerdict {
  const { state, name } = queue;
  const recent = state.deduplications.get(name, key);
  const hasExpired = ttlMs > 0 && recent === undefined;
  const latest = hasExpired && job.options.mayOverlap ? undefined : queue.identified.ofIdentity(job, "newest");
  // A cancelled job will not do the work. After `ttlMs`, neither does a job that has started.
  const isOver = latest !== undefined && hasStarted(latest) && (hasExpired || isCancelling(latest));
  const duplicate = recent?.job ?? (isOver ? undefined : latest?.id);
  const id = replace ? replaceLatest(queue, latest, job, context) : duplicate;
  if (ttlMs > 0 && (hasExpired || extend)) restartTtl(queue, key, ttlMs, context);
  if (ttlMs > 0 || recent !== undefined) state.deduplications.put(name, { id: key, job: id ?? job.id });
  return { id: id ?? job.id, isAdded: id === undefined, isDuplicate: id !== undefined && !replace };
}

/** Returns true if a job is active, or is between two of its steps. */
const hasStarted = (job: OpenJob): boolean => job.taken !== undefined || hasSteps(job);

/** Replaces the newest job of an identity, and returns its id. If that is not possible, marks the job as outdated. */
function replaceLatest(queue: QueueState, latest: OpenJob | undefined, added: AddedJob, context: Context) {
  const { state, name } = queue;
  const failed = state.history.newestFailed(name, added);
  if (failed !== undefined && !failed.hasSuccessor) state.history.replace(name, { ...failed, hasSuccessor: true });
  if (latest === undefined) return undefined;
  // A job that has started can't be replaced, because its worker and its steps have used the old data. Nor can a
  // parent, because its children were added for the old data.
  if (hasStarted(latest) || latest.children !== undefined) {
    state.jobs.put(name, { ...latest, hasSuccessor: true });
    return undefined;
  }
  replaceJob(queue, latest, added, context);
  return latest.id;
}

const NOT_STARTED = {
  attempts: 0,
  starts: undefined,
  stalls: undefined,
  processedAt: undefined,
  progress: undefined,
  reason: undefined,
  stack: undefined,
  cause: undefined,
  stalledConsumer: undefined,
  hasSuccessor: undefined,
};

/**
 * Replaces the data and options of a job, for debouncing. The job keeps the options that decide for which jobs it waits,
 * because it could otherwise start while an earlier job still runs.
 */
function replaceJob(queue: QueueState, old: OpenJob, added: AddedJob, context: Context): void {
  const { traceparent } = added;
  const data = context.toPayload(added.data);
  const { group, ordered, orderKey, mayOverlap } = old.options;
  const options = queue.optionsOf({ ...added.options, group, ordered, orderKey, mayOverlap }, createdAtOf(old));
  const job = { ...old, ...(old.attempts !== undefined && NOT_STARTED), data, options, traceparent };
  // A job whose delay is over keeps its position. If each change sent it to the end of a long queue, it might never
  // run.
  const keepsPosition = old.dueMs === undefined && old.options.priority === options.priority;
  transition(queue, "replaced", keepsPosition ? job : delayed(job, added, context), context);
}

/** Ends the `ttlMs` of a job that will never run, so that it does not keep similar jobs from being added. */
export function endDeduplication(
  { state, name }: QueueState,
  { id, deduplicationId: key }: StoredJob,
  context: Context,
): void {
  if (key === undefined || state.deduplications.get(name, key)?.job !== id) return;
  state.deduplications.delete(name, key);
  context.clearTimer(timerOf(name, key));
}

export function restartTtl({ state, name }: QueueState, key: string, ttlMs: number, context: Context): void {
  state.batch.countOutput(name, key);
  context.setTimer(timerOf(name, key), ttlMs, "deduplicationExpired", { queue: name, id: key });
}

/** Returns the oldest or the newest unfinished job with a deduplication id. */
export const jobWithKey = (
  queue: QueueState | undefined,
  key: string,
  which: "oldest" | "newest",
): OpenJob | undefined => queue?.identified.ofIdentity({ deduplicationId: key, options: {} }, which);

/**
 * Returns the id of the job that holds a deduplication id: the job whose `ttlMs` runs, or the oldest unfinished job.
 */
export const holderOf = ({ deduplications, queues }: State, { queue, id: key }: OfJob): string | null =>
  deduplications.get(queue, key)?.job ?? jobWithKey(queues.get(queue), key, "oldest")?.id ?? null;

/** Ends the `ttlMs` of a deduplication id, and takes the id from its unfinished jobs. */
export function releaseKey(queue: QueueState, key: string, context: Context): void {
  const { state, name } = queue;
  if (state.deduplications.delete(name, key)) context.clearTimer(timerOf(name, key));
  // An id has many jobs only with `mayOverlap` and `ttlMs`, and then the older jobs keep no job from being added.
  for (let job = jobWithKey(queue, key, "newest"); job !== undefined; job = jobWithKey(queue, key, "newest")) {
    const released = { ...job, deduplicationId: undefined, hasSuccessor: undefined };
    amend(queue, { ...released, isBehind: queue.hasEarlierJob(released) || undefined }, context);
    if (job.options.mayOverlap && state.batch.isFull) return;
  }
}

export const deduplicationCommands = {
  /**
   * Lets the next job with a deduplication id be added. The jobs that have the id stay. Returns false if no job holds
   * the id, or if `job` is given and does not hold it.
   */
  releaseDeduplication(
    state: State,
    request: OfJob & { readonly job?: string | undefined },
    context: Context,
  ): boolean {
    const holder = holderOf(state, request);
    if (holder === null || holder !== (request.job ?? holder)) return false;
    releaseKey(openQueue(state, request.queue), request.id, context);
    return true;
  },

  /** Runs when the `ttlMs` of a deduplication has passed. */
  deduplicationExpired(state: State, { queue: name, id }: OfJob, context: Context): void {
    const queue = openQueue(state, name);
    if (state.deduplications.get(name, id)?.releasesJob) releaseKey(queue, id, context);
    else state.deduplications.delete(name, id);
  },
};

const timerOf = (queue: string, key: string): string => `deduplication ${joinNames(queue, key)}`;
