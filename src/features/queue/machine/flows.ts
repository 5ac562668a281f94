/** Follows the links between the parents and children of a flow. */

import {
  type Children,
  type FinishedJob,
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
import type { State } from "./state.ts";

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
  for (let link = job.parent; link !== undefined;) {
    const parent = state.findJob(link);
    if (parent?.children?.key !== link.key) return;
    yield [link.queue, parent as Parent] as const;
    link = parent.parent;
  }
}

export const queuesAbove = (state: State, job: StoredJob | undefined): string[] =>
  job?.parent === undefined ? [] : Array.from(ancestorsOf(state, job), ([queue]) => queue);

/** Returns the fields of a link that give a child its place in a flow. @param above the queues of its ancestors */
export function placeInFlow(flow: number, above: readonly string[], child: Pick<OfJob, "queue">) {
  return { flow, depth: above.length, hasAncestorInQueue: above.includes(child.queue) };
}
