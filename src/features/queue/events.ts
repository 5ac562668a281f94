/** The events that the subscribers of a queue get: one for each transition of a job, see `transitions.ts`. */

import type { FailureCause, JobState } from "./records.ts";
import type { TransitionType } from "./transitions.ts";

interface BaseEvent {
  readonly id: string;
  /** The option `name` with which the job was added, or "". */
  readonly name: string;
  /** The state of the job before the event. Null for `added`. */
  readonly previousState: JobState | null;
  /** The state of the job after the event. Null if the job was removed or skipped. */
  readonly state: JobState | null;
  /** The number of the job's most recent attempt, from 1 on. 0 if no attempt has counted yet. */
  readonly attempt: number;
  /** The time of the event in milliseconds since 1970, by the clock of the cluster's leader. */
  readonly at: number;
}

interface CompletedEvent extends BaseEvent {
  readonly type: "completed";
  readonly result: unknown;
  /** False if the result could not be stored, or if it has more than 1 KiB and is no longer kept. */
  readonly hasResult: boolean;
}

interface FailureEvent extends BaseEvent {
  /** After `attempt-failed`, the job is tried again. `failed` is the end of the job. */
  readonly type: "attempt-failed" | "failed";
  readonly failedReason: string;
  readonly failureCause: FailureCause;
}

interface ProgressEvent extends BaseEvent {
  readonly type: "progress";
  /** The value that the job has reported with this event. */
  readonly progress: unknown;
}

interface OtherEvent extends BaseEvent {
  readonly type: Exclude<TransitionType, (CompletedEvent | FailureEvent | ProgressEvent)["type"]>;
}

/**
 * An event in the lifecycle of a job. A job ends with `completed`, `failed`, `removed` or `skipped`. The guide "Queues"
 * has a table of all types.
 */
export type QueueEvent = CompletedEvent | FailureEvent | ProgressEvent | OtherEvent;
