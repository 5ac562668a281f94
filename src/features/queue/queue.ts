/** The interface of a work queue. */

import type { CallOptions, ReadOptions } from "../../client/options.ts";
import type { SubscribeOptions, Subscription } from "../../client/topics.ts";
import type { QueueEvent } from "./events.ts";
import type { Job } from "./job.ts";
import type {
  BulkJob,
  DrainOptions,
  GetFlowOptions,
  GetGroupsOptions,
  GetJobsOptions,
  PushBulkOptions,
  PushOptions,
  ScheduleOptions,
} from "./options.ts";
import type { GroupInfo, JobCounts, QueueStatus } from "./queries.ts";
import type { FlowNode, JobInfo, ListedJob } from "./reader.ts";
import type { JobLimits, QueueLimits } from "./records.ts";
import type { QueueWorker, WorkOptions } from "./worker.ts";

/** A schedule of a queue. It has either `cron` and `timeZone`, or `everyMs`. */
export interface Schedule {
  readonly id: string;
  readonly cron?: string | undefined;
  readonly timeZone?: string | undefined;
  readonly everyMs?: number | undefined;
  /** The time of the next job, in milliseconds since 1970; null while the last one waits for a worker. */
  readonly nextAt: number | null;
}

/**
 * A queue of jobs. Items and results have up to 1 MiB. They are stored like JSON, but Maps, Sets, dates, bigints and binary
 * data keep their types.
 */
export interface Queue<T> {
  readonly name: string;
  /**
   * Adds a job, with its `children` if it has any, and returns its id. If it is a duplicate, adds nothing, returns the id
   * of the other job, and calls `onDuplicate`.
   * With `transaction`, it always returns the job's own id, because duplicates are found only after the commit.
   *
   * @throws ConclaveError `BUSY` if the queue is full, `QUOTA_EXCEEDED`, `FORBIDDEN`, `TOO_LARGE`,
   * `INVALID_ARGUMENT`. With `transaction`: the last two, `NOT_SUPPORTED`, `DATABASE_REJECTED`, and the errors of the driver
   */
  push(data: T, options?: PushOptions): Promise<string>;
  /**
   * Adds jobs in their order, and returns their ids. If one is invalid, none is added. Each batch of 500 jobs, or of 500 kB, is
   * atomic. If a later batch fails, `details.ids` of the error has the ids of those before it. With `transaction`, all
   * jobs are committed together.
   *
   * @param options `timeoutMs` applies to each batch
   * @throws like `push`
   */
  pushBulk(jobs: readonly BulkJob<T>[], options?: PushBulkOptions): Promise<string[]>;
  /**
   * Takes a job of the group whose turn it is: the oldest of those with the lowest `priority`. Waits until a job may start.
   * Clients that wait take turns.
   *
   * @throws ConclaveError `ABORTED`, `CLOSED`
   */
  take(options?: { readonly signal?: AbortSignal }): Promise<Job<T>>;
  /** Takes one job after the other, until the loop is left. */
  jobs(options?: { readonly signal?: AbortSignal }): AsyncIterableIterator<Job<T>>;
  /**
   * Runs a function for each job, until the worker is closed. A job is completed when the function has ended without an error.
   * While it runs, the client keeps the job: so `visibilityTimeoutMs` limits only the time after which another client gets the jobs of a
   * process that was killed.
   *
   * @param run the function; or the URL of a module whose default export it is, to run the jobs in worker threads
   * @throws ConclaveError `INVALID_ARGUMENT`
   */
  work(run: ((job: Job<T>) => unknown) | URL, options?: WorkOptions<T>): QueueWorker;
  /** Returns a job in any state; null if none with this id is kept, or the secret of the client may not read it. */
  getJob(id: string | number, options?: ReadOptions): Promise<JobInfo<T> | null>;
  /**
   * Lists the jobs in a state: waiting ones by group, and then in the order in which they will be taken; delayed ones
   * by the end of their delay; active ones the oldest first; and all others the newest first.
   */
  getJobs(options: GetJobsOptions): Promise<ListedJob<T>[]>;
  /** Returns a job and its descendants as a tree; null like `getJob`. The jobs are read one after the other. */
  getFlow(id: string | number, options?: GetFlowOptions): Promise<FlowNode | null>;
  /** Lists the groups that have jobs or limits, in the order of their ids. */
  getGroups(options?: GetGroupsOptions): Promise<GroupInfo[]>;
  /** Returns the number of jobs in each state. */
  getJobCounts(options?: ReadOptions): Promise<JobCounts>;
  /**
   * Yields a job as it is, and again when its state or its progress has changed, until it is completed or has failed. Changes in quick
   * succession are yielded as one. It continues when the leader changes.
   *
   * @throws ConclaveError `JOB_NOT_FOUND`, `ABORTED`, `CLOSED`
   */
  watchJob(id: string | number, options?: { readonly signal?: AbortSignal }): AsyncIterableIterator<JobInfo<T>>;
  /**
   * Waits until a job has finished, and returns what the function of the worker has returned. If the job is removed at once, as with
   * `removeOnComplete: true`, the result is still available for a minute.
   *
   * @param options after `timeoutMs`, the call fails and the job goes on. Default: no limit
   * @throws ConclaveError `JOB_FAILED`, `JOB_NOT_FOUND`, `RESULT_NOT_STORED`, `TIMEOUT`, `ABORTED`, `CLOSED`
   */
  result<R = unknown>(id: string | number, options?: CallOptions): Promise<R>;
  /**
   * Calls a function for each event of workers and of `job.progress`, while this client is connected. Events are not stored: `onGap` is
   * called when some may be missing.
   */
  subscribe(onEvent: (event: QueueEvent) => void, options?: SubscribeOptions): Promise<Subscription>;
  /**
   * Adds a job at each time of a cron expression, or at intervals, once in the whole cluster. Call it when your program starts: it
   * creates the schedule, or changes the one with the same id.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE` if the data has more than 64 KiB, `BUSY` if there are 1,000 schedules
   */
  schedule(id: string, data: T, options: ScheduleOptions): Promise<void>;
  /** Deletes a schedule. Jobs that it has added remain. Returns false if there is none with that id. */
  unschedule(id: string, options?: CallOptions): Promise<boolean>;
  schedules(options?: ReadOptions): Promise<readonly Schedule[]>;
  /**
   * Adds a failed job again at the end of its group, with all its attempts. Returns false if none with that id is kept.
   * For a child, the flow goes on when none of its jobs is failed any longer. For a parent that has failed because of
   * children, this retries those.
   *
   * @throws ConclaveError `JOB_NOT_FOUND` if such a child, or an ancestor that has failed with the job, was removed or is no
   * longer kept
   */
  retry(id: string | number, options?: CallOptions): Promise<boolean>;
  /** Lets a waiting or delayed job wait for this time from now on. Returns false if there is none with that id. */
  changeDelay(id: string | number, delayMs: number, options?: CallOptions): Promise<boolean>;
  /** Ends the delay of a job, like `changeDelay(id, 0)`. */
  promote(id: string | number, options?: CallOptions): Promise<boolean>;
  /**
   * Deletes a job, and its descendants that have not started. Its parent fails, unless the job is optional or has finished.
   * Returns false if there is none with that id, if it is active, or if it is the job that its schedule waits for.
   */
  remove(id: string | number, options?: CallOptions): Promise<boolean>;
  /**
   * Empties the queue: removes each job that waits or is delayed, if `remove` would. Returns the number of these jobs, with
   * their descendants. Active jobs, schedules, and jobs that are added during the call stay. A large queue takes several
   * commands, between which workers can start its jobs: call `pause` first to prevent that.
   */
  drain(options?: DrainOptions): Promise<number>;
  /**
   * Sets the limits of the whole queue, and those that each group has by default. They replace the earlier ones, so `{}`
   * removes all. The cluster stores them, and they apply to all workers together. Jobs that are active go on.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`
   */
  setLimits(limits: QueueLimits, options?: CallOptions): Promise<void>;
  /**
   * Sets the limits in which one group differs from the defaults of `setLimits`. Null lifts a limit, and `{}` returns the
   * group to the defaults.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, `QUOTA_EXCEEDED`
   */
  setGroupLimits(group: string | number, limits: JobLimits, options?: CallOptions): Promise<void>;
  /** Returns the limits of `setLimits`. `getGroups` has those of each group. */
  getLimits(options?: ReadOptions): Promise<QueueLimits>;
  /** Stops giving jobs to clients, until `resume` is called. Active jobs are not affected. */
  pause(options?: CallOptions): Promise<void>;
  resume(options?: CallOptions): Promise<void>;
  status(options?: ReadOptions): Promise<QueueStatus>;
}
