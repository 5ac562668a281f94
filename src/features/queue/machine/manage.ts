/** The commands of operators: they delay, cancel and remove jobs, and pause and limit queues. */

import { invalid } from "../../shared/checks.ts";
import {
  createdAtOf,
  type Dated,
  isFinished,
  type JobLimits,
  type OfJob,
  type OpenJob,
  type PendingSchedule,
  type QueueLimits,
  type StoredJob,
  stateOf,
  stateOfAny,
} from "../records.ts";
import { CANCEL_TOPIC } from "../transitions.ts";
import { pendingSchedule } from "./attempts.ts";
import { dropOutcomes } from "./children.ts";
import { endDeduplication } from "./deduplication.ts";
import { findWaitingParent, hasDependencies, openDescendants } from "./flows.ts";
import { groupRow, updateGroup, updateStaleGroups } from "./groups.ts";
import { recentStarts } from "./limits.ts";
import { notify, openQueue } from "./settle.ts";
import type { Context, Pause, QueueState, State } from "./state.ts";
import { enqueued, finishCancelled, newPosition, reportRemoval, toDueMs } from "./steps.ts";
import { transition } from "./transition.ts";

type OfQueue = Pick<OfJob, "queue">;

export interface OfGroup extends OfQueue {
  /** Default: the whole queue. "" selects the jobs without a group. */
  readonly group?: string | undefined;
}

export interface DelayChange extends OfJob, Dated {
  readonly delayMs: number;
  /** If true, the command does not apply to a waiting job. */
  readonly onlyDelayed?: boolean | undefined;
}

export interface PriorityChange extends OfJob {
  readonly priority: number;
  /** If true, a waiting job goes before the other jobs of its group with that priority, instead of after them. */
  readonly isFirst?: boolean | undefined;
}

export const manageCommands = {
  /** Sets the delay of a waiting or delayed job. Returns false if no such job has this id. */
  changeDelay(state: State, { queue: name, id, delayMs, onlyDelayed, at }: DelayChange, context: Context) {
    const queue = openQueue(state, name);
    const job = queue.job(id);
    if (job === undefined || stateOf(job) === "active" || stateOf(job) === "waiting-children") return false;
    if (onlyDelayed && job.dueMs === undefined) return false;
    if (job.dueMs !== undefined || delayMs > 0)
      transition(queue, "rescheduled", enqueued(job, delayMs, context, at), context);
    return true;
  },

  /** Sets the priority of a job in any state. Returns false if no job has this id. */
  changePriority(state: State, request: PriorityChange, context: Context): boolean {
    const job = state.findJob(request);
    if (job?.data === undefined) return false;
    if (job.options.ordered)
      throw invalid("An `ordered` job has no priority. Remove it, and add it without `ordered`.");
    const queue = openQueue(state, request.queue);
    const options = queue.optionsOf({ ...job.options, priority: request.priority || undefined }, createdAtOf(job));
    const isWaiting = !isFinished(job) && stateOf(job) === "waiting";
    const position = isWaiting ? newPosition(request.isFirst, context) : job.position;
    transition(queue, "updated", { ...job, options, position }, context);
    return true;
  },

  /**
   * Cancels a job and its descendants. Returns false if none of them is unfinished.
   *
   * If the job's schedule still waits for its next time, changes nothing, and returns that schedule. The client has to
   * send `continueSchedule` first, because the schedule would otherwise stop.
   */
  cancel(state: State, of: OfJob, context: Context): boolean | PendingSchedule {
    const job = state.findJob(of);
    if (job === undefined) return false;
    const schedule = isFinished(job) ? null : pendingSchedule(openQueue(state, of.queue), job, context);
    if (schedule !== null) return schedule;
    if (continuesSeries(state, of.queue, job)) {
      throw invalid("This is the next job of a job scheduler, which would stop with it. Remove the scheduler instead.");
    }
    const descendants = [...openDescendants(state, job)].filter(([name, one]) => !continuesSeries(state, name, one));
    const all = isFinished(job) ? descendants : [[of.queue, job] as const, ...descendants];
    context.skipQuota(); // Cancelling must work when the quota is used up. Its reason is brief.
    for (const [name, { id }] of all) cancelJob(openQueue(state, name), id, context);
    return all.length > 0;
  },

  /**
   * Deletes a job. Returns false if the job is unknown or active, or if its schedule still waits for it to be taken.
   */
  remove(state: State, of: OfJob, context: Context): boolean {
    const job = state.findJob(of);
    if (job === undefined) return false;
    if (job.data !== undefined || !isFinished(job)) return removeWithDescendants(state, of.queue, job, context) > 0;
    state.history.delete(of.queue, job, context); // The job was already removed, and only its result was left.
    return false;
  },

  /** Stops giving jobs to workers, for a time or until `resume`. Never shortens a pause. */
  pause(state: State, request: OfGroup & { readonly durationMs?: number | undefined }, context: Context): void {
    const { durationMs = Number.POSITIVE_INFINITY } = request;
    const pause = {
      untilMs: Number.isFinite(durationMs) ? toDueMs(context.elapsedMs, durationMs) : durationMs,
      untilAt: context.loggedAt + durationMs,
    };
    changePause(state, request, (old) => (old !== null && old.untilMs >= pause.untilMs ? old : pause), context);
  },

  resume: (state: State, request: OfGroup, context: Context): void => changePause(state, request, () => null, context),

  /** Replaces the limits of a queue, and the default limits of its groups. */
  setLimits(state: State, request: OfQueue & { readonly limits: QueueLimits }, context: Context): void {
    context.useReserve();
    const queue = openQueue(state, request.queue);
    const limits = { ...toStoredLimits(request.limits), group: toStoredLimits(request.limits.group ?? {}) };
    const { row } = queue;
    const hasChanged = JSON.stringify(limits.group) !== JSON.stringify(row.limits.group);
    const starts = recentStarts(row.starts, limits, context.elapsedMs);
    queue.update({ limits, starts, staleAfter: hasChanged ? "" : row.staleAfter });
    updateStaleGroups(queue, context);
  },

  /** Like `setLimits`, but keeps the limits that the request leaves out. */
  changeLimits(state: State, { queue, limits }: OfQueue & { readonly limits: JobLimits }, context: Context): void {
    const old = openQueue(state, queue).row.limits;
    const { concurrency = old.concurrency, rateLimit = old.rateLimit } = limits;
    manageCommands.setLimits(state, { queue, limits: { concurrency, rateLimit, group: old.group } }, context);
  },

  /** Sends a text to the subscribers of a queue. Returns the revision of that change. */
  announce(state: State, { queue, text }: OfQueue & { readonly text: string }, context: Context): number {
    notify(openQueue(state, queue), { type: "announcement", text }, context);
    return context.revision + 1;
  },

  /** Replaces the limits with which one group overrides the defaults. */
  setGroupLimits(
    state: State,
    { queue: name, group, limits }: OfQueue & { readonly group: string; readonly limits: JobLimits },
    context: Context,
  ): void {
    const queue = openQueue(state, name);
    const hasOwn = limits.concurrency !== undefined || limits.rateLimit !== undefined;
    updateGroup(queue, { ...groupRow(queue, group), limits: hasOwn ? limits : null }, context);
  },
};

/** Drops the limits that are null or undefined. Returns undefined if no limit is left. */
function toStoredLimits({ concurrency, rateLimit }: JobLimits): JobLimits | undefined {
  const limits = { ...(typeof concurrency === "number" && { concurrency }), ...(rateLimit && { rateLimit }) };
  return Object.keys(limits).length > 0 ? limits : undefined;
}

function changePause(state: State, of: OfGroup, change: (old: Pause | null) => Pause | null, context: Context): void {
  context.useReserve();
  const queue = openQueue(state, of.queue);
  const group = of.group === undefined ? null : groupRow(queue, of.group);
  if (group !== null) {
    updateGroup(queue, { ...group, pause: change(group.pause) }, context);
    return;
  }
  queue.update({ pause: change(queue.row.pause) });
  notify(queue, { type: queue.row.pause === null ? "resumed" : "paused" }, context);
}

/** Returns true if the worker of this job has to add the next job of a series. */
export const continuesSeries = ({ queues }: State, queue: string, job: StoredJob): boolean =>
  !isFinished(job) && queues.get(queue)?.seriesJobs.has(job.id) === true;

/**
 * Lets a job fail. An active job stays active until its taker has stopped it, or its visibility timeout has passed, so
 * that no later job of its group or identity runs beside it.
 */
function cancelJob(queue: QueueState, id: string, context: Context): void {
  const job = queue.job(id) as OpenJob;
  const { taken } = job;
  endDeduplication(queue, job, context);
  if (taken === undefined) finishCancelled(queue, job, context);
  else if (!taken.isCancelled) {
    transition(queue, "cancelling", { ...job, taken: { ...taken, isCancelled: true } }, context);
    context.emit({ type: "cancel", token: taken.token }, CANCEL_TOPIC);
  }
}

/**
 * Deletes a job, and its descendants that neither run nor have finished. Returns the number of these jobs.
 *
 * @param isIncidental true if the job is one of many that a command clears away
 */
export function removeWithDescendants(
  state: State,
  name: string,
  job: StoredJob,
  context: Context,
  isIncidental = false,
): number {
  const queue = openQueue(state, name);
  if (!isRemovable(queue, job, context)) return 0;
  let removed = 1;
  if (isIncidental) removed = clearAway(queue, job, context);
  else deleteJob(queue, job, context);
  // A parent of dependencies can be waiting before they have finished, and they can be in queues that are not cleared.
  if (isIncidental && job.children !== undefined && hasDependencies(job.children)) return removed;
  for (const [ofName, descendant] of openDescendants(state, job)) {
    const of = openQueue(state, ofName);
    if (!isRemovable(of, descendant, context)) continue;
    deleteJob(of, descendant, context, isIncidental);
    removed++;
  }
  return removed;
}

export const isRemovable = (queue: QueueState, job: StoredJob, context: Context): boolean =>
  isFinished(job) ||
  (job.taken === undefined && pendingSchedule(queue, job, context) === null && !queue.seriesJobs.has(job.id));

/**
 * Deletes a job as one of many. If it is the last dependency for which a parent in the same queue waits, deletes that
 * parent too, because clearing a queue must not make jobs in it start. Returns the number of deleted jobs.
 */
export function clearAway(queue: QueueState, job: StoredJob, context: Context): number {
  const parent = job.parent?.queue === queue.name ? findWaitingParent(queue.state, job) : undefined;
  const isLast = parent?.children.pending === 1 && stateOfAny(parent) === "waiting-children";
  const parents = isLast && isRemovable(queue, parent, context) ? clearAway(queue, parent, context) : 0;
  deleteJob(queue, job, context, true);
  return parents + 1;
}

/** Deletes one job in any state, and tells its parent. */
export function deleteJob(queue: QueueState, { id }: StoredJob, context: Context, isIncidental = false): void {
  // Deleting an earlier job can have made a parent fail, and that can have pushed this job out of the history.
  const job = queue.state.findJob({ queue: queue.name, id });
  if (job?.data === undefined) return;
  context.skipQuota(); // Removing must work when the quota is used up.
  transition(queue, "removed", job, context, isIncidental ? { isIncidental } : undefined);
  if (isFinished(job)) return;
  endDeduplication(queue, job, context);
  if (job.children !== undefined) dropOutcomes(queue.state.childOutcomes, queue.name, job.children);
  reportRemoval(queue, job, context);
}
