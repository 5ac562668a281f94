/**
 * Undoes a job with steps before it fails. The machine puts the failure aside in the journal, and cancels the job's
 * children. When they have ended, the job waits for a worker again, with all its attempts. That worker runs the `undo`
 * of each step. However this ends, the job then fails with its original failure.
 */

import { shorten } from "../../../base/errors.ts";
import { hasOpenCalls, type JobRecord, type Journal, type OpenJob } from "../records.ts";
import { MAX_REASON_LENGTH } from "./arguments.ts";
import { withFittingError } from "./capacity.ts";
import { jobTimer } from "./deadlines.ts";
import { enqueued, withAttempts } from "./placement.ts";
import type { Context, QueueState } from "./state.ts";
import { transition } from "./transition.ts";

const MAX_NAMES_LENGTH = 200;
const NOT_UNDONE = " (Not undone: ";

export const hasWorkToUndo = (job: OpenJob): boolean => Boolean(job.journal?.undoCount) || hasOpenCalls(job);

/** Returns the failure of a job, without the note that `endUndoing` has added. */
export function toOriginalFailure({ reason, stack, cause, attempts, stalls }: JobRecord): Journal["failure"] {
  return { reason: reason?.split(NOT_UNDONE)[0], stack, cause, attempts, stalls };
}

/** @param job has the failure with which it ends */
export function beginUndoing(queue: QueueState, job: OpenJob, context: Context): void {
  const failure = toOriginalFailure(withFittingError(queue, job, context, false));
  const journal = { ...(job.journal as Journal), failure, isBlocked: undefined, blockedRuns: undefined };
  const children = job.children && hasOpenCalls(job) && { children: { ...job.children, runsAhead: undefined } };
  const next = enqueued({ ...withAttempts(job, 0), journal, ...children }, 0, context);
  transition(queue, job.taken === undefined ? "rescheduled" : "returned", next, context);
  if (!children) return;
  // A later command cancels the children, because this command might already be in the middle of a flow.
  const { id, serial } = job;
  queue.state.batch.countOutput(queue.name, id);
  context.setTimer(jobTimer(queue.name, id), 0, "cancelChildren", { queue: queue.name, id, serial });
}

/** Returns a job with its original failure, which also names the steps that are not undone. */
export function endUndoing(queue: QueueState, job: OpenJob, context: Context): OpenJob {
  const { failure, ...journal } = job.journal as Journal;
  // Without any undo, the job has only waited for its children, and `retry` can continue it.
  if (journal.undoCount === undefined) return { ...job, ...failure, journal };
  const names = warnOfNotUndone(queue, job, context);
  const original = failure?.reason ?? "";
  const note = `${NOT_UNDONE}${names}. \`queue.retry\` repeats the undoing.)`;
  const reason = names === "" ? original : `${shorten(original, MAX_REASON_LENGTH - note.length - 1)}${note}`;
  return { ...job, ...failure, reason, journal: { ...journal, failure: {} } };
}

/** Warns if a job ends although some of its steps are not undone. Returns their names, or "". */
export function warnOfNotUndone({ state, name }: QueueState, { id, journal }: OpenJob, context: Context): string {
  if (!journal?.undoCount) return "";
  state.batch.visits += journal.steps.count;
  const steps = toNames(state.journals.countNotUndone(name, journal));
  context.warn({ type: "steps-not-undone", queue: name, count: 1, job: id, steps });
  return steps;
}

function toNames(counts: ReadonlyMap<string, number>): string {
  const names = Array.from(counts, ([name, count]) => (count === 1 ? `"${name}"` : `"${name}" (${count} times)`));
  return shorten(names.join(", "), MAX_NAMES_LENGTH);
}
