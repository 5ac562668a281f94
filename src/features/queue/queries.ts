/** The queries of the queue machine, and its metrics. */

import type { QueryContext } from "../../machine/typed/definition.ts";
import type { Metric } from "../../platform/codec/prometheus.ts";
import { joinNames } from "../shared/checks.ts";
import { type PageRequest, pageOf } from "../shared/named-page.ts";
import { firstOf, positionsAfter } from "../shared/ordered-set.ts";
import { findFinished, orderOf, queuesOf } from "./history.ts";
import { nextPriority } from "./priorities.ts";
import {
  byteLengthOf,
  type FinishedJob,
  JOB_STATES,
  type JobData,
  type JobState,
  type OfJob,
  type OfSerial,
  type OpenJob,
} from "./records.ts";
import type { State } from "./state.ts";

type OfQueue = Pick<OfJob, "queue">;

/** The status of a queue. */
export interface QueueStatus {
  /** The clients that wait for jobs. Each counts once, whatever its `concurrency`. */
  readonly idleWorkers: number;
  /** The size of the jobs that have not finished. */
  readonly bytes: number;
  /** True from `pause` to `resume`. */
  readonly isPaused: boolean;
}

/** The number of jobs in each state. Of completed and failed jobs, only those count that are kept. */
export type JobCounts = Readonly<Record<JobState, number>>;

/** A job as clients get it. */
export type JobView = ReturnType<typeof viewOf>;

export interface JobRequest extends OfSerial {
  /** Without the data and the progress. */
  readonly isBrief?: boolean | undefined;
}

export interface JobAnswer {
  /** Also a job that was removed, while its outcome is kept. */
  readonly job: JobView | null;
  /** The secret of the caller is limited, so `anyJob` may answer with more. */
  readonly mayBeHidden: boolean;
  readonly revision: number;
}

/** A position in a list of jobs. Only waiting jobs have another priority than 0. */
export interface Cursor {
  readonly priority: number;
  readonly position: number;
}

export interface JobsRequest extends OfQueue {
  readonly state: JobState;
  readonly cursor: Cursor | null;
  readonly limit: number;
  /** Only jobs with this name. */
  readonly name?: string | undefined;
  /** Without data, progress and results that are larger than `MAX_BRIEF_BYTES`. */
  readonly isBrief?: boolean | undefined;
}

const MAX_BRIEF_BYTES = 2 * 1024;
const MAX_PAGE_BYTES = 1024 * 1024;
/** The most positions that a page passes. Those of jobs that have left the list are empty. */
const MAX_PAGE_POSITIONS = 10_000;

export const queueQueries = {
  status: (state: State, { queue }: OfQueue): QueueStatus => statusOf(state, queue),

  counts: (state: State, { queue }: OfQueue): JobCounts => countsOf(state, queue),

  /** The status and the numbers of jobs of each queue whose name starts with `queue`. */
  list(state: State, { queue: prefix, ...request }: OfQueue & PageRequest) {
    const all = { keys: () => namesOf(state), get: () => null };
    return pageOf(all, prefix, request, (name) => ({ name, ...statusOf(state, name), counts: countsOf(state, name) }));
  },

  /** All schedules of a queue, without their data. */
  schedules: (state: State, { queue }: OfQueue) =>
    [...(state.queues.get(queue)?.schedules ?? [])].map(([id, { repetition, timeMs, isAdded }]) => ({
      id,
      ...repetition,
      nextAt: isAdded ? null : timeMs,
    })),

  job: ownJob,

  anyJob(state: State, request: JobRequest, context: QueryContext): JobAnswer {
    const { account, revision } = context;
    const { job } = ownJob(state, request, { revision, account: null });
    return { job: job && hideStack(job, account), mayBeHidden: false, revision };
  },

  /** The jobs in a state after a cursor. `next` is the cursor of the next page; null if there is none. */
  jobs(state: State, request: JobsRequest, context: QueryContext) {
    const jobs: (JobView & { readonly cursor: Cursor })[] = [];
    let [bytes, positions] = [0, 0];
    for (const [cursor, id, job] of jobsAfter(state, request)) {
      if (job !== undefined && (request.name === undefined || request.name === job.options?.name)) {
        const view = request.isBrief === true ? withoutLargeData(viewOf(id, job)) : viewOf(id, job);
        jobs.push({ ...hideStack(view, context.account), cursor });
        bytes += sizeOfView(view);
      }
      const isFull = jobs.length === request.limit || bytes >= MAX_PAGE_BYTES || ++positions === MAX_PAGE_POSITIONS;
      if (isFull) return { jobs, next: cursor };
    }
    return { jobs, next: null };
  },
};

/** Returns a job. A limited secret gets only those that it has added or owns, and no texts of errors. */
export function ownJob(
  state: State,
  request: JobRequest,
  { account, revision }: { readonly account: string | null; readonly revision: number },
): JobAnswer {
  const { queue, id, serial, isBrief } = request;
  const open = state.queues.get(queue)?.jobs.get(id);
  const isOpen = open !== undefined && (serial === undefined || serial === open.serial);
  const found = isOpen ? open : findFinished(state.history, request);
  const isAllowed = account === null || account === found?.options?.account || account === found?.options?.owner;
  if (found === undefined || !isAllowed) return { job: null, mayBeHidden: account !== null, revision };
  const job = { ...hideStack(viewOf(id, found), account), ...(isBrief && { data: undefined, progress: undefined }) };
  if (account === null || (job.reason ?? job.resultError) === undefined) return { job, mayBeHidden: false, revision };
  const resultError = job.resultError && "it can't be stored";
  return { job: { ...job, reason: undefined, resultError }, mayBeHidden: true, revision };
}

function viewOf(id: string, job: OpenJob | FinishedJob) {
  const { serial, state = "waiting", data, options, progress, reason, attempts = 0, createdAt, processedAt } = job;
  const { dueAt, isWatched = false } = job as OpenJob;
  const { result, resultError, finishedAt } = job as Partial<FinishedJob>;
  return {
    ...{ id, serial, state: state as JobState, data, name: options?.name, priority: options?.priority ?? 0, isWatched },
    ...{
      progress,
      result,
      resultError,
      reason,
      stack: job.stack,
      attemptsMade: state === "active" ? attempts - 1 : attempts,
    },
    ...{ createdAt, dueAt: state === "delayed" ? dueAt : undefined, processedAt, finishedAt },
  };
}

/** A stack shows the code and the hosts of the program, which are outside of the scope of any limited secret. */
const hideStack = (job: JobView, account: string | null): JobView =>
  account === null ? job : { ...job, stack: undefined };

const ifBrief = <T extends JobData>(part: T | undefined): T | undefined =>
  byteLengthOf(part ?? "") <= MAX_BRIEF_BYTES ? part : undefined;

const withoutLargeData = (job: JobView): JobView => ({
  ...job,
  ...{ data: ifBrief(job.data), progress: ifBrief(job.progress), result: ifBrief(job.result) },
});

const sizeOfView = ({ data, progress, result, reason, stack }: JobView): number =>
  [data, progress, result, reason, stack].reduce((sum, part) => sum + byteLengthOf(part ?? ""), 0);

/** Yields the positions of a list: the newest of the finished jobs first, and the oldest of the others. */
function* jobsAfter(
  { queues, history }: State,
  { queue: name, state, cursor }: JobsRequest,
): Generator<readonly [Cursor, id: string, OpenJob | FinishedJob | undefined]> {
  if (state === "completed" || state === "failed") {
    const order = orderOf(history, name, state);
    if (order === undefined) return;
    for (const [position, key = ""] of positionsAfter(order, cursor?.position ?? null, -1)) {
      yield [{ priority: 0, position }, key.slice(joinNames(name, "").length), history.jobs.get(key)];
    }
    return;
  }
  const queue = queues.get(name);
  for (let priority: number | null = cursor?.priority ?? 0; queue !== undefined && priority !== null; ) {
    const order = state === "waiting" ? queue.waiting.lists.get(priority) : queue[state];
    const after = cursor?.priority === priority ? cursor.position : null;
    for (const [position, id = ""] of order === undefined ? [] : positionsAfter(order, after, 1)) {
      yield [{ priority, position }, id, queue.jobs.get(id)];
    }
    priority = state === "waiting" ? nextPriority(queue.waiting, priority + 1) : null;
  }
}

function* namesOf({ queues, history }: State): Generator<string> {
  yield* queues.keys();
  for (const name of queuesOf(history)) if (!queues.has(name)) yield name;
}

function statusOf({ queues }: State, name: string): QueueStatus {
  const queue = queues.get(name);
  return { idleWorkers: queue?.idle.clients.size ?? 0, bytes: queue?.bytes ?? 0, isPaused: queue?.isPaused ?? false };
}

function countsOf({ queues, history }: State, name: string): JobCounts {
  const queue = queues.get(name);
  return {
    waiting: queue?.waiting.size ?? 0,
    delayed: queue?.delayed.at.size ?? 0,
    active: queue?.active.at.size ?? 0,
    completed: orderOf(history, name, "completed")?.at.size ?? 0,
    failed: orderOf(history, name, "failed")?.at.size ?? 0,
  };
}

/** Returns totals, because the number of queues has no limit, and each would be a label. Reads every queue, but not all jobs. */
export function metricsOf(state: State): Metric[] {
  const totals = { waiting: 0, delayed: 0, active: 0, completed: 0, failed: 0 };
  for (const name of namesOf(state)) {
    const counts = countsOf(state, name);
    for (const each of JOB_STATES) totals[each] += counts[each];
  }
  let oldestMs = Number.POSITIVE_INFINITY;
  for (const { jobs, waiting } of state.queues.values()) {
    for (const list of waiting.lists.values()) {
      const job = jobs.get(firstOf(list) ?? "");
      oldestMs = Math.min(oldestMs, job?.dueAt ?? job?.createdAt ?? oldestMs);
    }
  }
  return [
    {
      name: "conclave_queue_jobs",
      type: "gauge",
      help: "Jobs in all queues of the cluster, by state. Completed and failed jobs count while they are kept.",
      samples: Object.entries(totals).map(([state, value]) => ({ labels: { state }, value })),
    },
    {
      name: "conclave_queue_oldest_waiting_job_timestamp_seconds",
      type: "gauge",
      help: "Since when the oldest waiting job has waited for a worker, in seconds since 1970.",
      samples: totals.waiting === 0 ? [] : [{ value: oldestMs / 1_000 }],
    },
  ];
}
