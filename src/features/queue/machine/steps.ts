/** The functions that move a job from one state to another, and update its group and its parent. */

import { Rejection } from "../../../machine/typed/definition.ts";
import { joinNames } from "../../shared/checks.ts";
import {
  byteLengthOf,
  type ChildOutcome,
  type Children,
  createdAtOf,
  type FinishedJob,
  groupOf,
  isFinished,
  type JobData,
  type JobRecord,
  type JobResult,
  jobTopic,
  MAX_DATA_BYTES,
  type OfJob,
  type OpenJob,
  type ParentLink,
  stateOf,
} from "../records.ts";
import { MAX_REASON_LENGTH } from "./arguments.ts";
import { dropOutcomes, setOutcome } from "./children.ts";
import { groupRow, updateGroup } from "./groups.ts";
import { newJob } from "./job-rows.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";

/** A job that is about to be added. */
export interface AddedJob
  extends Pick<JobRecord, "id" | "options" | "deduplicationId" | "traceparent" | "parent" | "children"> {
  readonly data: JobData;
  readonly delayMs: number;
}

export function checkBytes(name: string, data: JobData = "", maxBytes = MAX_DATA_BYTES): void {
  const bytes = byteLengthOf(data);
  if (bytes <= maxBytes) return;
  throw new Rejection("TOO_LARGE", undefined, `The ${name} has ${bytes} bytes, and the limit is ${maxBytes}.`);
}

export const jobTimer = (queue: string, id: string): string => `job ${joinNames(queue, id)}`;

/** Notifies the clients that watch a job. */
export function emitChange(queue: QueueState, job: OpenJob, context: Context): void {
  if (job.isWatched) context.emit({ type: "changed" }, jobTopic(queue.name, job.id));
}

/** Stores a job that stays in its state. Returns the job. */
export function storeJob(queue: QueueState, job: OpenJob): OpenJob {
  queue.state.jobs.put(queue.name, job);
  return job;
}

/** Stores a job that is new, or whose state or position has changed. Notifies its watchers, and updates its group. */
export function moveJob(queue: QueueState, job: OpenJob, context: Context): void {
  storeJob(queue, job);
  emitChange(queue, job, context);
  updateGroup(queue, groupRow(queue, groupOf(job)), context);
}

/** Adds a job. The caller must ensure that no unfinished job of the queue has the same id. */
export function addJob(queue: QueueState, added: AddedJob, context: Context): void {
  const { id, data, options, delayMs, deduplicationId, traceparent, parent, children } = added;
  const { loggedAt, elapsedMs } = context;
  queue.state.history.freeId(queue.name, id, children?.key, context);
  const dueAfterMs = delayMs > 0 && children === undefined ? Math.ceil(delayMs) : undefined;
  const dueMs = dueAfterMs && toDueMs(elapsedMs, dueAfterMs);
  // `Math.floor` makes V8 store a small integer. Without it, V8 allocates a heap number.
  const createdMs = Math.floor(loggedAt - options.epochMs);
  const job = newJob(id, data, options, context.fencingToken(), createdMs, dueMs, dueAfterMs);
  if (deduplicationId !== undefined) job.deduplicationId = deduplicationId;
  if (traceparent !== undefined) job.traceparent = traceparent;
  if (parent !== undefined) job.parent = parent;
  if (children !== undefined) job.children = children;
  if (options.ordered === true && queue.ordered.firstOf(groupOf(job)) !== undefined) job.isBehind = true;
  moveJob(queue, job, context);
}

const toDueMs = (nowMs: number, delayMs: number): number => Math.min(nowMs + delayMs, Number.MAX_SAFE_INTEGER);

/** Puts a job at the end of its group, as waiting or as delayed. If the job is active, its worker loses it. */
export function enqueue(queue: QueueState, job: OpenJob, delayMs: number, context: Context): void {
  if (job.taken !== undefined) context.clearTimer(jobTimer(queue.name, job.id));
  const wholeMs = Math.ceil(delayMs);
  const dueMs = wholeMs > 0 ? toDueMs(context.elapsedMs, wholeMs) : undefined;
  const dueAfterMs = context.loggedAt + wholeMs - createdAtOf(job);
  moveJob(queue, { ...job, taken: undefined, dueMs, dueAfterMs, position: context.fencingToken() }, context);
}

/** Deletes a job from its queue, and lets the next ordered job of its group start. Does not update the job's parent. */
export function deleteJob(queue: QueueState, job: OpenJob, context: Context): void {
  const { state, name } = queue;
  const { id, deduplicationId } = job;
  state.jobs.delete(name, id);
  emitChange(queue, job, context);
  if (job.taken !== undefined) context.clearTimer(jobTimer(name, id));
  const next = job.options.ordered === true ? queue.ordered.firstOf(groupOf(job)) : undefined;
  if (next?.isBehind) moveJob(queue, { ...next, isBehind: undefined }, context);
  else updateGroup(queue, groupRow(queue, groupOf(job)), context);
  const deduplication = deduplicationId === undefined ? undefined : state.deduplications.get(name, deduplicationId);
  if (deduplication?.job === id && !deduplication.hasTtl) state.deduplications.delete(name, deduplication.id);
}

/** Moves a job to the history. */
export function finish(queue: QueueState, job: OpenJob, outcome: JobResult, context: Context): void {
  const { state, name } = queue;
  const { id, data, options, serial, createdMs, attempts, processedAt, progress, reason, stack, parent } = job;
  const { token, result, resultError } = outcome;
  const isCompleted = outcome.state === "completed";
  const children = isCompleted ? job.children && dropOutcomes(state.childOutcomes, name, job.children) : job.children;
  // biome-ignore format: one line for each kind of field
  const finished: FinishedJob = {
    id, data, options, serial, createdMs, parent, children,
    attempts, processedAt, progress, reason, stack, traceparent: job.traceparent,
    state: outcome.state, token, result, resultError,
    position: context.fencingToken(), finishedAt: context.loggedAt, sinceMs: context.elapsedMs,
  };
  deleteJob(queue, job, context);
  state.history.add(name, finished, context);
  if (parent === undefined) return;
  const ofChild = isCompleted ? { result, resultError } : { reason };
  reportToParent(queue, job, { state: outcome.state, ...ofChild }, context);
}

/** A job that still needs the outcomes of its children: it is unfinished, or it has failed and can be retried. */
export type Parent = (OpenJob | (FinishedJob & { readonly data: JobData })) & { readonly children: Children };

/** Returns a job in any state. A recently removed job is returned without its data. */
export const findJob = (state: State, { queue, id }: OfJob): OpenJob | FinishedJob | undefined =>
  state.jobs.get(queue, id) ?? state.history.find({ queue, id });

/** Returns the parent of a job. Returns undefined if the parent has completed, or no longer exists. */
export function findParent(state: State, link: ParentLink): Parent | undefined {
  const job = findJob(state, link);
  const isCompleted = job !== undefined && isFinished(job) && job.state === "completed";
  return job?.children?.key === link.key && !isCompleted ? (job as Parent) : undefined;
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
export function reportToParent(of: QueueState, child: OpenJob, outcome: ChildOutcome, context: Context): void {
  const { state } = of;
  const link = child.parent;
  const parent = link && findParent(state, link);
  if (link === undefined || parent === undefined) return;
  const children = setOutcome(state.childOutcomes, link.queue, parent.children, link.index, outcome);
  if (isFinished(parent)) {
    state.history.replace(link.queue, { ...parent, children });
    state.history.makeRoomFor({ ...parent, children }, context);
    return;
  }
  const queue = openQueue(state, link.queue, context);
  if (children.failed > 0) {
    const reason = toParentReason({ queue: of.name, id: child.id }, outcome.reason);
    finish(queue, { ...parent, children, reason }, { state: "failed", token: 0 }, context);
  } else if (children.pending === 0 && stateOf(parent) === "waiting-children") {
    enqueue(queue, { ...parent, children }, children.delayMs, context);
  } else emitChange(queue, storeJob(queue, { ...parent, children }), context);
}
