/** The records of jobs in the replicated state. Fields that a job does not need are left out, so that it stays small. */

import { textBytes } from "../../platform/codec/bytes.ts";
import { joinNames } from "../shared/checks.ts";

export const JOB_STATES = ["waiting", "delayed", "waiting-children", "active", "completed", "failed"] as const;
/** The state of a job. One that is `failed` has no attempt left, or a child that has failed. */
export type JobState = (typeof JOB_STATES)[number];

/** The delay before the next attempt of a job that has failed. */
export interface Backoff {
  /** With `exponential`, the delay doubles with each attempt, up to 24 hours unless `delayMs` is longer. */
  readonly type: "fixed" | "exponential";
  readonly delayMs: number;
  /** The largest share by which each delay is shortened at random, from 0 to 1. Default 0. */
  readonly jitter?: number;
}

/** Limits for the completed or the failed jobs of a queue. One that is left out does not apply. */
export interface KeepJobs {
  /** The most jobs that are kept. */
  readonly count?: number;
  /** A job is kept for this time after it has finished. */
  readonly ageMs?: number;
}

/** The options that a client sends with a job, see `JobOptions`. */
export interface SentOptions {
  readonly name?: string | undefined;
  readonly group?: string | undefined;
  readonly ordered?: boolean | undefined;
  readonly priority?: number | undefined;
  readonly attempts?: number | undefined;
  readonly backoff?: Backoff | undefined;
  readonly removeOnComplete?: KeepJobs | undefined;
  readonly removeOnFail?: KeepJobs | undefined;
  readonly owner?: string | undefined;
}

/** The options of a job as the cluster stores them. All jobs of a queue with equal options share one such object. */
export interface StoredOptions extends SentOptions {
  /** The account that has added the job, if its secret is limited. */
  readonly account?: string | undefined;
  /** The id of the schedule that has added it. */
  readonly schedule?: string | undefined;
  /** See `JobRecord.createdMs`. */
  readonly epochMs: number;
  /** All other fields as JSON. */
  readonly text: string;
}

/** At most `max` jobs start within any period of `durationMs`. */
export interface JobRateLimit {
  readonly max: number;
  readonly durationMs: number;
}

/** Limits for the jobs of a queue or of a group. They apply to all workers together. Null means no limit. */
export interface JobLimits {
  /** The most jobs that are active at the same time. With 0, no job starts. */
  readonly concurrency?: number | null | undefined;
  /** Each attempt counts as a start. */
  readonly rateLimit?: JobRateLimit | null | undefined;
}

/** The limits of a whole queue, and those that each of its groups has by default. */
export interface QueueLimits extends JobLimits {
  /** Jobs without a group have no such limits. */
  readonly group?: JobLimits | undefined;
}

/**
 * Why a job is not running: it waits for its children, for the end of its delay or back-off, for an earlier ordered job
 * of its group, for `resume`, for room within a limit, or only for a worker.
 */
export type WaitingFor =
  | "children"
  | "delay"
  | "earlier-job"
  | "resume"
  | `${"group" | "queue"}-${"concurrency" | "rate-limit"}`
  | "worker";

/** The data of a job, see `data.ts`. Short JSON stays text: a `Uint8Array` takes over 200 bytes beside its content. */
export type JobData = string | Uint8Array;

/** A job that has the options of another. */
export type SimilarJob = readonly [id: string, data: JobData, delayMs: number];

export const byteLengthOf = (data: JobData): number => (typeof data === "string" ? textBytes(data) : data.byteLength);

/** The options of a request for a job. */
export interface TakeOptions {
  /** The job is visible to others again if it is not acknowledged within this time. */
  readonly visibilityTimeoutMs: number;
  /** The attempts of a job that has no number of its own. */
  readonly maxAttempts: number;
}

interface Attempt extends TakeOptions {
  readonly taker: string;
  readonly token: number;
  /** The taker has not started the job, see `needsConfirmation`. */
  readonly isUnconfirmed: boolean;
}

/**
 * The cluster can't see whether a silent taker has started its job. It assumes so once, to save a commit for most jobs,
 * but never fails a job for that assumption. In these other cases, the taker has to extend the job before it starts,
 * and the attempt counts only from then on.
 */
export const needsConfirmation = ({ hasStalled, isLast }: StallRisk): boolean => hasStalled || isLast;

export interface StallRisk {
  /** An earlier attempt has stalled. */
  readonly hasStalled: boolean;
  /** The job fails if this attempt stalls. */
  readonly isLast: boolean;
}

/** The place of a job in a flow. */
export interface ParentLink extends OfJob {
  /** `Children.key` of the parent. */
  readonly key: number;
  /** The position of the job in `Children.jobs`. */
  readonly index: number;
  readonly isOptional: boolean;
}

export interface ChildLink extends OfJob {
  readonly name: string | undefined;
  /** The parent also runs if this child fails or is removed. */
  readonly isOptional: boolean;
}

/** The children of a job. How each of them has ended is in a `ChildOutcome`. */
export interface Children {
  /** Unlike `serial`, it stays the same when the parent is retried. */
  readonly key: number;
  readonly jobs: readonly ChildLink[];
  /** The number of children without an outcome. */
  readonly pending: number;
  /** The number of children that have failed, and are not optional. */
  readonly failed: number;
  /** The delay of the parent. It starts when no child is pending. */
  readonly delayMs: number;
  /** The memory of `jobs` and of the outcomes. It counts as that of the parent. */
  readonly bytes: number;
}

/** The copy that a parent keeps of the end of a child, so that the retention of the child does not matter. */
export interface ChildOutcome extends Pick<JobResult, "state" | "result" | "resultError"> {
  readonly reason?: string | undefined;
}

/** See `job-rows.ts` before you add a field. */
export interface JobRecord {
  readonly id: string;
  readonly options: StoredOptions;
  /** Distinguishes the job from earlier and later ones with the same id. Later jobs have larger ones. */
  readonly serial: number;
  /** The time of day at which it was added, since `options.epochMs`. A larger number would take 16 more bytes. */
  readonly createdMs: number;
  /** Orders the jobs in a list. Default: `serial`. */
  readonly position?: number | undefined;
  /** The attempts that have started. */
  readonly attempts?: number | undefined;
  readonly processedAt?: number | undefined;
  readonly progress?: Uint8Array | undefined;
  /** Why the last attempt has failed. */
  readonly reason?: string | undefined;
  /** The error of that attempt, see `formatStack`. */
  readonly stack?: string | undefined;
  /** Its key among the deduplications of its queue. */
  readonly deduplicationId?: string | undefined;
  /** The trace that has added it, if that is recorded. */
  readonly traceparent?: string | undefined;
  readonly parent?: ParentLink | undefined;
  readonly children?: Children | undefined;
}

/** A job that has not finished. Its state follows from its fields, see `stateOf`. */
export interface OpenJob extends JobRecord {
  readonly data: JobData;
  /** While it is delayed: the elapsed time of the cluster at which that ends. */
  readonly dueMs?: number | undefined;
  /** For display: how long after its creation its last delay ends or has ended. */
  readonly dueAfterMs?: number | undefined;
  readonly taken?: Attempt | undefined;
  /** It is ordered, and an earlier ordered job of its group has not finished. */
  readonly isBehind?: true | undefined;
  /** An attempt was not acknowledged in time. */
  readonly hasStalled?: true | undefined;
  /** The taker of the last such attempt, while it can still report that it has not started the job. */
  readonly stalledTaker?: string | undefined;
  /** Its changes are emitted on `jobTopic`. */
  readonly isWatched?: true | undefined;
  /** Debouncing has added a job with a later data. A retry of this one could undo the work of that. */
  readonly hasSuccessor?: true | undefined;
}

/** How the last attempt of a job has ended. */
export interface JobResult {
  readonly state: "completed" | "failed";
  /** The token of that attempt; 0 if a child has made the job fail. */
  readonly token: number;
  readonly result?: Uint8Array | undefined;
  /** Why the result is missing. */
  readonly resultError?: string | undefined;
}

/** Its `id` ends with its serial if a later job has taken the id. */
export interface FinishedJob extends JobRecord, JobResult {
  /** Undefined if the job was removed, and only its outcome is kept. */
  readonly data: JobData | undefined;
  readonly finishedAt: number;
  /** The elapsed time of the cluster when it has finished, or when it was removed. */
  readonly sinceMs: number;
}

export type OpenState = Exclude<JobState, JobResult["state"]>;

export function stateOf({ taken, dueMs, children }: OpenJob): OpenState {
  if (taken !== undefined) return "active";
  if (dueMs !== undefined) return "delayed";
  return children !== undefined && children.pending > 0 ? "waiting-children" : "waiting";
}

export const isFinished = (job: OpenJob | FinishedJob): job is FinishedJob => "finishedAt" in job;

export const createdAtOf = ({ options, createdMs }: JobRecord): number => options.epochMs + createdMs;

/** Jobs without a group take their turns as the group "". */
export const groupOf = ({ options }: { readonly options: SentOptions }): string => options.group ?? "";

export interface OfJob {
  readonly queue: string;
  /** Created by the client that adds the job. */
  readonly id: string;
}

/** One of the jobs with an id. */
export interface OfSerial extends OfJob {
  /** Default: the latest job. */
  readonly serial?: number | undefined;
}

export interface OfTaker {
  readonly queue: string;
  /**
   * A random id with which a client waits for jobs, or the id with which it has one of them: see `takerOf`. It is secret:
   * any client that knows it can return the job.
   */
  readonly taker: string;
}

/** Returns the taker of one of the jobs that a client gets with an id. They are numbered from 0. */
export const takerOf = (id: string, number: number): string => `${id} ${number}`;

export interface OfTakenJob extends OfSerial, OfTaker {
  /** The token with which it has taken the job. */
  readonly token: number;
}

/** A command of the taker of a job. It may bring the last progress along. */
export interface Report extends OfTakenJob {
  readonly progress?: Uint8Array | undefined;
}

/** The command that completes a job. */
export type Ack = Report & Pick<JobResult, "result" | "resultError">;

/** The end of an attempt that has failed. */
export interface Failure {
  /** The delay before the next attempt. */
  readonly delayMs: number;
  readonly reason?: string | undefined;
  readonly stack?: string | undefined;
  /** There is no next attempt. */
  readonly isUnrecoverable?: boolean | undefined;
  /** The taker has not answered, so the job may not even have started. */
  readonly isStalled?: true;
}

/** A job that a taker has. */
export interface AssignedJob extends StallRisk {
  readonly id: string;
  readonly serial: number;
  readonly name: string | undefined;
  readonly group?: string;
  readonly data: JobData;
  readonly hasChildren?: true;
  readonly backoff: Backoff | undefined;
  /** A limited secret has added it. So its options can reduce the work that its taker allows, but not increase it. */
  readonly isLimited: boolean;
  readonly traceparent?: string;
  /** 1 for the first taker. */
  readonly attempt: number;
  /** Larger than that of every earlier assignment. */
  readonly token: number;
  /** The schedule that has added the job, if it does not know its next time yet. */
  readonly schedule?: PendingSchedule;
}

/** The times of a schedule: those of a cron expression, or the multiples of an interval. */
export type Repetition =
  | { readonly cron: string; readonly timeZone: string; readonly everyMs?: undefined }
  | { readonly everyMs: number; readonly cron?: undefined; readonly timeZone?: undefined };

/** A schedule whose next time a client has to compute. */
export type PendingSchedule = Repetition & {
  readonly id: string;
  /** The time of its last job. */
  readonly lastMs: number;
  /** The next time must be after this one. */
  readonly afterMs: number;
};

/** The topic of changes for clients that watch a job, or wait for its result. */
export const jobTopic = (queue: string, id: string): string => joinNames(queue, `job ${id}`);

/**
 * Returns the keys that a command needs beside its queue to add these jobs: the other queues of their flows, and the
 * groups that they name or order, each after its queue. Nodes check the rights of a limited secret for each key.
 */
export function otherKeysOf(
  queue: string,
  jobs: readonly (SentOptions & { readonly descendants?: readonly (SentOptions & OfJob)[] | undefined })[],
): string[] | undefined {
  let keys: Set<string> | undefined;
  const add = (name: string, { group, ordered }: SentOptions): void => {
    const hasGroup = group !== undefined || ordered === true;
    if (name === queue && !hasGroup) return;
    keys ??= new Set();
    if (name !== queue) keys.add(name);
    if (hasGroup) keys.add(joinNames(name, group ?? ""));
  };
  for (const job of jobs) {
    add(queue, job);
    for (const child of job.descendants ?? []) add(child.queue, child);
  }
  return keys && [...keys];
}

/** Returns the number of levels of a flow. @param descendants each after its parent, see `Descendant` */
export function depthOf(descendants: readonly { readonly parent: number }[]): number {
  const depths: number[] = [];
  for (const { parent } of descendants) depths.push((depths[parent] ?? 1) + 1);
  return Math.max(1, ...depths);
}

/** Begins the ids of the jobs of schedules, and no others: a producer could stop a schedule by taking its next id. */
export const SCHEDULED = "schedule:";

/** Returns the id of the job that a schedule adds for a time. */
export const jobIdOf = (schedule: string, timeMs: number): string => `${SCHEDULED}${schedule}:${timeMs}`;

/** The default bounds of a queue. A limited secret can't raise them. */
export const DEFAULT_MAX_ITEMS = 100_000;
export const DEFAULT_MAX_BYTES = 64 * 1024 * 1024;
/** The largest size of data, and of a result. */
export const MAX_DATA_BYTES = 1024 * 1024;
export const MAX_PROGRESS_BYTES = 64 * 1024;
/** The longest `JobData` that is text, in UTF-16 units. */
export const MAX_TEXT_LENGTH = 1_024;
/** The most jobs of a flow, and of all flows in one command. */
export const MAX_FLOW_SIZE = 1_000;
/** The most levels of a flow. Commands pass through them recursively, and must not overflow the stack of any replica. */
export const MAX_FLOW_DEPTH = 100;
export const TOO_DEEP = `A flow can have at most ${MAX_FLOW_DEPTH} levels. Let a job add the next flow when it runs.`;
/** The same as in BullMQ. */
export const MAX_PRIORITY = 2 ** 21;
