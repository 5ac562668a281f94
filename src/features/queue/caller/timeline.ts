/** Turns the journal of a job into the timeline that `queue.getJobSteps` returns. */

import { isMark, type StoredStep, type WholeJournal } from "../journal.ts";

/** A step of a job, or a message to it. Times are in milliseconds since 1970, by the clock of the cluster's leader. */
export interface StepInfo {
  /** The method of the job that was called. "undo" is the undo of a step, and "message" a call of `queue.send`. */
  readonly type: "step" | "sleep" | "receive" | "child" | "patched" | "undo" | "message";
  readonly name: string;
  /**
   * - `running`: the function of the step has run for at least 200 ms.
   * - `waiting`: the job is suspended in this call. For a message: the job has not received it.
   * - `completed`, `failed`: the outcome is stored. For a message: the job has received it.
   * - `unfinished`: any other step, such as one between two attempts, or a wait of a job that runs.
   */
  readonly state: "running" | "waiting" | "completed" | "failed" | "unfinished";
  readonly startedAt: number;
  readonly finishedAt: number | null;
  /** The number of attempts of a step, including one that runs. 0 for the other types. */
  readonly attempts: number;
  /** The first 200 characters of the most recent failed attempt's error, even if a later attempt has succeeded. */
  readonly error: string | null;
  /** The end of a `sleep`, or the timeout of a `receive`. Null if there is none. */
  readonly dueAt: number | null;
  /** True for a `receive` that has returned null. */
  readonly hasTimedOut: boolean;
}

/** The `delayMs` of a wait without an end. */
const NEVER = Number.MAX_SAFE_INTEGER;

export function toTimeline({ steps, messages, waits, token }: WholeJournal): StepInfo[] {
  const awaited = new Set(waits);
  const receivedAt = new Map(steps.map(({ message, finishedAt }) => [message, finishedAt]));
  const stateOf = (step: StoredStep, index: number): StepInfo["state"] => {
    if (step.order !== undefined) return step.hasFailed ? "failed" : "completed";
    if (token !== undefined && step.token === token) return "running";
    return awaited.has(index) ? "waiting" : "unfinished";
  };
  const ofSteps = steps.flatMap((step, index): StepInfo | [] => {
    if (isMark(step)) return [];
    const { type, name, startedAt, finishedAt = null, attempts = 0, reason: error = null, delayMs = NEVER } = step;
    const dueAt = delayMs === NEVER ? null : startedAt + delayMs;
    const hasTimedOut = type === "receive" && finishedAt !== null && step.message === undefined;
    return { type, name, state: stateOf(step, index), startedAt, finishedAt, attempts, error, dueAt, hasTimedOut };
  });
  const ofMessages = messages.flatMap(({ name, sentAt: startedAt, childEvent }, index): StepInfo | [] => {
    if (childEvent !== undefined) return [];
    const finishedAt = receivedAt.get(index) ?? null;
    const state = finishedAt === null ? "waiting" : "completed";
    return {
      type: "message",
      name,
      state,
      startedAt,
      finishedAt,
      attempts: 0,
      error: null,
      dueAt: null,
      hasTimedOut: false,
    };
  });
  return [...ofSteps, ...ofMessages].sort((a, b) => a.startedAt - b.startedAt);
}
