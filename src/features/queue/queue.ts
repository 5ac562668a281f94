/** The interface of a work queue. */

import type { TimeObject } from "../../base/api/when.ts";
import type { CallOptions, ReadOptions, SignalOptions } from "../../client/options.ts";
import type { SubscribeOptions, Subscription } from "../topics/client/listeners.ts";
import type { FlowNode, JobInfo, ListedJob } from "./caller/reader.ts";
import type { StreamChunk } from "./caller/stream-reader.ts";
import type { QueueEvent } from "./caller/subscription.ts";
import type { StepInfo } from "./caller/timeline.ts";
import type { QueueDefinition } from "./definition.ts";
import type { GroupInfo, JobCounts, QueueStatus } from "./machine/queries.ts";
import type {
  BulkJob,
  DelayOptions,
  DrainOptions,
  GetFlowOptions,
  GetGroupsOptions,
  GetJobsOptions,
  GetSchedulesOptions,
  GroupOptions,
  PauseOptions,
  PurgeOptions,
  PushBulkOptions,
  PushOptions,
  ReadStreamsOptions,
  RetryAllOptions,
  ScheduleOptions,
  SendOptions,
  TakeOptions,
} from "./options.ts";
import type { JobLimits, QueueLimits } from "./records.ts";
import type {
  DataInput,
  DataOutput,
  MessageInput,
  MessageName,
  ResultOutput,
  TypedChildren,
  WorkResult,
} from "./types.ts";
import type { BatchFunction, WorkBatchOptions } from "./worker/batches/options.ts";
import type { Job } from "./worker/job.ts";
import type { WorkOptions } from "./worker/work-options.ts";
import type { QueueWorker } from "./worker/worker.ts";

/** A schedule of a queue. It has either `cron` and `timeZone`, or `everyMs`. */
export interface Schedule {
  readonly id: string;
  readonly cron?: string | undefined;
  readonly timeZone?: string | undefined;
  readonly everyMs?: number | undefined;
  readonly startAt?: number | undefined;
  readonly endAt?: number | undefined;
  readonly limit?: number | undefined;
  /** The number of jobs that the schedule has added, as `limit` counts them. */
  readonly count: number;
  /** True if the schedule has reached its `limit` or its `endAt`. */
  readonly hasEnded: boolean;
  /**
   * The time of the next job, in milliseconds since 1970. It can be in the past while the previous job has not finished.
   * Null if the schedule has ended, and while its most recent job waits for a worker.
   */
  readonly nextAt: number | null;
}

/**
 * A queue of jobs. The data and the result of a job are plain values, see the guide "Values". Each can have up to
 * `maxValueBytes`, by default 1 MiB. `T` is the type of `job.data`, and `D` is the result of `defineQueue`, if any.
 */
export interface Queue<T, D extends QueueDefinition = QueueDefinition> {
  readonly name: string;
  /** The result of `defineQueue` that `client.queue` has got. Otherwise it has only the name. */
  readonly definition: D;
  /**
   * Adds a job, with its `children` if it has any, and returns its id. If the job is a duplicate, adds nothing, calls
   * `onDuplicate`, and returns the id of the existing job. With `transaction`, always returns the new job's id, because
   * duplicates are found only after the commit.
   *
   * @throws ConclaveError `QUOTA_EXCEEDED` if the memory quota or the disk quota is full, `BUSY` beyond `maxJobs` or
   * `maxBytes`, `FORBIDDEN`, `TOO_LARGE`, `INVALID_ARGUMENT`. With `from`: also the reason of `job.signal`. With
   * `transaction`: `TOO_LARGE`, `INVALID_ARGUMENT`, `NOT_SUPPORTED`, `DATABASE_REJECTED`, and the errors of the driver
   */
  push<Queues extends readonly unknown[]>(
    data: DataInput<D, T>,
    options?: PushOptions<TypedChildren<Queues, D>>,
  ): Promise<string>;
  /**
   * Adds jobs in order, and returns their ids. If any job is invalid, none is added.
   *
   * The jobs are sent in batches of 500 jobs or 500 kB, and each batch is atomic. If a later batch fails, `details.ids`
   * of the error has the ids of the jobs that were added. With `transaction`, all jobs are committed together. A later
   * `push` of this client for the same queue does not overtake these jobs, even if you do not await this call.
   * A call with `from` that has to wait for capacity sends smaller batches, and can be overtaken.
   *
   * @param options `timeoutMs` applies to each batch, and to the whole wait for capacity
   * @throws like `push`
   */
  pushBulk(jobs: readonly BulkJob<DataInput<D, T>>[], options?: PushBulkOptions): Promise<string[]>;
  /**
   * Waits for the next job, and takes it. The next job comes from the group whose turn it is, and is that group's
   * oldest job with the lowest `priority` number. If several clients wait, they get jobs in turn.
   *
   * End the job with `ack` or `nack`. Unlike `work`, this method does not extend the job for you. `close` of the client
   * waits for the job, and lets no further call get one.
   *
   * @throws ConclaveError `ABORTED`, `CLOSED`
   */
  take(options?: TakeOptions): Promise<Job<T, D>>;
  /**
   * Starts a worker, which calls a function for each job until the worker is closed. The job is completed when the
   * function returns, and the attempt has failed when it throws.
   *
   * The worker keeps extending a job while its function runs, so a job can take longer than `visibilityTimeoutMs`. That
   * option only says how soon the attempt fails if this process dies.
   *
   * @param run the function. To run jobs in worker threads, pass the URL of a module whose default export is the
   * function
   * @throws ConclaveError `INVALID_ARGUMENT`
   */
  work<R extends WorkResult<D>>(run: ((job: Job<T, D>) => R) | URL, options?: WorkOptions<T, D>): QueueWorker;
  /**
   * Starts a worker that calls a function for many jobs at once, for example to insert them with one statement. A batch
   * starts when it has `size` jobs, or after `waitMs`. Its jobs are completed when the function returns, and their
   * attempts have failed when it throws. To give one job another outcome or a result, await its `ack`, `nack` or
   * `moveToDelayed`.
   *
   * Each retry of a job runs in a batch of a tenth the size, and the final retry runs alone, so one bad job fails alone.
   * For the same reason, an `UnrecoverableError` ends the attempts of a job only if that job is alone in its batch.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`
   */
  workBatch(run: BatchFunction<T, D>, options?: WorkBatchOptions<T, D>): QueueWorker;
  /**
   * Sends a message to an unfinished job, for `job.receive`. The cluster keeps the message, but the job can end
   * without asking for it. Returns false if the job already has a message with the same `options.id`.
   *
   * @param value a plain value of up to `maxValueBytes`. It can't be null or undefined, which stand for a timeout and a
   * sleep
   * @throws ConclaveError `JOB_FINISHED`, `JOB_NOT_FOUND`, `TOO_LARGE`, `QUOTA_EXCEEDED`, `INVALID_ARGUMENT`
   * @experimental
   */
  send<Name extends MessageName<D>>(
    id: string | number,
    name: Name,
    value: MessageInput<D, Name>,
    options?: SendOptions,
  ): Promise<boolean>;
  /** Returns a job in any state. Returns null if the queue has no job with this id, or this client may not read it. */
  getJob(id: string | number, options?: ReadOptions): Promise<JobInfo<DataInput<D, T>, ResultOutput<D>> | null>;
  /**
   * Returns the lines that `job.log` has stored for a job, oldest first. Returns null in the same cases as `getJob`.
   */
  getJobLogs(id: string | number, options?: ReadOptions): Promise<string[] | null>;
  /**
   * Returns the steps of a job and the messages to it, in the order in which they started. The start times are
   * estimates, so steps that start together can come in any order. Returns null in the same cases as `getJob`.
   *
   * @experimental
   */
  getJobSteps(id: string | number, options?: ReadOptions): Promise<StepInfo[] | null>;
  /**
   * Lists the jobs in one state. Waiting jobs are sorted by group, and then in the order in which they will be taken.
   * Delayed jobs are sorted by the end of their delay. Active jobs come in the order in which they started, and jobs in
   * other states newest first.
   */
  getJobs(options: GetJobsOptions): Promise<ListedJob<DataInput<D, T>, ResultOutput<D>>[]>;
  /**
   * Returns a job and its descendants as a tree, or null as `getJob` does. The jobs are read separately, so the tree
   * can mix earlier and later states.
   */
  getFlow(id: string | number, options?: GetFlowOptions): Promise<FlowNode | null>;
  /**
   * Lists the groups that have jobs, limits or a pause, in the order of their ids. Completed and failed jobs count while
   * they are kept, so the list has each group in which `getJobs` finds a job.
   */
  getGroups(options?: GetGroupsOptions): Promise<GroupInfo[]>;
  /** Returns the number of jobs in each state. */
  getJobCounts(options?: ReadOptions): Promise<JobCounts>;
  /**
   * Yields a job now, and again whenever its state or its progress changes, until the job has completed or failed.
   * Changes in quick succession can be yielded as one. The watch continues when the leader changes.
   *
   * @throws ConclaveError `JOB_NOT_FOUND`, `ABORTED`, `CLOSED`
   */
  watchJob(
    id: string | number,
    options?: SignalOptions,
  ): AsyncIterableIterator<JobInfo<DataInput<D, T>, ResultOutput<D>>>;
  /**
   * Yields the chunks that `job.stream` has stored, and then each new chunk, until the job has completed or failed. Each
   * chunk comes once and in order, also when the leader changes.
   *
   * If the job is removed at once, as with `removeOnComplete: true`, its streams are still available for a minute.
   *
   * @throws ConclaveError `JOB_NOT_FOUND`, also if the job is deleted before all chunks are read; `ABORTED`, `CLOSED`
   * @experimental
   */
  readStreams<Item = unknown>(
    id: string | number,
    options?: ReadStreamsOptions,
  ): AsyncIterableIterator<StreamChunk<Item>>;
  /**
   * Waits until a job has finished, and returns the return value of the worker's function. If the job is removed at
   * once, as with `removeOnComplete: true`, its result is still available for a minute.
   *
   * A waiting call costs the cluster nothing, so a program can await the results of all its jobs at once.
   *
   * @param options `timeoutMs` limits only the wait, and does not cancel the job. Default: no limit
   * @throws ConclaveError `JOB_FAILED`, `JOB_NOT_FOUND`, `RESULT_NOT_STORED`, `TIMEOUT`, `ABORTED`, `CLOSED`
   */
  result<R = unknown>(id: string | number, options?: CallOptions): Promise<ResultOutput<D, R>>;
  /**
   * Calls a function for each event in the lifecycle of each job of the queue, from now on. Each event is delivered
   * once, in the order of the cluster's log, even when the leader changes.
   *
   * The cluster keeps only its most recent events. If this client is disconnected or blocked for so long that it may
   * have missed some, `onGap` is called before the next event. Without `onGap`, the process gets a warning.
   */
  subscribe(onEvent: (event: QueueEvent) => void, options?: SubscribeOptions): Promise<Subscription>;
  /**
   * Adds a job at each time of a cron expression, or at intervals. Each scheduled time gets one job in the whole
   * cluster. A job is added only when the schedule's previous job has finished, unless `mayOverlap` is set. If that
   * delays a job, the leader warns.
   *
   * Call this in every process at startup: the call creates the schedule, or changes the existing schedule with this id.
   * With the same `everyMs`, or the same `cron` and `timeZone`, the schedule keeps its times and its count.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE` if the data has more than 64 KiB, `QUOTA_EXCEEDED`, `BUSY`
   * if the times have changed 100 times while missed times wait for their jobs
   */
  schedule(id: string, data: DataInput<D, T>, options: ScheduleOptions): Promise<void>;
  /**
   * Deletes a schedule. Jobs that it has added remain, but its missed times get no further jobs. Returns false if no
   * schedule has this id.
   */
  unschedule(id: string, options?: CallOptions): Promise<boolean>;
  /** Lists the schedules of the queue, in the order of their ids. */
  getSchedules(options?: GetSchedulesOptions): Promise<readonly Schedule[]>;
  /**
   * Adds a failed job again at the end of its group, with all its attempts. Returns false if the queue keeps no failed
   * job with this id. Also returns false if a newer job has replaced it, or one with its deduplication id is unfinished.
   *
   * A job with steps continues at the step that has failed, unless it has run further steps because of that failure.
   * A job that was undone repeats only its failed undos. A blocked job runs again at once, and repeats the step whose
   * result could not be stored.
   *
   * In a flow, retrying a parent retries the descendants that made it fail. After a child is retried, its failed
   * ancestors wait for their children again, unless another child is still failed.
   *
   * @throws ConclaveError `JOB_NOT_FOUND` if the flow can't resume, because a failed child or ancestor was removed or
   * is no longer kept
   */
  retry(id: string | number, options?: CallOptions): Promise<boolean>;
  /**
   * Calls `retry` for all blocked jobs, and for all jobs that have failed so far, in the order in which they failed. Returns the number of jobs
   * that were added again. Skips the jobs that were cancelled, and the jobs that `retry` would reject. Of the jobs of
   * one schedule or deduplication id, retries only the newest, and none while another of them is unfinished. If a
   * schedule has `missed: "all"`, retries each of its jobs.
   */
  retryAll(options?: RetryAllOptions): Promise<number>;
  /**
   * Stops a job and its unfinished descendants, in whichever process they run. They get no further attempt, and end as
   * `failed`, with the `failureCause` "cancelled". Returns false if there was no unfinished job to stop.
   *
   * The signal of an active job is aborted, and the job stays active until its worker has stopped it. If its function
   * returns before the worker has learned of the cancellation, the job is completed. To wait for the end, for example
   * before you reuse the id, call `result`. A job with an `undo` finishes its running steps, and is undone before it ends.
   */
  cancel(id: string | number, options?: CallOptions): Promise<boolean>;
  /**
   * Replaces the data of a job in any state, for example to correct a failed job before `retry`. A running attempt
   * keeps the data that it started with. Returns false if no job has this id.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE`, `QUOTA_EXCEEDED`
   */
  updateData(id: string | number, data: DataInput<D, T>, options?: CallOptions): Promise<boolean>;
  /** Delays a waiting or delayed job until `at`, or for `delayMs`. Returns false if no such job has this id. */
  changeDelay(id: string | number, when: DelayOptions | TimeObject): Promise<boolean>;
  /**
   * Sets the `priority` of a job in any state. A waiting job goes behind the other jobs of its group with that
   * priority. The children that the job already has keep their priorities. Returns false if no job has this id.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, also for a job with `ordered` or `orderKey`; `QUOTA_EXCEEDED`
   */
  changePriority(id: string | number, priority: number, options?: CallOptions): Promise<boolean>;
  /**
   * Returns the id of the job that holds an `id` of the option `deduplication`, or null. That is the job whose `ttlMs`
   * has not passed, even if it has finished, or else the oldest unfinished job with this deduplication id.
   */
  getDeduplicationJobId(id: string, options?: ReadOptions): Promise<string | null>;
  /**
   * Frees a deduplication id, so that the next job with that id is added. The jobs that had the id stay, and can run at
   * the same time as the next job. Returns false if no job holds the id.
   */
  removeDeduplicationId(id: string, options?: CallOptions): Promise<boolean>;
  /**
   * Deletes a job, and its descendants that are neither active nor finished. Removing an unfinished child makes its
   * parent fail, unless the child is optional. It undoes no steps, and a warning names the steps that had an `undo`.
   *
   * Returns false if no job has this id, or if the job is active. Also returns false for the most recent job of a
   * schedule, as long as no worker has taken that job. `cancel` stops such jobs too.
   */
  remove(id: string | number, options?: CallOptions): Promise<boolean>;
  /**
   * Calls `remove` for each job in the given `states`. Returns the number of removed jobs, including descendants. Active
   * jobs, unfinished jobs with steps and their children, schedules and their next jobs, and jobs that are added
   * during the call stay.
   *
   * A large queue is drained by several commands, and no job starts between them. The cluster finishes a drain that
   * has begun, even if this call fails or its process ends.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` without `states`
   */
  drain(options: DrainOptions): Promise<number>;
  /**
   * Erases a group from this queue: its jobs in all states with their logs, steps and streams, its schedules, its limits
   * and its pause. Cancels the jobs that have started, and waits until they have ended and are undone. An undo needs a
   * worker. Returns the number of erased jobs. Other groups keep running.
   *
   * Stop the group's producers first. If the call fails, the group can stay paused and partly erased, so repeat the call.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` without a `group`, `TIMEOUT`, `ABORTED`, `MACHINE_INACTIVE` before cluster
   * version 2
   */
  purge(options: PurgeOptions): Promise<number>;
  /**
   * Changes the limits of the whole queue, and the default limits of each group. A limit that the call leaves out stays,
   * and null removes a limit. The cluster stores the limits, and applies them to all workers together. Active jobs
   * continue.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, also if the call names no limit
   */
  setLimits(limits: QueueLimits, options?: CallOptions): Promise<void>;
  /**
   * Overrides the default group limits of `setLimits` for one group. A limit that the call leaves out stays, and a limit
   * of null means that the group has no such limit. Null in place of `limits` returns the group to the defaults.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, also if the call names no limit; `QUOTA_EXCEEDED`
   */
  setGroupLimits(group: string | number, limits: JobLimits | null, options?: CallOptions): Promise<void>;
  /** Returns the limits that `setLimits` has set. For the limits of single groups, use `getGroups`. */
  getLimits(options?: ReadOptions): Promise<QueueLimits>;
  /**
   * Stops giving the jobs of the queue, or of one `group`, to any client. The pause lasts for `durationMs`, or else
   * until `resume`. A call never shortens a pause, so a worker's short pause does not end an operator's pause. Active
   * jobs continue.
   */
  pause(options?: PauseOptions): Promise<void>;
  /** Ends the pause of the queue, or of one `group`. Resuming the queue does not resume a paused group. */
  resume(options?: GroupOptions): Promise<void>;
  status(options?: ReadOptions): Promise<QueueStatus>;
}

/** The type of `client.queue(definition)`, as in `QueueOf<typeof refunds>`. */
export type QueueOf<D extends QueueDefinition> = Queue<DataOutput<D>, D>;
