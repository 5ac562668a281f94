/** Removes and cancels jobs. `operations.ts` has the commands. */

import {
  hasOwnChildren,
  hasSteps,
  isDependency,
  isFinished,
  type OpenJob,
  type StoredJob,
  stateOfAny,
} from "../records.ts";
import { CANCEL_TOPIC } from "../transitions.ts";
import { endDeduplication } from "./deduplication.ts";
import { ancestorsOf, findWaitingParent } from "./flows.ts";
import { finishCancelled, reportRemoval } from "./lifecycle.ts";
import type { Refusal, RemovalScope } from "./operation-records.ts";
import { pendingSchedule } from "./schedules.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { transition } from "./transition.ts";
import { warnOfNotUndone } from "./undo.ts";
import type { Visit, Visitor } from "./walk.ts";

export function createRemover(state: State, scope: RemovalScope, context: Context): Visitor {
  const check = (visit: Visit) => refuseRemoval(state, visit, context);
  const isPending = (visit: Visit): boolean => !isFinished(visit.job) && check(visit) === undefined;
  const isAttached = ({ link }: Visit): boolean => link?.outcome?.isDetached !== true;
  const remove = (visit: Visit): number =>
    check(visit) === undefined ? deleteJob(openQueue(state, visit.queue), visit.job, context) : 0;
  switch (scope) {
    case "job":
      return { enters: () => false, check, change: remove };
    case "unstarted":
      return {
        includes: (visit) => visit.link !== undefined || check(visit) === undefined,
        change: (visit) => (visit.link === undefined || isPending(visit) ? remove(visit) : 0),
      };
    case "tree":
      return { includes: isAttached, check, change: remove };
    case "pending-children":
      return {
        includes: (visit) => visit.link === undefined || (isAttached(visit) && isPending(visit)),
        change: (visit) => (visit.link === undefined ? 0 : remove(visit)),
      };
  }
}

/**
 * Like the scope `unstarted`, for a job that is one of many. Its dependencies stay, because they can be in queues that
 * are not cleared. Work that has begun stays too: the unfinished jobs with steps, and the children that they wait for.
 */
export function createClearer(state: State, context: Context): Visitor {
  const isRemovable = (visit: Visit): boolean => refuseRemoval(state, visit, context) === undefined;
  return {
    includes: (visit) =>
      !isInWorkflow(state, visit.job) && (visit.link === undefined ? isRemovable(visit) : !isDependency(visit.link)),
    enters: hasOwnChildren,
    change(visit) {
      if (visit.link !== undefined && (isFinished(visit.job) || !isRemovable(visit))) return 0;
      return clearAway(openQueue(state, visit.queue), visit.job, context);
    },
  };
}

/** Returns true if a job is unfinished, and has steps, or is in the flow of a child of `job.child`. */
const isInWorkflow = (state: State, job: StoredJob): boolean =>
  !isFinished(job) &&
  (hasSteps(job) || (job.parent !== undefined && [...ancestorsOf(state, job)].some(([, one]) => hasSteps(one))));

export const createCanceller = (state: State, includesRoot: boolean, context: Context): Visitor => ({
  change({ queue, job, link }) {
    if (link === undefined && !includesRoot) return 0;
    if (isFinished(job) || job.journal?.failure !== undefined || continuesJobScheduler(state, queue, job)) return 0;
    cancelJob(openQueue(state, queue), job, context);
    return 1;
  },
});

/** Returns true if the worker of this job has to add the next job of a job scheduler. */
export const continuesJobScheduler = ({ queues }: State, queue: string, job: StoredJob): boolean =>
  !isFinished(job) && queues.get(queue)?.schedulerJobs.has(job.id) === true;

/** Returns undefined if a job may be removed. A schedule or a job scheduler would stop without its next job. */
export function refuseRemoval(state: State, { queue, job }: Visit, context: Context): Refusal | undefined {
  if (isFinished(job)) return undefined;
  const schedule = pendingSchedule(state.queues.get(queue) as QueueState, job, context);
  if (schedule !== null || continuesJobScheduler(state, queue, job)) return { reason: "scheduled" };
  return job.taken === undefined ? undefined : { reason: "active" };
}

/**
 * Fails a job. An active job stays active until its consumer has stopped it, or its visibility timeout has passed, so
 * that no later job of its group or identity runs beside it.
 */
function cancelJob(queue: QueueState, job: OpenJob, context: Context): void {
  const { taken } = job;
  endDeduplication(queue, job, context);
  if (taken === undefined) finishCancelled(queue, job, context);
  else if (!taken.isCancelled) {
    transition(queue, "cancelling", { ...job, taken: { ...taken, isCancelled: true } }, context);
    context.emit({ type: "cancel", token: taken.token }, CANCEL_TOPIC);
  }
}

/**
 * Deletes a job as one of many. If it is the last dependency for which a parent in the same queue waits, deletes that
 * parent too, because clearing a queue must not make jobs in it start. Returns the number of deleted jobs.
 */
export function clearAway(queue: QueueState, job: StoredJob, context: Context): number {
  const { state, name } = queue;
  const parent = job.parent?.queue === name ? findWaitingParent(state, job) : undefined;
  const isLast = parent?.children.pending === 1 && stateOfAny(parent) === "waiting-children";
  const goesToo = isLast && refuseRemoval(state, { queue: name, job: parent }, context) === undefined;
  return (goesToo ? clearAway(queue, parent, context) : 0) + deleteJob(queue, job, context, true);
}

/**
 * Deletes one job in any state, and tells its parent. Returns the number of deleted jobs.
 *
 * @param isIncidental see `TransitionDetails`
 */
export function deleteJob(queue: QueueState, { id }: StoredJob, context: Context, isIncidental = false): 0 | 1 {
  // Deleting an earlier job can have made a parent fail, and that can have pushed this job out of the history.
  const job = queue.state.findJob({ queue: queue.name, id });
  if (job?.data === undefined) return 0;
  transition(queue, "removed", job, context, isIncidental ? { isIncidental } : undefined);
  endDeduplication(queue, job, context);
  if (isFinished(job)) return 1;
  warnOfNotUndone(queue, job, context);
  if (job.children !== undefined) queue.state.children.discard(queue.name, job.children, context);
  reportRemoval(queue, job, context);
  return 1;
}
