/** Follows the links between the parents and children of a flow, and decides which flows may store results. */

import {
  type Children,
  type FinishedJob,
  groupOf,
  hasSteps,
  isDependency,
  isFinished,
  type JobData,
  type OfJob,
  type OpenJob,
  type ParentLink,
  type Stored,
  type StoredJob,
} from "../records.ts";
import { positionOf } from "./job-list.ts";
import type { Context, QueueState, State } from "./state.ts";

/** Results up to this size do not make a flow count as begun. */
const SMALL_RESULT_BYTES = 64;
const MAX_VISITS = 1_000;

/** A job that still needs the outcomes of its children: it is unfinished, or it has failed and can be retried. */
export type Parent = (OpenJob | (FinishedJob & { readonly data: Stored<JobData> })) & { readonly children: Children };

/** Returns the parent of a job. Returns undefined if the parent no longer exists, or no longer stores outcomes. */
export function findParent(state: State, link: ParentLink): Parent | undefined {
  const job = state.findJob(link);
  const isCompleted = job !== undefined && isFinished(job) && job.state === "completed";
  return job?.children?.key === link.key && (!isCompleted || isDependency(link)) ? (job as Parent) : undefined;
}

/** Returns the parent of a dependency, if that parent has no outcome of it yet. */
export function findWaitingParent(state: State, { parent: link }: StoredJob): Parent | undefined {
  if (link === undefined || !isDependency(link)) return undefined;
  const parent = findParent(state, link);
  return parent && !state.children.outcomeOf(link.queue, link.key, link.index) ? parent : undefined;
}

/**
 * Returns true if a job keeps its position when it waits again, so that work which has begun finishes before later work.
 * A job with steps and a job of a flow do, and a dependency does not.
 */
export const keepsPosition = (job: StoredJob): boolean =>
  hasSteps(job) || (job.parent === undefined ? job.children?.dependencies === 0 : !isDependency(job.parent));

/**
 * Returns a child, unless the history has dropped it, or another job has taken its id. A dependency that has joined its
 * parent twice is found only at the later index.
 */
export function findChild(state: State, link: OfJob, key: number, index: number): StoredJob | undefined {
  const job = state.findJob(link);
  return job?.parent?.key === key && job.parent.index === index && job.data !== undefined ? job : undefined;
}

/** Yields the parent of a job, the parent of that, and so on. Completed parents count too, unlike in `findParent`. */
export function* ancestorsOf(state: State, job: StoredJob) {
  for (let link = job.parent; link !== undefined; ) {
    const parent = state.findJob(link);
    if (parent?.children?.key !== link.key) return;
    yield [link.queue, parent as Parent] as const;
    link = parent.parent;
  }
}

/**
 * Returns true while the stored results of children exceed the capacity of a history. Flows that have begun then go
 * first.
 */
export const hasManyResults = (state: State, context: Context): boolean =>
  state.childResultBytes > context.historyBytes ||
  (state.childPayloadBytes > 0 && state.childPayloadBytes > context.historyPayloadBytes);

/**
 * Returns true if the result of a child has to leave capacity for other flows, because it would be the first result of
 * its flow. Otherwise a fast queue could fill a quota with the results of flows that a slow queue can't finish. A child
 * that has gone first never yields, because the other flows wait behind it.
 */
export const yieldsToOtherFlows = (state: State, job: OpenJob, context: Context): boolean =>
  job.parent !== undefined && positionOf(job) > 0 && hasManyResults(state, context) && !storesResults(state, job);

/** Identifies the flow of a job by `Children.key` of its root. */
export const flowKeyOf = (state: State, job: StoredJob): number | undefined =>
  ([...ancestorsOf(state, job)].at(-1)?.[1] ?? job).children?.key;

/** Returns the oldest of the jobs in flows that their groups can start now. */
export function nextOfOldestFlow({ flows, lists }: QueueState): OpenJob | undefined {
  const position = flows.minKey();
  return position === undefined ? undefined : lists.waiting.firstOf(flows.get(position) as string);
}

/**
 * Returns a waiting job whose flow stores results. An active job must not wait for that flow, because it keeps a slot
 * that the flow needs. Looks at the jobs from the active job's group on, and at the oldest flow.
 *
 * @param begun has the flows to ignore, by `flowKeyOf`
 */
export function findHeldUp(queue: QueueState, active: OpenJob, begun?: ReadonlyMap<unknown, unknown>) {
  const { state, lists } = queue;
  const isHeldUp = (job?: OpenJob) => job && storesResults(state, job) && !begun?.has(flowKeyOf(state, job));
  let job = lists.waiting.firstOf(groupOf(active)) ?? lists.waiting.first;
  for (let visits = 0; job && !isHeldUp(job) && visits < MAX_VISITS; visits++) job = lists.waiting.after(job);
  return [job, nextOfOldestFlow(queue)].find(isHeldUp);
}

/**
 * Returns true if a queue is too full for new work. The children that a running job adds to its own queue then start
 * first. Otherwise the children of all parents would use up the capacity that is needed to finish any of them.
 */
export const startsChildrenFirst = ({ name }: QueueState, context: Context): boolean =>
  context.findShortage("new", name, { bytes: 1, payloadBytes: 0 }) !== null;

/** Returns true if a job or one of its ancestors stores results that are not small. */
function storesResults(state: State, job: StoredJob | undefined): boolean {
  if (job === undefined) return false;
  const { children, parent } = job;
  if (children !== undefined && children.resultBytes > SMALL_RESULT_BYTES * (children.count - children.pending))
    return true;
  // The results of `job.child` are in the journal.
  if (children !== undefined && hasSteps(job) && children.completed > 0) return true;
  return parent !== undefined && storesResults(state, findParent(state, parent));
}
