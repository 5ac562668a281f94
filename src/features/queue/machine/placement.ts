/** Decides when and at which position a job waits. These functions return its next version, which the caller stores. */

import type { Delay } from "../../../base/api/delay.ts";
import { invalid } from "../../shared/checks.ts";
import { timeOfDayOf } from "../journal.ts";
import type { Suspension } from "../protocol.ts";
import { createdAtOf, type OpenJob } from "../records.ts";
import { keepsPosition } from "./flows.ts";
import { positionOf } from "./job-list.ts";
import { newJournal } from "./journal-tables.ts";
import type { Context, QueueState } from "./state.ts";

const MANY_CHILDREN = 20;

export const toDueMs = (nowMs: number, delayMs: number): number => Math.min(nowMs + delayMs, Number.MAX_SAFE_INTEGER);

/** Returns a job as waiting or as delayed, at the end of its group, unless it `keepsPosition`. */
export function enqueued(job: OpenJob, delayMs: number, context: Context, at = context.loggedAt): OpenJob {
  const wholeMs = Math.ceil(delayMs);
  const dueAfterMs = at + wholeMs - createdAtOf(job);
  const position = keepsPosition(job) ? positionOf(job) : context.fencingToken();
  const dueMs = wholeMs > 0 ? toDueMs(context.elapsedMs, wholeMs) : undefined;
  const awake = job.journal?.waits && { journal: { ...job.journal, waits: undefined } };
  const undated = job.timeOfDay !== undefined && { timeOfDay: undefined };
  return { ...job, taken: undefined, dueMs, dueAfterMs, delayMs: wholeMs, position, ...awake, ...undated };
}

/** Like `enqueued`, for a delay that can end at a time of day. */
export function delayed(job: OpenJob, { delayMs, isTimeOfDay }: Delay, context: Context, at?: number): OpenJob {
  const next = enqueued(job, delayMs, context, at);
  return isTimeOfDay && delayMs > 0 ? { ...next, timeOfDay: toDueMs(context.loggedAt, Math.ceil(delayMs)) } : next;
}

/**
 * Returns a job as delayed until the first of its waits is due. If its message has come since the worker has last read
 * the journal, the job runs again at once.
 */
export function suspended(
  { state, name }: QueueState,
  job: OpenJob,
  suspension: Suspension,
  context: Context,
): OpenJob {
  const { waits, messageCount } = suspension;
  const { journals } = state;
  const journal = { ...(job.journal ?? newJournal(0)), waits, isBlocked: undefined };
  const dueMs = Math.min(...waits.map((index) => journals.step(name, journal, index)?.dueMs ?? Number.NaN));
  if (!Number.isFinite(dueMs) || waits.length > journal.steps.count)
    throw invalid("A job can only be suspended in the waits of its journal.");
  const wakeMs = journals.hasAwaitedMessage(name, journal, messageCount) ? wakeDelayOf(job) : Number.POSITIVE_INFINITY;
  const delayMs = Math.min(dueMs - context.elapsedMs, wakeMs);
  const stored = delayMs > 0 ? journals.pack(name, journal, context) : journal;
  const next = suspendedFor({ ...job, journal: stored }, delayMs, context);
  const times = journals.waitsOf(name, journal).flatMap((step) => (step.isTimeOfDay ? timeOfDayOf(step) : []));
  return delayMs > 0 && times.length > 0 ? { ...next, timeOfDay: Math.min(...times, Number.MAX_SAFE_INTEGER) } : next;
}

/** Returns a job that stays in the waits of its journal for some time. After that time, it is waiting. */
export const suspendedFor = (job: OpenJob, delayMs: number, context: Context): OpenJob =>
  delayMs > 0 ? { ...enqueued(job, delayMs, context), journal: job.journal } : enqueued(job, 0, context);

/**
 * Returns the time that a suspended job still waits after its message has come. Each run replays the whole journal, so a
 * job with many unfinished children collects their reports, for a millisecond for each of them.
 */
export function wakeDelayOf({ children }: OpenJob): number {
  const pending = children?.pending ?? 0;
  return pending < MANY_CHILDREN ? 0 : pending;
}

/** Returns a job without the errors and stalls of its earlier attempts, and with this number of attempts. */
export function withAttempts(job: OpenJob, attempts: number): OpenJob {
  const { stalls, hasStalled, stalledConsumer, reason, stack, cause, ...rest } = job;
  return { ...rest, attempts, starts: job.starts ?? job.attempts };
}

/** Returns a parent that no longer waits. A parent of dependencies goes first, unless it has a priority. */
export function releasedParent(parent: OpenJob, delayMs: number, context: Context): OpenJob {
  const next = enqueued(parent, delayMs, context);
  const isFirst = delayMs === 0 && !parent.options.priority && !keepsPosition(parent);
  return isFirst ? { ...next, position: newPosition(true, context) } : next;
}

/** Returns a position before or after all other jobs of a group and priority. */
export const newPosition = (isFirst: boolean | undefined, context: Context): number =>
  isFirst ? -context.fencingToken() : context.fencingToken();
