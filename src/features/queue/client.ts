/** Work queues: clients add jobs, and other clients take and acknowledge them. */

/// <reference lib="esnext.disposable" preserve="true" />

import { addAsyncStacks } from "../../base/api/async-stacks.ts";
import { checkOptions } from "../../base/api/options.ts";
import { requireDelay, type TimeObject } from "../../base/api/when.ts";
import { withTimeout } from "../../base/async/wait.ts";
import { ConclaveError, invalidArgument } from "../../base/errors.ts";
import { closableIterator } from "../../client/closable-iterator.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import type { SignalOptions } from "../../client/options.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  READ_OPTIONS,
  type ReadOptions,
  SIGNAL_OPTIONS,
} from "../../client/options.ts";
import { translateRejections } from "../shared/rejections.ts";
import { SUBSCRIBE_OPTIONS, type SubscribeOptions, type Subscription } from "../topics/client/listeners.ts";
import { MAX_BYTES, MAX_JOBS } from "./bounds.ts";
import { finishOperation } from "./caller/batches.ts";
import { JOBS, type Release, STARTS_AND_JOBS, type Subject } from "./caller/call-order.ts";
import { declareSchedule } from "./caller/declare-schedule.ts";
import { JobBuilder } from "./caller/job-builder.ts";
import { listGroups, listSchedules } from "./caller/named-lists.ts";
import { purgeGroup } from "./caller/purge.ts";
import { callOptionsOf, Pusher } from "./caller/push.ts";
import { type FlowNode, type JobInfo, JobReader, type ListedJob, notFound } from "./caller/reader.ts";
import { checkGroupLimits, checkQueueLimits, toAffectedGroup, toDrainedStates, toRetryFilter } from "./caller/scope.ts";
import { readStreams, type StreamChunk } from "./caller/stream-reader.ts";
import { type QueueEvent, subscribeToQueue } from "./caller/subscription.ts";
import type { StepInfo } from "./caller/timeline.ts";
import type { QueueClientOptions } from "./context.ts";
import { encodeJobData, limitData } from "./data.ts";
import type { QueueDefinition } from "./definition.ts";
import { isJobId } from "./machine/arguments.ts";
import type { queues } from "./machine/machine.ts";
import type { OperationStatus, SweepRequest } from "./machine/operation-records.ts";
import type { GroupInfo, JobCounts, QueueStatus } from "./machine/queries.ts";
import {
  type BulkJob,
  checkMaxRunMs,
  DELAY_OPTIONS,
  type DelayOptions,
  type DrainOptions,
  GET_FLOW_OPTIONS,
  GET_JOBS_OPTIONS,
  type GetFlowOptions,
  type GetGroupsOptions,
  type GetJobsOptions,
  type GetSchedulesOptions,
  GROUP_OPTIONS,
  type GroupOptions,
  type JobOptions,
  NAMED_LIST_OPTIONS,
  PAUSE_OPTIONS,
  type PauseOptions,
  PURGE_OPTIONS,
  type PurgeOptions,
  type PushBulkOptions,
  type PushOptions,
  QUEUE_OPTIONS,
  type QueueOptions,
  READ_STREAMS_OPTIONS,
  RETRY_ALL_OPTIONS,
  type ReadStreamsOptions,
  type RetryAllOptions,
  SCHEDULE_OPTIONS,
  type ScheduleOptions,
  SEND_OPTIONS,
  type SendOptions,
  TAKE_OPTIONS,
  type TakeOptions,
  toDuration,
  toId,
  toSentOptions,
} from "./options.ts";
import type { Queue, Schedule } from "./queue.ts";
import { DEFAULT_ATTEMPTS, type JobLimits, type OfJob, type QueueLimits } from "./records.ts";
import { toContinuation } from "./repetition.ts";
import { parseMessage } from "./schemas.ts";
import { Batcher } from "./worker/batches/batcher.ts";
import { type BatchFunction, WORK_BATCH_OPTIONS, type WorkBatchOptions } from "./worker/batches/options.ts";
import type { Caller } from "./worker/consumer.ts";
import type { Job } from "./worker/job.ts";
import { takeUntilClosing } from "./worker/take.ts";
import { WORK_OPTIONS, type WorkOptions } from "./worker/work-options.ts";
import { FunctionWorker, type QueueWorker } from "./worker/worker.ts";

const JOB_GOES_ON = "The job is not cancelled. If it has not started, `waitingFor` of `getJob` says why.";

/** The queue that `client.queue` returns. */
export class WorkQueue<T> implements Queue<T> {
  readonly name: string;
  readonly definition: QueueDefinition;
  readonly #client: QueueClientOptions;
  readonly #defaultJobOptions: JobOptions;
  readonly #builder: JobBuilder;
  readonly #pusher: Pusher;
  readonly #reader: JobReader<T>;
  /** The caller of the most recent `take` or `work`. Further calls reuse it, because it knows if the queue is drained. */
  #caller: Caller | null = null;

  static {
    addAsyncStacks(WorkQueue.prototype);
  }

  constructor(client: QueueClientOptions, definition: QueueDefinition, options: QueueOptions) {
    checkOptions("queue", options, QUEUE_OPTIONS);
    const { maxJobs = MAX_JOBS, maxBytes = MAX_BYTES, defaultJobOptions = {} } = options;
    const { name } = definition;
    this.#client = client;
    this.definition = definition;
    this.name = name;
    this.#defaultJobOptions = defaultJobOptions;
    const target = { queue: name, maxJobs, maxBytes };
    this.#builder = new JobBuilder(client, target, defaultJobOptions, definition).standFor(this);
    this.#pusher = new Pusher(client, target, this.#builder);
    this.#reader = new JobReader(client, definition);
  }

  push(data: T, options: PushOptions = {}): Promise<string> {
    return this.#pusher.push(data, options);
  }

  pushBulk(jobs: readonly BulkJob<T>[], options: PushBulkOptions = {}): Promise<string[]> {
    return this.#pusher.pushBulk(jobs, options);
  }

  async take(options: TakeOptions = {}): Promise<Job<T>> {
    checkOptions("queue.take", options, TAKE_OPTIONS);
    return takeUntilClosing<T>(this.#client, this.#getCaller(options), options.signal);
  }

  work(run: ((job: Job<T>) => unknown) | URL, options: WorkOptions<T> = {}): QueueWorker {
    checkOptions("queue.work", options, WORK_OPTIONS);
    return new FunctionWorker(this.#client, this.#getCaller(options), run, options);
  }

  workBatch(run: BatchFunction<T>, options: WorkBatchOptions<T> = {}): QueueWorker {
    checkOptions("queue.workBatch", options, WORK_BATCH_OPTIONS);
    const batcher = new Batcher(this.#client.environment, run, options);
    return new FunctionWorker(this.#client, this.#getCaller(options), batcher, options);
  }

  async send(jobId: string | number, name: string, given: unknown, sendOptions: SendOptions = {}): Promise<boolean> {
    checkOptions("queue.send", sendOptions, SEND_OPTIONS);
    const { id: messageId, ...options } = sendOptions;
    const id = toId(jobId);
    if (!isJobId(id)) throw notFound(id);
    if (given === null || given === undefined) {
      const reason = "because null and undefined stand for a timeout and for a sleep";
      throw invalidArgument(`The message "${name}" needs a value, ${reason}. If it has no content, send \`true\`.`);
    }
    const subject = `message "${name}"`;
    const value = limitData(this.#client, encodeJobData(given, subject), subject);
    parseMessage(this.definition, name, given);
    const request = {
      queue: this.name,
      id,
      name,
      value,
      messageId: messageId === undefined ? undefined : toId(messageId),
    };
    const response = await this.#inOrder(options, () => this.#machine.send(request, options));
    if (response === "not-found") throw notFound(id);
    if (response !== "finished") return response === "sent";
    throw new ConclaveError(
      "JOB_FINISHED",
      `Job "${id}" has finished or is being undone, so it can't receive the message "${name}". \`getJob\` says how it has ended.`,
    );
  }

  async getJob(id: string | number, options: ReadOptions = {}): Promise<JobInfo<T> | null> {
    checkOptions("queue.getJob", options, READ_OPTIONS);
    return this.#reader.getJob(toId(id), options);
  }

  async getJobLogs(id: string | number, options: ReadOptions = {}): Promise<string[] | null> {
    checkOptions("queue.getJobLogs", options, READ_OPTIONS);
    return this.#reader.getJobLogs(toId(id), options);
  }

  async getJobSteps(id: string | number, options: ReadOptions = {}): Promise<StepInfo[] | null> {
    checkOptions("queue.getJobSteps", options, READ_OPTIONS);
    return this.#reader.getJobSteps(toId(id), options);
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
    checkOptions("queue.getGroups", options, NAMED_LIST_OPTIONS);
    return listGroups(this.#machine, this.name, options);
  }

  async getJobCounts(options: ReadOptions = {}): Promise<JobCounts> {
    checkOptions("queue.getJobCounts", options, READ_OPTIONS);
    return this.#machine.counts({ queue: this.name }, options);
  }

  watchJob(id: string | number, options: SignalOptions = {}): AsyncIterableIterator<JobInfo<T>> {
    checkOptions("queue.watchJob", options, SIGNAL_OPTIONS);
    return closableIterator(options.signal, (ended) => this.#reader.watchJob(toId(id), ended));
  }

  readStreams<Item>(id: string | number, options: ReadStreamsOptions = {}): AsyncIterableIterator<StreamChunk<Item>> {
    checkOptions("queue.readStreams", options, READ_STREAMS_OPTIONS);
    const read = (ended: AbortSignal) =>
      readStreams<Item>(this.#client, { queue: this.name, id: toId(id) }, options.after ?? "", ended);
    return closableIterator(options.signal, read);
  }

  async result<R>(id: string | number, options: CallOptions = {}): Promise<R> {
    checkOptions("queue.result", options, CALL_OPTIONS);
    const wait = (signal: AbortSignal | undefined): Promise<R> => this.#reader.result(toId(id), signal);
    return withTimeout(this.#client.environment.clock, options, `the result of job "${id}"`, wait, JOB_GOES_ON);
  }

  async subscribe(onEvent: (event: QueueEvent) => void, options: SubscribeOptions = {}): Promise<Subscription> {
    checkOptions("queue.subscribe", options, SUBSCRIBE_OPTIONS);
    return subscribeToQueue(this.#client, this.name, onEvent, options);
  }

  async schedule(id: string, data: T, options: ScheduleOptions): Promise<void> {
    checkOptions("queue.schedule", options, SCHEDULE_OPTIONS);
    const jobOptions = toSentOptions("queue.schedule", options, this.#defaultJobOptions);
    const job = { queue: this.name, id, data: this.#builder.encode(data), ...jobOptions };
    const send = (): Promise<void> => declareSchedule(this.#client, job, options);
    return this.#client.callOrder.startSeveral(this.name, options, send, [`schedule ${id}`]);
  }

  async unschedule(id: string, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.unschedule", options, CALL_OPTIONS);
    return this.#inOrder(options, () => this.#machine.unschedule({ queue: this.name, id }, options), [
      `schedule ${id}`,
    ]);
  }

  async getSchedules(options: GetSchedulesOptions = {}): Promise<readonly Schedule[]> {
    checkOptions("queue.getSchedules", options, NAMED_LIST_OPTIONS);
    return listSchedules(this.#machine, this.name, options);
  }

  async retry(id: string | number, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.retry", options, CALL_OPTIONS);
    const request = { queue: this.name, id: toId(id), state: "failed" } as const;
    return this.#operate(request, options, () => this.#machine.retry(request, options), STARTS_AND_JOBS);
  }

  async retryAll(options: RetryAllOptions = {}): Promise<number> {
    checkOptions("queue.retryAll", options, RETRY_ALL_OPTIONS);
    const filter = toRetryFilter(options);
    return this.#sweep({ ...filter, action: "retry", states: ["failed"], isSelective: true }, callOptionsOf(options));
  }

  async cancel(id: string | number, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.cancel", options, CALL_OPTIONS);
    const job = { queue: this.name, id: toId(id) };
    return this.#operate(job, options, async () => {
      for (;;) {
        const response = await this.#machine.cancel(job, options);
        if (response.schedule === undefined) return response;
        await this.#machine.continueSchedule(await toContinuation(this.name, response.schedule), options);
      }
    });
  }

  async updateData(id: string | number, data: T, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.updateData", options, CALL_OPTIONS);
    const request = { queue: this.name, id: toId(id), data: this.#builder.encode(data) };
    return this.#inOrder(options, () => this.#machine.updateData(request, options), JOBS);
  }

  async changeDelay(id: string | number, when: DelayOptions | TimeObject): Promise<boolean> {
    const nowMs = this.#client.environment.clock.timeMs();
    const [delay, options] = requireDelay("queue.changeDelay", when, DELAY_OPTIONS, nowMs);
    const request = { queue: this.name, id: toId(id), ...delay };
    return this.#inOrder(options, () => this.#machine.changeDelay(request, options));
  }

  async changePriority(id: string | number, priority: number, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.changePriority", options, CALL_OPTIONS);
    const request = { queue: this.name, id: toId(id), priority };
    return this.#inOrder(options, () => this.#machine.changePriority(request, options));
  }

  async getDeduplicationJobId(id: string, options: ReadOptions = {}): Promise<string | null> {
    checkOptions("queue.getDeduplicationJobId", options, READ_OPTIONS);
    return translateRejections(this.#machine.deduplication({ queue: this.name, id: toId(id) }, options));
  }

  async removeDeduplicationId(id: string, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.removeDeduplicationId", options, CALL_OPTIONS);
    const request = { queue: this.name, id: toId(id) };
    return this.#inOrder(options, () => this.#machine.releaseDeduplication(request, options), JOBS);
  }

  async remove(id: string | number, options: CallOptions = {}): Promise<boolean> {
    checkOptions("queue.remove", options, CALL_OPTIONS);
    const request = { queue: this.name, id: toId(id), scope: "unstarted" } as const;
    return this.#operate(request, options, () => this.#machine.remove(request, options));
  }

  async drain(options: DrainOptions): Promise<number> {
    const states = toDrainedStates(options);
    const group = toAffectedGroup("queue.drain", options);
    return this.#sweep({ action: "drain", group, states }, callOptionsOf(options));
  }

  async purge(options: PurgeOptions): Promise<number> {
    checkOptions("queue.purge", options, PURGE_OPTIONS);
    return purgeGroup(this.#client, this.#reader, this.name, options);
  }

  async setLimits(limits: QueueLimits, options: CallOptions = {}): Promise<void> {
    checkOptions("queue.setLimits", options, CALL_OPTIONS);
    checkQueueLimits(limits);
    return this.#machine.setLimits({ queue: this.name, limits }, options);
  }

  async setGroupLimits(group: string | number, limits: JobLimits | null, options: CallOptions = {}): Promise<void> {
    checkOptions("queue.setGroupLimits", options, CALL_OPTIONS);
    checkGroupLimits(limits);
    return this.#machine.setGroupLimits({ queue: this.name, group: toId(group), limits }, options);
  }

  async getLimits(options: ReadOptions = {}): Promise<QueueLimits> {
    checkOptions("queue.getLimits", options, READ_OPTIONS);
    return this.#machine.limits({ queue: this.name }, options);
  }

  async pause(options: PauseOptions = {}): Promise<void> {
    checkOptions("queue.pause", options, PAUSE_OPTIONS);
    const { durationMs: givenMs = Number.POSITIVE_INFINITY } = options;
    const durationMs = givenMs === Number.POSITIVE_INFINITY ? undefined : Math.ceil(toDuration(givenMs));
    const request = { queue: this.name, group: toAffectedGroup("queue.pause", options), durationMs };
    return translateRejections(this.#machine.pause(request, callOptionsOf(options)));
  }

  async resume(options: GroupOptions = {}): Promise<void> {
    checkOptions("queue.resume", options, GROUP_OPTIONS);
    const request = { queue: this.name, group: toAffectedGroup("queue.resume", options) };
    return translateRejections(this.#machine.resume(request, callOptionsOf(options)));
  }

  async status(options: ReadOptions = {}): Promise<QueueStatus> {
    checkOptions("queue.status", options, READ_OPTIONS);
    return this.#machine.status({ queue: this.name }, options);
  }

  #getCaller({ visibilityTimeoutMs = 30_000 }: TakeOptions): Caller {
    if (this.#caller?.options.visibilityTimeoutMs === visibilityTimeoutMs) return this.#caller;
    checkMaxRunMs(this.#defaultJobOptions.maxRunMs);
    const defaults = toSentOptions("queue", {}, this.#defaultJobOptions);
    const options = { queue: this.name, visibilityTimeoutMs, defaultAttempts: defaults.attempts ?? DEFAULT_ATTEMPTS };
    this.#caller = {
      options,
      defaults,
      builder: this.#builder,
      definition: this.definition,
      drained: null,
      maxCalls: 1,
    };
    return this.#caller;
  }

  /** Sends a command after those of this client's earlier calls that it depends on. */
  #inOrder<R>(options: CallOptions, send: () => Promise<R>, subjects?: readonly Subject[]): Promise<R> {
    return translateRejections(this.#client.callOrder.start(this.name, options, send, subjects));
  }

  /** Runs an operation on a job and its descendants. Returns false if it has changed none of them. */
  #operate(job: OfJob, options: CallOptions, begin: () => Promise<OperationStatus>, subjects = JOBS): Promise<boolean> {
    const run = async () => (await finishOperation(this.#machine, this.name, await begin(), options)).count > 0;
    return translateRejections(this.#client.callOrder.startOperation(job, options, run, subjects));
  }

  /** Returns the number of changed jobs. */
  #sweep(request: Omit<SweepRequest, "queue">, options: CallOptions): Promise<number> {
    const sweep = async (release: Release): Promise<number> => {
      const first = this.#machine.sweep({ queue: this.name, ...request }, options);
      // A drain leaves the jobs that are added from now on. Retried jobs have to get their places before such jobs.
      if (request.action === "drain") release("starts");
      return (await finishOperation(this.#machine, this.name, await first, options)).count;
    };
    return translateRejections(this.#client.callOrder.startSeveral(this.name, options, sweep));
  }

  get #machine(): ClientOf<typeof queues> {
    return this.#client.machine();
  }
}
