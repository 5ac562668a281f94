/** The commands of operators: they delay, cancel and remove jobs, and pause and limit queues. */

import {
  isFinished,
  type JobLimits,
  type OfJob,
  type OpenJob,
  type PendingSchedule,
  type QueueLimits,
  type StoredJob,
  stateOf,
} from "../records.ts";
import { CANCEL_TOPIC } from "../transitions.ts";
import { pendingSchedule } from "./attempts.ts";
import { dropOutcomes } from "./children.ts";
import { endDeduplication } from "./deduplication.ts";
import { openDescendants } from "./flows.ts";
import { groupRow, updateGroup, updateStaleGroups } from "./groups.ts";
import { recentStarts } from "./limits.ts";
import { openQueue } from "./settle.ts";
import type { Context, Pause, QueueState, State } from "./state.ts";
import { enqueued, finishCancelled, reportToParent, toDueMs } from "./steps.ts";
import { transition } from "./transition.ts";

type OfQueue = Pick<OfJob, "queue">;

export interface OfGroup extends OfQueue {
  /** Default: the whole queue. "" selects the jobs without a group. */
  readonly group?: string | undefined;
}

export const manageCommands = {
  /** Sets the delay of a waiting or delayed job. Returns false if no such job has this id. */
  changeDelay(state: State, { queue: name, id, delayMs }: OfJob & { readonly delayMs: number }, context: Context) {
    const queue = openQueue(state, name, context);
    const job = queue.job(id);
    if (job === undefined || stateOf(job) === "active" || stateOf(job) === "waiting-children") return false;
    if (job.dueMs !== undefined || delayMs > 0)
      transition(queue, "rescheduled", enqueued(job, delayMs, context), context);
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
    const schedule = isFinished(job) ? null : pendingSchedule(openQueue(state, of.queue, context), job, context);
    if (schedule !== null) return schedule;
    const all = [...(isFinished(job) ? [] : [[of.queue, job] as const]), ...openDescendants(state, job)];
    context.skipQuota(); // Cancelling must work when the quota is used up. Its reason is brief.
    for (const [name, { id }] of all) cancelJob(openQueue(state, name, context), id, context);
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

function changePause(state: State, of: OfGroup, change: (old: Pause | null) => Pause | null, context: Context): void {
  context.useReserve();
  const queue = openQueue(state, of.queue, context);
  const group = of.group === undefined ? null : groupRow(queue, of.group);
  if (group === null) queue.update({ pause: change(queue.row.pause) });
  else updateGroup(queue, { ...group, pause: change(group.pause) }, context);
}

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

/** Deletes a job, and its descendants that neither run nor have finished. Returns the number of these jobs. */
export function removeWithDescendants(state: State, name: string, job: StoredJob, context: Context): number {
  context.skipQuota(); // Removing must work when the quota is used up.
  if (!removeJob(openQueue(state, name, context), job, context)) return 0;
  let removed = 1;
  for (const [of, descendant] of openDescendants(state, job)) {
    if (removeJob(openQueue(state, of, context), descendant, context)) removed++;
  }
  return removed;
}

function removeJob(queue: QueueState, job: StoredJob, context: Context): boolean {
  if (!isFinished(job) && (job.taken !== undefined || pendingSchedule(queue, job, context) !== null)) return false;
  transition(queue, "removed", job, context);
  if (isFinished(job)) return true;
  endDeduplication(queue, job, context);
  if (job.children !== undefined) dropOutcomes(queue.state.childOutcomes, queue.name, job.children);
  reportToParent(queue, job, { state: "failed", reason: "it was removed" }, context);
  return true;
}
