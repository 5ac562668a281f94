/** The commands that add jobs and flows. */

import { Rejection } from "../../../machine/typed/definition.ts";
import { full, invalid, joinNames } from "../../shared/checks.ts";
import {
  createdAtOf,
  depthOf,
  type JobData,
  MAX_FLOW_DEPTH,
  MAX_FLOW_SIZE,
  type OfJob,
  type OpenJob,
  type ParentLink,
  type SentOptions,
  type SimilarJob,
  type StoredOptions,
  TOO_DEEP,
} from "../records.ts";
import { newChildren } from "./children.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { type AddedJob, addJob, checkBytes, enqueue, moveJob } from "./steps.ts";

/** Keeps a job from being added while a similar job exists. Jobs are similar if they have the same `id` here. */
export interface DeduplicationOptions {
  /** The job is not added while an unfinished job has the same deduplication id. */
  readonly id: string;
  /** Rejects duplicates for this time after the first job was added, whether or not that job has finished. */
  readonly ttlMs?: number;
  /** If true, each duplicate `push` restarts `ttlMs`. */
  readonly extend?: boolean;
  /**
   * If true, the data and the options of the new job replace those of the existing job, whose delay starts again. If a
   * worker has already started the existing job, the new job is added, and the existing job gets no further attempt.
   */
  readonly replace?: boolean;
}

interface SentJob extends SentOptions {
  readonly id: string;
  readonly data: JobData;
  readonly delayMs: number;
}

export interface NewJob extends SentJob {
  readonly deduplication?: DeduplicationOptions | undefined;
  /** All other jobs of this job's flow, as a flat list in which each job comes after its parent. */
  readonly descendants?: readonly Descendant[] | undefined;
}

/** A job of `pushBulk`. */
export interface BulkEntry extends NewJob {
  /**
   * The following jobs of the batch that have the same options as this job. A node applies jobs in this short form
   * three times as fast, which also speeds up its restart.
   */
  readonly similar?: readonly SimilarJob[] | undefined;
}

export interface Descendant extends SentJob, Bounds {
  readonly queue: string;
  /** The position of its parent among the descendants; -1 for the root. */
  readonly parent: number;
  readonly isOptional: boolean;
}

/** The limits of a queue: the number of its unfinished jobs, and the total size of their data. */
export interface Bounds {
  readonly maxItems: number;
  readonly maxBytes: number;
}

export interface PushTarget extends Bounds {
  readonly queue: string;
}

export interface Pushed {
  /** The id of the job that was added or replaced. For a duplicate, the id of the existing job. */
  readonly id: string;
  readonly isDuplicate: boolean;
}

export const producerCommands = {
  push: (state: State, request: PushTarget & NewJob, context: Context): Pushed =>
    pushAll(state, request.queue, request, [request], context)[0] as Pushed,

  pushBulk: (state: State, request: PushTarget & { readonly jobs: readonly BulkEntry[] }, context: Context) =>
    pushAll(state, request.queue, request, request.jobs, context),

  /** Runs when the `ttlMs` of a deduplication has passed. */
  deduplicationExpired(state: State, { queue: name, id }: OfJob, context: Context): void {
    endDeduplication(openQueue(state, name, context), id, context);
  },
};

/** Adds the jobs that are not duplicates. If this throws, the command is undone, and no job is added. */
export function pushAll(
  state: State,
  name: string,
  bounds: Bounds,
  jobs: readonly BulkEntry[],
  context: Context,
): readonly Pushed[] {
  const count = jobs.reduce(
    (sum, { descendants = [], similar = [] }) => sum + 1 + descendants.length + similar.length,
    0,
  );
  if (count > MAX_FLOW_SIZE) {
    throw new Rejection("TOO_LARGE", undefined, `A command can add ${MAX_FLOW_SIZE} jobs, and this one has ${count}.`);
  }
  const queue = openQueue(state, name, context);
  const pushed = withinBounds(queue, bounds, () => jobs.flatMap((job) => pushEntry(queue, job, context)));
  state.history.makeRoom(context);
  return pushed;
}

/** Runs a function that adds jobs. @throws Rejection `BUSY` if the queue has grown, and now exceeds its bounds */
function withinBounds<T>(queue: QueueState, { maxItems, maxBytes }: Bounds, add: () => T): T {
  const [items, bytes] = [queue.size, queue.dataBytes];
  const result = add();
  if (queue.size > Math.max(items, maxItems) || queue.dataBytes > Math.max(bytes, maxBytes)) {
    throw full(
      `jobs in the queue "${queue.name}"`,
      { items, bytes },
      "Add workers, or raise `maxItems` and `maxBytes`.",
    );
  }
  return result;
}

function toAddedJob(job: SentJob, options: StoredOptions, context: Context, deduplicationId?: string): AddedJob {
  const { id, data, delayMs } = job;
  checkBytes("data", data);
  return { id, data, delayMs, options, deduplicationId, traceparent: context.traceparent };
}

function pushEntry(queue: QueueState, entry: BulkEntry, context: Context): Pushed[] {
  const options = queue.optionsOf(entry, context.loggedAt);
  const pushed = [pushOne(queue, entry, options, context)];
  for (const [id, data, delayMs] of entry.similar ?? [])
    pushed.push(pushOne(queue, { id, data, delayMs }, options, context));
  return pushed;
}

function pushOne(queue: QueueState, job: NewJob, options: StoredOptions, context: Context): Pushed {
  const { id, deduplication, descendants = [] } = job;
  const added = toAddedJob(job, options, context, deduplication?.id);
  if (descendants.length > 0 && deduplication?.replace) throw invalid("A job with children can't replace another.");
  if (queue.job(id) !== undefined) return { id, isDuplicate: true };
  const other = deduplication && deduplicate(queue, added, deduplication, context);
  if (other !== undefined) return other;
  if (descendants.length > 0) addFlow(queue, added, descendants, context);
  else addJob(queue, added, context);
  return { id, isDuplicate: false };
}

/**
 * Adds the jobs of a flow, each child before its parent. In an ordered group, the opposite order would deadlock: the
 * child would wait for its parent, and the parent for its child.
 */
function addFlow(rootQueue: QueueState, root: AddedJob, descendants: readonly Descendant[], context: Context): void {
  if (depthOf(descendants) > MAX_FLOW_DEPTH) throw new Rejection("TOO_LARGE", undefined, TOO_DEEP);
  const byParent = new Map<number, (readonly [Descendant, position: number])[]>();
  for (const [position, child] of descendants.entries()) {
    if (child.parent >= position) throw invalid("Each job of a flow must come after its parent.");
    if (!byParent.has(child.parent)) byParent.set(child.parent, []);
    byParent.get(child.parent)?.push([child, position]);
  }
  const add = (queue: QueueState, job: AddedJob, position: number, parent?: ParentLink): void => {
    const own = byParent.get(position) ?? [];
    const key = context.fencingToken();
    const links = own.map(([child, at], index) => {
      const { queue: name, id, isOptional } = child;
      const of = openQueue(queue.state, name, context);
      const link = { queue: queue.name, id: job.id, key, index, isOptional };
      const added = toAddedJob(child, of.optionsOf(child, context.loggedAt), context);
      withinBounds(of, child, () => add(of, added, at, link));
      return { queue: name, id, name: child.name, isOptional };
    });
    if (queue.job(job.id) !== undefined) {
      throw invalid(
        `The queue "${queue.name}" has another job with the id "${job.id}". Give each job of the flow an unused id.`,
      );
    }
    const children = links.length > 0 ? newChildren(key, links, job.delayMs) : undefined;
    // Looks the options up again, because a descendant might have just stored equal options that this job should share.
    addJob(queue, { ...job, options: queue.optionsOf(job.options, context.loggedAt), parent, children }, context);
  };
  add(rootQueue, root, -1);
}

/**
 * Applies the deduplication options of a new job. Returns undefined if the caller should add the job. Otherwise returns
 * the answer for the client, with the id of the existing job.
 */
function deduplicate(
  queue: QueueState,
  job: AddedJob,
  { id: key, ttlMs = 0, extend = false, replace = false }: DeduplicationOptions,
  context: Context,
): Pushed | undefined {
  const { state, name } = queue;
  const present = state.deduplications.get(name, key);
  const restartsTtl = present === undefined || (extend && ttlMs > 0);
  const hasTtl = restartsTtl ? ttlMs > 0 : present.hasTtl;
  if (restartsTtl && hasTtl)
    context.setTimer(timerOf(queue, key), ttlMs, "deduplicationExpired", { queue: name, id: key });
  const other = present === undefined ? undefined : queue.job(present.job);
  const isOutdated = replace && other?.deduplicationId === key;
  // An active job can't be replaced, because its worker would not see the new data. Nor can a parent, because its
  // children were added for the old data.
  const isReplaced = isOutdated && other.taken === undefined && other.children === undefined;
  if (isReplaced) replaceJob(queue, other, job, context);
  else if (isOutdated) state.jobs.put(name, { ...other, hasSuccessor: true });
  const isAdded = present === undefined || (replace && !isReplaced);
  state.deduplications.put(name, { id: key, job: isAdded ? job.id : present.job, hasTtl });
  return isAdded ? undefined : { id: present.job, isDuplicate: !isReplaced };
}

const NOT_STARTED = {
  attempts: 0,
  processedAt: undefined,
  progress: undefined,
  reason: undefined,
  stack: undefined,
  stalledTaker: undefined,
};

/**
 * Replaces the data and options of a job, for debouncing. The job keeps its `group` and `ordered` options, because it
 * could otherwise start while an earlier ordered job still runs.
 */
function replaceJob(queue: QueueState, old: OpenJob, added: AddedJob, context: Context): void {
  const { data, delayMs, traceparent } = added;
  const { group, ordered } = old.options;
  const options = queue.optionsOf({ ...added.options, group, ordered }, createdAtOf(old));
  const started = old.attempts !== undefined && NOT_STARTED;
  const job = { ...old, ...started, data, options, traceparent };
  // A job whose delay is over keeps its position. If each change sent it to the end of a long queue, it might never
  // run.
  if (old.dueMs === undefined && old.options.priority === options.priority) moveJob(queue, job, context);
  else enqueue(queue, job, delayMs, context);
}

export function endDeduplication(queue: QueueState, key: string, context: Context): void {
  queue.state.deduplications.delete(queue.name, key);
  context.clearTimer(timerOf(queue, key));
}

const timerOf = ({ name }: QueueState, key: string): string => `deduplication ${joinNames(name, key)}`;
