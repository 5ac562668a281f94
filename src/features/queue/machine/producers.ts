/** The commands that add jobs and flows. */

import { Rejection } from "../../../machine/typed/definition.ts";
import { full, invalid } from "../../shared/checks.ts";
import { MAX_FLOW_DEPTH, MAX_FLOW_SIZE, MAX_PROGRESS_BYTES, TOO_DEEP } from "../bounds.ts";
import {
  type Children,
  depthOf,
  type JobData,
  type OfJob,
  type OpenJob,
  type ParentLink,
  type SentOptions,
  type SimilarJob,
  type StoredOptions,
} from "../records.ts";
import { newChildren } from "./children.ts";
import { type DeduplicationOptions, deduplicate, type Pushed } from "./deduplication.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { type AddedJob, addJob, checkBytes } from "./steps.ts";
import { transition } from "./transition.ts";

interface SentJob extends SentOptions {
  readonly id: string;
  readonly data: JobData;
  readonly delayMs: number;
}

export interface NewJob extends SentJob {
  readonly deduplication?: DeduplicationOptions | undefined;
  /** All other jobs of this job's flow, as a flat list in which each job comes after its parent. */
  readonly descendants?: readonly Descendant[] | undefined;
  /** For a job from the outbox, whose command does not belong to the trace of the caller. */
  readonly traceparent?: string | undefined;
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

export interface DataUpdate extends OfJob {
  readonly data: JobData;
  readonly token?: number | undefined;
}

export const producerCommands = {
  push: (state: State, request: PushTarget & NewJob, context: Context): Pushed =>
    pushAll(state, request.queue, request, [request], context)[0] as Pushed,

  pushBulk: (state: State, request: PushTarget & { readonly jobs: readonly BulkEntry[] }, context: Context) =>
    pushAll(state, request.queue, request, request.jobs, context),

  /**
   * Replaces the data of a job in any state. Returns false if there is no such job, or if `token` is given and is not
   * that of the job's current attempt.
   */
  updateData(state: State, request: DataUpdate, context: Context): boolean {
    const { queue: name, id, data, token } = request;
    checkBytes("data", data);
    const job = token === undefined ? state.findJob(request) : state.jobs.get(name, id);
    if (job?.data === undefined || (token !== undefined && token !== (job as OpenJob).taken?.token)) return false;
    transition(openQueue(state, name), "updated", { ...job, data: context.toPayload(data) }, context);
    return true;
  },

  /** Sets the progress of a job in any state. Returns false if there is no such job. */
  updateProgress(state: State, request: OfJob & { readonly progress: Uint8Array }, context: Context): boolean {
    const { queue: name, progress } = request;
    checkBytes("progress", progress, MAX_PROGRESS_BYTES);
    const job = state.findJob(request);
    if (job?.data === undefined) return false;
    context.useReserve();
    transition(openQueue(state, name), "progress", { ...job, progress }, context);
    return true;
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
  const queue = openQueue(state, name);
  return withinBounds(queue, bounds, () => jobs.flatMap((job) => pushEntry(queue, job, context)));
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

function toAddedJob(job: NewJob, options: StoredOptions, context: Context, deduplicationId?: string): AddedJob {
  const { id, data, delayMs } = job;
  checkBytes("data", data);
  return { id, data, delayMs, options, deduplicationId, traceparent: job.traceparent ?? context.traceparent };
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
  if (descendants.length > 0) new FlowAdder(descendants, added.traceparent, context).add(queue, added, -1);
  else addJob(queue, added, context);
  return { id, isDuplicate: false };
}

/**
 * Adds the jobs of a flow, each child before its parent. In an ordered group, the opposite order would deadlock: the
 * child would wait for its parent, and the parent for its child.
 */
export class FlowAdder {
  readonly #byParent = new Map<number, (readonly [Descendant, position: number])[]>();
  readonly #traceparent: string | undefined;
  readonly #context: Context;

  constructor(descendants: readonly Descendant[], traceparent: string | undefined, context: Context) {
    if (depthOf(descendants) > MAX_FLOW_DEPTH) throw new Rejection("TOO_LARGE", undefined, TOO_DEEP);
    this.#traceparent = traceparent;
    this.#context = context;
    for (const [position, child] of descendants.entries()) {
      if (child.parent >= position) throw invalid("Each job of a flow must come after its parent.");
      if (!this.#byParent.has(child.parent)) this.#byParent.set(child.parent, []);
      this.#byParent.get(child.parent)?.push([child, position]);
    }
  }

  /** Adds a job with its descendants. @param position its position among the descendants; -1 for the root */
  add(queue: QueueState, job: AddedJob, position: number, parent?: ParentLink): void {
    const context = this.#context;
    const children = this.#byParent.has(position)
      ? this.addChildren(queue, job.id, newChildren(context.fencingToken(), job.delayMs), position)
      : undefined;
    if (queue.job(job.id) !== undefined) {
      throw invalid(
        `The queue "${queue.name}" has another job with the id "${job.id}". Give each job of the flow an unused id.`,
      );
    }
    // Looks the options up again, because a descendant might have just stored equal options that this job should share.
    addJob(queue, { ...job, options: queue.optionsOf(job.options, context.loggedAt), parent, children }, context);
    queue.state.batch.checkOutput();
  }

  /** Adds the descendants of a job. Returns its new `children`, which the caller has to store. */
  addChildren({ state, name }: QueueState, parentId: string, before: Children, position: number): Children {
    const context = this.#context;
    let children = before;
    for (const [child, at] of this.#byParent.get(position) ?? []) {
      const of = openQueue(state, child.queue);
      const onFailure = child.isOptional ? "optional" : "fail";
      const parent: ParentLink = { queue: name, id: parentId, key: children.key, index: children.count, onFailure };
      const options = of.optionsOf(child, context.loggedAt);
      const added = toAddedJob({ ...child, traceparent: this.#traceparent }, options, context);
      withinBounds(of, child, () => this.add(of, added, at, parent));
      const link = { queue: of.name, id: child.id, name: child.name, onFailure } as const;
      children = state.children.add(name, children, link, of.job(child.id)?.children?.levels ?? 0);
    }
    return children;
  }
}
