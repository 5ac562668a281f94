/** The commands that add failed jobs again. */

import { Rejection } from "../../../machine/typed/definition.ts";
import {
  type ChildLink,
  type Children,
  createdAtOf,
  EARLIER,
  type FinishedJob,
  groupOf,
  type JobData,
  type OfJob,
  type Stored,
  type StoredJob,
} from "../records.ts";
import { outcomeOf, setOutcome } from "./children.ts";
import { reopenDependency } from "./dependencies.ts";
import { findChild, findParent, type Parent } from "./flows.ts";
import { hasIdentity, positionOf } from "./job-list.ts";
import { openQueue } from "./settle.ts";
import type { Context, State } from "./state.ts";
import { addJob, toParentReason } from "./steps.ts";

/** The positions in the list of failed jobs that a call of `retryAll` still has to visit. */
interface Range {
  readonly after: number;
  readonly last: number;
}

export interface RetryAllRequest extends Pick<OfJob, "queue"> {
  readonly group?: string | undefined;
  readonly name?: string | undefined;
  /** Null in the first command, which selects all jobs that have failed so far. */
  readonly range: Range | null;
}

export interface Retried {
  readonly retried: number;
  /** The range for the next command; null at the end. */
  readonly next: Range | null;
}

export const retryCommands = {
  /**
   * Adds a failed job again. For a parent that has failed because of descendants, adds those descendants instead.
   * Returns false if the history has no failed job with this id, or if a newer job has taken its place.
   */
  retry(state: State, of: OfJob, context: Context): boolean {
    const job = state.history.find(of);
    if (job?.data === undefined || job.state !== "failed") return false;
    const causes = planRetry(state, of);
    if (causes instanceof Rejection) throw causes;
    for (const cause of causes) addAgain(state, cause, context);
    return causes.length > 0;
  },

  /**
   * Retries jobs in the order in which they have failed, up to the limits of one command. Skips the jobs that were
   * cancelled or can't be retried. Of each identity, retries only the newest job.
   */
  retryAll(state: State, { queue, group, name, range }: RetryAllRequest, context: Context): Retried {
    let { after, last } = range ?? { after: 0, last: context.fencingToken() };
    let retried = 0;
    for (let visits = 0; visits < state.batchSize && !state.isBatchFull; visits++) {
      const job = state.history.listOf(queue, "failed")?.before({ options: {}, serial: after });
      if (job === undefined || positionOf(job) > last) return { retried, next: null };
      after = positionOf(job);
      if ((group ?? groupOf(job)) !== groupOf(job) || (name ?? job.options.name) !== job.options.name) continue;
      if (wouldPileUp(state, queue, job)) continue;
      const causes = planRetry(state, { queue, id: job.id });
      visits += job.children?.jobs.length ?? 0;
      if (causes instanceof Rejection || causes.some((cause) => isCancelled(state, state.findJob(cause)))) continue;
      for (const cause of causes) retried += addAgain(state, cause, context);
    }
    return { retried, next: { after, last } };
  },
};

/** Returns true if the identity of a failed job has a newer failed job, or an unfinished job. */
function wouldPileUp({ queues, history }: State, queue: string, job: FinishedJob): boolean {
  if (!hasIdentity(job) || job.options.mayOverlap === true) return false;
  const open = queues.get(queue)?.identified.ofIdentity(job, "newest");
  return open !== undefined || history.newestFailed(queue, job)?.serial !== job.serial;
}

/** Returns true if a failed job or one of its ancestors was cancelled. */
function isCancelled(state: State, job: StoredJob | undefined): boolean {
  return job?.cause === "cancelled" || (job?.parent !== undefined && isCancelled(state, findParent(state, job.parent)));
}

/**
 * Returns the jobs whose own attempts have failed, and so made this job fail: the job itself, or descendants of it.
 * Returns no job if a retry would add a job that is outdated, and an error if the flow can't resume.
 */
function planRetry(state: State, of: OfJob): readonly OfJob[] | Rejection {
  let root = { queue: of.queue, job: state.history.find(of) as FinishedJob | Parent };
  for (let link = root.job.parent; link !== undefined && !link.isOptional; link = root.job.parent) {
    const job = findParent(state, link);
    if (job === undefined) return notResumable(of.id, "ancestor", link);
    root = { queue: link.queue, job };
  }
  if (isOutdated(state, root.queue, root.job)) return [];
  const causes: OfJob[] = [];
  for (const pending = [of]; pending.length > 0; ) {
    const next = pending.pop() as OfJob;
    const { children } = state.history.find(next) as FinishedJob;
    const failed = children === undefined ? [] : [...failedChildren(state, next.queue, children)];
    if (failed.length === 0) causes.push(next);
    for (const { link } of failed.reverse()) {
      if (findChild(state, children as Children, link) === undefined) return notResumable(of.id, "child", link);
      pending.push(link);
    }
  }
  return causes;
}

/** Returns true if a newer job with the same id or deduplication id has replaced a job, or will do the same work. */
function isOutdated({ queues }: State, queue: string, job: FinishedJob | Parent): boolean {
  if (job.id.startsWith(EARLIER)) return true;
  if (job.deduplicationId === undefined) return false;
  const hasSimilar = queues.get(queue)?.identified.ofIdentity(job, "newest") !== undefined;
  return job.hasSuccessor === true || (hasSimilar && job.options.mayOverlap !== true);
}

/**
 * Yields the failed children that are not optional, each with its outcome.
 *
 * @param first the index at which the search starts. It wraps around at the end
 */
function* failedChildren(state: State, queue: string, children: Children, first = 0) {
  const { jobs, failed } = children;
  for (let i = 0; i < jobs.length && failed > 0; i++) {
    const index = (first + i) % jobs.length;
    const link = jobs[index] as ChildLink;
    const outcome = outcomeOf(state.childOutcomes, queue, children, index);
    if (outcome?.state === "failed" && !link.isOptional) yield { link, outcome };
  }
}

function notResumable(id: string, relation: string, gone: OfJob): Rejection {
  const why = `its ${relation} "${gone.id}" in the queue "${gone.queue}" was removed or replaced, or is no longer kept (see \`removeOnFail\`)`;
  const remedy = "Remove what is left of the flow, and add it again.";
  return new Rejection("JOB_NOT_FOUND", undefined, `Job "${id}" can't be retried, because ${why}. ${remedy}`);
}

/**
 * Adds a failed job again. If its parent has no other failed child, adds the parent again too. Returns the number of
 * added jobs.
 */
function addAgain(state: State, of: OfJob, context: Context): number {
  const failed = state.history.find(of) as FinishedJob;
  const { id, data, deduplicationId, traceparent, parent: link, children } = failed;
  const queue = openQueue(state, of.queue);
  const options = queue.optionsOf(failed.options, createdAtOf(failed));
  const added = {
    id,
    data: data as Stored<JobData>,
    options,
    delayMs: 0,
    deduplicationId,
    traceparent,
    parent: link,
    children: children?.abortedBy ? { ...children, abortedBy: undefined } : children,
  };
  addJob(queue, added, context, failed);
  reopenDependency(state, failed, context);
  if (link === undefined || link.isOptional) return 1;
  const parent = findParent(state, link) as Parent & FinishedJob;
  const ofParent = setOutcome(state.childOutcomes, link.queue, parent.children, link.index, undefined);
  const [other] = failedChildren(state, link.queue, ofParent, link.index);
  const reason = other === undefined ? parent.reason : toParentReason(other.link, other.outcome.reason);
  state.history.replace(link.queue, { ...parent, children: ofParent, reason });
  return 1 + (other === undefined ? addAgain(state, link, context) : 0);
}
