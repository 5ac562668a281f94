/** The records of operations: the client's request, the stored state, and the machine's response. */

import type { Children, JobState, OfJob, OfSerial } from "../records.ts";
import type { JobCursor } from "./job-list.ts";

/** A job is selected if it matches all given fields. */
export interface JobFilter {
  /** "" selects the jobs without a group. */
  readonly group?: string | undefined;
  readonly name?: string | undefined;
  /** Selects only the jobs whose most recent error matches this text, see `hasReason`. */
  readonly reason?: string | undefined;
  /** Selects only the jobs with a priority above 0, or only the others. */
  readonly isPrioritized?: boolean | undefined;
  /** If true, selects only blocked jobs. */
  readonly isBlocked?: boolean | undefined;
  /** Selects only the jobs that were added, most recently started, or finished by this time, whichever came last. */
  readonly until?: number | undefined;
  /** Selects only the jobs whose delay ends by this time. */
  readonly dueUntil?: number | undefined;
}

/**
 * The jobs that `remove` deletes.
 *
 * - `job`: only the job.
 * - `unstarted`: the job, and its descendants that are neither active nor finished.
 * - `tree`: the job and all its descendants, or nothing if one of them is active.
 * - `pending-children`: its children that are neither active nor finished, and such children of those.
 */
export type RemovalScope = "job" | "unstarted" | "tree" | "pending-children";

/**
 * Lets a job continue instead of starting over, as in BullMQ. It keeps its progress and its stacks, waits for no
 * dependencies, and loses its deduplication id. This does not apply to the jobs of a flow, which resume together.
 */
export interface Resumption {
  /** Unless these are set, the job also keeps its counts of attempts and of starts. */
  readonly resetsAttempts?: boolean | undefined;
  readonly resetsStarts?: boolean | undefined;
  readonly isFirst?: boolean | undefined;
}

export interface RetryOptions {
  readonly resume?: Resumption | undefined;
  /** If true, skips the jobs that were cancelled. Of each identity, retries only the newest job. */
  readonly isSelective?: boolean | undefined;
}

/**
 * - `drain` removes the jobs as if atomically: no job of the queue starts in between. Otherwise an ordered job could
 *   run although the jobs before it were removed.
 * - `clean` removes the oldest jobs first, lets the workers continue, and returns the ids.
 * - `promote` ends delays. The back-off of a blocked job then starts again from its minimum.
 */
type SweepAction = RetryOptions & { readonly action: "drain" | "clean" | "retry" | "promote" };
export type OperationAction =
  | SweepAction
  | { readonly action: "cancel" | "cancel-children" }
  | { readonly action: "remove"; readonly scope: RemovalScope };

export interface SweepRequest extends Pick<OfJob, "queue">, SweepAction, JobFilter {
  readonly states: readonly Exclude<JobState, "active">[];
  /** The maximum number of selected jobs to change. */
  readonly limit?: number | undefined;
}

/** The position of a sweep. */
export interface Sweep {
  readonly filter: JobFilter;
  /** Jobs that were added or have finished after the sweep began have a larger serial or position, and stay. */
  readonly lastSerial: number;
  readonly states: readonly JobState[];
  /** The sweep continues in `states[index]`, after `cursor`. */
  readonly index: number;
  readonly cursor: JobCursor | null;
  /** The number of selected jobs that it may still change. */
  readonly limit: number;
  /** True if a drain needs another pass through its states, because a job might have moved behind the cursor. */
  readonly mustRepeat: boolean;
}

/** The position in a flow, see `walk.ts`. */
export interface Walk {
  readonly root: OfSerial;
  /** False during a first pass, which changes nothing, and looks for a `Refusal`. */
  readonly isChecked: boolean;
  /** The parents whose children are being visited, from the root down. Empty before the root is visited. */
  readonly path: readonly Level[];
}

export interface Level extends Pick<Children, "key" | "count"> {
  readonly queue: string;
  readonly visited: number;
}

/** The reason why a walk has changed nothing. */
export type Refusal =
  | { readonly reason: "active" | "scheduled" | "skipped" }
  /** A job that the flow needs is no longer kept. */
  | { readonly reason: "no-child" | "no-ancestor"; readonly job: OfJob };

export type QueueOperation = OperationAction &
  Pick<OperationStatus, "id" | "count" | "refusal"> & {
    /** The flow in which the operation has stopped, and the jobs after that flow. Both are null when it is done. */
    readonly walk: Walk | null;
    readonly sweep: Sweep | null;
  };

/** The response to each command of an operation. */
export interface OperationStatus {
  readonly id: string;
  readonly isDone: boolean;
  /** The number of jobs that all commands so far have changed. */
  readonly count: number;
  /** For `clean`: the selected jobs that this command has removed. */
  readonly ids: readonly string[];
  /** A sweep has none, because it skips such jobs. */
  readonly refusal?: Refusal | undefined;
}
