/** A job in the model of queues. */

import type { NewJob } from "../../../../../src/features/queue/machine/producers.ts";
import type { FailureCause, JobState, OfJob } from "../../../../../src/features/queue/records.ts";

export interface ModelJob extends OfJob {
  /** Includes the job's current data. */
  options: Omit<NewJob, "descendants">;
  readonly parent: ModelJob | null;
  readonly isOptional: boolean;
  /** True if an attempt of its parent has added it. */
  readonly isLate: boolean;
  /** The result of `queuesAbove` when the job was added. */
  readonly above: readonly string[];
  /** Its `order` when it got its first children. */
  flowOrder?: number;
  readonly children: ModelJob[];
  /** The lines that its attempts have logged. */
  readonly log: string[];
  /** The state is `removed` if the job was removed, or has finished and is not kept. */
  state: JobState | "removed";
  /** Larger for jobs that were added or retried later. */
  order: number;
  /** Among the jobs of a group with equal priority, the job with the lowest position starts first. */
  position: number;
  dueMs: number;
  /** The number of times that a worker has taken the job after it was added or retried. */
  starts: number;
  /** The id of the worker that has taken its most recent attempt, and the fencing token of that attempt. */
  consumer: string;
  token: number;
  /** True from `cancel` until `retry`. */
  isCancelled: boolean;
  /** True if a newer job with its deduplication id has replaced it. */
  isOutdated: boolean;
  /** The most recent end of the job. `order` is larger for later ends. */
  end: { readonly order: number; readonly atMs: number; readonly cause?: FailureCause | undefined } | null;
  /** How the job has ended, as its parent sees it. Null while the parent still waits for it. */
  outcome: Outcome | null;
}

export interface Outcome {
  readonly state: "completed" | "failed";
  readonly result?: unknown;
  /** The size of the encoded result. */
  readonly bytes?: number | undefined;
}

export const OPEN_STATES: readonly JobState[] = ["waiting", "delayed", "waiting-children", "active"];

export const isOpen = ({ state }: ModelJob): boolean => OPEN_STATES.includes(state as JobState);
export const isInFlow = ({ parent, children }: ModelJob): boolean => parent !== null || children.length > 0;
export const groupOf = ({ options }: ModelJob): string => options.group ?? "";
export const isOrdered = ({ ordered, orderKey }: ModelJob["options"]): boolean =>
  ordered === true || orderKey !== undefined;
/** Returns true if two jobs have to run in the order in which they were added. */
export const isInSameSequence = (a: ModelJob, b: ModelJob): boolean =>
  isOrdered(a.options) &&
  isOrdered(b.options) &&
  a.queue === b.queue &&
  groupOf(a) === groupOf(b) &&
  a.options.orderKey === b.options.orderKey;
export const identityOf = ({ options }: ModelJob): string | undefined => options.deduplication?.id;

/** Returns the queues of a job's ancestors, as far as the cluster still has these jobs. */
export const queuesAbove = ({ parent }: ModelJob): string[] =>
  parent === null || parent.state === "removed" ? [] : [parent.queue, ...queuesAbove(parent)];

export const failedChildrenOf = ({ children }: ModelJob): ModelJob[] =>
  children.filter(({ outcome, isOptional }) => outcome?.state === "failed" && !isOptional);

/**
 * Yields the unfinished descendants of a job, each before its children, and the newest child first. The search stops at
 * a removed job, because the cluster no longer knows its children.
 */
export function* openDescendantsOf({ children }: ModelJob): Generator<ModelJob> {
  for (const child of children.toReversed()) {
    if (child.state === "removed") continue;
    if (isOpen(child)) yield child;
    yield* openDescendantsOf(child);
  }
}
