/** The messages between the cluster and a consumer: the job that the consumer gets, and its reports about that job. */

import type { Backoff, JobData, JobResult, KeepJobs, OfSerial, PendingSchedule, Stored } from "./records.ts";

export interface OfConsumer {
  readonly queue: string;
  /**
   * The id of a *consumer*, which is a client's request for jobs. While the request waits, this is a random id. For
   * each job that the request gets, a number is appended, see `consumerOf`.
   */
  readonly consumer: string;
}

/** Returns the consumer id under which a request holds its n-th job, counted from 0. */
export const consumerOf = (id: string, number: number): string => `${id} ${number}`;

export interface OfTakenJob extends OfSerial, OfConsumer {
  /** The fencing token of the consumer's attempt. */
  readonly token: number;
}

/** A job as the cluster sends it to its consumer. */
export interface AssignedJob extends StallRisk {
  readonly id: string;
  readonly serial: number;
  readonly name: string | undefined;
  readonly group?: string;
  readonly orderKey?: string;
  readonly priority?: number;
  readonly data: Stored<JobData>;
  readonly createdAt: number;
  readonly hasChildren?: true;
  /** Set if results of its children are on the disk, and are small enough to be read once more before the job starts. */
  readonly needsProbe?: true;
  /** Set if the job has a journal. */
  readonly journal?: JournalSummary;
  /** The job's option `attempts`, if it has that option. */
  readonly attempts?: number;
  readonly maxRunMs?: number;
  readonly backoff: Backoff | undefined;
  readonly traceparent?: string;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** The fencing token of this attempt. It is larger than the token of every earlier attempt. */
  readonly token: number;
  /** The schedule that has added the job, if the consumer has to compute the schedule's next time. */
  readonly schedule?: PendingSchedule;
}

/**
 * Returns true if the consumer, which is the client's request that received the job, must confirm the start of a job
 * with `extend`, before the attempt counts.
 *
 * When a consumer goes silent, the cluster can't know whether the job had started. Normally it assumes so and counts
 * the attempt, which saves a commit for each job. That guess is too risky if the job has stalled before, or would fail
 * permanently because of the guess.
 */
export const needsConfirmation = ({ hasStalled, isLast }: StallRisk): boolean => hasStalled || isLast;

export interface StallRisk {
  /** True if an earlier attempt has stalled, which means that its consumer was silent for the visibility timeout. */
  readonly hasStalled: boolean;
  /** True if the job fails permanently if this attempt stalls. */
  readonly isLast: boolean;
}

/** The facts about a journal that a worker needs before it calls the job's function. */
export interface JournalStart {
  readonly hasSteps: boolean;
  /** True if the job has failed or was cancelled, and runs only to undo its steps. */
  readonly isUndoing: boolean;
}

/** The facts from which a worker knows that a wait is over. */
export interface JournalStatus {
  readonly elapsedMs: number;
  /** The leader's time of day at `elapsedMs`. Only `recordSteps` has it, from cluster version 2. */
  readonly loggedAt?: number;
  readonly messageCount: number;
}

export interface JournalSummary extends JournalStart, JournalStatus {
  /** The fencing token of the most recent attempt that has stored steps. It is sent from cluster version 2. */
  readonly token?: number;
}

/** The waits with which a worker gives a job back. */
export interface Suspension {
  readonly waits: readonly number[];
  /** The number of messages that the worker has read. */
  readonly messageCount: number;
}

/** The part of a command that lets the times of a job follow the clock of its sender. */
export interface Dated {
  /** The time of the change in milliseconds since 1970, only for display. Default: the time of the leader. */
  readonly at?: number | undefined;
}

/** The arguments of a command that a consumer sends about its job. It can carry the job's latest progress. */
export interface Report extends OfTakenJob, Dated {
  readonly progress?: Uint8Array | undefined;
  /** If the command finishes the job, this replaces its `removeOnComplete` or `removeOnFail`. */
  readonly keep?: KeepJobs | undefined;
  /** The worker's limit for finished jobs. It applies if the command finishes a job that lacks such an option. */
  readonly workerKeep?: KeepJobs | undefined;
  /** If the job waits again at once, it goes before the other jobs of its group and priority. */
  readonly isFirst?: boolean | undefined;
}

/** The command that completes a job. */
export type Ack = Report & Pick<JobResult, "resultError"> & { readonly result?: Uint8Array | undefined };

/** The end of an attempt that has failed. */
export interface JobFailure {
  /** The delay before the next attempt. */
  readonly delayMs: number;
  readonly isTimeOfDay?: true | undefined;
  readonly reason?: string | undefined;
  readonly stack?: string | undefined;
  /** If true, the job gets no further attempt. */
  readonly isUnrecoverable?: boolean | undefined;
  /** If true, a job that has steps is blocked, and the attempt does not count. */
  readonly isBlocking?: boolean | undefined;
  /** If true, the attempt does not count, because the step that has failed counts its own attempts. */
  readonly isCountedByStep?: boolean | undefined;
  /** The number of attempts to show if the job fails permanently. Default: the number that the cluster has counted. */
  readonly attempts?: number | undefined;
  /** Default: "error". A stalled job might not even have started. */
  readonly cause?: "timeout" | "stalled" | undefined;
}
