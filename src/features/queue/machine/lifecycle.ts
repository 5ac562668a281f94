/** The changes of a job that several commands share. Each builds its next version, and passes that to `transition`. */

import type { Delay } from "../../../base/api/delay.ts";
import { MAX_VALUE_BYTES } from "../../../base/limits.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import { MAX_FLOW_DEPTH, TOO_DEEP } from "../bounds.ts";
import type { Ack, Dated } from "../protocol.ts";
import {
  byteLengthOf,
  type ChildOutcome,
  type FinishedJob,
  isDependency,
  isFinished,
  type JobData,
  type JobRecord,
  type JobResult,
  type OfJob,
  type OpenJob,
  type ParentLink,
  type Stored,
  type StoredJob,
  stateOf,
  stateOfAny,
} from "../records.ts";
import { MAX_REASON_LENGTH } from "./arguments.ts";
import { ancestorsOf, findParent, type Parent } from "./flows.ts";
import { newJob } from "./job-rows.ts";
import { deliver, withChildEnd } from "./messages.ts";
import { releasedParent, toDueMs } from "./placement.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { amend, transition } from "./transition.ts";
import { beginUndoing, endUndoing, hasWorkToUndo } from "./undo.ts";

/** A job that is about to be added. */
export interface AddedJob
  extends Pick<JobRecord, "id" | "options" | "deduplicationId" | "traceparent" | "parent" | "children">,
    Dated,
    Delay {
  readonly data: Stored<JobData>;
  /** Default: `at`. */
  readonly createdAt?: number | undefined;
  readonly isFirst?: boolean | undefined;
}

export function checkDataSize(name: string, data: JobData = "", maxBytes = MAX_VALUE_BYTES): void {
  const bytes = byteLengthOf(data);
  if (bytes <= maxBytes) return;
  throw new Rejection("TOO_LARGE", undefined, `The ${name} has ${bytes} bytes, and the limit is ${maxBytes}.`);
}

/** Adds a job. The caller must ensure that no unfinished job of the queue has the same id. */
export function addJob(queue: QueueState, added: AddedJob, context: Context): void {
  const { id, data, options, delayMs, deduplicationId, traceparent, parent, children } = added;
  const { elapsedMs } = context;
  const { at = context.loggedAt, createdAt = at } = added;
  const wholeMs = children === undefined ? Math.ceil(delayMs) : 0;
  const dueAfterMs = wholeMs + at - createdAt || undefined;
  // `Math.floor` makes V8 store a small integer. Without it, V8 allocates a heap number.
  const createdMs = Math.floor(createdAt - options.epochMs);
  const dueMs = wholeMs > 0 ? toDueMs(elapsedMs, wholeMs) : undefined;
  const job = newJob(id, context.toPayload(data), options, context.fencingToken(), createdMs, dueMs, dueAfterMs);
  if (added.isTimeOfDay && wholeMs > 0) job.timeOfDay = toDueMs(context.loggedAt, wholeMs);
  if (deduplicationId !== undefined) job.deduplicationId = deduplicationId;
  if (traceparent !== undefined) job.traceparent = traceparent;
  if (parent !== undefined) job.parent = parent;
  if (children !== undefined) job.children = children;
  if (added.isFirst) job.position = -job.serial;
  if (queue.hasEarlierJob(job)) job.isBehind = true;
  transition(queue, "added", job, context);
}

/** Records in the ancestors of a job that it now has this many levels below it. @throws Rejection `TOO_LARGE` */
export function deepenFlow(state: State, job: StoredJob, below: number, context: Context): void {
  let levels = below;
  for (const [queue, ancestor] of ancestorsOf(state, job)) {
    if (ancestor.children.levels >= ++levels) return;
    amend(openQueue(state, queue), { ...ancestor, children: { ...ancestor.children, levels } }, context);
  }
  if (levels >= MAX_FLOW_DEPTH) throw new Rejection("TOO_LARGE", undefined, TOO_DEEP);
}

type Outcome = JobResult & Pick<Ack, "result" | "at" | "workerKeep">;

/** Completes a job, or fails it permanently. A job that has something to undo fails later, see `undo.ts`. */
export function finish(queue: QueueState, job: OpenJob, outcome: Outcome, context: Context): void {
  if (job.journal?.failure !== undefined)
    moveToHistory(queue, endUndoing(queue, job, context), { state: "failed", token: outcome.token }, context);
  else if (outcome.state === "failed" && hasWorkToUndo(job)) beginUndoing(queue, job, context);
  else moveToHistory(queue, job, outcome, context);
}

/** Moves a job to the history, and notifies its parent. */
function moveToHistory(queue: QueueState, job: OpenJob, outcome: Outcome, context: Context): void {
  const { state, name } = queue;
  const { id, data, options, serial, createdMs, attempts, processedAt, progress, reason, stack, cause } = job;
  const { parent, deduplicationId, hasSuccessor, traceparent, starts, stalls, processedBy, log } = job;
  const { token, resultError, at = context.loggedAt } = outcome;
  const result = context.toPayload(outcome.result);
  const isCompleted = outcome.state === "completed";
  const unneeded = isCompleted && job.children?.dependencies === 0 ? job.children : undefined;
  const children = unneeded === undefined ? job.children : state.children.discardOutcomes(name, unneeded, context);
  const finished: FinishedJob = {
    id,
    data,
    options,
    serial,
    createdMs,
    parent,
    children,
    deduplicationId,
    hasSuccessor,
    attempts,
    starts,
    stalls,
    processedAt,
    processedBy,
    progress,
    log,
    reason,
    stack,
    cause,
    traceparent,
    state: outcome.state,
    token,
    result,
    resultError,
    position: context.fencingToken(),
    finishedAt: at,
    sinceMs: context.elapsedMs,
  };
  if (job.journal !== undefined) Object.assign(finished, { journal: { ...job.journal, isBlocked: undefined } });
  if (job.streams !== undefined) Object.assign(finished, { streams: job.streams });
  transition(queue, outcome.state, finished, context, outcome);
  state.history.applyLimit(name, finished, outcome.workerKeep, context);
  if (parent === undefined) return;
  const ofChild = isCompleted ? { result, resultError } : { reason };
  reportToParent(queue, job, { state: outcome.state, ...ofChild }, context);
}

/** Fails a job permanently, because it was cancelled. */
export function finishCancelled(queue: QueueState, job: OpenJob, context: Context): void {
  const cancelled = { ...job, reason: "it was cancelled", stack: undefined, cause: "cancelled" } as const;
  finish(queue, cancelled, { state: "failed", token: job.taken?.token ?? 0 }, context);
}

/**
 * Returns the error message for a parent whose child has failed. If the child has failed because of its own child, its
 * message is passed up unchanged, so that it names the original cause.
 */
export function toParentReason({ queue, id }: OfJob, reason: string | undefined): string {
  if (reason?.startsWith(CHILD_FAILED)) return reason;
  const text = `${CHILD_FAILED}"${id}" in the queue "${queue}" has failed${reason === undefined ? "" : `: ${reason}`}`;
  return text.slice(0, MAX_REASON_LENGTH).toWellFormed();
}

const CHILD_FAILED = "the child job ";

/**
 * Stores the outcome of a child in its parent. The parent fails if a required child has failed. It becomes ready to run
 * if this was its last unfinished child.
 */
export function reportToParent(of: QueueState, child: StoredJob, outcome: ChildOutcome, context: Context): void {
  const { state } = of;
  const link = child.parent;
  const parent = link && findParent(state, link);
  if (link === undefined || parent === undefined) return;
  if (link.onFailure === "call") {
    const reason =
      outcome.state === "failed" ? toParentReason({ queue: of.name, id: child.id }, outcome.reason) : undefined;
    reportToCaller(state, parent, link, { ...outcome, reason }, context);
    return;
  }
  const rule = outcome.state === "failed" && !outcome.isDetached ? link.onFailure : undefined;
  if (rule === "wait" || state.children.outcomeOf(link.queue, link.key, link.index)?.isDetached) return;
  const stored: ChildOutcome = rule === "detach" ? { ...outcome, isDetached: true } : outcome;
  let children = state.children.setOutcome(link.queue, parent.children, link.index, stored);
  if (isFinished(parent)) {
    state.history.replace(link.queue, { ...parent, children });
    return;
  }
  if (rule === "continue") children = { ...children, runsAhead: true };
  if (rule === "abort") children = { ...children, runsAhead: true, abortedBy: { queue: of.name, id: child.id } };
  const queue = openQueue(state, link.queue);
  if (children.failed > 0) {
    const reason = toParentReason({ queue: of.name, id: child.id }, outcome.reason);
    finish(queue, { ...parent, children, reason, cause: "child" }, { state: "failed", token: 0 }, context);
  } else if (stateOf(parent) === "waiting-children") {
    const next = { ...parent, children };
    const waits = stateOf(next) === "waiting-children";
    transition(queue, "child-finished", waits ? next : releasedParent(next, children.delayMs, context), context);
  } else if (rule === "abort" && stateOf(parent) === "delayed") {
    transition(queue, "child-finished", releasedParent({ ...parent, children }, 0, context), context);
  } else amend(queue, { ...parent, children }, context);
}

/** Reports the end of a child of `job.child`. A failing parent that has waited for it is undone next, or fails now. */
function reportToCaller(state: State, parent: Parent, link: ParentLink, outcome: ChildOutcome, context: Context): void {
  const { journal } = parent;
  if (journal === undefined) return; // The parent has failed, and was removed.
  const queue = openQueue(state, link.queue);
  const next = withChildEnd(state, { ...parent, journal }, link, outcome, context);
  // A child that an operator has retried ends again, although its call has finished.
  const call = state.journals.step(link.queue, journal, link.step ?? 0);
  const isAwaited = call !== undefined && call.order === undefined;
  if (isFinished(next) || stateOfAny(parent) !== "waiting-children") deliver(queue, next, isAwaited, context);
  else if (next.children.pending > 0 || journal.undoCount) transition(queue, "child-finished", next, context);
  else finish(queue, next, { state: "failed", token: 0 }, context);
}

/** Tells the parent of a job that the job was removed. A dependency is detached, and any other child has failed. */
export function reportRemoval(of: QueueState, child: StoredJob, context: Context): void {
  const detached = child.parent && isDependency(child.parent) && ({ isDetached: true } as const);
  reportToParent(of, child, { state: "failed", reason: "it was removed", ...detached }, context);
}
