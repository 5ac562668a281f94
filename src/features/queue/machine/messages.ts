/** Delivers the messages of a journal: those of `queue.send`, and the reports of the children of `job.child`. */

import { payloadBytesOf } from "../../../base/codec/payload.ts";
import { MAX_JOURNAL_BYTES } from "../bounds.ts";
import type { JobMessage, StoredStep } from "../journal.ts";
import {
  type ChildOutcome,
  isFinished,
  type Journal,
  type OpenJob,
  type ParentLink,
  type StoredJob,
} from "../records.ts";
import { withCurrentWaits } from "./delays.ts";
import type { Parent } from "./flows.ts";
import { enqueued, suspendedFor, wakeDelayOf } from "./placement.ts";
import type { Context, QueueState, State } from "./state.ts";
import { amend, transition } from "./transition.ts";

const JOURNAL_IS_FULL = `The messages and the children's results of a job can have at most ${MAX_JOURNAL_BYTES} bytes.`;

/** Stores a job whose journal has a further message, and wakes the job if it is suspended and waits for that message. */
export function deliver(queue: QueueState, job: StoredJob, isAwaited: boolean, context: Context): void {
  const delayMs = isAwaited && !isFinished(job) && job.journal?.waits ? wakeDelayOf(job) : null;
  const open = job as OpenJob;
  if (delayMs === 0) transition(queue, "due", enqueued(withCurrentWaits(queue, open, context), 0, context), context);
  else if (delayMs !== null && context.elapsedMs + delayMs < (open.dueMs ?? 0))
    transition(queue, "rescheduled", suspendedFor(withCurrentWaits(queue, open, context), delayMs, context), context);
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
  const step = state.journals.step(queue, parent.journal, stepIndex);
  const fits =
    result === undefined || parent.journal.messages.payloadBytes + payloadBytesOf(result) <= MAX_JOURNAL_BYTES;
  const report = fits ? { childEvent, value: result, reason } : { childEvent, reason: JOURNAL_IS_FULL };
  const children = state.children.setOutcome(queue, parent.children, index, { state: childEvent, resultError });
  if (step === undefined) return { ...parent, children }; // The call is packed, so it has its result already.
  return { ...parent, children, journal: addReport(state, queue, parent.journal, step, report, context) };
}

/** Returns a journal with a further report of the child of a step. */
export function addReport(
  { journals }: State,
  queue: string,
  journal: Journal,
  { name, occurrence }: StoredStep,
  report: Pick<JobMessage, "childEvent" | "value" | "reason">,
  { loggedAt: sentAt, elapsedMs: sentMs }: Context,
): Journal {
  return journals.addMessage(queue, journal, { name, occurrence, ...report, sentAt, sentMs });
}
