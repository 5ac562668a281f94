/**
 * The life of a job, as a table of transitions. `machine/transition.ts` makes each transition, and the machine emits it
 * with the same commit. The guide `reference/queues.md` draws this table.
 */

import { type FailureCause, JOB_STATES, type JobState, type Stored } from "./records.ts";

/** The states between which a transition can move a job. Null means that the job does not exist. */
interface Rule {
  readonly from: readonly (JobState | null)[];
  readonly to: readonly (JobState | null)[] | "unchanged";
}

export const TRANSITIONS = {
  added: { from: [null], to: ["waiting", "delayed", "waiting-children"] },
  due: { from: ["delayed"], to: ["waiting"] },
  "child-finished": { from: ["waiting-children", "delayed"], to: ["waiting-children", "waiting", "delayed"] },
  started: { from: ["waiting"], to: ["active"] },
  progress: { from: JOB_STATES, to: "unchanged" },
  completed: { from: ["active"], to: ["completed"] },
  "attempt-failed": { from: ["active"], to: ["waiting", "delayed"] },
  returned: { from: ["active"], to: ["waiting", "delayed", "waiting-children"] },
  cancelling: { from: ["active"], to: "unchanged" },
  failed: { from: ["active", "waiting", "delayed", "waiting-children"], to: ["failed"] },
  retried: { from: ["failed", "completed"], to: ["waiting", "waiting-children"] },
  rescheduled: { from: ["waiting", "delayed", "waiting-children"], to: ["waiting", "delayed", "waiting-children"] },
  replaced: { from: ["waiting", "delayed"], to: ["waiting", "delayed"] },
  updated: { from: JOB_STATES, to: "unchanged" },
  skipped: { from: ["active", "waiting", "delayed"], to: [null] },
  removed: { from: JOB_STATES, to: [null] },
} as const satisfies Record<string, Rule>;

export type TransitionType = keyof typeof TRANSITIONS;

export function isAllowed(type: TransitionType, from: JobState | null, to: JobState | null): boolean {
  const rule: Rule = TRANSITIONS[type];
  return rule.from.includes(from) && (rule.to === "unchanged" ? to === from : rule.to.includes(to));
}

/** A transition as the machine emits it. It is a tuple, because each job has several, and the cluster stores them. */
export type Transition = readonly [
  type: TransitionType,
  id: string,
  serial: number,
  name: string,
  from: JobState | null,
  to: JobState | null,
  attempt: number,
  details?: TransitionDetails,
];

export interface TransitionDetails {
  /** The result of `completed`, or the value of `progress`. */
  readonly value?: Stored<Uint8Array> | undefined;
  /** Set in place of a result that exceeds `MAX_EVENT_VALUE_BYTES`. A client that needs the result reads the job. */
  readonly isLarge?: true;
  readonly resultError?: string | undefined;
  readonly reason?: string | undefined;
  readonly cause?: FailureCause | undefined;
  /** For `failed`: how many attempts have stalled, and whether the option `attempts` would have allowed another. */
  readonly stalls?: number;
  readonly hasAttemptsLeft?: true;
  /** The time at which the delay ends, if the job is now delayed. */
  readonly dueAt?: number;
  /** For `removed`: whether the job had a priority, and whether it went as a side effect, or together with many. */
  readonly isPrioritized?: true;
  readonly isIncidental?: true;
}

/** Something that has happened in a queue, and has not changed a job. */
export type Notice =
  | { readonly type: "paused" | "resumed" }
  /** A job was not added, because a job with its id exists. */
  | { readonly type: "duplicate"; readonly id: string }
  /** Of two jobs with the deduplication id `key`, the queue has kept `id`, and dropped or held back `otherId`. */
  | { readonly type: "deduplicated"; readonly key: string; readonly id: string; readonly otherId: string }
  /** A string that a client has sent to the subscribers. */
  | { readonly type: "announcement"; readonly text: string };

/**
 * The largest result that a transition carries. All queues share one bounded history of changes, so large results of
 * one queue would otherwise cause gaps for the subscribers of the other queues. Progress of any size is in its
 * transition, because the job keeps only its latest progress.
 */
export const MAX_EVENT_VALUE_BYTES = 1_024;

/** The changes that the machine of queues emits. */
export type QueueChange =
  /** On the topic with the queue's name. `at` is the leader's time of day. */
  | {
      readonly type: "transitions";
      readonly queue: string;
      readonly at: number;
      readonly transitions: readonly Transition[];
      /** Set if these transitions have finished a job, and no job waits or is active any more. */
      readonly isDrained?: true;
    }
  /** On the topic with the queue's name. */
  | { readonly type: "notice"; readonly notice: Notice }
  /** On `CANCEL_TOPIC`: the attempt with this fencing token has to stop. */
  | { readonly type: "cancel"; readonly token: number };

/** The topic that clients follow while they have jobs. No queue can have this name. */
export const CANCEL_TOPIC = "";

/** Returns true if a job has finished or is gone after a transition. */
export const isEnd = ([type]: Transition): boolean => ["completed", "failed", "removed", "skipped"].includes(type);
