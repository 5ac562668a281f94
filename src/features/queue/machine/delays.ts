/**
 * Ends the delays of jobs. A delay counts the cluster's elapsed time, which stands still while a host sleeps. A job with a
 * `timeOfDay` follows the leader's wall clock instead. Its `dueMs` is only an estimate, by which it is listed.
 */

import { timeOfDayOf } from "../journal.ts";
import type { OpenJob } from "../records.ts";
import { keepsPosition } from "./flows.ts";
import { positionOf } from "./job-list.ts";
import { enqueued } from "./placement.ts";
import type { Context, QueueState } from "./state.ts";
import { amend, transition } from "./transition.ts";

const toElapsedMs = (timeOfDay: number, { elapsedMs, loggedAt }: Context): number => elapsedMs + timeOfDay - loggedAt;

/** Ends the delays that were over at `untilMs`, the earliest first. */
export function endDelays(queue: QueueState, untilMs: number, context: Context): void {
  let reserved = queue.row.waking?.position;
  for (let job = findDue(queue, untilMs, context); job !== undefined; job = findDue(queue, untilMs, context)) {
    if (queue.state.batch.isFull) {
      // A job that is delayed from now on is due after `elapsedMs`, so it can't take one of the reserved positions.
      const position = reserved ?? context.fencingToken(queue.lists.delayed.size);
      queue.update({ waking: { untilMs: Math.min(untilMs, context.elapsedMs), position } });
      return;
    }
    const dueMs = job.timeOfDay === undefined ? untilMs : toElapsedMs(job.timeOfDay, context);
    // The clock was set back. A workflow wakes anyway, because another of its waits might be due.
    if (dueMs > untilMs && job.journal?.waits === undefined) {
      amend(queue, { ...job, dueMs }, context);
      continue;
    }
    const waiting = enqueued(withCurrentWaits(queue, job, context), 0, context);
    // If the clock jumps, even a job that is newer than the reservation can be due.
    const isNewer = job.timeOfDay !== undefined && positionOf(job) > (reserved ?? 0);
    const position = reserved === undefined || isNewer || keepsPosition(job) ? waiting.position : reserved++;
    transition(queue, "due", { ...waiting, position }, context);
  }
  if (reserved !== undefined) queue.update({ waking: null });
}

/** Returns the first job that was due at `untilMs`, by its `dueMs` or by its time of day. */
function findDue({ lists, dated }: QueueState, untilMs: number, context: Context): OpenJob | undefined {
  const { first } = lists.delayed;
  const due = first?.dueMs !== undefined && first.dueMs <= untilMs ? first : undefined;
  const next = dated.first;
  if (next?.timeOfDay === undefined) return due;
  const beforeMs = due?.dueMs === undefined || due.timeOfDay !== undefined ? untilMs + 1 : due.dueMs;
  return toElapsedMs(next.timeOfDay, context) < beforeMs ? next : due;
}

/** Adjusts the `dueMs` of a workflow's waits for a time of day, because its worker sees only the elapsed time. */
export function withCurrentWaits({ state, name }: QueueState, job: OpenJob, context: Context): OpenJob {
  let { journal } = job;
  if (job.timeOfDay === undefined || journal?.waits === undefined) return job;
  for (const index of journal.waits) {
    const step = state.journals.step(name, journal, index);
    if (step?.isTimeOfDay === undefined) continue;
    journal = state.journals.putStep(name, journal, index, { ...step, dueMs: toElapsedMs(timeOfDayOf(step), context) });
  }
  return { ...job, journal };
}
