/**
 * Dependencies are children that were linked to their parent one by one, each with a rule for its failure, see
 * `OnFailure`. Unlike the children of a flow, they can join and leave a parent in any state, and the parent keeps their
 * outcomes when it completes. The parent waits for them only if it has asked for that.
 *
 * `reportToParent` in `steps.ts` applies the rules.
 */

import { invalid } from "../../shared/checks.ts";
import {
  type Children,
  type FinishedJob,
  isFinished,
  type OnFailure,
  type ParentLink,
  type StoredJob,
  stateOf,
} from "../records.ts";
import { outcomeOf, setOutcome, withMoreChildren } from "./children.ts";
import { findChild, findParent, findWaitingParent } from "./flows.ts";
import { ancestorsOf, type Growth, growFlow } from "./late-children.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { reportRemoval, reportToParent } from "./steps.ts";
import { amend } from "./transition.ts";

/** A job with its queue. */
export type Placed = readonly [queue: QueueState, job: StoredJob];

export interface NewDependency {
  readonly queue: string;
  readonly id: string;
  readonly name: string | undefined;
  readonly onFailure: OnFailure;
}

/** Adds an unfinished dependency to a parent. Returns the link that the caller has to store in the child. */
export function addDependency(
  [queue, parent]: Placed,
  child: NewDependency,
  context: Context,
  growth: Growth = { size: 1, depth: 1 },
): ParentLink {
  const before = growFlow(queue, parent, growth, context);
  storeChildren([queue, parent], withMoreChildren(before, [{ ...child, isOptional: true }]), context);
  const { onFailure } = child;
  return { queue: queue.name, id: parent.id, key: before.key, index: before.jobs.length, isOptional: true, onFailure };
}

/** Makes a job without a parent a dependency. If it has completed, the parent gets its result at once. */
export function adopt(parent: Placed, [queue, job]: Placed, onFailure: OnFailure, context: Context): void {
  const { state, name } = queue;
  const isJob = (of: string, { id }: StoredJob): boolean => of === name && id === job.id;
  if (isJob(parent[0].name, parent[1]) || [...ancestorsOf(state, parent[1])].some(([of, one]) => isJob(of, one))) {
    throw invalid(`Job "${job.id}" can't be its own descendant. Give the child another id.`);
  }
  const child = { queue: name, id: job.id, name: job.options.name, onFailure };
  const linked = { ...job, parent: addDependency(parent, child, context, measure(state, job)) };
  amend(queue, linked, context);
  if (!isFinished(job) || job.state !== "completed") return;
  reportToParent(queue, linked, { state: "completed", result: job.result, resultError: job.resultError }, context);
}

/**
 * Returns the size and the depth of a job with its descendants.
 *
 * @throws Rejection `INVALID_ARGUMENT` if one of them could wait for the new parent, which would wait for it in turn
 */
function measure(state: State, job: StoredJob): Growth {
  const { id, options, children } = job;
  if (options.ordered || (!isFinished(job) && job.isBehind)) {
    throw invalid(`Job "${id}" waits for earlier jobs, so it can't join a flow later. Give the child another id.`);
  }
  let [size, depth] = [1, 1];
  for (const link of children?.jobs ?? []) {
    const child = findChild(state, children as Children, link);
    const below = child === undefined ? { size: 1, depth: 0 } : measure(state, child);
    [size, depth] = [size + below.size, Math.max(depth, below.depth + 1)];
  }
  return { size, depth };
}

/** Makes a finished dependency count as unfinished again, because it is retried. */
export function reopenDependency(state: State, { parent: link }: FinishedJob, context: Context): void {
  const parent = link?.onFailure && findParent(state, link);
  if (link === undefined || parent === undefined) return;
  if (outcomeOf(state.childOutcomes, link.queue, parent.children, link.index)?.isDetached) return;
  const children = setOutcome(state.childOutcomes, link.queue, parent.children, link.index, undefined);
  storeChildren([openQueue(state, link.queue, context), parent], children, context);
}

/** Stores the children of a parent without changing its state, although more of them might be unfinished. */
function storeChildren([queue, parent]: Placed, children: Children, context: Context): void {
  const runsAhead = isFinished(parent) || stateOf(parent) === "waiting-children" ? children.runsAhead : true;
  amend(queue, { ...parent, children: { ...children, runsAhead } }, context);
}

/** Detaches the failed dependencies that the running command has deleted, so that no parent waits for them forever. */
export function releaseWaitingParents(state: State, context: Context): void {
  for (const [name, job] of state.history.awaited) {
    if (findWaitingParent(state, job) !== undefined) reportRemoval(openQueue(state, name, context), job, context);
  }
}
