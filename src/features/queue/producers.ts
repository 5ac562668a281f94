/** The commands that add jobs, and those that change or delete jobs that no taker has. */

import { full, joinNames } from "../shared/checks.ts";
import { findFinished, forget, makeRoom } from "./history.ts";
import {
  DEFAULT_MAX_BYTES,
  DEFAULT_MAX_ITEMS,
  type JobData,
  type OfJob,
  type OpenJob,
  type SentOptions,
  type StoredOptions,
  toStoredOptions,
} from "./records.ts";
import {
  addJob,
  bytesOf,
  type Context,
  checkBytes,
  deleteIfEmpty,
  deleteJob,
  emitChange,
  enqueueAfter,
  forgetStalledTaker,
  getOrCreateQueue,
  ownOptions,
  pendingSchedule,
  type QueueState,
  type State,
  unlist,
} from "./state.ts";

/** Prevents that similar jobs are added. */
export interface DeduplicationOptions {
  /** A job is not added while another one with this id has not finished. */
  readonly id: string;
  /** It is not added for this time after the other one was, in place of until that has finished. */
  readonly ttlMs?: number;
  /** Each further `push` restarts `ttlMs`. */
  readonly extend?: boolean;
  /**
   * The data and the options replace those of the other job, whose delay starts again. If a worker has already started
   * that job, a new one is added, and the other has no further attempt.
   */
  readonly replace?: boolean;
}

export interface NewJob extends SentOptions {
  readonly id: string;
  readonly data: JobData;
  readonly delayMs: number;
  readonly deduplication?: DeduplicationOptions | undefined;
}

export interface QueueLimits {
  readonly queue: string;
  /** The most jobs that have not finished, and their largest size. */
  readonly maxItems: number;
  readonly maxBytes: number;
}

export interface Pushed {
  /** The id of the job that was added or changed, or of the one that has prevented that. */
  readonly id: string;
  readonly isDuplicate: boolean;
}

export const producerCommands = {
  push(state: State, request: QueueLimits & NewJob, context: Context): Pushed {
    const { queue, maxItems, maxBytes } = request;
    return pushAll(state, { queue, maxItems, maxBytes, jobs: [request] }, context)[0] as Pushed;
  },

  pushBulk: pushAll,

  /** Adds a failed job again. False if none with that id is kept. */
  retry(state: State, { queue: name, id }: OfJob, context: Context): boolean {
    const job = findFinished(state.history, { queue: name, id });
    if (job?.data === undefined || job.state !== "failed") return false;
    const { data, options } = job;
    addJob(state, getOrCreateQueue(state, name), { id, data, delayMs: 0 }, { ...options }, context);
    return true;
  },

  /** Sets the delay of a waiting or delayed job. False if there is none with that id. */
  changeDelay(state: State, { queue: name, id, delayMs }: OfJob & { readonly delayMs: number }, context: Context) {
    const queue = state.queues.get(name);
    const job = queue?.jobs.get(id);
    if (queue === undefined || job === undefined || job.state === "active") return false;
    if (job.state === undefined && delayMs === 0) return true;
    unlist(queue, id, job, context);
    enqueueAfter(queue, id, job, delayMs, context);
    return true;
  },

  /** Deletes a job. False if there is none with that id, it is active, or a schedule waits until it is taken. */
  remove(state: State, { queue: name, id }: OfJob, context: Context): boolean {
    const queue = state.queues.get(name);
    const job = queue?.jobs.get(id);
    if (queue === undefined || job === undefined) {
      return forget(state.history, joinNames(name, id), context)?.data !== undefined;
    }
    if (job.state === "active" || pendingSchedule(queue, id, job, context) !== null) return false;
    const key = job.options?.deduplicationId;
    // A job that never runs must not prevent others.
    if (key !== undefined && queue.deduplications.get(key)?.job === id) endDeduplication(queue, key, context);
    deleteJob(queue, id, job, context);
    deleteIfEmpty(state, queue);
    return true;
  },

  /** The `ttlMs` of a deduplication has passed. */
  deduplicationExpired(state: State, { queue: name, id }: OfJob, context: Context): void {
    const queue = state.queues.get(name);
    if (queue === undefined) return;
    endDeduplication(queue, id, context);
    deleteIfEmpty(state, queue);
  },
};

/** Adds all jobs, except for duplicates, or none. */
function pushAll(
  state: State,
  { queue: name, maxItems, maxBytes, jobs }: QueueLimits & { readonly jobs: readonly NewJob[] },
  context: Context,
): readonly Pushed[] {
  const queue = getOrCreateQueue(state, name);
  const [items, bytes] = [queue.jobs.size, queue.bytes];
  const pushed = jobs.map((job) => pushOne(state, queue, job, context));
  const exceeds = (itemLimit: number, byteLimit: number): boolean =>
    queue.jobs.size > Math.max(items, itemLimit) || queue.bytes > Math.max(bytes, byteLimit);
  if (exceeds(maxItems, maxBytes) || (context.account !== null && exceeds(DEFAULT_MAX_ITEMS, DEFAULT_MAX_BYTES))) {
    throw full("jobs", { items, bytes });
  }
  makeRoom(state.history, context);
  deleteIfEmpty(state, queue);
  return pushed;
}

function pushOne(state: State, queue: QueueState, request: NewJob, context: Context): Pushed {
  const { id, data, delayMs, deduplication } = request;
  checkBytes("data", data);
  if (queue.jobs.has(id)) return { id, isDuplicate: true };
  const { account } = context;
  const options = toStoredOptions(request);
  if (account !== null) options.account = account;
  if (context.traceparent !== undefined) options.traceparent = context.traceparent;
  if (deduplication !== undefined) {
    // Each account has its own ids, so that a user can neither prevent nor change the jobs of others.
    const key = account === null ? deduplication.id : joinNames(deduplication.id, account);
    options.deduplicationId = key;
    const { ttlMs = 0, extend = false, replace = false } = deduplication;
    const present = queue.deduplications.get(key);
    const restartsTtl = present === undefined || (extend && ttlMs > 0);
    const hasTtl = restartsTtl ? ttlMs > 0 : present.hasTtl;
    if (restartsTtl && hasTtl) {
      context.setTimer(timerOf(queue, key), ttlMs, "deduplicationExpired", { queue: queue.name, id: key });
    }
    const other = present === undefined ? undefined : queue.jobs.get(present.job);
    const isOutdated = replace && other !== undefined && other.options?.deduplicationId === key;
    // A worker that has the job would not see the new data.
    const isReplaced = isOutdated && other.state !== "active";
    if (isOutdated && !isReplaced) other.hasSuccessor = true;
    const isAdded = present === undefined || (replace && !isReplaced);
    const job = isAdded ? id : present.job;
    queue.deduplications.set(key, { job, hasTtl });
    if (isReplaced) replaceJob(queue, job, other, { data, delayMs, options }, context);
    if (!isAdded) return { id: job, isDuplicate: !isReplaced };
  }
  addJob(state, queue, request, options, context);
  return { id, isDuplicate: false };
}

const NOT_STARTED = { attempts: 0, processedAt: undefined, progress: undefined, reason: undefined, stack: undefined };

function replaceJob(
  queue: QueueState,
  id: string,
  job: OpenJob,
  { data, delayMs, options }: Pick<NewJob, "data" | "delayMs"> & { readonly options: StoredOptions },
  context: Context,
): void {
  // A job that is due keeps its position: otherwise it would never run in a long queue with frequent changes.
  const isMoved = job.state === "delayed" || job.options?.priority !== options.priority;
  if (isMoved) unlist(queue, id, job, context);
  queue.bytes += bytesOf(id, data) - bytesOf(id, job.data);
  job.data = data;
  job.options = ownOptions(queue, options);
  forgetStalledTaker(queue, job);
  if (job.attempts !== undefined) Object.assign(job, NOT_STARTED);
  if (options.owner !== undefined) job.isWatched = true;
  if (isMoved) enqueueAfter(queue, id, job, delayMs, context);
  else emitChange(queue, id, job, context);
}

function endDeduplication(queue: QueueState, key: string, context: Context): void {
  queue.deduplications.delete(key);
  context.clearTimer(timerOf(queue, key));
}

const timerOf = ({ name }: QueueState, key: string): string => `deduplication ${joinNames(name, key)}`;
