/** Work queues: clients add jobs, and other clients take and acknowledge them. */

/// <reference lib="esnext.disposable" preserve="true" />

import { callListener } from "../../client/call-listener.ts";
import { closableIterator } from "../../client/closable-iterator.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  READ_OPTIONS,
  type ReadOptions,
  SIGNAL_OPTIONS,
} from "../../client/options.ts";
import { SUBSCRIBE_OPTIONS, type SubscribeOptions, type Subscription } from "../../client/topics.ts";
import { invalidArgument, messageOf } from "../../platform/errors.ts";
import { checkOptions } from "../../platform/options.ts";
import { retryUntilAvailable } from "../../platform/retry.ts";
import { isAborted } from "../../platform/runtime/abort.ts";
import { parseCron } from "../schedule/cron.ts";
import { translateRejections } from "../shared/rejections.ts";
import { withTimeout } from "../shared/waiting.ts";
import { callOptionsOf, Pusher } from "./caller/push.ts";
import { type FlowNode, type JobInfo, JobReader, type ListedJob } from "./caller/reader.ts";
import { type QueueClientOptions, warnOfQueue } from "./context.ts";
import { encodeJobData } from "./data.ts";
import { eventTopic, type QueueEvent, toQueueEvent } from "./events.ts";
import type { Cursor } from "./machine/job-list.ts";
import type { queues } from "./machine/machine.ts";
import type { Drained } from "./machine/manage.ts";
import type { GroupInfo, JobCounts, QueueStatus } from "./machine/queries.ts";
import {
  type BulkJob,
  DRAIN_OPTIONS,
  type DrainOptions,
  GET_FLOW_OPTIONS,
  GET_GROUPS_OPTIONS,
  GET_JOBS_OPTIONS,
  type GetFlowOptions,
  type GetGroupsOptions,
  type GetJobsOptions,
  JOB_LIMITS,
  type PushBulkOptions,
  type PushOptions,
  QUEUE_LIMITS,
  QUEUE_OPTIONS,
  type QueueOptions,
  SCHEDULE_OPTIONS,
  type ScheduleOptions,
  toDuration,
  toId,
  toSelectedGroup,
  toSentOptions,
} from "./options.ts";
import type { Queue, Schedule } from "./queue.ts";
import { DEFAULT_MAX_BYTES, DEFAULT_MAX_ITEMS, type JobLimits, type QueueLimits, type Repetition } from "./records.ts";
import { Completions } from "./worker/completions.ts";
import type { Job, TakenJob } from "./worker/job.ts";
import { takeJob } from "./worker/taker.ts";
import { FunctionWorker, type QueueWorker, type WorkOptions } from "./worker/worker.ts";

const RETURNED_MS = 1_000;
const JOB_GOES_ON = "The job is not cancelled. If it has not started, `waitingFor` of `getJob` says why.";
/** The order in which `drain` removes jobs. Parents come first, because removing a child would make its parent fail. */
const DRAINED_STATES = ["waiting-children", "delayed", "waiting", "failed", "completed"] as const;

/** The queue that `client.queue` returns. */
export class WorkQueue<T> implements Queue<T> {
  readonly name: string;
  readonly #client: QueueClientOptions;
  readonly #options: Required<Omit<QueueOptions, "maxItems" | "maxBytes">>;
  readonly #pusher: Pusher;
  readonly #reader: JobReader<T>;

  constructor(client: QueueClientOptions, name: string, options: QueueOptions) {
    checkOptions("queue", options, QUEUE_OPTIONS);
    const {
      visibilityTimeoutMs = 30_000,
      maxAttempts = 5,
      maxItems = DEFAULT_MAX_ITEMS,
      maxBytes = DEFAULT_MAX_BYTES,
    } = options;
    const { defaultJobOptions = {} } = options;
    this.#client = client;
    this.name = name;
    this.#options = { visibilityTimeoutMs, maxAttempts, defaultJobOptions };
    this.#pusher = new Pusher(client, { queue: name, maxItems, maxBytes }, defaultJobOptions).standFor(this);
    this.#reader = new JobReader(client, name);
  }

  push(data: T, options: PushOptions = {}): Promise<string> {
    return this.#pusher.push(data, options);
  }

  pushBulk(jobs: readonly BulkJob<T>[], options: PushBulkOptions = {}): Promise<string[]> {
    return this.#pusher.pushBulk(jobs, options);
  }

  async take(options: { readonly signal?: AbortSignal } = {}): Promise<TakenJob<T>> {
    checkOptions("queue.take", options, SIGNAL_OPTIONS);
    const { visibilityTimeoutMs, maxAttempts } = this.#options;
    const request = { queue: this.name, visibilityTimeoutMs, maxAttempts };
    for (;;) {
      const job = await takeJob<T>(this.#client, request, options.signal);
      if (job.schedule === undefined && job.dataProblem === null) return job.startTrace();
      const problem = (await this.#continueSchedule(job)) ?? job.dataProblem;
      if (isAborted(options.signal) || job.signal.aborted) {
        await job.releaseUnstarted();
        continue; // `takeJob` rejects if the call was aborted.
      }
      if (problem === null) return job.startTrace();
      warnOfQueue(this.#client.environment, "job-invalid", this.name, `Job "${job.id}" can't start. ${problem}`);
      // Gives the job back, because another client might be able to run it.
      await job.nack({ delayMs: RETURNED_MS, reason: problem }).catch(() => {});
    }
  }

  jobs(options: { readonly signal?: AbortSignal } = {}): AsyncIterableIterator<Job<T>> {
    checkOptions("queue.jobs", options, SIGNAL_OPTIONS);
    const take = (ended: AbortSignal): Promise<Job<T>> => this.take({ signal: ended });
    return closableIterator(options.signal, async function* (ended) {
      for (;;) yield await take(ended);
    });
  }

  work(run: ((job: Job<T>) => unknown) | URL, options: WorkOptions<T> = {}): QueueWorker {
    const { environment } = this.#client;
    const { visibilityTimeoutMs } = this.#options;
    const take = (signal: AbortSignal): Promise<TakenJob<T>> => this.take({ signal });
    const completions = new Completions(this.#client, this.name);
    return new FunctionWorker({ environment, queue: this.name, visibilityTimeoutMs, completions, take }, run, options);
  }

  async getJob(id: string | number, options: ReadOptions = {}): Promise<JobInfo<T> | null> {
    checkOptions("queue.getJob", options, READ_OPTIONS);
    return this.#reader.getJob(toId(id), options);
  }

  async getJobs(options: GetJobsOptions): Promise<ListedJob<T>[]> {
    checkOptions("queue.getJobs", options, GET_JOBS_OPTIONS);
    return this.#reader.getJobs(options);
  }

  async getFlow(id: string | number, options: GetFlowOptions = {}): Promise<FlowNode | null> {
    checkOptions("queue.getFlow", options, GET_FLOW_OPTIONS);
    return this.#reader.getFlow(toId(id), options);
  }

  async getGroups(options: GetGroupsOptions = {}): Promise<GroupInfo[]> {
    checkOptions("queue.getGroups", options, GET_GROUPS_OPTIONS);
    return this.#reader.getGroups(options);
  }

  async getJobCounts(options: ReadOptions = {}): Promise<JobCounts> {
    checkOptions("queue.getJobCounts", options, READ_OPTIONS);
    return this.#machine.counts({ queue: this.name }, options);
  }

  watchJob(id: string | number, options: { readonly signal?: AbortSignal } = {}): AsyncIterableIterator<JobInfo<T>> {
    checkOptions("queue.watchJob", options, SIGNAL_OPTIONS);
    return closableIterator(options.signal, (ended) => this.#reader.watchJob(toId(id), ended));
  }

  async result<R>(id: string | number, options: CallOptions = {}): Promise<R> {
    checkOptions("queue.result", options, CALL_OPTIONS);
    const wait = (signal: AbortSignal | undefined): Promise<R> => this.#reader.result(toId(id), signal);
    return withTimeout(this.#client.environment.clock, options, `the result of job "${id}"`, wait, JOB_GOES_ON);
  }

  async subscribe(onEvent: (event: QueueEvent) => void, options: SubscribeOptions = {}): Promise<Subscription> {
    checkOptions("queue.subscribe", options, SUBSCRIBE_OPTIONS);
    let isClosed = false; // The listener can close the subscription while one message still has further events.
    const onMessage = (message: unknown): void => {
      for (const one of Array.isArray(message) ? message : [message]) {
        const event = toQueueEvent(one);
        if (event !== null && !isClosed && !isAborted(options.signal)) callListener(onEvent, event);
      }
    };
    const subscription = await this.#client.subscribe(eventTopic(this.name), onMessage, options);
    const close = (): Promise<void> => {
      isClosed = true;
      return subscription.close();
    };
    return { topic: subscription.topic, close, [Symbol.asyncDispose]: close };
  }

  async schedule(id: string, data: T, options: ScheduleOptions): Promise<void> {
    checkOptions("queue.schedule", options, SCHEDULE_OPTIONS);
    const repetition = toRepetition(options);
    const next = await parseRepetition(repetition);
    const jobOptions = toSentOptions("queue.schedule", options, this.#options.defaultJobOptions);
    const job = { data: encodeJobData(data), ...jobOptions };
    const schedule = { queue: this.name, id, ...repetition, missed: options.missed ?? "last", ...job };
    for (let afterMs: number | null = this.#client.environment.clock.timeMs(); afterMs !== null; ) {
      const timeMs: number = next(afterMs);
      afterMs = await translateRejections(this.#machine.schedule({ ...schedule, timeMs }, callOptionsOf(options)));
    }
  }

  async unschedule(id: string, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.unschedule", options, CALL_OPTIONS);
    return this.#machine.unschedule({ queue: this.name, id }, options);
  }

  async schedules(options: ReadOptions = {}): Promise<readonly Schedule[]> {
    checkOptions("queue.schedules", options, READ_OPTIONS);
    return this.#machine.schedules({ queue: this.name }, options);
  }

  async retry(id: string | number, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.retry", options, CALL_OPTIONS);
    return translateRejections(this.#machine.retry({ queue: this.name, id: toId(id) }, options));
  }

  async changeDelay(id: string | number, delayMs: number, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.changeDelay", options, CALL_OPTIONS);
    return this.#machine.changeDelay({ queue: this.name, id: toId(id), delayMs: toDuration(delayMs) }, options);
  }

  async promote(id: string | number, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.promote", options, CALL_OPTIONS);
    return this.changeDelay(id, 0, options);
  }

  async remove(id: string | number, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.remove", options, CALL_OPTIONS);
    return this.#machine.remove({ queue: this.name, id: toId(id) }, options);
  }

  async drain(given: DrainOptions = {}): Promise<number> {
    checkOptions("queue.drain", given, DRAIN_OPTIONS);
    const { group, states = DRAINED_STATES.slice(0, 3), ...options } = given;
    if (!states.every((state) => DRAINED_STATES.includes(state))) {
      throw invalidArgument(`The \`states\` of queue.drain must be among ${DRAINED_STATES.join(", ")}.`);
    }
    if (group === undefined && "group" in given) {
      throw invalidArgument("The `group` of queue.drain is undefined. To remove the jobs of all groups, leave it out.");
    }
    const selection = { queue: this.name, group: toSelectedGroup(group) };
    let [total, lastSerial]: [number, number | null] = [0, null];
    // Repeats until a pass removes nothing, because a job can move into a list that the pass has already visited.
    for (let totalBefore = -1; total > totalBefore; ) {
      totalBefore = total;
      for (const state of DRAINED_STATES.filter((one) => states.includes(one))) {
        let cursor: Cursor | null = null;
        do {
          const step: Drained = await this.#machine.drain({ ...selection, state, cursor, lastSerial }, options);
          [total, lastSerial, cursor] = [total + step.removed, step.lastSerial, step.next];
        } while (cursor !== null);
      }
    }
    return total;
  }

  async setLimits(limits: QueueLimits, options: CallOptions = {}): Promise<void> {
    checkOptions("queue.setLimits", limits, QUEUE_LIMITS);
    checkOptions("queue.setLimits", options, CALL_OPTIONS);
    return this.#machine.setLimits({ queue: this.name, limits }, options);
  }

  async setGroupLimits(group: string | number, limits: JobLimits, options: CallOptions = {}): Promise<void> {
    checkOptions("queue.setGroupLimits", limits, JOB_LIMITS);
    checkOptions("queue.setGroupLimits", options, CALL_OPTIONS);
    return this.#machine.setGroupLimits({ queue: this.name, group: toId(group), limits }, options);
  }

  async getLimits(options: ReadOptions = {}): Promise<QueueLimits> {
    checkOptions("queue.getLimits", options, READ_OPTIONS);
    return this.#machine.limits({ queue: this.name }, options);
  }

  async pause(options: CallOptions = {}): Promise<void> {
    checkOptions("queue.pause", options, CALL_OPTIONS);
    return translateRejections(this.#machine.setPaused({ queue: this.name, isPaused: true }, options));
  }

  async resume(options: CallOptions = {}): Promise<void> {
    checkOptions("queue.resume", options, CALL_OPTIONS);
    return translateRejections(this.#machine.setPaused({ queue: this.name, isPaused: false }, options));
  }

  async status(options: ReadOptions = {}): Promise<QueueStatus> {
    checkOptions("queue.status", options, READ_OPTIONS);
    return this.#machine.status({ queue: this.name }, options);
  }

  /**
   * If a schedule has added this job, computes the schedule's next time and sends it to the cluster. Releases the job
   * if the cluster answers that the job is skipped. Returns an error message if this has failed, and otherwise null.
   */
  async #continueSchedule(job: TakenJob<T>): Promise<string | null> {
    if (job.schedule === undefined) return null;
    const { id, lastMs, afterMs } = job.schedule;
    try {
      const request = { queue: this.name, id, lastMs, nextMs: (await parseRepetition(job.schedule))(afterMs) };
      const ask = () => this.#machine.continueSchedule(request, { signal: job.signal });
      if (!(await retryUntilAvailable(this.#client.environment, ask, job.signal))) await job.release();
      return null;
    } catch (error) {
      return messageOf(error); // This computer might not know the time zone, or the job has expired.
    }
  }

  get #machine(): ClientOf<typeof queues> {
    return this.#client.machine();
  }
}

function toRepetition({ cron, timeZone, everyMs }: ScheduleOptions): Repetition {
  if (cron !== undefined && everyMs === undefined) return { cron, timeZone: timeZone ?? "UTC" };
  if (everyMs !== undefined && (cron ?? timeZone) === undefined) return { everyMs: Math.ceil(everyMs) };
  throw invalidArgument("queue.schedule needs either `cron`, optionally with `timeZone`, or `everyMs`.");
}

/** Returns a function that computes the first scheduled time after a given time. */
async function parseRepetition({ cron, timeZone, everyMs }: Repetition): Promise<(afterMs: number) => number> {
  return everyMs === undefined ? parseCron(cron, timeZone) : (afterMs) => (Math.floor(afterMs / everyMs) + 1) * everyMs;
}
