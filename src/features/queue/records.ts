/** The records of jobs in the replicated state. Fields that a job does not need are left out, so that it stays small. */

import { textBytes } from "../../platform/codec/bytes.ts";
import { joinNames } from "../shared/checks.ts";

export const JOB_STATES = ["waiting", "delayed", "active", "completed", "failed"] as const;
/** The state of a job. One that is `failed` has no attempt left. */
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

/** The options that most jobs of a queue have in common, see `JobOptions`. */
export interface Policy {
  readonly attempts?: number | undefined;
  readonly backoff?: Backoff | undefined;
  readonly removeOnComplete?: KeepJobs | undefined;
  readonly removeOnFail?: KeepJobs | undefined;
}

/** The options that a client sends with a job. */
export interface SentOptions extends Policy {
  readonly name?: string | undefined;
  readonly priority?: number | undefined;
  readonly owner?: string | undefined;
}

export interface StoredOptions {
  name?: string;
  priority?: number;
  owner?: string;
  /** A `Policy` as JSON. Default: that of the queue. */
  readonly policy?: string;
  /** The account that has added the job, if its secret is limited. */
  account?: string;
  /** The id of the schedule that has added it. */
  readonly schedule?: string;
  /** Its key in `deduplications`. */
  deduplicationId?: string;
  /** The trace that has added it, if that is recorded. */
  traceparent?: string;
}

/** Returns the options of a job as they are stored, with their `policy`. Rest properties would take a tenth of a push. */
export function toStoredOptions(sent: SentOptions): StoredOptions {
  const { name, priority, owner, attempts, backoff, removeOnComplete, removeOnFail } = sent;
  const options: StoredOptions = { policy: JSON.stringify({ attempts, backoff, removeOnComplete, removeOnFail }) };
  if (name !== undefined) options.name = name;
  if (priority !== undefined) options.priority = priority;
  if (owner !== undefined) options.owner = owner;
  return options;
}

/** The data of a job, see `data.ts`. Short JSON stays text: a `Uint8Array` takes over 200 bytes beside its content. */
export type JobData = string | Uint8Array;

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
  isUnconfirmed?: boolean;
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

interface JobRecord {
  /** Distinguishes the job from earlier and later ones with the same id. */
  readonly serial: number;
  readonly createdAt: number;
  options?: StoredOptions | undefined;
  /** The position among the jobs with the same state, and for a waiting job with the same priority. */
  position: number;
  /** The attempts that have started. */
  attempts?: number | undefined;
  processedAt?: number | undefined;
  progress?: Uint8Array | undefined;
  /** Why the last attempt has failed. */
  reason?: string | undefined;
  /** The error of that attempt, see `formatStack`. */
  stack?: string | undefined;
}

/** A job that has not finished. Most waiting ones have four fields, which V8 stores in the object itself. */
export interface OpenJob extends JobRecord {
  /** Undefined while it waits. */
  state?: "delayed" | "active" | undefined;
  data: JobData;
  /** When its delay ends or has ended, if that is not `createdAt`. */
  dueAt?: number;
  taken?: Attempt | undefined;
  /** The taker of the last attempt that has stalled: it was not acknowledged in time. */
  stalledTaker?: string;
  /** Its changes are emitted on `jobTopic`. */
  isWatched?: true;
  /** Debouncing has added a job with a later data. A retry of this one could undo the work of that. */
  hasSuccessor?: true;
}

/** How the last attempt of a job has ended. */
export interface Outcome {
  readonly state: "completed" | "failed";
  /** The token of that attempt. */
  readonly token: number;
  readonly result?: Uint8Array | undefined;
  /** Why the result is missing. */
  readonly resultError?: string | undefined;
}

/** It has at most 16 fields: the quota counts more as a dictionary. */
export interface FinishedJob extends JobRecord, Outcome {
  /** Undefined if the job was removed, and only its outcome is kept. */
  data: JobData | undefined;
  readonly finishedAt: number;
  /** The elapsed time of the cluster when it has finished, or when it was removed. */
  sinceMs: number;
}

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
export type Ack = Report & Pick<Outcome, "result" | "resultError">;

/** The topic of changes for clients that watch a job, or wait for its result. */
export const jobTopic = (queue: string, id: string): string => joinNames(queue, `job ${id}`);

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
