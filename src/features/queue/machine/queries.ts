/** The queries of the queue machine. */

import { MAX_VALUE_BYTES } from "../../../base/limits.ts";
import { type QueryContext, type QuotaReader, Rejection } from "../../../machine/typed/definition.ts";
import { type PageRequest, pageOf } from "../../shared/named-page.ts";
import { MAX_WHOLE_LIST } from "../../shared/whole-list.ts";
import {
  byteLengthOf,
  type Child,
  createdAtOf,
  dueAtOf,
  type FinishedJob,
  type Hold,
  isCancelling,
  isFinished,
  type JobData,
  type JobLimits,
  type JobState,
  type OfJob,
  type OfSerial,
  type OpenJob,
  type OpenState,
  type QueueLimits,
  type Stored,
  stateOfAny,
  sumOfBytes,
  undoStateOf,
  withoutUndefined,
} from "../records.ts";
import { idleWorkersOf } from "../waits/idle-workers.ts";
import { findRestriction, waitingFor } from "./admission.ts";
import { ITEM_BYTES } from "./batch.ts";
import { holderOf } from "./deduplication.ts";
import { groupRow, limitOfGroup, limitsOf } from "./groups.ts";
import { cursorOf, type JobCursor } from "./job-list.ts";
import { oldestWaitingAt } from "./longest-wait.ts";
import type { JobFilter } from "./operation-records.ts";
import { patternOf } from "./reasons.ts";
import { hasEnded } from "./schedules.ts";
import { type Selection, select } from "./selection.ts";
import { NO_JOBS, nextTimesOf, type Pause, type QueueState, type ScheduleRow, type State } from "./state.ts";

type OfQueue = Pick<OfJob, "queue">;

/** Says whether a queue or a group is paused. */
export interface PauseStatus {
  /** True from `pause` until `resume`, or until the `durationMs` of the pause has passed. */
  readonly isPaused: boolean;
  /** The time at which a pause with `durationMs` ends, in milliseconds since 1970. Otherwise null. */
  readonly resumesAt: number | null;
}

/** The status of a queue. */
export interface QueueStatus extends PauseStatus {
  /**
   * The number of clients that wait for jobs. Each client counts once, whatever its `concurrency`. Only the leader
   * knows them, so this is 0 if another node responds.
   */
  readonly idleWorkers: number;
  /** The queue's size for the memory quota, without the finished jobs that are kept only while capacity is spare. */
  readonly bytes: number;
  /** The queue's size for the disk quota: `bytes` and the payloads. */
  readonly diskBytes: number;
  /** Set while the queue begins no new jobs, because begun work takes more capacity than is free. */
  readonly heldBackBy: Hold | null;
}

/** The number of jobs in each state. `completed` and `failed` count only the jobs that are still kept. */
export type JobCounts = Readonly<Record<JobState, number>>;

/** A queue as the REPL and the live web page show it. */
export interface QueueSummary extends QueueStatus {
  readonly name: string;
  readonly counts: JobCounts;
  readonly limits: QueueLimits;
  /** The number of its groups. */
  readonly groups: number;
  /** The number of its jobs that are blocked. */
  readonly blocked: number;
  /** The number of its schedules. */
  readonly schedules: number;
  /** The start of the longest wait for a worker, in milliseconds since 1970. Null if no waiting job could start. */
  readonly oldestWaitingAt: number | null;
}

/** A job as clients get it. */
export type JobView = ReturnType<typeof viewOf>;

export interface JobRequest extends OfSerial {
  /** If true, the response leaves out the job's data and progress. */
  readonly isBrief?: boolean | undefined;
  /** If true, the response also leaves out the job's result and stack. */
  readonly isForFlow?: boolean | undefined;
}

export interface JobResponse {
  /** Null if the job is unknown. A recently removed job is returned without its data. */
  readonly job: JobView | null;
  readonly revision: number;
}

/** A group that has jobs in any state, a pause, limits of its own, or recent starts that count for its rate limit. */
export interface GroupInfo extends PauseStatus {
  readonly id: string;
  /** The number of the group's unfinished jobs in each state. */
  readonly counts: Readonly<Record<OpenState, number>>;
  /** The limits that apply to the group: its own limits, or else the defaults that `setLimits` has set. */
  readonly limits: JobLimits;
  /** The limits that `setGroupLimits` has set. */
  readonly ownLimits: JobLimits;
  /** The limit that currently keeps the group's jobs from starting, or null. */
  readonly limitedBy: "concurrency" | "rate-limit" | null;
}

export interface PrefixRequest extends OfQueue, PageRequest {
  readonly prefix?: string | undefined;
}

export interface ChildrenRequest extends OfSerial {
  /** The index of the first child, and the maximum number of children. */
  readonly first: number;
  readonly limit?: number | undefined;
  readonly withResults: boolean;
}

export interface JobsRequest extends Selection {
  readonly limit: number;
  /** Without data, progress and results that are larger than `MAX_BRIEF_BYTES`. */
  readonly isBrief?: boolean | undefined;
}

/** The failed jobs whose reasons differ only in ids and numbers. */
export interface ReasonCount {
  readonly pattern: string;
  count: number;
  /** The reason itself, or null if these jobs have different reasons. */
  reason: string | null;
  readonly lastFailedAt: number;
}

const MAX_BRIEF_BYTES = 2 * 1024;
export const MAX_PAGE_BYTES = 1024 * 1024;
/** The maximum number of jobs that are scanned for one page. This keeps queries short. */
export const MAX_PAGE_VISITS = 5_000;
/** A query that reads the reasons of jobs visits fewer jobs, because each takes longer. */
const MAX_REASON_VISITS = 1_000;
const MAX_REASONS = 10;

export const queueQueries = {
  status: (state: State, { queue }: OfQueue, context: QueryContext): QueueStatus => statusOf(state, queue, context),

  /** The revision of the latest change. A subscriber follows the changes after it. */
  revision: (_state: State, _: OfQueue, { revision }: QueryContext): number => revision,

  counts: (state: State, { queue }: OfQueue): JobCounts => countsOf(state, queue),

  limits: ({ queues }: State, { queue }: OfQueue): QueueLimits => limitsOfQueue(queues.get(queue)),

  summary: (state: State, { queue }: OfQueue, context: QueryContext): QueueSummary => summaryOf(state, queue, context),

  /** The summary of each queue whose name starts with `queue`. */
  list(state: State, { queue: prefix, ...request }: OfQueue & PageRequest, context: QueryContext) {
    const all = { keys: () => namesInUse(state, context), get: () => null };
    return pageOf(all, prefix, request, (name) => summaryOf(state, name, context));
  },

  /** The groups whose ids start with `prefix` and follow `after`, in order. */
  groups({ queues, knownGroups }: State, { queue, prefix = "", after, limit }: PrefixRequest): GroupInfo[] {
    const ids = knownGroups.idsOf(queue, prefix, after).take(limit);
    return Array.from(ids, (id) => groupInfoOf(queues.get(queue), id));
  },

  /** The schedules whose ids start with `prefix` and follow `after`, in order. */
  schedulePage({ queues, schedules }: State, { queue, prefix = "", after, limit }: PrefixRequest) {
    const ids = queues.get(queue)?.schedules.idsOf(prefix, after).take(limit) ?? [];
    return Array.from(ids, (id) => scheduleInfoOf(schedules.get(queue, id) as ScheduleRow));
  },

  /** All schedules of a queue, for clients of release 0.1.0. @throws Rejection `TOO_LARGE` */
  schedules({ schedules }: State, { queue }: OfQueue) {
    if (schedules.countOf(queue) <= MAX_WHOLE_LIST) return Array.from(schedules.valuesOf(queue), scheduleInfoOf);
    const remedy = "Upgrade Conclave in this process, and read them in pages, with `limit` and `after`.";
    throw new Rejection("TOO_LARGE", undefined, `The queue has more than ${MAX_WHOLE_LIST} schedules. ${remedy}`);
  },

  /** Returns a page of a job's children with their outcomes, and the counts of all. Null if there is no such parent. */
  children(state: State, request: ChildrenRequest) {
    const { queue, first, limit = MAX_PAGE_VISITS, withResults } = request;
    const job = state.findJob(request);
    if (job?.children === undefined || job.serial !== (request.serial ?? job.serial)) return null;
    const { key, count, pending, completed, failed, aborts, ignored } = job.children;
    const end = Math.min(count, first + Math.min(limit, MAX_PAGE_VISITS));
    const page: Child[] = [];
    for (let bytes = 0, index = first; index < end && bytes < MAX_PAGE_BYTES; index++) {
      const { outcome: stored, ...link } = state.children.get(queue, key, index);
      const outcome = withResults ? stored : stored && { ...stored, result: undefined };
      page.push({ ...link, outcome });
      bytes +=
        ITEM_BYTES + sumOfBytes(link.queue, link.id, link.name, outcome?.result, outcome?.resultError, outcome?.reason);
    }
    return { page, key, count, counts: { pending, completed, failed, aborts, ignored }, isFinished: isFinished(job) };
  },

  job: findJob,

  /** The id of the job that holds a deduplication id, or null. */
  deduplication: holderOf,

  /** The jobs in a state after a cursor. `next` is the cursor of the next page; null if there is none. */
  jobs(state: State, request: JobsRequest, { quota }: QueryContext) {
    const jobs: (JobView & { readonly cursor: JobCursor })[] = [];
    const maxVisits = request.reason === undefined ? MAX_PAGE_VISITS : MAX_REASON_VISITS;
    let bytes = 0;
    let visits = 0;
    for (const [job, isSelected] of select(state, request)) {
      const cursor = cursorOf(job);
      if (isSelected) {
        const whole = viewOf(state, request.queue, job.id, job, quota);
        const view = request.isBrief === true ? withoutLargeData(whole) : whole;
        bytes += sizeOfView(view);
        // The largest job with its result fits into a response only alone.
        if (jobs.length > 0 && bytes > MAX_VALUE_BYTES) return { jobs, next: jobs.at(-1)?.cursor ?? null };
        jobs.push({ ...view, cursor });
      }
      const isFull = jobs.length === request.limit || bytes >= MAX_PAGE_BYTES || ++visits === maxVisits;
      if (isFull) return { jobs, next: cursor };
    }
    return { jobs, next: null };
  },

  /**
   * The most frequent reasons of the selected jobs among the newest failed jobs. `sampled` is the number of those newest
   * jobs, and `others` is the number of selected jobs with rarer reasons.
   */
  reasons(state: State, filter: OfQueue & JobFilter) {
    const byPattern = new Map<string, ReasonCount>();
    let sampled = 0;
    for (const [job, isSelected] of select(state, { ...filter, state: "failed", cursor: null })) {
      if (isSelected) {
        const { reason = "", finishedAt } = job as FinishedJob;
        const pattern = patternOf(reason);
        const counted = byPattern.get(pattern) ?? { pattern, count: 0, reason, lastFailedAt: finishedAt };
        byPattern.set(pattern, counted);
        counted.count++;
        if (counted.reason !== reason) counted.reason = null;
      }
      if (++sampled === MAX_REASON_VISITS) break;
    }
    const reasons = [...byPattern.values()].sort((a, b) => b.count - a.count);
    const others = reasons.splice(MAX_REASONS).reduce((sum, { count }) => sum + count, 0);
    return { reasons, others, sampled, failed: countsOf(state, filter.queue).failed };
  },
};

/** Converts a schedule for clients, without its data. */
function scheduleInfoOf(schedule: ScheduleRow) {
  const { id, repetition, endAt, limit, count, owed } = schedule;
  const { timeMs, isAdded } = nextTimesOf(schedule);
  const end = { ...(Number.isFinite(endAt) && { endAt }), ...(Number.isFinite(limit) && { limit }) };
  const isEnded = owed === undefined && hasEnded(schedule);
  return { id, ...repetition, ...end, count, hasEnded: isEnded, nextAt: isAdded || isEnded ? null : timeMs };
}

/** @param queue undefined if the queue has only finished jobs */
function groupInfoOf(queue: QueueState | undefined, id: string): GroupInfo {
  const { all, behind, ...counts } = queue?.countsOf(id) ?? NO_JOBS;
  const row = queue && groupRow(queue, id);
  const { concurrency = null, rateLimit = null } = row ? limitsOf(queue, row) : {};
  return {
    id,
    counts,
    limits: { concurrency, rateLimit },
    ownLimits: row?.limits ?? {},
    limitedBy: row ? limitOfGroup(queue, row) : null,
    ...toPauseStatus(row?.pause ?? null),
  };
}

function findJob(state: State, request: JobRequest, { revision, quota }: QueryContext): JobResponse {
  const { queue, id, isBrief } = request;
  const found = state.findBySerial(request);
  if (found === undefined) return { job: null, revision };
  const view = viewOf(state, queue, id, found, quota);
  const ofFlow = request.isForFlow && { result: undefined, stack: undefined };
  const job = { ...view, ...(isBrief && { data: undefined, progress: undefined }), ...ofFlow };
  return { job, revision };
}

/**
 * Converts a stored job for clients. @param id the public id. `job.id` of a finished job can be the result of `earlierIdOf`
 */
function viewOf(state: State, queue: string, id: string, job: OpenJob | FinishedJob, quota: QuotaReader) {
  const { serial, data, options, progress, attempts = 0, processedAt, parent, children } = job;
  const { reason, stack, cause } = job.reason === undefined ? (job.journal?.failure ?? job) : job;
  const { name, group, orderKey, priority = 0 } = options;
  const { result, resultError, finishedAt } = job as Partial<FinishedJob>;
  const open = isFinished(job) ? undefined : job;
  const createdAt = createdAtOf(job);
  const taken = open?.taken;
  return {
    id,
    serial,
    data,
    name,
    group,
    ...(orderKey !== undefined && { orderKey }),
    priority,
    progress,
    result,
    resultError,
    reason,
    stack,
    state: stateOfAny(job),
    waitingFor: open === undefined ? null : waitingFor(state.queues.get(queue) as QueueState, open, quota),
    process: taken?.process,
    cause,
    isCancelling: open !== undefined && isCancelling(open),
    ...(job.journal && { undoState: undoStateOf(job) }),
    maxAttempts: options.attempts ?? taken?.defaultAttempts ?? undefined,
    attemptsMade: taken === undefined ? attempts : attempts - 1,
    dueAt: open?.dueMs === undefined ? undefined : dueAtOf(open),
    createdAt,
    processedAt,
    finishedAt,
    parent,
    children: children && { key: children.key, count: children.count, pending: children.pending },
  };
}

const ifBrief = <T extends Stored<JobData>>(part: T | undefined): T | undefined =>
  byteLengthOf(part ?? "") <= MAX_BRIEF_BYTES ? part : undefined;

const withoutLargeData = (job: JobView): JobView => ({
  ...job,
  data: ifBrief(job.data),
  progress: ifBrief(job.progress),
  result: ifBrief(job.result),
});

const sizeOfView = ({ id, name, group, orderKey, parent, process, ...job }: JobView): number =>
  ITEM_BYTES +
  sumOfBytes(id, name, group, orderKey, parent?.queue, parent?.id, process) +
  sumOfBytes(job.data, job.progress, job.result, job.resultError, job.reason, job.stack);

export function* namesOf({ queues, history }: State): Generator<string> {
  yield* queues.keys();
  for (const name of history.queues()) if (!queues.has(name)) yield name;
}

/** Like `namesOf`, with the queues that have only idle workers. */
export const namesInUse = (state: State, context: QueryContext): Set<string> =>
  new Set([...namesOf(state), ...(idleWorkersOf(context)?.queues() ?? [])]);

function statusOf(state: State, name: string, context: QueryContext): QueueStatus {
  const queue = state.queues.get(name);
  return {
    idleWorkers: idleWorkersOf(context)?.countClients(name) ?? 0,
    bytes: state.sizeOfName(name, false),
    diskBytes: state.sizeOfName(name, true),
    heldBackBy: (queue && findRestriction(queue, context.quota)?.hold) ?? null,
    ...toPauseStatus(queue?.row.pause ?? null),
  };
}

const toPauseStatus = (pause: Pause | null): PauseStatus => ({
  isPaused: pause !== null,
  resumesAt: pause !== null && Number.isFinite(pause.untilAt) ? pause.untilAt : null,
});

export const summaryOf = (state: State, name: string, context: QueryContext): QueueSummary => ({
  name,
  ...statusOf(state, name, context),
  counts: countsOf(state, name),
  limits: limitsOfQueue(state.queues.get(name)),
  groups: state.knownGroups.countOf(name),
  blocked: state.queues.get(name)?.blocked ?? 0,
  schedules: state.schedules.countOf(name),
  oldestWaitingAt: oldestWaitingAt(state.queues.get(name)),
});

const limitsOfQueue = (queue: QueueState | undefined): QueueLimits => withoutUndefined(queue?.row.limits ?? {});

export function countsOf({ queues, history }: State, name: string): JobCounts {
  const lists = queues.get(name)?.lists;
  return {
    waiting: lists?.waiting.size ?? 0,
    delayed: lists?.delayed.size ?? 0,
    "waiting-children": lists?.["waiting-children"].size ?? 0,
    active: lists?.active.size ?? 0,
    completed: history.listOf(name, "completed")?.size ?? 0,
    failed: history.listOf(name, "failed")?.size ?? 0,
  };
}
