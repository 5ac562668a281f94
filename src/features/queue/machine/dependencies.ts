/**
 * Dependencies are children that were linked to their parent one by one, each with a rule for its failure, see
 * `OnFailure`. Unlike the children of a flow, they can join and leave a parent in any state, and the parent keeps their
 * outcomes when it completes. The parent waits for them only if it has asked for that.
 *
 * `reportToParent` in `steps.ts` applies the rules.
 */

import { invalid } from "../../shared/checks.ts";
import {
  type ChildLink,
  type Children,
  type FinishedJob,
  isFinished,
  type OnFailure,
  type ParentLink,
  type StoredJob,
  stateOf,
} from "../records.ts";
import { newChildren, outcomeOf, setOutcome, withMoreChildren } from "./children.ts";
import { findChild, findParent, findWaitingParent } from "./flows.ts";
import { ancestorsOf, checkFlow, type Growth, growFlow } from "./late-children.ts";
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

/** The dependencies that one parent gets from a command. */
interface Batch {
  readonly queue: QueueState;
  readonly id: string;
  readonly links: ChildLink[];
  size: number;
  depth: number;
}

/**
 * Adds dependencies to parents. It writes each parent once, in `flush`, because each write copies the parent's list of
 * children, and the command keeps all copies until it ends. No linked job may end before `flush`.
 */
export class Linker {
  readonly #context: Context;
  /** By `Children.key`. */
  readonly #batches = new Map<number, Batch>();
  readonly #completed: (readonly [QueueState, FinishedJob])[] = [];

  constructor(context: Context) {
    this.#context = context;
  }

  /** Returns the link that the caller has to store in the child. */
  link([queue, parent]: Placed, child: NewDependency, growth: Growth = { size: 1, depth: 1 }): ParentLink {
    const before = parent.children ?? newChildren(this.#context.fencingToken(), [], 0);
    if (parent.children === undefined) amend(queue, { ...parent, children: before }, this.#context);
    const batch = this.#batches.get(before.key) ?? { queue, id: parent.id, links: [], size: 0, depth: 0 };
    this.#batches.set(before.key, batch);
    const index = before.jobs.length + batch.links.push({ ...child, isOptional: true }) - 1;
    batch.size += growth.size;
    batch.depth = Math.max(batch.depth, growth.depth);
    return { queue: queue.name, id: parent.id, key: before.key, index, isOptional: true, onFailure: child.onFailure };
  }

  /** Links a job that exists, and has no parent. If it has completed, the parent gets its result. */
  adopt(parent: Placed, [queue, job]: Placed, onFailure: OnFailure): void {
    const { state, name } = queue;
    const line = [[parent[0].name, parent[1]] as const, ...ancestorsOf(state, parent[1])];
    if (line.some(([of, { id }]) => of === name && id === job.id)) {
      throw invalid(`Job "${job.id}" can't be its own descendant. Give the child another id.`);
    }
    const growth = measure(state, job);
    checkFlow(line.length + growth.depth, growth.size);
    const child = { queue: name, id: job.id, name: job.options.name, onFailure };
    const linked = { ...job, parent: this.link(parent, child, growth) };
    amend(queue, linked, this.#context);
    if (isFinished(linked) && linked.state === "completed") this.#completed.push([queue, linked]);
  }

  /** @throws Rejection `TOO_LARGE` */
  flush(): void {
    for (const { queue, id, links, size, depth } of this.#batches.values()) {
      const parent = queue.state.findJob({ queue: queue.name, id }) as StoredJob;
      const children = withMoreChildren(growFlow(queue, parent, { size, depth }, this.#context), links);
      storeChildren([queue, parent], children, this.#context);
    }
    this.#batches.clear();
    for (const [queue, job] of this.#completed.splice(0)) {
      const { result, resultError } = job;
      reportToParent(queue, job, { state: "completed", result, resultError }, this.#context);
    }
  }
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
  storeChildren([openQueue(state, link.queue), parent], children, context);
}

/** Stores the children of a parent without changing its state, although more of them might be unfinished. */
function storeChildren([queue, parent]: Placed, children: Children, context: Context): void {
  const runsAhead = isFinished(parent) || stateOf(parent) === "waiting-children" ? children.runsAhead : true;
  amend(queue, { ...parent, children: { ...children, runsAhead } }, context);
}

/** Detaches the failed dependencies that the running command has deleted, so that no parent waits for them forever. */
export function releaseWaitingParents(state: State, context: Context): void {
  for (const [name, job] of state.history.awaited) {
    if (findWaitingParent(state, job) !== undefined) reportRemoval(openQueue(state, name), job, context);
  }
}
