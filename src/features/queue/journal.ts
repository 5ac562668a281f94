/**
 * The records of a job's *journal*, which has the job's steps and the messages that were sent to it. Here, a *step* is
 * any call of `job.step`, `job.sleep` or `job.receive`, and a *wait* is one of the last two.
 */

import type { JobData, Journal, OfSerial, Stored } from "./records.ts";

export const STEP_TYPES = ["step", "sleep", "receive"] as const;

/** Identifies a step in every run of its job. */
export interface StepName {
  readonly type: (typeof STEP_TYPES)[number];
  readonly name: string;
  /** The number of earlier calls with the same type and name. */
  readonly occurrence: number;
}

export const keyOfStep = ({ type, name, occurrence }: StepName): string => `${type} ${occurrence} ${name}`;

/** The fields of a step that its worker decides. */
export interface Step extends StepName {
  /** The highest `order` among the failures that the function had received when it called this step, or 0. */
  readonly after: number;
  /** Set when the step has finished. The function receives the outcomes in this order, which starts at 1. */
  readonly order?: number | undefined;
  /** The result of the step. With `hasFailed`, its error. */
  readonly value?: Stored<JobData> | undefined;
  readonly hasFailed?: true | undefined;
  /** The number of attempts that are known to have started, and the error message of the most recent failed one. */
  readonly attempts?: number | undefined;
  readonly reason?: string | undefined;
  /** The number of attempts that have thrown, since the job was added or retried. */
  readonly failures?: number | undefined;
  /** The index of the message that a finished `receive` has taken. Without it, the call has timed out. */
  readonly message?: number | undefined;
}

/** A step as its worker sends it. */
export interface SentStep extends Step {
  /** The position in the journal: that of the step's earlier version, or else the next free one. */
  readonly index: number;
  readonly value?: JobData | undefined;
  /** The time for which the step's function has run. */
  readonly ranMs?: number | undefined;
  readonly isRunning?: true | undefined;
  /** The length of a wait that starts. */
  readonly delayMs?: number | undefined;
}

/** A step in the journal. Times are in milliseconds since 1970, except for `dueMs`. */
export interface StoredStep extends Step, Pick<SentStep, "delayMs"> {
  readonly startedAt: number;
  readonly finishedAt?: number | undefined;
  /** The cluster's `elapsedMs` at which a wait ends. */
  readonly dueMs?: number | undefined;
  /** The fencing token of the attempt in which the step's function has started, and not ended. */
  readonly token?: number | undefined;
}

export interface Message {
  readonly name: string;
  readonly value?: Stored<JobData> | undefined;
  /** The option `id` of `queue.send`. */
  readonly messageId?: string | undefined;
  /** The time of arrival: in milliseconds since 1970, and as the cluster's `elapsedMs`. */
  readonly sentAt: number;
  readonly sentMs: number;
}

export interface JournalRequest extends OfSerial {
  readonly firstStep: number;
  readonly firstMessage: number;
  readonly withValues: boolean;
}

/** The response to a `JournalRequest`. It has messages only after the last step. */
export interface JournalPage extends Pick<Journal, "waits"> {
  readonly steps: StoredStep[];
  readonly messages: Message[];
  readonly hasMore: boolean;
  readonly messageCount: number;
  readonly serial: number;
  /** The fencing token of the job's attempt, if the job is active. */
  readonly token: number | undefined;
}

/** Reads a journal, page by page. Returns null if there is no such job, or if it is deleted between two pages. */
export async function readJournal(
  request: JournalRequest,
  query: (request: JournalRequest) => Promise<JournalPage | null>,
): Promise<JournalPage | null> {
  const { steps, messages }: Pick<JournalPage, "steps" | "messages"> = { steps: [], messages: [] };
  for (let { serial } = request; ; ) {
    const next = { firstStep: request.firstStep + steps.length, firstMessage: request.firstMessage + messages.length };
    const page = await query({ ...request, ...next, serial });
    if (page === null) return null;
    steps.push(...page.steps);
    messages.push(...page.messages);
    if (!page.hasMore) return { ...page, steps, messages };
    serial = page.serial;
  }
}
