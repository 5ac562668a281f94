/** The options of queues, of their jobs and of their schedules. */

import { checkOptions, type OptionTypes } from "../../base/api/options.ts";
import { TIME, type Time, WHEN, type When } from "../../base/api/when.ts";
import { invalidArgument } from "../../base/errors.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  READ_OPTIONS,
  type ReadOptions,
  SIGNAL_OPTIONS,
  type SignalOptions,
} from "../../client/options.ts";
import { MISSED_RUNS, type MissedRuns } from "../schedule/last-runs.ts";
import { notFinite } from "../shared/checks.ts";
import type { DeduplicationOptions } from "./machine/deduplication.ts";
import {
  type Backoff,
  type DefaultRetention,
  type JobState,
  type KeepJobs,
  type SentOptions,
  withoutUndefined,
} from "./records.ts";

/** The options of a job. They can also be the defaults of a queue, and the options of a schedule. */
export interface JobOptions {
  /** The kind of the job, for a worker that handles several kinds. The worker reads it as `job.name`. */
  readonly name?: string;
  /**
   * The group of the job, such as its tenant. Workers serve the groups of a queue in turn. All jobs without a group
   * take their turns like one more group. A number is converted to a string, and null means no group.
   */
  readonly group?: string | number | null;
  /**
   * If true, the job starts only when all ordered jobs that were added to its group before it have finished. It also
   * waits while an earlier job is delayed, or is between two attempts. An ordered job has no `priority`. Default
   * false.
   */
  readonly ordered?: boolean;
  /** Within a group, jobs with a lower number are taken first. From 0 to 2,097,152; default 0. */
  readonly priority?: number;
  /**
   * The number of attempts after which the job has failed. An attempt whose worker dies counts too. With 1, a job
   * without steps starts at most once, so it also fails if its worker closes before it has ended. Default: `attempts`
   * in the worker's `defaultJobOptions`, or else 5.
   */
  readonly attempts?: number;
  /**
   * The delay between attempts. A number means a fixed delay in milliseconds. Default: `backoff` in the worker's
   * `defaultJobOptions`, or else `backoff` of `work`, which by default starts at one second, and doubles.
   */
  readonly backoff?: Backoff | number;
  /**
   * An attempt that runs for longer than this is stopped: its `job.signal` is aborted with `TIMEOUT`, and the attempt
   * fails. Default: `maxRunMs` in the worker's `defaultJobOptions`, or else `maxRunMs` of `work`, or else no limit.
   */
  readonly maxRunMs?: number;
  /**
   * If true, the job does not wait for earlier jobs of its schedule, or for earlier jobs with its deduplication id.
   * Default false.
   */
  readonly mayOverlap?: boolean;
  /**
   * How long the job is kept after it has completed. `true` removes it at once, and `false` keeps it until you remove
   * it. A number, or `{ count, ageMs }`, keeps the newest jobs that have this same option. A job that is kept because
   * of this option counts toward the quotas, and is never deleted early.
   *
   * Default: the newest 10,000 jobs are kept for 24 hours, as long as the cluster has spare capacity.
   */
  readonly removeOnComplete?: boolean | number | KeepJobs;
  /** Like `removeOnComplete`, for failed jobs. The default keeps all of them for 14 days, unless other data needs their memory or disk space. */
  readonly removeOnFail?: boolean | number | KeepJobs;
}

const DAY_MS = 24 * 3_600_000;
export const DEFAULT_RETENTION: DefaultRetention = [10_000, DAY_MS, 14 * DAY_MS];

const GROUP = "string or number or null?" as "string or number?";

/** `toSentOptions` checks the details of the options that accept several types, such as `backoff`. */
const JOB_OPTIONS = {
  name: "string?",
  group: GROUP,
  ordered: "boolean?",
  priority: "number?",
  attempts: "number?",
  backoff: "number or object?",
  maxRunMs: "number?",
  mayOverlap: "boolean?",
  removeOnComplete: "boolean or number or object?" as "boolean or number?",
  removeOnFail: "boolean or number or object?" as "boolean or number?",
} as const satisfies OptionTypes<JobOptions>;

/** Options of `queue`. Clients can use the same queue with different options. */
export interface QueueOptions {
  /**
   * `push` fails with `BUSY` if the queue would have more unfinished jobs than this. Default: only the quotas limit it.
   */
  readonly maxJobs?: number;
  /**
   * `push` fails with `BUSY` if the data of all unfinished jobs would be larger than this. Default: only the quotas
   * limit it.
   */
  readonly maxBytes?: number;
  /**
   * Defaults for the jobs and schedules that this client adds. Its `attempts`, `backoff` and `maxRunMs` also apply to
   * the jobs that this client takes, if their producer has not set these options.
   */
  readonly defaultJobOptions?: JobOptions;
}

export const QUEUE_OPTIONS: OptionTypes<QueueOptions> = {
  maxJobs: "number?",
  maxBytes: "number?",
  defaultJobOptions: JOB_OPTIONS,
};

/** Options of `take`. */
export interface TakeOptions {
  /**
   * If this client neither acknowledges nor extends a job within this time, the attempt fails. A worker of `work`
   * extends its jobs automatically. From 10 ms to 24 hours; default 30,000 ms.
   */
  readonly visibilityTimeoutMs?: number;
  /** Ends the wait for a job. */
  readonly signal?: AbortSignal;
}

export const TAKE_OPTIONS: OptionTypes<TakeOptions> = { ...SIGNAL_OPTIONS, visibilityTimeoutMs: "number?" };

/** The options of one job of `push` or `pushBulk`. With `at` or `delayMs`, the job starts no earlier than that time. */
export interface NewJobOptions extends JobOptions, When {
  /**
   * The id of the job. A number is converted to a string. If an unfinished job has the same id, the new job is not
   * added. Default: a random id.
   */
  readonly id?: string | number;
  /**
   * The jobs of a group that have the same key run one at a time, in the order in which they were added. Jobs with other
   * keys, or without one, do not wait for them. Turns, limits and pauses still belong to the group. A number is
   * converted to a string, and null means no key.
   *
   * It can't be combined with `ordered` or `priority`. Children and schedules can't have it.
   */
  readonly orderKey?: string | number | null;
  readonly deduplication?: DeduplicationOptions;
  /** Called if the job is not added because of `id` or `deduplication`. Gets the id of the existing job. */
  onDuplicate?(id: string): void;
  /**
   * Jobs that must complete before this job runs. The whole tree of jobs, called a flow, is added at once or not at
   * all. The `delayMs` of this job starts when its children have completed, so it can't have `at`. A flow has at
   * most 1,000 jobs in 100 levels, and all descendants together have at most 1 MB.
   */
  readonly children?: readonly ChildJob[];
}

/**
 * A child job in a flow. By default it has the queue and the group of its parent. In the queue of its parent, it also has
 * its parent's priority. It inherits no other option.
 */
export interface ChildJob extends JobOptions, When, Pick<NewJobOptions, "children"> {
  readonly data: unknown;
  /**
   * The queue of the child. If this is the result of `client.queue`, the options of that call apply to the child. If it
   * is a name or the result of `defineQueue`, the default options apply. Default: the queue of the parent.
   */
  readonly queue?: { readonly name: string } | string;
  /** The id of the child. If an unfinished job has the same id, the whole flow is rejected. Default: a random id. */
  readonly id?: string | number;
  /** If true, the parent runs even if this child fails or is removed. By default, the parent then fails too. */
  readonly optional?: boolean;
}

/** The job that `job.child` adds. Its failure is thrown, and its own function can call further children. */
export type CalledChild = Omit<ChildJob, "optional" | "children">;

export const CALLED_CHILD: OptionTypes<CalledChild> = {
  data: "unknown?",
  queue: "string or object?",
  id: "string or number?",
  ...WHEN,
  ...JOB_OPTIONS,
};

export const CHILD_JOB: OptionTypes<ChildJob> = { ...CALLED_CHILD, optional: "boolean?", children: "object[]?" };

const STORED_OPTIONS = {
  ...JOB_OPTIONS,
  ...WHEN,
  orderKey: GROUP,
  deduplication: { id: "string", ttlMs: "number?", extend: "boolean?", replace: "boolean?" },
} as const;

const NEW_JOB_OPTIONS = {
  ...STORED_OPTIONS,
  id: "string or number?",
  onDuplicate: "function?",
  children: "object[]?",
} as const;

/** The job options as they are stored in a row of the PostgreSQL outbox table, see `Outbox`. */
export interface RowOptions
  extends Omit<NewJobOptions, "id" | "onDuplicate" | "children">,
    Pick<QueueOptions, "maxJobs" | "maxBytes"> {
  /** `NewJob.descendants`, encoded with `encodeValue` and then as Base64, because JSON can't hold their binary data. */
  readonly descendants?: string;
  /** The W3C trace context of the call that has added the job. */
  readonly traceparent?: string;
}

export const ROW_OPTIONS: OptionTypes<RowOptions> = {
  ...STORED_OPTIONS,
  maxJobs: "number?",
  maxBytes: "number?",
  descendants: "string?",
  traceparent: "string?",
};

/** Options of `pushBulk`. */
export interface PushBulkOptions extends CallOptions {
  /**
   * Adds the job if and when this database transaction commits. Pass a client of `pg`, or a transaction of Drizzle,
   * Kysely, Prisma, Knex, TypeORM, Sequelize or postgres.js. The cluster must keep its state in the same PostgreSQL
   * database. While the queue is full, the committed job waits in a table. This option can't be combined with
   * `onDuplicate`, `timeoutMs` or `signal`.
   */
  readonly transaction?: object | undefined;
  /**
   * The running job that adds these jobs as its follow-up work. They can then use capacity that is reserved for such
   * work. If that is full too, the call waits until the jobs fit. The wait ends with an error at `timeoutMs`, when
   * `signal` or `job.signal` is aborted, and when the job's worker closes. The call never waits for the job's own queue,
   * because waiting jobs could take all slots of its workers. A job of `take` never waits either.
   */
  readonly from?: { readonly id: string; readonly fencingToken: number; readonly signal: AbortSignal } | undefined;
}

export const PUSH_BULK_OPTIONS: OptionTypes<PushBulkOptions> = {
  ...CALL_OPTIONS,
  transaction: "object or function?" as "object?",
  from: "object?",
};

/** Options of `push`. */
export interface PushOptions<Children extends readonly ChildJob[] = readonly ChildJob[]>
  extends NewJobOptions,
    PushBulkOptions {
  readonly children?: Children;
  /** Limits only this call, which adds the job. The time limit of the job itself is `maxRunMs`. */
  readonly timeoutMs?: number;
}

export const PUSH_OPTIONS: OptionTypes<PushOptions> = { ...PUSH_BULK_OPTIONS, ...NEW_JOB_OPTIONS };

/** A job for `pushBulk`. */
export interface BulkJob<T> extends NewJobOptions {
  readonly data: T;
}

export const BULK_JOB: OptionTypes<BulkJob<unknown>> = { data: "unknown?", ...NEW_JOB_OPTIONS };

/** Options of `schedule`. It needs either `cron` or `everyMs`. */
export interface ScheduleOptions extends JobOptions, CallOptions {
  /** A cron expression: minute, hour, day of month, month, day of week. An optional field for seconds comes first. */
  readonly cron?: string;
  /** The IANA time zone of `cron`, such as "Europe/Berlin". Default: "UTC". */
  readonly timeZone?: string;
  /**
   * Adds a job at each multiple of this interval since `startAt`, or else since 1970. For example, 3,600,000 without
   * `startAt` means every hour on the hour.
   */
  readonly everyMs?: number;
  /**
   * The schedule adds no job before this time, and none for times that have already passed. Pass a fixed time, because
   * a schedule with an unchanged interval or cron expression keeps its first `startAt`. If a later `startAt` would have
   * moved the schedule, the process gets a warning.
   */
  readonly startAt?: Time;
  /** The schedule adds no job after this time. */
  readonly endAt?: Time;
  /**
   * The schedule adds at most this many jobs. Calling `schedule` again does not restart the count, unless the call
   * changes `cron`, `timeZone` or `everyMs`.
   */
  readonly limit?: number;
  /**
   * Chooses what happens to scheduled times that pass while no worker runs, the cluster is down, or the schedule's
   * previous job has not finished. Default: `last`.
   *
   * - `last`: one late job runs in place of all missed jobs. Its `scheduledAt` is the first missed time.
   * - `all`: each missed time gets its job, in order, even if the schedule has got other times since.
   * - `skip`: a job is deleted if no worker has taken it within a minute of its time.
   */
  readonly missed?: MissedRuns;
}

export const SCHEDULE_OPTIONS: OptionTypes<ScheduleOptions> = {
  ...CALL_OPTIONS,
  ...JOB_OPTIONS,
  cron: "string?",
  timeZone: "string?",
  everyMs: "number?",
  startAt: TIME,
  endAt: TIME,
  limit: "number?",
  missed: MISSED_RUNS,
};

/** Options of `changeDelay` and `moveToDelayed`. They need `at` or `delayMs`. */
export interface DelayOptions extends When, CallOptions {}

export const DELAY_OPTIONS: OptionTypes<DelayOptions> = { ...WHEN, ...CALL_OPTIONS };

/** Options of `getJobs`. */
export interface GetJobsOptions extends ReadOptions {
  readonly state: JobState;
  /** Lists only jobs with this name. Names have no index, so the cluster scans all jobs in the state. */
  readonly name?: string;
  /** Lists only the jobs of this group. Null selects the jobs without a group. */
  readonly group?: string | number | null;
  /** @internal Leaves out large data, progress and results. */
  readonly isBrief?: boolean;
  /** @internal Lists only blocked jobs. */
  readonly isBlocked?: boolean;
  /** @internal Lists only the jobs whose most recent error matches this text. */
  readonly reason?: string;
  /** The maximum number of jobs, or `Infinity`. Default: all jobs, or `TOO_LARGE` above 10,000 jobs or 64 MiB. */
  readonly limit?: number;
  /** Continues a list: pass the `cursor` of the last job of the previous page. */
  readonly after?: string;
}

export const GET_JOBS_OPTIONS: OptionTypes<GetJobsOptions> = {
  ...READ_OPTIONS,
  state: "string",
  name: "string?",
  group: GROUP,
  isBrief: "internal boolean?",
  isBlocked: "internal boolean?",
  reason: "internal string?",
  limit: "number?",
  after: "string?",
};

/** Options of `getGroups`. */
export interface GetGroupsOptions extends ReadOptions {
  /** Only groups whose ids start with this string. The group with exactly this id comes first. */
  readonly prefix?: string;
  /** The maximum number of groups, or `Infinity`. Default: all groups, or `TOO_LARGE` above 10,000. */
  readonly limit?: number;
  /** Continues a list: pass the id of the last group of the previous page. */
  readonly after?: string;
}

export const NAMED_LIST_OPTIONS: OptionTypes<GetGroupsOptions & GetSchedulesOptions> = {
  ...READ_OPTIONS,
  prefix: "string?",
  limit: "number?",
  after: "string?",
};

/** Options of `getSchedules`. */
export interface GetSchedulesOptions extends ReadOptions {
  /** Only schedules whose ids start with this string. The schedule with exactly this id comes first. */
  readonly prefix?: string;
  /** The maximum number of schedules, or `Infinity`. Default: all schedules, or `TOO_LARGE` above 10,000. */
  readonly limit?: number;
  /** Continues a list: pass the id of the last schedule of the previous page. */
  readonly after?: string;
}

/** Options of `getFlow`. */
export interface GetFlowOptions extends ReadOptions {
  /**
   * If true, returns the whole flow instead of only the job's descendants. The tree starts at the highest ancestor that
   * is still kept and that this client may read. Default false.
   */
  readonly fromRoot?: boolean;
}

export const GET_FLOW_OPTIONS: OptionTypes<GetFlowOptions> = { ...READ_OPTIONS, fromRoot: "boolean?" };

/** Options of a call that affects a whole queue, or one of its groups. */
export interface GroupOptions extends CallOptions {
  /**
   * Affects only the jobs of this group. Null selects the jobs without a group. An explicit `undefined` is rejected, so
   * that a missing variable can't affect the whole queue.
   */
  readonly group?: string | number | null;
}

export const GROUP_OPTIONS: OptionTypes<GroupOptions> = { ...CALL_OPTIONS, group: GROUP };

/** Options of `drain`. A large queue takes several requests to drain, and `timeoutMs` applies to each request. */
export interface DrainOptions extends GroupOptions {
  /** The states whose jobs are deleted. Jobs that have not started are "waiting", "delayed" or "waiting-children". */
  readonly states: readonly Exclude<JobState, "active">[];
}

/** `toDrainedStates` rejects options without `states`. */
export const DRAIN_OPTIONS: OptionTypes<Partial<DrainOptions>> = { ...GROUP_OPTIONS, states: "string[]?" };

/** Options of `purge`. */
export interface PurgeOptions extends CallOptions {
  /** The group to erase. It is required, and can't be null, so that a missing value never erases other jobs. */
  readonly group: string | number;
  /** Limits the whole call, including the wait for started jobs and their undos. Default: no limit. */
  readonly timeoutMs?: number;
}

export const PURGE_OPTIONS: OptionTypes<PurgeOptions> = { ...CALL_OPTIONS, group: "string or number" };

/** Options of `retryAll`. Many jobs take several requests, and `timeoutMs` applies to each request. */
export interface RetryAllOptions extends GroupOptions {
  /** Retries only the jobs with this name. An explicit `undefined` is rejected, as for `group`. */
  readonly name?: string;
  /** @internal Retries only the jobs whose most recent error matches this text. */
  readonly reason?: string;
}

export const RETRY_ALL_OPTIONS: OptionTypes<RetryAllOptions> = {
  ...GROUP_OPTIONS,
  name: "string?",
  reason: "internal string?",
};

/** Options of `pause`. */
export interface PauseOptions extends GroupOptions {
  /** The pause ends automatically after this time. Default: it lasts until `resume`. */
  readonly durationMs?: number;
}

export const PAUSE_OPTIONS: OptionTypes<PauseOptions> = { ...GROUP_OPTIONS, durationMs: "number?" };

/**
 * Converts an id to a string, so that 7 and "7" are the same id, as they are in BullMQ.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function toId(id: string | number): string {
  if (typeof id === "string" || Number.isFinite(id)) return String(id);
  if (typeof id === "number") throw notFinite("An id, a group or a key", id);
  throw invalidArgument(
    `An id must be a string or a number, not ${id === null ? id : typeof id}. For a job, pass \`job.id\`.`,
  );
}

/**
 * Converts the `group` filter of a call for the machine, where "" selects the jobs without a group.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function toSelectedGroup(group: JobOptions["group"]): string | undefined {
  if (group === "") throw invalidArgument("`group` must not be empty. Pass null for the jobs without a group.");
  return group === undefined ? undefined : toId(group ?? "");
}

/** Clamps a duration to the range that the machine accepts, so a negative delay becomes 0. NaN stays NaN. */
export const toDuration = (ms: number): number => Math.min(Math.max(0, ms), Number.MAX_SAFE_INTEGER);

/**
 * Merges the options of a job with the defaults of its queue, and converts them to the form that the cluster expects.
 *
 * @param owner the name of the calling function, for error messages
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function toSentOptions(owner: string, options: JobOptions, defaults: JobOptions): SentOptions {
  const { name = defaults.name, priority = defaults.priority, attempts = defaults.attempts } = options;
  const { group = defaults.group, ordered = defaults.ordered } = options;
  const { maxRunMs = defaults.maxRunMs, mayOverlap = defaults.mayOverlap } = options;
  return withoutUndefined({
    name,
    group: group === undefined || group === null ? undefined : toId(group),
    ordered: ordered || undefined,
    priority: priority === 0 ? undefined : priority,
    // In BullMQ, 0 means one attempt, and a huge number means no limit.
    attempts: attempts === undefined ? undefined : Math.max(1, Math.ceil(toDuration(attempts))),
    backoff: toBackoff(owner, options.backoff ?? defaults.backoff),
    maxRunMs: maxRunMs === undefined ? undefined : Math.ceil(toDuration(maxRunMs)),
    mayOverlap: mayOverlap || undefined,
    removeOnComplete: toKeepJobs(`removeOnComplete of ${owner}`, options.removeOnComplete ?? defaults.removeOnComplete),
    removeOnFail: toKeepJobs(`removeOnFail of ${owner}`, options.removeOnFail ?? defaults.removeOnFail),
    retention: DEFAULT_RETENTION,
  });
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkMaxRunMs(maxRunMs: number | undefined): void {
  if (maxRunMs === undefined || maxRunMs > 0) return;
  throw invalidArgument(`maxRunMs must be more than 0, not ${maxRunMs}. For no limit, leave it out.`);
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function toBackoff(owner: string, given: JobOptions["backoff"]): Backoff | undefined {
  if (given === undefined) return undefined;
  const backoff: Backoff = typeof given === "number" ? { type: "fixed", delayMs: given } : given;
  checkOptions(`backoff of ${owner}`, backoff, { type: "string", delayMs: "number", jitter: "number?" });
  const { type, delayMs, jitter = 0 } = backoff;
  if (!["fixed", "exponential"].includes(type) || Number.isNaN(delayMs) || !(jitter >= 0 && jitter <= 1)) {
    throw invalidArgument(
      `The backoff of ${owner} needs the type "fixed" or "exponential", a delay that is a number, and a jitter from 0 to 1.`,
    );
  }
  return withoutUndefined({ ...backoff, delayMs: toDuration(backoff.delayMs) });
}

function toKeepJobs(owner: string, remove: JobOptions["removeOnFail"]): KeepJobs | undefined {
  if (remove === undefined) return undefined;
  const keep = typeof remove === "object" ? remove : remove === false ? {} : { count: remove === true ? 0 : remove };
  checkOptions<KeepJobs>(owner, keep, { count: "number?", ageMs: "number?" });
  const { count = -1, ageMs } = keep;
  return {
    // In BullMQ, a negative count means no limit.
    ...(count < 0 ? {} : { count: Math.floor(toDuration(count)) }),
    ...(ageMs === undefined ? {} : { ageMs: toDuration(ageMs) }),
  };
}

/** Options of `send`. */
export interface SendOptions extends CallOptions {
  /** The message is not added if the job already has a message with this id. Use it to make the call idempotent. */
  readonly id?: string | number;
}

export const SEND_OPTIONS: OptionTypes<SendOptions> = { ...CALL_OPTIONS, id: "string or number?" };

/** Options of `readStreams`. @experimental */
export interface ReadStreamsOptions extends SignalOptions {
  /**
   * Continues after the chunk with this `cursor`. Any other value starts at the first chunk, so you can pass the header
   * `Last-Event-ID` as it is.
   */
  readonly after?: string | null | undefined;
}

export const READ_STREAMS_OPTIONS: OptionTypes<ReadStreamsOptions> = { ...SIGNAL_OPTIONS, after: "string or null?" };
