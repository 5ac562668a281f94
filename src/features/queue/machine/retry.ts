/** Adds finished jobs again, and lets blocked jobs repeat their held steps. `operations.ts` has the commands. */

import {
  createdAtOf,
  EARLIER,
  type FinishedJob,
  hasOwnChildren,
  isDependency,
  isFinished,
  type Journal,
  kindOfChild,
  type OpenJob,
  type StoredJob,
  stateOfAny,
  withoutUndefined,
} from "../records.ts";
import { reopenDependency } from "./bullmq/dependencies.ts";
import { findParent, type Parent } from "./flows.ts";
import { hasIdentity } from "./job-list.ts";
import { toParentReason } from "./lifecycle.ts";
import type { Refusal, Resumption, RetryOptions } from "./operation-records.ts";
import { enqueued } from "./placement.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { transition } from "./transition.ts";
import { toOriginalFailure } from "./undo.ts";
import type { Visit, Visitor } from "./walk.ts";

const SKIPPED: Refusal = { reason: "skipped" };

/** Retries a job. For a parent that has failed because of descendants, retries those descendants instead. */
export function createRetrier(state: State, { resume, isSelective }: RetryOptions, context: Context): Visitor {
  const resumptionOf = (job: StoredJob) => (isInOwnFlow(job) ? undefined : resume);
  return {
    isOldestFirst: true,
    includes: ({ link }) => link === undefined || kindOfChild(link) === "failed",
    enters: ({ failed }) => failed > 0,
    check(visit) {
      const { queue, job, link } = visit;
      if (isBlocked(job)) return resume === undefined ? undefined : SKIPPED;
      if (isSelective && !isUndoneInPart(job) && isUnwanted(state, queue, job, context)) return SKIPPED;
      return link === undefined ? refuseRetry(state, visit, resumptionOf(job)) : undefined;
    },
    checkMissing: ({ queue, id, ...link }) =>
      kindOfChild(link) === "failed" ? { reason: "no-child", job: { queue, id } } : undefined,
    change(visit) {
      const { queue, job } = visit;
      if (isBlocked(job)) return resume === undefined ? unblock(openQueue(state, queue), job, context) : 0;
      if (job.children?.failed || refuseRetry(state, visit, resumptionOf(job)) !== undefined) return 0;
      return addAgain(openQueue(state, queue), job as FinishedJob, resumptionOf(job), context);
    },
  };
}

const isBlocked = (job: StoredJob): job is OpenJob & { readonly journal: Journal } =>
  !isFinished(job) && job.taken === undefined && job.journal?.isBlocked === true;

/** Returns true if a job has failed, and some of its undos have failed too. */
const isUndoneInPart = ({ journal }: StoredJob): boolean =>
  journal?.failure !== undefined && Boolean(journal.undoCount);

/** Returns true if `retryAll` skips a job. The child of `job.child` is retried only if its parent asks for it again. */
const isUnwanted = (state: State, queue: string, job: StoredJob, context: Context): boolean =>
  (wouldPileUp(state, queue, job) && !needsOwnRun(state, queue, job, context)) || isCancelledOrCalled(state, job);

/** Returns true if a job's schedule has `missed: "all"`, so that no later job does its work. Version 1 lacks this rule. */
const needsOwnRun = ({ schedules }: State, queue: string, { options }: StoredJob, { version }: Context): boolean =>
  version > 1 && options.schedule !== undefined && schedules.get(queue, options.schedule)?.missed === "all";

function unblock(queue: QueueState, job: OpenJob & { readonly journal: Journal }, context: Context): number {
  queue.state.batch.visits += job.journal.steps.count;
  const journal = queue.state.journals.reopen(queue.name, job.journal);
  transition(queue, "rescheduled", enqueued({ ...job, journal }, 0, context), context);
  return 1;
}

const isInOwnFlow = ({ parent, children }: StoredJob): boolean =>
  (parent !== undefined && !isDependency(parent)) || (children !== undefined && hasOwnChildren(children));

/** Returns true if the identity of a failed job has a newer failed job, or an unfinished job. */
function wouldPileUp({ queues, history }: State, queue: string, job: StoredJob): boolean {
  if (!hasIdentity(job) || job.options.mayOverlap === true) return false;
  const open = queues.get(queue)?.identified.ofIdentity(job, "newest");
  return open !== undefined || history.newestFailed(queue, job)?.serial !== job.serial;
}

/** Returns true if a failed job or one of its ancestors was cancelled, or is the child of `job.child`. */
function isCancelledOrCalled(state: State, job: StoredJob | undefined): boolean {
  if (job?.cause === "cancelled" || job?.parent?.onFailure === "call") return true;
  return job?.parent !== undefined && isCancelledOrCalled(state, findParent(state, job.parent));
}

/** Returns undefined if a job may run again, and so may the ancestors that it has made fail. */
function refuseRetry(state: State, { queue, job }: Visit, resume: Resumption | undefined): Refusal | undefined {
  const end = stateOfAny(job);
  if (job.id.startsWith(EARLIER) || (end !== "failed" && !(resume && end === "completed"))) return SKIPPED;
  if (job.journal?.failure !== undefined && !isUndoneInPart(job)) return SKIPPED;
  const link = job.parent;
  const isNeedless = resume === undefined && !isUndoneInPart(job) && isOutdated(state, queue, job);
  if (link?.onFailure !== "fail") return isNeedless ? SKIPPED : undefined;
  const parent = findParent(state, link);
  if (parent === undefined) return { reason: "no-ancestor", job: { queue: link.queue, id: link.id } };
  return refuseRetry(state, { queue: link.queue, job: parent }, undefined);
}

/** Returns true if a newer job with the same deduplication id has replaced a job, or will do the same work. */
function isOutdated({ queues }: State, queue: string, job: StoredJob): boolean {
  if (job.deduplicationId === undefined) return false;
  const hasSimilar = queues.get(queue)?.identified.ofIdentity(job, "newest") !== undefined;
  return job.hasSuccessor === true || (hasSimilar && job.options.mayOverlap !== true);
}

/**
 * Adds a finished job again. If its parent has no other failed child, adds the parent again too. Returns the number of
 * added jobs.
 */
export function addAgain(
  queue: QueueState,
  job: FinishedJob,
  resume: Resumption | undefined,
  context: Context,
): number {
  const { state } = queue;
  const fresh = toFreshJob(queue, job, context);
  const again = resume === undefined ? fresh : toResumedJob(queue, fresh, job, resume);
  const isBehind = queue.hasEarlierJob(again) || undefined;
  transition(queue, "retried", withoutUndefined({ ...again, isBehind }), context);
  reopenDependency(state, job, context);
  const link = job.parent;
  if (link?.onFailure !== "fail") return 1;
  const before = findParent(state, link) as Parent & FinishedJob;
  const children = state.children.setOutcome(link.queue, before.children, link.index, undefined);
  const other = state.children.findFailed(link.queue, link.key);
  const parent = { ...before, children, reason: other ? toParentReason(other, other.outcome?.reason) : before.reason };
  state.history.replace(link.queue, parent);
  return 1 + (other === undefined ? addAgain(openQueue(state, link.queue), parent, undefined, context) : 0);
}

/** Returns a finished job as it was before its first attempt, at the end of its group. It keeps its log, its journal and its streams. */
function toFreshJob(queue: QueueState, job: FinishedJob, context: Context): OpenJob {
  const { id, createdMs, deduplicationId, traceparent, parent, children, log, journal } = job;
  queue.state.batch.visits += journal?.steps.count ?? 0;
  const failure = journal?.failure && toOriginalFailure(job);
  return {
    id,
    createdMs,
    deduplicationId,
    traceparent,
    parent,
    log,
    data: job.data as OpenJob["data"],
    options: queue.optionsOf(job.options, createdAtOf(job)),
    serial: context.fencingToken(),
    dueAfterMs: context.loggedAt - createdAtOf(job),
    children: children && { ...children, abortedBy: undefined },
    journal: journal && queue.state.journals.reopen(queue.name, { ...journal, failure }),
    ...(job.streams && { streams: job.streams }),
  };
}

function toResumedJob({ state, name }: QueueState, fresh: OpenJob, job: FinishedJob, resume: Resumption): OpenJob {
  const { id, progress, stack, stalls, processedBy, deduplicationId: key } = job;
  return {
    ...fresh,
    progress,
    stack,
    stalls,
    processedBy,
    deduplicationId: key !== undefined && state.deduplications.get(name, key)?.job === id ? key : undefined,
    reason: job.state === "completed" ? job.reason : undefined,
    position: resume.isFirst ? -fresh.serial : undefined,
    attempts: resume.resetsAttempts ? (stalls ?? 0) : job.attempts,
    starts: resume.resetsStarts ? 0 : (job.starts ?? job.attempts),
    children: fresh.children && { ...fresh.children, runsAhead: true },
  };
}
