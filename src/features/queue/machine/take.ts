/** The command with which clients take jobs. */

import { OverQuota } from "../../../machine/quota.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import {
  type AssignedJob,
  consumerOf,
  groupOf,
  hasBegun,
  type OfConsumer,
  type OpenJob,
  sumOfBytes,
} from "../records.ts";
import { workerReportsOf } from "../waits/idle-workers.ts";
import { assign, cancelStalledAttempt, heldJob, restartDeadline, type Start } from "./attempts.ts";
import { type JobRecordView, recordOf } from "./bullmq/commands.ts";
import { countThrottledStart, getThrottledMs, type Throttled } from "./bullmq/throttle.ts";
import { availableJobs, endGivenTurn, groupRow, nextJob } from "./groups.ts";
import { startOf } from "./job-list.ts";
import { finishCancelled } from "./lifecycle.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";

/**
 * The maximum of `bytesOf` for the jobs of one response. A larger job is sent in a response of its own. This also
 * bounds the events, which have only ids and names.
 */
const MAX_RESPONSE_BYTES = 256 * 1024;

/** About the memory that a job needs in addition while it is active, including its timer. */
const ACTIVE_JOB_BYTES = 1_000;

/** The most groups that `admit` skips because a limit or a pause holds them back. */
const MAX_GROUP_VISITS = 1_000;
const JOURNALS_GO_FIRST =
  "The jobs with steps that have begun need the rest of the quota to finish. Raise the quota to let more jobs begin.";

export interface TakeRequest extends OfConsumer, Omit<Start, "label">, Throttled {
  /** The `label` for each of the jobs. */
  readonly labels?: readonly string[] | undefined;
  /** If true, each job in the response includes its `record`. */
  readonly needsRecords?: boolean | undefined;
  /** The maximum number of jobs to take. */
  readonly count: number;
  /**
   * The number of the first job to take, see `consumerOf`. A repeated request has the same numbers, and so gets the
   * same jobs again.
   */
  readonly first: number;
}

export interface JobInResponse extends AssignedJob {
  /** All that is stored about the job. It does not repeat `data`. */
  readonly record?: JobRecordView;
}

export interface TakeResponse {
  readonly jobs: readonly JobInResponse[];
  /** How long the request's throttle blocks more jobs, or 0 if a job may start now. */
  readonly throttledMs: number;
  /** True if a further request would get jobs. */
  readonly hasMore: boolean;
  /** A cancellation of these jobs has a later revision. */
  readonly revision: number;
}

/** Takes the next jobs, in the order that `groups.ts` decides. */
export function take(state: State, request: TakeRequest, context: Context): TakeResponse {
  const { queue: name, consumer, first } = request;
  const queue = openQueue(state, name);
  workerReportsOf(context)?.handleTake(consumer);
  const jobs = takeJobs(queue, request, context);
  // Starts the counters of a new queue at 0, because an alert can see only the growth of a counter that exists.
  if (jobs.length === 0) state.statistics.count(name, [], 0, context.elapsedMs, state.queues);
  const throttledMs = getThrottledMs(queue, request, context);
  const canStart = throttledMs === 0 && availableJobs(queue, context) > 0;
  const hasMore = canStart || queue.consumers.has(consumerOf(consumer, first + jobs.length));
  return { jobs, throttledMs, hasMore, revision: context.revision };
}

/** Assigns jobs to a consumer, as many as fit into one response. */
function takeJobs(queue: QueueState, request: TakeRequest, context: Context): JobInResponse[] {
  const { consumer: requester, first, count } = request;
  // A client repeats these numbers only if it never received their jobs. If such a job has stalled in the meantime, it
  // never started, so it gets its attempt back.
  for (let i = 0; i < count && queue.stalled.size > 0; i++)
    cancelStalledAttempt(queue, consumerOf(requester, first + i));
  const jobs: JobInResponse[] = [];
  for (let bytes = 0; jobs.length < count; ) {
    const consumer = consumerOf(requester, first + jobs.length);
    // Ending a cancelled job can end all its ancestors, which is much work.
    if (endIfCancelled(queue, consumer, context) && queue.state.batch.isFull) break;
    const held = heldJob(queue, consumer); // The response with this job was lost.
    const next = held ?? (getThrottledMs(queue, request, context) === 0 ? nextJob(queue, context) : undefined);
    const job = held ?? (next && admit(queue, next, jobs.length, context));
    if (job === undefined) break;
    if (held === undefined && !hasCapacityToStart(queue, jobs.length, context)) break;
    const start = request.labels === undefined ? request : { ...request, label: request.labels[jobs.length] };
    // A job that has stalled before is sent alone. It might crash the worker, and other jobs would lose an attempt too.
    bytes += job.hasStalled ? Number.POSITIVE_INFINITY : bytesOf(job, start);
    if (jobs.length > 0 && bytes > MAX_RESPONSE_BYTES) break;
    if (held === undefined) endGivenTurn(queue, job, context);
    const active = held === undefined ? assign(queue, job, consumer, start, context) : job;
    // A parent that a dependency has aborted is taken only to fail, so the throttle does not count it.
    if (held === undefined && job.children?.abortedBy === undefined) countThrottledStart(queue, request, context);
    // Restarts the timeout also for a job that the consumer already holds, because the client counts from this request.
    const assigned = restartDeadline(queue, active, context);
    jobs.push(request.needsRecords ? { ...assigned, record: { ...recordOf(active), data: "" } } : assigned);
    if (bytes > MAX_RESPONSE_BYTES) break;
  }
  return jobs;
}

/**
 * Returns true if the memory quota has capacity for one more active job. Each queue can always have one active job,
 * because only finishing jobs frees memory.
 *
 * @param count the number of jobs that the running command has taken so far
 * @throws OverQuota instead of letting the command take no job
 */
function hasCapacityToStart({ name, consumers }: QueueState, count: number, context: Context): boolean {
  if (consumers.size === 0) return true;
  const shortage = context.findShortage("accepted", name, { bytes: (count + 1) * ACTIVE_JOB_BYTES, payloadBytes: 0 });
  if (shortage !== null && count === 0) throw new OverQuota(shortage);
  return shortage === null;
}

/**
 * Returns the job that starts in place of the next job. While the queue's journals lack the capacity to double, only
 * jobs that have steps start, and their children. Otherwise a backlog would fill the quota with sleeping jobs, and none
 * of them could store its next step. Small journals hold no job back, so that a full queue of other jobs still drains.
 *
 * @param count the number of jobs that the running command has taken so far
 * @throws Rejection `QUOTA_EXCEEDED` instead of letting the command take no job
 */
function admit(queue: QueueState, next: OpenJob, count: number, context: Context): OpenJob | undefined {
  const { name, begun, journalBytes: bytes, journalPayloadBytes: payloadBytes } = queue;
  if (bytes === 0 || hasBegun(next)) return next;
  const isSmall = bytes <= context.historyBytes && payloadBytes <= context.historyPayloadBytes;
  if (isSmall || context.findShortage("accepted", name, { bytes, payloadBytes }) === null) return next;
  let job = begun.firstOf(groupOf(next)) ?? begun.first;
  for (let visits = 0; job !== undefined && visits < MAX_GROUP_VISITS; visits++) {
    if (groupRow(queue, groupOf(job)).ready > 0) return job;
    job = begun.after(startOf(groupOf(job), Number.POSITIVE_INFINITY));
  }
  if (count === 0) throw new Rejection("QUOTA_EXCEEDED", undefined, JOURNALS_GO_FIRST);
  return undefined;
}

/** Returns the encoded size of a job's strings and bytes in a response. The other fields are small. */
function bytesOf(job: OpenJob, request: TakeRequest & Start): number {
  const { id, data, options, progress, reason, stack, parent, children } = job;
  const bytes = sumOfBytes(id, data, options.name, options.group, options.schedule);
  if (!request.needsRecords) return bytes;
  const { consumer, label, processedBy = job.processedBy } = request;
  const links = [parent?.queue, parent?.id, children?.abortedBy?.queue, children?.abortedBy?.id];
  return bytes + sumOfBytes(id, options.text, progress, reason, stack, consumer, label, processedBy, ...links);
}

/** Ends the job that a consumer holds, if it was cancelled. Returns true if it was. */
function endIfCancelled(queue: QueueState, consumer: string, context: Context): boolean {
  const job = heldJob(queue, consumer);
  if (job?.taken.isCancelled !== true) return false;
  finishCancelled(queue, job, context);
  return true;
}
