/**
 * Dependencies are children that were linked to their parent one by one, each with a rule for its failure, see
 * `OnFailure`. Unlike the children of a flow, they can join and leave a parent in any state, and the parent keeps their
 * outcomes when it completes. The parent waits for them only if it has asked for that.
 *
 * `reportToParent` in `lifecycle.ts` applies the rules.
 */

import { invalid } from "../../../shared/checks.ts";
import {
  type ChildLink,
  type Children,
  type DependencyRule,
  type FinishedJob,
  flowOf,
  hasOwnChildren,
  isDependency,
  isFinished,
  type OfJob,
  type ParentLink,
  type StoredJob,
  stateOf,
} from "../../records.ts";
import { newChildren } from "../children.ts";
import { ancestorsOf, findParent, findWaitingParent, placeInFlow, queuesAbove } from "../flows.ts";
import { deepenFlow, reportRemoval, reportToParent } from "../lifecycle.ts";
import { openQueue } from "../settle.ts";
import type { Context, QueueState, State } from "../state.ts";
import { amend } from "../transition.ts";

/** The job that is to become the parent of a dependency. */
export interface NewParent extends OfJob {
  readonly onFailure: DependencyRule;
}

/**
 * Adds a dependency to a parent that exists. Returns the link that the caller has to store in the child.
 *
 * @param child has the number of `levels` below it
 * @throws Rejection `TOO_LARGE`
 */
export function linkDependency(
  state: State,
  { queue, id, onFailure }: NewParent,
  { levels, ...child }: Omit<ChildLink, "onFailure"> & Pick<Children, "levels">,
  context: Context,
): ParentLink {
  const parent = state.findJob({ queue, id }) as StoredJob;
  const before = parent.children ?? newChildren(parent.serial, 0);
  const children = state.children.add(queue, before, { ...child, onFailure }, levels);
  storeChildren(openQueue(state, queue), parent, children, context);
  deepenFlow(state, parent, children.levels, context);
  const place = placeInFlow(flowOf(parent), [queue, ...queuesAbove(state, parent)], child);
  return { queue, id, key: before.key, index: before.count, onFailure, ...place };
}

/**
 * Links a job that exists, and has no parent. If it has completed, the parent gets its result.
 *
 * @throws Rejection `INVALID_ARGUMENT` if the job or a descendant could wait for the parent, which waits for it in turn
 */
export function adopt(queue: QueueState, job: StoredJob, parent: NewParent, context: Context): void {
  const { state, name } = queue;
  const { id, options, children } = job;
  const lowest = state.findJob(parent) as StoredJob;
  if (lowest === job || [...ancestorsOf(state, lowest)].some(([, ancestor]) => ancestor === job)) {
    throw invalid(`Job "${id}" can't be its own descendant. Give the child another id.`);
  }
  if (options.ordered || (!isFinished(job) && job.isBehind) || (children !== undefined && hasOwnChildren(children))) {
    throw invalid(`Job "${id}" can wait for earlier jobs, so it can't join a flow later. Give the child another id.`);
  }
  const child = { queue: name, id, name: options.name, levels: children?.levels ?? 0 };
  const linked = { ...job, parent: linkDependency(state, parent, child, context) };
  amend(queue, linked, context);
  if (!isFinished(linked) || linked.state !== "completed") return;
  const { result, resultError } = linked;
  reportToParent(queue, linked, { state: "completed", result, resultError }, context);
}

/** The command that takes an unfinished dependency from its parent. */
export function detach(state: State, request: OfJob & { readonly parent: OfJob }, context: Context) {
  const job = state.findJob(request);
  if (job?.data === undefined) return "no-job";
  if (state.findJob(request.parent)?.data === undefined) return "no-parent";
  const isNamed = job.parent?.queue === request.parent.queue && job.parent.id === request.parent.id;
  if (!isNamed || findWaitingParent(state, job) === undefined) return "not-pending";
  const queue = openQueue(state, request.queue);
  amend(queue, { ...job, parent: undefined }, context);
  reportRemoval(queue, job, context);
  return "detached";
}

/** Makes a finished dependency count as unfinished again, because it is retried. */
export function reopenDependency(state: State, { parent: link }: FinishedJob, context: Context): void {
  if (link === undefined || !isDependency(link)) return;
  const parent = findParent(state, link);
  if (parent === undefined || state.children.outcomeOf(link.queue, link.key, link.index)?.isDetached) return;
  const children = state.children.setOutcome(link.queue, parent.children, link.index, undefined);
  storeChildren(openQueue(state, link.queue), parent, children, context);
}

/** Stores the children of a parent without changing its state, although more of them might be unfinished. */
function storeChildren(queue: QueueState, parent: StoredJob, children: Children, context: Context): void {
  const runsAhead = isFinished(parent) || stateOf(parent) === "waiting-children" ? children.runsAhead : true;
  amend(queue, { ...parent, children: { ...children, runsAhead } }, context);
}

/** Detaches the failed dependencies that the running command has deleted, so that no parent waits for them forever. */
export function releaseWaitingParents(state: State, context: Context): void {
  for (const [name, job] of state.history.awaited) {
    if (findWaitingParent(state, job) !== undefined) reportRemoval(openQueue(state, name), job, context);
  }
}
