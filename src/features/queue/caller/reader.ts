/** Reads the jobs of a queue, and follows them until they have finished. */

import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { rejectOnAbort } from "../../../base/async/wait.ts";
import { decodeText } from "../../../base/codec/bytes.ts";
import { ConclaveError, invalidArgument, shorten } from "../../../base/errors.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import type { ReadOptions } from "../../../client/options.ts";
import { translateRejections } from "../../shared/rejections.ts";
import { listTooLarge, MAX_WHOLE_LIST } from "../../shared/whole-list.ts";
import { STACK_SEPARATOR } from "../bounds.ts";
import type { QueueClientOptions } from "../context.ts";
import { damagedError, decodeData, readData, resultNotStored } from "../data.ts";
import type { QueueDefinition } from "../definition.ts";
import { readJournal } from "../journal.ts";
import { isJobId } from "../machine/arguments.ts";
import type { JobCursor } from "../machine/job-list.ts";
import type { JobRequest, JobResponse, JobView } from "../machine/queries.ts";
import { type GetFlowOptions, type GetJobsOptions, toSelectedGroup } from "../options.ts";
import type { Child, FailureCause, JobState, OfJob, UndoState, WaitingFor } from "../records.ts";
import { sumOfBytes, toMaxAttempts } from "../records.ts";
import { readResult } from "../schemas.ts";
import { isEnd } from "../transitions.ts";
import { waitForPayloads } from "../unavailable.ts";
import { type StepInfo, toTimeline } from "./timeline.ts";

/** A job as the cluster has stored it. Times are in milliseconds since 1970, by the clock of the cluster's leader. */
export interface JobInfo<T, R = unknown> {
  readonly id: string;
  /** The option `name` with which the job was added, or "". */
  readonly name: string;
  /** The option `group` with which the job was added, or null. */
  readonly group: string | null;
  /** The option `orderKey` with which the job was added, or null. */
  readonly orderKey: string | null;
  /** The data of the job. Undefined if it can't be decoded, and `failedReason` then says why. */
  readonly data: T;
  readonly state: JobState;
  /**
   * The reason why the job is not running. Null if it is active or has finished. `watchJob` does not yield the job
   * again if only this field changes.
   */
  readonly waitingFor: WaitingFor | null;
  /**
   * The host, the process id and the program of the client that has this active job, as that client states them. Null if
   * the job is not active.
   */
  readonly process: string | null;
  /** The job's parent in a flow, or null. */
  readonly parent: { readonly queue: string; readonly id: string } | null;
  /** The number of the job's children, and how many of them have not finished. Null if the job has no children. */
  readonly children: { readonly count: number; readonly pending: number } | null;
  readonly priority: number;
  /** The most recent value of `job.progress`; undefined if there is none. */
  readonly progress: unknown;
  /** The value that the function of the worker has returned. If the queue has a schema for it, the output of that schema. */
  readonly result: R | undefined;
  /** The reason why the result of a completed job could not be stored or read. Otherwise null. */
  readonly resultError: string | null;
  /** The error message of the most recent failed attempt. Null if no attempt has failed. */
  readonly failedReason: string | null;
  /** The cause of the most recent failure. Null if neither an attempt nor the job has failed. */
  readonly failureCause: FailureCause | null;
  /** True if `cancel` was called for this job, and its worker has not stopped it or undone its steps yet. */
  readonly isCancelling: boolean;
  /**
   * Says whether the job's steps are undone. Null if the job has completed, or has nothing to undo.
   *
   * @experimental
   */
  readonly undoState: UndoState | null;
  /**
   * The stack of the most recent failed attempt's error, with its causes: one string of at most 2,000 characters. The
   * array is empty if the job's function has never thrown.
   */
  readonly stacktrace: readonly string[];
  /** The number of attempts that have ended. */
  readonly attemptsMade: number;
  /** `job.maxAttempts` of the worker that has the job. Otherwise the job's option `attempts`, or null without it. */
  readonly maxAttempts: number | null;
  readonly createdAt: number;
  /** The time at which the delay ends. Null if the job is not delayed. */
  readonly dueAt: number | null;
  /** The time at which a worker most recently took the job, or null. */
  readonly processedAt: number | null;
  readonly finishedAt: number | null;
}

/** A job in a page of `getJobs`. */
export interface ListedJob<T, R = unknown> extends JobInfo<T, R> {
  /** For the option `after`, to get the jobs that follow this one. */
  readonly cursor: string;
}

/** A job of a flow with its descendants, as `getFlow` returns it. `getJob` has its data and its result. */
export interface FlowNode extends Pick<JobInfo<never>, "id" | "name" | "waitingFor" | "failedReason"> {
  readonly queue: string;
  /** Null if the state is unknown: the job is no longer kept, and its parent has not stored how it ended. */
  readonly state: JobState | null;
  readonly optional: boolean;
  /** Empty if the job is no longer kept. */
  readonly children: readonly FlowNode[];
}

const MAX_PAGE_SIZE = 500;
/** Keeps a list of large jobs from filling the heap. */
const MAX_WHOLE_LIST_BYTES = 64 * 1024 * 1024;
const MAX_ID_SHOWN = 100;

export class JobReader<T> {
  readonly #client: QueueClientOptions;
  readonly #queue: string;
  readonly #definition: QueueDefinition;

  constructor(client: QueueClientOptions, definition: QueueDefinition) {
    this.#client = client;
    this.#queue = definition.name;
    this.#definition = definition;
  }

  async getJob(id: string, options: ReadOptions): Promise<JobInfo<T> | null> {
    if (!isJobId(id)) return null; // The id can come straight from a URL, so an invalid id is not an error.
    const { job } = await this.#read({ queue: this.#queue, id }, options);
    return job?.data === undefined ? null : toJobInfo(this.#definition, job);
  }

  async getJobLogs(id: string, options: ReadOptions): Promise<string[] | null> {
    if (!isJobId(id)) return null;
    const request = { queue: this.#queue, id, start: 0, end: -1 };
    return (await translateRejections(this.#client.machine().logs(request, options)))?.lines ?? null;
  }

  async getJobSteps(id: string, options: ReadOptions): Promise<StepInfo[] | null> {
    if (!isJobId(id)) return null;
    const request = { queue: this.#queue, id, firstStep: 0, firstPack: 0, firstMessage: 0, withValues: false };
    const { environment, machine } = this.#client;
    const journal = await readJournal(request, (page) =>
      translateRejections(waitForPayloads(environment, () => machine().journal(page, options), options)),
    );
    return journal && toTimeline(journal);
  }

  async getJobs(given: GetJobsOptions): Promise<ListedJob<T>[]> {
    const { state, limit = MAX_WHOLE_LIST + 1, after, name, group, reason, isBrief, isBlocked, ...options } = given;
    const filter = { name, group: toSelectedGroup(group), reason, isBrief, isBlocked };
    const listed: ListedJob<T>[] = [];
    let bytes = 0;
    let cursor = after === undefined ? null : parseCursor(after);
    do {
      const request = { queue: this.#queue, state, cursor, limit: Math.min(limit - listed.length, MAX_PAGE_SIZE) };
      const read = () => this.#client.machine().jobs({ ...request, ...filter }, options);
      const { jobs, next } = await waitForPayloads(this.#client.environment, read, options);
      for (const job of jobs) {
        listed.push({ ...toJobInfo<T>(this.#definition, job), cursor: formatCursor(job.cursor) });
        bytes += sumOfBytes(job.data, job.result, job.progress);
      }
      if (given.limit === undefined && (listed.length > MAX_WHOLE_LIST || bytes > MAX_WHOLE_LIST_BYTES)) {
        throw listTooLarge("queue.getJobs", "10,000 jobs or 64 MiB");
      }
      cursor = next;
    } while (cursor !== null && listed.length < limit);
    return listed;
  }

  async getFlow(id: string, { fromRoot, ...options }: GetFlowOptions): Promise<FlowNode | null> {
    const read = (queue: string, id: string) => this.#readInFlow({ queue, id }, options);
    let queue = this.#queue;
    let root = isJobId(id) ? await read(this.#queue, id) : null;
    while (fromRoot && root?.parent !== undefined) {
      const parent = await read(root.parent.queue, root.parent.id);
      if (parent?.children?.key !== root.parent.key) break; // An unrelated job might have reused the parent's id.
      queue = root.parent.queue;
      root = parent;
    }
    return root && this.#toFlowNode(queue, root, false, options);
  }

  async #readInFlow({ queue, id }: OfJob, options: ReadOptions): Promise<JobView | null> {
    return (await this.#read({ queue, id, isBrief: true, isForFlow: true }, options)).job;
  }

  /** Reads the descendants of a job, one page of children at a time. */
  async #toFlowNode(queue: string, job: JobView, optional: boolean, options: ReadOptions): Promise<FlowNode> {
    const { id, name = "", state, waitingFor, reason = null } = job;
    const children: FlowNode[] = [];
    while (children.length < (job.children?.count ?? 0)) {
      const request = { queue, id, first: children.length, limit: MAX_PAGE_SIZE, withResults: false };
      const response = await translateRejections(this.#client.machine().children(request, options));
      // Compares the key and not the serial, which changes if the job is retried between two reads.
      if (response === null || response.key !== job.children?.key) break;
      const jobs = await Promise.all(response.page.map((link) => this.#readInFlow(link, options)));
      for (const [i, link] of response.page.entries()) {
        const child = jobs[i];
        if (!child || child.parent?.key !== job.children?.key) children.push(toMissingNode(link, state));
        else children.push(await this.#toFlowNode(link.queue, child, link.onFailure !== "fail", options));
      }
    }
    return { queue, id, name, state, waitingFor, failedReason: reason, optional, children };
  }

  async *watchJob(id: string, signal: AbortSignal): AsyncGenerator<JobInfo<T>, void, undefined> {
    const watch = this.#client.jobWatches.open(this.#queue, id, () => true);
    try {
      let { job, revision } = await this.#readFirst(id, false, signal);
      for (let data = job.data; ;) {
        data = job.data ?? data; // Remembers the data, because the cluster no longer has it once the job is removed.
        yield toJobInfo(this.#definition, { ...job, data });
        if (job.finishedAt !== undefined) return;
        await watch.next(revision, signal);
        ({ job, revision } = await this.#readExisting({ id, serial: job.serial, isBrief: false }, signal));
      }
    } finally {
      watch.close();
    }
  }

  async result<R>(id: string, signal: AbortSignal | undefined): Promise<R> {
    const watch = this.#client.jobWatches.open(this.#queue, id, isEnd);
    try {
      let { job, revision } = await this.#readFirst(id, true, signal);
      while (job.finishedAt === undefined) {
        const [, , serial, , , state = null, , { isLarge, value, ...end } = {}] =
          (await watch.next(revision, signal)) ?? [];
        // A later job can have taken the id, and a large result has to be read.
        if (serial === job.serial && state !== null && !isLarge)
          return toResult(this.#definition, id, { state, result: value, ...end });
        ({ job, revision } = await this.#readExisting({ id, serial: job.serial, isBrief: true }, signal));
      }
      return toResult(this.#definition, id, job);
    } finally {
      watch.close();
    }
  }

  /** Waits while a job exists, and is in one of some states. @throws ConclaveError `ABORTED`, `CLOSED` */
  async waitWhile(states: readonly JobState[], id: string, serial: number, signal?: AbortSignal): Promise<void> {
    const watch = this.#client.jobWatches.open(this.#queue, id, ([, , , , from, to]) => from !== to);
    try {
      for (;;) {
        const { job, revision } = await this.#readWhenAvailable({ id, serial, isBrief: true, isForFlow: true }, signal);
        if (job === null || !states.includes(job.state)) return;
        await watch.next(revision, signal);
      }
    } finally {
      watch.close();
    }
  }

  /** Reads the newest job with an id, even if this client is still adding that job. */
  async #readFirst(id: string, isBrief: boolean, signal: AbortSignal | undefined): Promise<ExistingJob> {
    await waitForPushes(this.#client, { queue: this.#queue, id }, signal);
    return this.#readExisting({ id, isBrief }, signal);
  }

  /** @throws ConclaveError `JOB_NOT_FOUND`, `ABORTED`, `CLOSED` */
  async #readExisting(request: Omit<JobRequest, "queue">, signal: AbortSignal | undefined): Promise<ExistingJob> {
    const { job, revision } = await this.#readWhenAvailable(request, signal);
    if (job === null) throw notFound(request.id);
    return { job, revision };
  }

  #readWhenAvailable(request: Omit<JobRequest, "queue">, signal: AbortSignal | undefined): Promise<JobResponse> {
    const read = () => this.#read({ queue: this.#queue, ...request }, { ...OWN_REQUEST, ...(signal && { signal }) });
    return retryUntilAvailable(this.#client.environment, read, signal);
  }

  #read(request: JobRequest, options: ReadOptions): Promise<JobResponse> {
    const { environment, machine } = this.#client;
    return translateRejections(waitForPayloads(environment, () => machine().job(request, options), options));
  }
}

/** Waits while this client is still adding a job. @throws ConclaveError `JOB_NOT_FOUND` for an invalid id; `ABORTED` */
export async function waitForPushes({ callOrder }: QueueClientOptions, { queue, id }: OfJob, signal?: AbortSignal) {
  if (!isJobId(id)) throw notFound(id);
  const pushes = callOrder.pushesOf(queue, id);
  if (pushes !== undefined) await rejectOnAbort(pushes, signal);
}

type ExistingJob = JobResponse & { readonly job: JobView };

/** Returns the node for a child that is no longer kept. */
function toMissingNode({ queue, id, name = "", onFailure, outcome }: Child, parentState: JobState): FlowNode {
  const optional = onFailure !== "fail";
  const state = outcome?.state ?? (parentState === "completed" && !optional ? parentState : null);
  return { queue, id, name, state, waitingFor: null, failedReason: null, optional, children: [] };
}

/** @throws ConclaveError `JOB_FAILED`, `RESULT_NOT_STORED`, `BAD_MESSAGE` */
function toResult<R>(
  definition: QueueDefinition,
  id: string,
  end: Partial<Pick<JobView, "state" | "result" | "resultError" | "reason" | "cause">>,
): R {
  const { state, result, resultError, reason, cause = "error" } = end;
  if (resultError !== undefined) throw resultNotStored(id, resultError);
  if (state === "completed") {
    const [output, problem] = readResult(definition, decodeData(`result of job "${id}"`, result));
    if (problem !== null) throw resultNotStored(id, problem);
    return output as R;
  }
  const message = `Job "${id}" has failed${reason === undefined ? "." : `: ${reason}`}`;
  throw new ConclaveError("JOB_FAILED", message, { details: { failureCause: cause } });
}

export const notFound = (id: string, remedy?: string): ConclaveError =>
  new ConclaveError(
    "JOB_NOT_FOUND",
    `Job "${shorten(id, MAX_ID_SHOWN)}" was never added, was removed, or is no longer kept (see \`removeOnComplete\` ` +
      `and \`removeOnFail\`).${remedy === undefined ? "" : ` ${remedy}`}`,
  );

function toJobInfo<T>(definition: QueueDefinition, job: JobView): JobInfo<T> {
  const { id, name = "", group = null, orderKey = null, state, waitingFor, isCancelling, priority, createdAt } = job;
  const { attemptsMade, maxAttempts = null, process = null, undoState = null } = job;
  const { dueAt = null, processedAt = null, finishedAt = null } = job;
  const [data, dataProblem] = readData<T>(`data of job "${id}"`, job.data);
  const stored = readData(`result of job "${id}"`, job.result);
  const hasResult = state === "completed" && job.resultError === undefined && stored[1] === null;
  const [result, resultProblem] = hasResult ? readResult(definition, stored[0]) : stored;
  const [progress] = readData(`progress of job "${id}"`, job.progress);
  const hasFailed = state === "failed" || job.reason !== undefined;
  const errors = {
    resultError: job.resultError ?? resultProblem,
    failedReason: job.reason ?? dataProblem,
    failureCause: job.cause ?? (hasFailed ? "error" : null),
  };
  const stacktrace = job.stack === undefined ? [] : toStack(id, job.stack).split(STACK_SEPARATOR);
  const times = { createdAt, dueAt, processedAt, finishedAt };
  const parent = job.parent === undefined ? null : { queue: job.parent.queue, id: job.parent.id };
  const children = job.children === undefined ? null : { count: job.children.count, pending: job.children.pending };
  const place = { state, waitingFor, process, isCancelling, undoState, parent, children, priority };
  return {
    id,
    name,
    group,
    orderKey,
    data,
    ...place,
    progress,
    result,
    ...errors,
    stacktrace,
    attemptsMade,
    maxAttempts: maxAttempts && toMaxAttempts(maxAttempts),
    ...times,
  };
}

export function toStack(id: string, stack: NonNullable<JobView["stack"]>): string {
  if (typeof stack === "string") return stack;
  return stack instanceof Uint8Array ? decodeText(stack) : damagedError(`stack of job "${id}"`).message;
}

const formatCursor = ({ rank, position, group }: JobCursor): string => `${rank}_${position}_${group}`;

function parseCursor(text: string): JobCursor {
  const [, rank, position, group = ""] = /^(\d+)_(-?\d+)_(.*)$/s.exec(text) ?? [];
  if (position === undefined)
    throw invalidArgument("`after` must be the `cursor` of a job that `getJobs` has returned.");
  return { group, rank: Number(rank), position: Number(position) };
}
