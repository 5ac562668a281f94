/** Delivers the messages of a journal: those of `queue.send`, and the reports of the children of `job.child`. */

import { payloadBytesOf } from "../../../platform/codec/payload.ts";
import { MAX_JOURNAL_BYTES } from "../bounds.ts";
import type { Message, StoredStep } from "../journal.ts";
import { type ChildOutcome, isFinished, type Journal, type ParentLink, type StoredJob } from "../records.ts";
import type { Parent } from "./flows.ts";
import { enqueued } from "./placement.ts";
import type { Context, QueueState, State } from "./state.ts";
import { amend, transition } from "./transition.ts";

const JOURNAL_IS_FULL = `The messages and the children's results of a job can have at most ${MAX_JOURNAL_BYTES} bytes.`;

/** Stores a job whose journal has a further message, and wakes the job if it waits for that message. */
export function deliver(queue: QueueState, job: StoredJob, context: Context): void {
  const journal = job.journal as Journal;
  if (!isFinished(job) && queue.state.journals.hasAwaitedMessage(queue.name, journal, journal.messages.count - 1))
    transition(queue, "due", enqueued(job, 0, context), context);
  else amend(queue, job, context);
}

/** Returns a parent with the report that its child has ended. Only the report has the child's result. */
export function withChildEnd(
  state: State,
  parent: Parent & { readonly journal: Journal },
  { queue, index, step: stepIndex = 0 }: ParentLink,
  { state: childEvent, result, resultError, reason = resultError }: ChildOutcome,
  context: Context,
): Parent {
  const step = state.journals.step(queue, parent.journal, stepIndex) as StoredStep;
  const fits =
    result === undefined || parent.journal.messages.payloadBytes + payloadBytesOf(result) <= MAX_JOURNAL_BYTES;
  const report = fits ? { childEvent, value: result, reason } : { childEvent, reason: JOURNAL_IS_FULL };
  const children = state.children.setOutcome(queue, parent.children, index, { state: childEvent });
  return { ...parent, children, journal: addReport(state, queue, parent.journal, step, report, context) };
}

/** Returns a journal with a further report of the child of a step. */
export function addReport(
  { journals }: State,
  queue: string,
  journal: Journal,
  { name, occurrence }: StoredStep,
  report: Pick<Message, "childEvent" | "value" | "reason">,
  { loggedAt: sentAt, elapsedMs: sentMs }: Context,
): Journal {
  return journals.addMessage(queue, journal, { name, occurrence, ...report, sentAt, sentMs });
}
