/** The jobs that clients send, and the functions that add a job or a tree of jobs. `producers.ts` has the command. */

import type { Delay } from "../../../base/api/delay.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import { full, invalid } from "../../shared/checks.ts";
import { MAX_FLOW_DEPTH, TOO_DEEP } from "../bounds.ts";
import type { Dated } from "../protocol.ts";
import { type Children, depthOf, dueAtOf, type JobData, type ParentLink, type SentOptions } from "../records.ts";
import { newChildren } from "./children.ts";
import { placeInFlow } from "./flows.ts";
import { type AddedJob, addJob, checkDataSize } from "./lifecycle.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState } from "./state.ts";

export interface SentJob extends SentOptions, Delay {
  readonly data: JobData;
  /** For a job from the outbox, whose command does not belong to the trace of the caller. */
  readonly traceparent?: string | undefined;
}

/** A job whose times can follow the clock of its sender. */
export interface DatedJob extends SentJob, Dated {
  /** It is also the default of `at`, from which the delay is shown to count. */
  readonly createdAt?: number | undefined;
  readonly isFirst?: boolean | undefined;
}

export interface Descendant extends SentJob, Bounds {
  readonly queue: string;
  readonly id: string;
  /** The position of its parent among the descendants; -1 for the root. */
  readonly parent: number;
  readonly isOptional: boolean;
  /** Set by `addChild`, see `ParentLink`. */
  readonly step?: number;
}

/** The limits of a queue: the number of its unfinished jobs, and the total size of their data. */
export interface Bounds {
  readonly maxJobs: number;
  readonly maxBytes: number;
}

/** Runs a function that adds jobs. @throws Rejection `BUSY` if the queue has grown, and now exceeds its bounds */
export function withinBounds<T>(queue: QueueState, { maxJobs, maxBytes }: Bounds, add: () => T): T {
  const items = queue.size;
  const bytes = queue.dataBytes;
  const result = add();
  if (queue.size > Math.max(items, maxJobs) || queue.dataBytes > Math.max(bytes, maxBytes)) {
    const remedy = "Add workers, or raise `maxJobs` and `maxBytes`.";
    throw full(`jobs in the queue "${queue.name}"`, { items, bytes }, remedy);
  }
  return result;
}

/** Returns the next number of a queue as an id. Uses it up even if an id is given, so that the numbers count the jobs. */
export function takeNumber({ state, name }: QueueState, given: string | undefined): string {
  let last = (state.numbers.get(name, "")?.last ?? 0) + 1;
  // A program may have used numbers as ids. The stride grows, because it may have used millions in a row.
  const isUsed = (): boolean => state.findJob({ queue: name, id: `${last}` })?.data !== undefined;
  for (let stride = 1; given === undefined && isUsed(); stride++) last += stride;
  state.numbers.put(name, { id: "", last });
  return given ?? `${last}`;
}

export const toOptions = (queue: QueueState, job: DatedJob, context: Context) =>
  queue.optionsOf(job, job.createdAt ?? context.loggedAt);

/** @throws Rejection `TOO_LARGE` */
export function toAddedJob(
  queue: QueueState,
  id: string,
  job: DatedJob,
  context: Context,
  options = toOptions(queue, job, context),
): AddedJob {
  const { data, createdAt = context.loggedAt, isFirst, isTimeOfDay, traceparent = context.traceparent } = job;
  checkDataSize("data", data);
  const delayMs = toSharedDelay(queue, job, context);
  const at = (job.at ?? createdAt) + (job.delayMs - delayMs);
  return { id, data, delayMs, isTimeOfDay, options, createdAt, at, isFirst, traceparent };
}

/**
 * Returns the delay of a job. Jobs that their senders want to be due at the same time must start in the order in
 * which they were added, although their commands have travelled for different times. So they share the earlier end.
 */
function toSharedDelay({ lists }: QueueState, given: DatedJob, context: Context): number {
  const { delayMs, at, isTimeOfDay } = given;
  const { elapsedMs, loggedAt } = context;
  if (at === undefined || delayMs === 0) return delayMs;
  const key = { options: {}, dueMs: elapsedMs + delayMs, serial: Number.POSITIVE_INFINITY };
  const same = [lists.delayed.before(key), lists.delayed.after(key)].find(
    (job) => job && dueAtOf(job) === at + delayMs,
  );
  // After a sleep of the host, `dueMs` no longer matches a time of day.
  if (isTimeOfDay) return same?.timeOfDay === undefined ? delayMs : Math.max(1, same.timeOfDay - loggedAt);
  return same?.dueMs === undefined ? delayMs : Math.max(1, same.dueMs - elapsedMs);
}

type Inherited = Pick<SentJob, "traceparent" | "isBegunWork">;
type AddedParent = Pick<AddedJob, "id" | "parent"> & { readonly children: Children };

/**
 * Adds the jobs of a flow, each child before its parent. In an ordered group, the opposite order would deadlock: the
 * child would wait for its parent, and the parent for its child.
 */
export class FlowAdder {
  readonly #byParent = new Map<number, (readonly [Descendant, position: number])[]>();
  readonly #inherited: Inherited;
  readonly #context: Context;

  constructor(descendants: readonly Descendant[], inherited: Inherited, context: Context) {
    if (depthOf(descendants) > MAX_FLOW_DEPTH) throw new Rejection("TOO_LARGE", undefined, TOO_DEEP);
    this.#inherited = inherited;
    this.#context = context;
    for (const [position, child] of descendants.entries()) {
      if (child.parent >= position) throw invalid("Each job of a flow must come after its parent.");
      if (!this.#byParent.has(child.parent)) this.#byParent.set(child.parent, []);
      this.#byParent.get(child.parent)?.push([child, position]);
    }
  }

  /** Adds a job with its descendants. @param position its position among the descendants; -1 for the root */
  add(queue: QueueState, job: AddedJob, position: number, above: readonly string[] = []): void {
    const context = this.#context;
    const children = this.#byParent.has(position)
      ? this.addChildren(queue, { ...job, children: newChildren(context.fencingToken(), job.delayMs) }, position, above)
      : undefined;
    if (queue.job(job.id) !== undefined) {
      throw invalid(
        `The queue "${queue.name}" has another job with the id "${job.id}". Give each job of the flow an unused id.`,
      );
    }
    // Looks the options up again, because a descendant might have just stored equal options that this job should share.
    addJob(queue, { ...job, options: queue.optionsOf(job.options, job.options.epochMs), children }, context);
    queue.state.batch.checkOutput();
  }

  /** Adds the descendants of a job. Returns its `children`, for the caller to store. @param above see `queuesAbove` */
  addChildren({ state, name }: QueueState, job: AddedParent, position: number, above: readonly string[]): Children {
    const context = this.#context;
    let { children } = job;
    const flow = job.parent?.flow ?? children.key;
    const queues = [name, ...above];
    for (const [child, at] of this.#byParent.get(position) ?? []) {
      const of = openQueue(state, child.queue);
      const { step } = child;
      const onFailure: ParentLink["onFailure"] = step !== undefined ? "call" : child.isOptional ? "optional" : "fail";
      const place = placeInFlow(flow, queues, child);
      const parent = { queue: name, id: job.id, key: children.key, index: children.count, onFailure, ...place };
      if (step !== undefined) Object.assign(parent, { step });
      const added = toAddedJob(of, child.id, { ...child, ...this.#inherited }, context);
      withinBounds(of, child, () => this.add(of, { ...added, parent }, at, queues));
      const link = { queue: of.name, id: child.id, name: child.name, onFailure } as const;
      children = state.children.add(name, children, link, of.job(child.id)?.children?.levels ?? 0);
    }
    return children;
  }
}
