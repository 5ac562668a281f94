/** The commands of operators: they retry, delay and remove jobs, and pause and limit queues. */

import { Rejection } from "../../../machine/typed/definition.ts";
import {
  type ChildLink,
  type Children,
  type FinishedJob,
  isFinished,
  type JobData,
  type JobLimits,
  type OfJob,
  type OpenJob,
  type ParentLink,
  type QueueLimits,
  stateOf,
} from "../records.ts";
import { pendingSchedule } from "./attempts.ts";
import { dropOutcomes, outcomeOf, setOutcome } from "./children.ts";
import { groupRow, MAX_WRITES, updateGroup, updateStaleGroups } from "./groups.ts";
import { type Cursor, cursorOf } from "./job-list.ts";
import { recentStarts } from "./limits.ts";
import { endDeduplication } from "./producers.ts";
import { type JobSelection, jobsAfter } from "./queries.ts";
import { openQueue } from "./settle.ts";
import type { Context, State } from "./state.ts";
import {
  addJob,
  deleteJob,
  enqueue,
  findJob,
  findParent,
  type Parent,
  reportToParent,
  toParentReason,
} from "./steps.ts";

type OfQueue = Pick<OfJob, "queue">;

export interface DrainRequest extends JobSelection {
  /** Jobs with a larger serial were added after the drain began, and stay. Null in the first command of a drain. */
  readonly lastSerial: number | null;
}

export interface Drained {
  readonly removed: number;
  readonly lastSerial: number;
  /** The cursor for the next command; null at the end of the list. */
  readonly next: Cursor | null;
}

/** The maximum number of jobs that one `drain` command visits. The client sends further commands for the rest. */
const MAX_VISITS = 5_000;

export const manageCommands = {
  /**
   * Adds a failed job again. For a parent that has failed because of descendants, adds those descendants instead.
   * Returns false if the history has no failed job with this id.
   */
  retry(state: State, of: OfJob, context: Context): boolean {
    const job = state.history.find(of);
    if (job?.data === undefined || job.state !== "failed") return false;
    checkAncestors(state, of, job.parent);
    for (const leaf of causesOf(state, of)) addAgain(state, leaf, context);
    return true;
  },

  /** Sets the delay of a waiting or delayed job. Returns false if no such job has this id. */
  changeDelay(state: State, { queue: name, id, delayMs }: OfJob & { readonly delayMs: number }, context: Context) {
    const queue = openQueue(state, name, context);
    const job = queue.job(id);
    if (job === undefined || stateOf(job) === "active" || stateOf(job) === "waiting-children") return false;
    if (job.dueMs !== undefined || delayMs > 0) enqueue(queue, job, delayMs, context);
    return true;
  },

  /**
   * Deletes a job. Returns false if the job is unknown or active, or if its schedule still waits for it to be taken.
   */
  remove(state: State, of: OfJob, context: Context): boolean {
    const job = findJob(state, of);
    return job !== undefined && removeJob(state, of.queue, job, context) > 0 && job.data !== undefined;
  },

  /** Deletes the jobs in one state, up to the limits of one command. Returns a cursor from which to continue. */
  drain(state: State, request: DrainRequest, context: Context): Drained {
    const lastSerial = request.lastSerial ?? context.fencingToken();
    let [removed, visits] = [0, 0];
    for (const [job, isSelected] of jobsAfter(state, request)) {
      if (isSelected && job.serial <= lastSerial) removed += removeJob(state, request.queue, job, context);
      if (++visits === MAX_VISITS || state.writes >= MAX_WRITES) {
        return { removed, lastSerial, next: cursorOf(job) };
      }
    }
    return { removed, lastSerial, next: null };
  },

  /** Stops giving jobs to workers, or starts again. */
  setPaused(state: State, { queue, isPaused }: OfQueue & { readonly isPaused: boolean }, context: Context): void {
    context.useReserve();
    openQueue(state, queue, context).update({ isPaused });
  },

  /** Replaces the limits of a queue, and the default limits of its groups. */
  setLimits(state: State, request: OfQueue & { readonly limits: QueueLimits }, context: Context): void {
    context.useReserve();
    const queue = openQueue(state, request.queue, context);
    const limits = { ...toStoredLimits(request.limits), group: toStoredLimits(request.limits.group ?? {}) };
    const { row } = queue;
    const hasChanged = JSON.stringify(limits.group) !== JSON.stringify(row.limits.group);
    const starts = recentStarts(row.starts, limits, context.elapsedMs);
    queue.update({ limits, starts, staleAfter: hasChanged ? "" : row.staleAfter });
    updateStaleGroups(queue, context);
  },

  /** Replaces the limits with which one group overrides the defaults. */
  setGroupLimits(
    state: State,
    { queue: name, group, limits }: OfQueue & { readonly group: string; readonly limits: JobLimits },
    context: Context,
  ): void {
    const queue = openQueue(state, name, context);
    const hasOwn = limits.concurrency !== undefined || limits.rateLimit !== undefined;
    updateGroup(queue, { ...groupRow(queue, group), limits: hasOwn ? limits : null }, context);
  },
};

/** Drops the limits that are null or undefined. Returns undefined if no limit is left. */
function toStoredLimits({ concurrency, rateLimit }: JobLimits): JobLimits | undefined {
  const limits = { ...(typeof concurrency === "number" && { concurrency }), ...(rateLimit && { rateLimit }) };
  return Object.keys(limits).length > 0 ? limits : undefined;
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

/** Returns a child, unless the history has dropped it or another job has taken its id. */
function findChild(state: State, children: Children, link: OfJob): OpenJob | FinishedJob | undefined {
  const job = findJob(state, link);
  return job?.parent?.key === children.key && job.data !== undefined ? job : undefined;
}

/**
 * Checks that the ancestors that have failed together with a job still exist. Otherwise a retry could not resume the
 * flow.
 *
 * @throws Rejection `JOB_NOT_FOUND`
 */
function checkAncestors(state: State, { id }: OfJob, parentLink: ParentLink | undefined): void {
  for (let link = parentLink; link !== undefined && !link.isOptional; ) {
    const parent = findParent(state, link);
    if (parent === undefined) throw notResumable(id, "ancestor", link);
    link = parent.parent;
  }
}

function notResumable(id: string, relation: string, gone: OfJob): Rejection {
  const why = `its ${relation} "${gone.id}" in the queue "${gone.queue}" was removed or is no longer kept (see \`removeOnFail\`)`;
  const remedy = "Remove what is left of the flow, and add it again.";
  return new Rejection("JOB_NOT_FOUND", undefined, `Job "${id}" can't be retried, because ${why}. ${remedy}`);
}

/** Returns the jobs whose own attempts have failed, and so made this job fail: the job itself, or descendants of it. */
function causesOf(state: State, of: OfJob): OfJob[] {
  const children = state.history.find(of)?.children;
  if (children === undefined || children.failed === 0) return [of];
  return [...failedChildren(state, of.queue, children)].flatMap(({ link }) => {
    if (findChild(state, children, link) !== undefined) return causesOf(state, link);
    throw notResumable(of.id, "child", link);
  });
}

/** Adds a failed job again. If its parent has no other failed child, adds the parent again too. */
function addAgain(state: State, of: OfJob, context: Context): void {
  const { id, data, options, traceparent, parent: link, children } = state.history.find(of) as FinishedJob;
  const queue = openQueue(state, of.queue, context);
  const added = { id, data: data as JobData, delayMs: 0, traceparent, parent: link, children };
  addJob(queue, { ...added, options: queue.optionsOf(options, context.loggedAt) }, context);
  if (link === undefined || link.isOptional) return;
  const parent = findParent(state, link) as Parent & FinishedJob;
  const ofParent = setOutcome(state.childOutcomes, link.queue, parent.children, link.index, undefined);
  const [other] = failedChildren(state, link.queue, ofParent, link.index);
  const reason = other && toParentReason(other.link, other.outcome.reason);
  state.history.replace(link.queue, { ...parent, children: ofParent, reason });
  if (other === undefined) addAgain(state, link, context);
}

/** Deletes a job, and its descendants that neither run nor have finished. Returns the number of these jobs. */
function removeJob(state: State, name: string, job: OpenJob | FinishedJob, context: Context): number {
  context.skipQuota(); // Removing must work when the quota is used up. Only the history grows, and trims itself.
  if (isFinished(job)) state.history.delete(name, job, context);
  else {
    const queue = openQueue(state, name, context);
    if (job.taken !== undefined || pendingSchedule(queue, job, context) !== null) return 0;
    const key = job.deduplicationId;
    // Ends the deduplication, because a job that will never run must not keep similar jobs from being added.
    if (key !== undefined && state.deduplications.get(name, key)?.job === job.id) endDeduplication(queue, key, context);
    deleteJob(queue, job, context);
    if (job.children !== undefined) dropOutcomes(state.childOutcomes, name, job.children);
    reportToParent(queue, job, { state: "failed", reason: "it was removed" }, context);
  }
  return 1 + removeDescendants(state, job, context);
}

function removeDescendants(state: State, { children }: OpenJob | FinishedJob, context: Context): number {
  let removed = 0;
  for (const link of children?.jobs ?? []) {
    const child = findChild(state, children as Children, link);
    if (child === undefined) continue;
    removed += isFinished(child)
      ? removeDescendants(state, child, context)
      : removeJob(state, link.queue, child, context);
  }
  return removed;
}
