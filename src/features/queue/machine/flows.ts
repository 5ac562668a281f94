/** Follows the links between the parents and children of a flow, and decides which flows get room for results. */

import {
  type Children,
  type FinishedJob,
  isFinished,
  type JobData,
  type OfJob,
  type OpenJob,
  type ParentLink,
  type Stored,
  type StoredJob,
} from "../records.ts";
import { outcomeOf } from "./children.ts";
import type { Context, State } from "./state.ts";

/** Up to this size, the result and the progress of a job take less memory than the end of its attempt frees. */
export const SMALL_RESULT_BYTES = 64;

/** A job that still needs the outcomes of its children: it is unfinished, or it has failed and can be retried. */
export type Parent = (OpenJob | (FinishedJob & { readonly data: Stored<JobData> })) & { readonly children: Children };

/** Returns the parent of a job. Returns undefined if the parent no longer exists, or no longer stores outcomes. */
export function findParent(state: State, link: ParentLink): Parent | undefined {
  const job = state.findJob(link);
  const isCompleted = job !== undefined && isFinished(job) && job.state === "completed";
  return job?.children?.key === link.key && (!isCompleted || link.onFailure) ? (job as Parent) : undefined;
}

/** Returns the parent of a dependency, if that parent has no outcome of it yet. */
export function findWaitingParent(state: State, { parent: link }: StoredJob): Parent | undefined {
  if (link?.onFailure === undefined) return undefined;
  const parent = findParent(state, link);
  return parent && !outcomeOf(state.childOutcomes, link.queue, parent.children, link.index) ? parent : undefined;
}

export const hasDependencies = ({ jobs }: Children): boolean => jobs.some(({ onFailure }) => onFailure !== undefined);

/** Returns true if a job keeps its position when it waits again: a job of a flow does, and a dependency does not. */
export const keepsPosition = ({ parent, children }: StoredJob): boolean =>
  parent === undefined ? children !== undefined && !hasDependencies(children) : parent.onFailure === undefined;

/**
 * Returns a child, unless the history has dropped it, or another job has taken its id.
 *
 * @param link one of `children.jobs`. A dependency that has joined its parent twice is found only by the later link
 */
export function findChild(state: State, children: Children, link: OfJob): StoredJob | undefined {
  const job = state.findJob(link);
  const isChild = job?.parent?.key === children.key && children.jobs[job.parent.index] === link;
  return isChild && job.data !== undefined ? job : undefined;
}

/** Yields the unfinished descendants of a job, each before its own children. The caller may change the jobs in between. */
export function* openDescendants(state: State, { children }: StoredJob): Generator<readonly [queue: string, OpenJob]> {
  for (const link of children?.jobs ?? []) {
    const child = findChild(state, children as Children, link);
    if (child === undefined) continue;
    if (!isFinished(child)) yield [link.queue, child];
    yield* openDescendants(state, child);
  }
}

/**
 * Returns true while the stored results of children exceed the room of a history. Flows that have begun then go first.
 */
export const hasManyResults = (state: State, context: Context): boolean =>
  state.childResultBytes > context.historyBytes ||
  (state.childPayloadBytes > 0 && state.childPayloadBytes > context.historyPayloadBytes);

/**
 * Returns true if the result of a child has to leave room for other flows, because it would be the first result of its
 * flow. Otherwise a fast queue could fill a quota with the results of flows that a slow queue can't finish.
 */
export const yieldsToOtherFlows = (state: State, job: OpenJob, context: Context): boolean =>
  job.parent !== undefined && hasManyResults(state, context) && !storesResults(state, job);

/** Returns true if a job or one of its ancestors stores results that are not small. */
function storesResults(state: State, job: StoredJob | undefined): boolean {
  if (job === undefined) return false;
  const { children, parent } = job;
  if (children !== undefined && children.resultBytes > SMALL_RESULT_BYTES * (children.jobs.length - children.pending))
    return true;
  return parent !== undefined && storesResults(state, findParent(state, parent));
}
