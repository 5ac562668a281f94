/** The options of queues, of their jobs and of their schedules. */

import { CALL_OPTIONS, type CallOptions, READ_OPTIONS, type ReadOptions } from "../../client/options.ts";
import { invalidArgument } from "../../platform/errors.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import { MISSED_RUNS, type MissedRuns } from "../schedule/last-runs.ts";
import type { DeduplicationOptions } from "./producers.ts";
import type { Backoff, JobLimits, JobState, KeepJobs, QueueLimits, SentOptions } from "./records.ts";

/**
 * The options of a job that can also be defaults of a queue, and options of a schedule. With a limited secret, they can't
 * ask for more attempts or shorter delays than the worker has, or keep more jobs than by default.
 */
export interface JobOptions {
  /** Says which kind of job this is, for a worker that does several. */
  readonly name?: string;
  /**
   * The group of the job, such as its tenant. Workers serve the groups of a queue in turn, and jobs without a group
   * like one more group. A number is converted to text, and null means no group. A limited secret needs the verb
   * `group` for it.
   */
  readonly group?: string | number | null;
  /**
   * The job starts only when all ordered jobs that were added to its group before it have finished. So it also waits
   * while one of these is delayed, or waits for its next attempt. It has no `priority`. Default false.
   */
  readonly ordered?: boolean;
  /** Within a group, jobs with a lower number are taken first. From 0 to 2,097,152; default 0. */
  readonly priority?: number;
  /**
   * The job has failed after this many attempts. It gets one more if the last is not acknowledged in time, for example
   * because its worker was killed. Default: `maxAttempts` of the client that takes it, without that addition.
   */
  readonly attempts?: number;
  /** The delay between attempts. A number is a fixed one, in milliseconds. Default: `backoffMs` of the worker. */
  readonly backoff?: Backoff | number;
  /**
   * `true` removes this job when it is completed. A number, or limits, say how many of the completed jobs of the queue are
   * kept from then on. With `false`, only the memory limits them. Default: 10,000 jobs, for 24 hours.
   */
  readonly removeOnComplete?: boolean | number | KeepJobs;
  /** The same for failed jobs. Default: 10,000 jobs, for 14 days. */
  readonly removeOnFail?: boolean | number | KeepJobs;
  /** The subject of the user's token that may read this job. */
  readonly owner?: string;
}

const GROUP = "string or number or null?" as "string or number?";

/** `toSentOptions` checks those with several types. */
const JOB_OPTIONS = {
  name: "string?",
  group: GROUP,
  ordered: "boolean?",
  priority: "number?",
  attempts: "number?",
  backoff: "number or object?",
  removeOnComplete: "boolean or number or object?" as "boolean or number?",
  removeOnFail: "boolean or number or object?" as "boolean or number?",
  owner: "string?",
} as const satisfies OptionTypes<JobOptions>;

/** Options of `queue`. Clients may use the same queue with different options. */
export interface QueueOptions {
  /**
   * A job that this client takes is given to others if it is not acknowledged within this time. From 10 ms to 24 hours;
   * default 30,000 ms.
   */
  readonly visibilityTimeoutMs?: number;
  /**
   * The attempts of the jobs that this client takes, if they were added without `attempts`. Also the most attempts of a
   * job that a limited secret has added. Default 5.
   */
  readonly maxAttempts?: number;
  /** The most jobs in the queue that have not finished. More are rejected with `BUSY`. Default 100,000. */
  readonly maxItems?: number;
  /** The largest size of their data together. Default 64 MiB. */
  readonly maxBytes?: number;
  /** Defaults for the jobs and schedules that this client adds. */
  readonly defaultJobOptions?: JobOptions;
}

export const QUEUE_OPTIONS: OptionTypes<QueueOptions> = {
  visibilityTimeoutMs: "number?",
  maxAttempts: "number?",
  maxItems: "number?",
  maxBytes: "number?",
  defaultJobOptions: JOB_OPTIONS,
};

/** The options of one job of `push` or `pushBulk`. */
export interface NewJobOptions extends JobOptions {
  /**
   * The id of the job. A number is converted to text. The job is not added while another one with this id has not
   * finished. Default: a random id.
   */
  readonly id?: string | number;
  /** The job can be taken after this time. A negative one counts as 0, the default. */
  readonly delayMs?: number;
  readonly deduplication?: DeduplicationOptions;
  /** Called if the job is not added because of `id` or `deduplication`, with the id of the other job. */
  onDuplicate?(id: string): void;
  /**
   * Makes the job the parent of a flow, which is added as a whole or not at all. The job runs when its children have
   * completed, and `delayMs` counts from then on. A flow has at most 1,000 jobs in 100 levels, and its children
   * have at most 1 MB.
   */
  readonly children?: readonly ChildJob[];
}

/** A job of a flow. It is in the group of its parent by default, and inherits no other option. */
export interface ChildJob extends JobOptions, Pick<NewJobOptions, "delayMs" | "children"> {
  readonly data: unknown;
  /** A queue of `client.queue`, whose options then apply; or only the name of a queue. Default: the queue of the parent. */
  readonly queue?: { readonly name: string } | string;
  /** If another job with this id has not finished, the flow is rejected. Default: a random id. */
  readonly id?: string | number;
  /** The parent also runs if this job fails or is removed. Default false: the parent then fails. */
  readonly optional?: boolean;
}

export const CHILD_JOB: OptionTypes<ChildJob> = {
  data: "unknown?",
  queue: "string or object?",
  id: "string or number?",
  delayMs: "number?",
  optional: "boolean?",
  children: "object[]?",
  ...JOB_OPTIONS,
};

const STORED_OPTIONS = {
  ...JOB_OPTIONS,
  delayMs: "number?",
  deduplication: { id: "string", ttlMs: "number?", extend: "boolean?", replace: "boolean?" },
} as const;

const NEW_JOB_OPTIONS = {
  ...STORED_OPTIONS,
  id: "string or number?",
  onDuplicate: "function?",
  children: "object[]?",
} as const;

/** The options in a row of the outbox. */
export interface RowOptions
  extends Omit<NewJobOptions, "id" | "onDuplicate" | "children">,
    Pick<QueueOptions, "maxItems" | "maxBytes"> {
  /** `NewJob.descendants` as a plain value in Base64, because their data can be binary. */
  readonly descendants?: string;
}

export const ROW_OPTIONS: OptionTypes<RowOptions> = {
  ...STORED_OPTIONS,
  maxItems: "number?",
  maxBytes: "number?",
  descendants: "string?",
};

/** Options of `pushBulk`. */
export interface PushBulkOptions extends CallOptions {
  /**
   * Adds the job if and when this transaction commits: a client of `pg`, or a transaction of Drizzle, Kysely, Prisma,
   * Knex or postgres.js. It needs the storage in PostgreSQL, and the same database. If the queue is full, the job waits
   * in a table. It can't be combined with `onDuplicate`, `timeoutMs` and `signal`.
   */
  readonly transaction?: object | undefined;
}

export const PUSH_BULK_OPTIONS: OptionTypes<PushBulkOptions> = {
  ...CALL_OPTIONS,
  transaction: "object or function?" as "object?",
};

/** Options of `push`. */
export interface PushOptions extends NewJobOptions, PushBulkOptions {}

export const PUSH_OPTIONS: OptionTypes<PushOptions> = { ...PUSH_BULK_OPTIONS, ...NEW_JOB_OPTIONS };

/** A job for `pushBulk`. */
export interface BulkJob<T> extends NewJobOptions {
  readonly data: T;
}

export const BULK_JOB: OptionTypes<BulkJob<unknown>> = { data: "unknown?", ...NEW_JOB_OPTIONS };

/** Options of `schedule`. It needs either `cron` or `everyMs`. */
export interface ScheduleOptions extends JobOptions, CallOptions {
  /** Minute, hour, day of the month, month and day of the week, and optionally the second before them. */
  readonly cron?: string;
  /** The IANA time zone of `cron`, such as "Europe/Berlin". Default: "UTC". */
  readonly timeZone?: string;
  /** The times are the multiples of this interval since 1970: for 3,600,000 ms, each full hour. */
  readonly everyMs?: number;
  /**
   * The jobs to run later if no worker was there at their time, or the cluster was down: none (`skip`), one that stands
   * for all (`last`), or each of them, in order (`all`). With `skip`, a job is deleted if no worker has taken it within
   * a minute. Default: `last`.
   */
  readonly missed?: MissedRuns;
}

export const SCHEDULE_OPTIONS: OptionTypes<ScheduleOptions> = {
  ...CALL_OPTIONS,
  ...JOB_OPTIONS,
  cron: "string?",
  timeZone: "string?",
  everyMs: "number?",
  missed: MISSED_RUNS,
};

/** Options of `getJobs`. */
export interface GetJobsOptions extends ReadOptions {
  readonly state: JobState;
  /** Only jobs with this name. To find them, the cluster passes all others. */
  readonly name?: string;
  /** Only jobs of this group; with null, only those without a group. */
  readonly group?: string | number | null;
  /** @internal Leaves out large data, progress and results. */
  readonly isBrief?: boolean;
  /** The most jobs to return. Default 100; `Infinity` returns all. */
  readonly limit?: number;
  /** The `cursor` of the last job of the page before. */
  readonly after?: string;
}

export const GET_JOBS_OPTIONS: OptionTypes<GetJobsOptions> = {
  ...READ_OPTIONS,
  state: "string",
  name: "string?",
  group: GROUP,
  isBrief: "boolean?",
  limit: "number?",
  after: "string?",
};

/** Options of `getGroups`. */
export interface GetGroupsOptions extends ReadOptions {
  /** Only groups whose ids start with this text. The group with exactly this id comes first. */
  readonly prefix?: string;
  /** The most groups to return. Default 100; `Infinity` returns all. */
  readonly limit?: number;
  /** The id of the last group of the page before. */
  readonly after?: string;
}

export const GET_GROUPS_OPTIONS: OptionTypes<GetGroupsOptions> = {
  ...READ_OPTIONS,
  prefix: "string?",
  limit: "number?",
  after: "string?",
};

/** Options of `getFlow`. */
export interface GetFlowOptions extends ReadOptions {
  /** Returns the tree of the job's highest ancestor that is kept and that the secret may read. Default false. */
  readonly fromRoot?: boolean;
}

export const GET_FLOW_OPTIONS: OptionTypes<GetFlowOptions> = { ...READ_OPTIONS, fromRoot: "boolean?" };

/** Options of `drain`. `timeoutMs` applies to each of its commands. */
export interface DrainOptions extends CallOptions {
  /** Only jobs of this group; with null, only those without a group. Undefined is rejected: it would select all. */
  readonly group?: string | number | null;
  /** Only jobs in these states. Default: waiting, delayed and waiting-children. */
  readonly states?: readonly Exclude<JobState, "active">[];
}

export const DRAIN_OPTIONS: OptionTypes<DrainOptions> = {
  ...CALL_OPTIONS,
  group: GROUP,
  states: "string[]?",
};

export const JOB_LIMITS: OptionTypes<JobLimits> = { concurrency: "number or null?", rateLimit: "object or null?" };
export const QUEUE_LIMITS: OptionTypes<QueueLimits> = { ...JOB_LIMITS, group: JOB_LIMITS };

/** Returns an id as Redis would store it. */
export const toId = (id: string | number): string => String(id).toWellFormed();

/** Returns the group by which a command selects jobs: "" for those without one. @throws ConclaveError `INVALID_ARGUMENT` */
export function toSelectedGroup(group: JobOptions["group"]): string | undefined {
  if (group === "") throw invalidArgument("`group` must not be empty. Pass null for the jobs without a group.");
  return group === undefined ? undefined : toId(group ?? "");
}

/** Returns a duration that the machine accepts, unless it is NaN: a time that has passed is now. */
export const toDuration = (ms: number): number => Math.min(Math.max(0, ms), Number.MAX_SAFE_INTEGER);

/** Returns a copy without the properties that are undefined, which would take memory in each job. */
export function withoutUndefined<T extends object>(object: T): T {
  const copy = {} as T;
  for (const key in object) if (object[key] !== undefined) copy[key] = object[key];
  return copy;
}

/** @param owner the name of the function, for errors @throws ConclaveError `INVALID_ARGUMENT` */
export function toSentOptions(owner: string, options: JobOptions, defaults: JobOptions): SentOptions {
  const { name = defaults.name, priority = defaults.priority, attempts = defaults.attempts } = options;
  const { group = defaults.group, ordered = defaults.ordered } = options;
  return withoutUndefined({
    name: name?.toWellFormed(),
    group: group === undefined || group === null ? undefined : toId(group),
    ordered: ordered || undefined,
    priority: priority === 0 ? undefined : priority,
    // In BullMQ, 0 means one attempt, and a huge number means no limit.
    attempts: attempts === undefined ? undefined : Math.max(1, Math.ceil(toDuration(attempts))),
    backoff: toBackoff(owner, options.backoff ?? defaults.backoff),
    removeOnComplete: toKeepJobs(`removeOnComplete of ${owner}`, options.removeOnComplete ?? defaults.removeOnComplete),
    removeOnFail: toKeepJobs(`removeOnFail of ${owner}`, options.removeOnFail ?? defaults.removeOnFail),
    owner: options.owner ?? defaults.owner,
  });
}

function toBackoff(owner: string, backoff: JobOptions["backoff"]): Backoff | undefined {
  if (typeof backoff === "number") return { type: "fixed", delayMs: toDuration(backoff) };
  if (backoff === undefined) return undefined;
  checkOptions(`backoff of ${owner}`, backoff, { type: "string", delayMs: "number", jitter: "number?" });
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
