/**
 * The commands for schedules, which add jobs at intervals or at the times of a cron expression.
 *
 * The machine does not evaluate cron expressions, because nodes with different time zone data would get different
 * results. Clients compute the times instead. The client that creates a schedule sends the first time. The client that
 * takes a scheduled job sends the next time.
 *
 * A schedule adds its next job only when its previous job has finished, so its jobs neither overlap nor pile up.
 */

import { checkInteger, full, invalid, joinNames } from "../../shared/checks.ts";
import {
  groupOf,
  jobIdOf,
  type OfJob,
  type OpenJob,
  type PendingSchedule,
  type Repetition,
  type SentOptions,
  stateOf,
} from "../records.ts";
import { groupRow } from "./groups.ts";
import { addJob, checkDataSize } from "./lifecycle.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, ScheduleRow, State } from "./state.ts";
import { scheduleTimer, transition } from "./transition.ts";

/** The maximum number of schedules of one queue. */
const MAX_SCHEDULES = 1_000;
const MAX_ITEM_BYTES = 64 * 1024;
/** With `missed: "skip"`, a job is deleted if no worker has taken it this long after its time. */
const MISSED_AFTER_MS = 60_000;
/** A job that waits for a worker causes no warning before this time, because workers restart at each deployment. */
const MIN_UNTAKEN_MS = 60_000;

export interface ScheduleRequest extends OfJob, SentOptions, Pick<ScheduleRow, "missed" | "data" | "timeMs" | "gapMs"> {
  readonly cron?: string | undefined;
  readonly timeZone?: string | undefined;
  readonly everyMs?: number | undefined;
  readonly startAt?: number | undefined;
  readonly endAt?: number | undefined;
  readonly limit?: number | undefined;
}

/** The facts with which a client has to compute the first time of a schedule again. */
export interface ScheduleCorrection {
  /** The `startAt` that applies. */
  readonly startAt: number | undefined;
  /** The time of the schedule's most recent job. The first time must be later. */
  readonly doneMs: number;
}

export interface Continuation extends OfJob, Pick<ScheduleRow, "gapMs"> {
  readonly lastMs: number;
  readonly nextMs: number;
}

export const scheduleCommands = {
  /**
   * Creates or changes a schedule, whose first time is `timeMs`. Returns null on success. A schedule whose interval or
   * cron expression is unchanged keeps its `startAt`, its next time and its count.
   *
   * The command changes nothing, and returns a correction, if `timeMs` is based on another `startAt`. It also does so if
   * the schedule has already added a job for `timeMs`, because the client's clock is behind.
   */
  schedule(
    state: State,
    { queue: name, id, ...request }: ScheduleRequest,
    context: Context,
  ): ScheduleCorrection | null {
    const { cron, timeZone, everyMs, startAt, missed, data, timeMs, gapMs, ...others } = request;
    const { endAt = Number.POSITIVE_INFINITY, limit = Number.POSITIVE_INFINITY, ...options } = others;
    checkDataSize("data", data, MAX_ITEM_BYTES);
    const repetition = toRepetition(request);
    const queue = openQueue(state, name);
    const current = state.schedules.get(name, id);
    const isSame = current !== undefined && hasSameInterval(current.repetition, repetition);
    const isKept = isSame && keepsNextTime(queue, current, timeMs, context);
    const doneMs = state.lastRuns.doneUntil(joinNames(name, id));
    if (isSame && current.repetition.startAt !== startAt) return { startAt: current.repetition.startAt, doneMs };
    if (!isKept && timeMs <= doneMs) return { startAt, doneMs };
    if (current === undefined && state.schedules.countOf(name) >= MAX_SCHEDULES) {
      throw full("schedules", { schedules: MAX_SCHEDULES }, "Delete some with `unschedule`, or use another queue.");
    }
    const time = isKept
      ? { timeMs: current.timeMs, gapMs: current.gapMs, isAdded: current.isAdded }
      : { timeMs, gapMs, isAdded: false };
    const count = isSame ? current.count : 0;
    state.schedules.put(name, { id, repetition, missed, data, options, endAt, limit, count, ...time });
    addJobWhenDue(queue, id, context);
    return null;
  },

  /**
   * Sets the next time of a schedule. The client that has taken the job for `lastMs` computes that time. Returns false
   * if the client must not run that job, for example because `missed: "skip"` has deleted it.
   */
  continueSchedule(state: State, { queue: name, id, lastMs, nextMs, gapMs }: Continuation, context: Context): boolean {
    checkInteger("nextMs", nextMs, lastMs + 1, Number.MAX_SAFE_INTEGER);
    const queue = openQueue(state, name);
    const schedule = state.schedules.get(name, id);
    const job = jobIdOf(id, lastMs);
    if (schedule?.isAdded === true && schedule.timeMs === lastMs) {
      state.schedules.put(name, { ...schedule, timeMs: nextMs, gapMs, isAdded: false });
      const isSkipped = schedule.missed === "skip" && context.loggedAt - lastMs > MISSED_AFTER_MS;
      const skipped = isSkipped ? queue.job(job) : undefined;
      if (skipped !== undefined) transition(queue, "skipped", skipped, context);
      addJobWhenDue(queue, id, context);
    }
    return queue.job(job) !== undefined;
  },

  /** Deletes a schedule. Jobs that it has added remain. Returns false if no schedule has this id. */
  unschedule(state: State, { queue: name, id }: OfJob, context: Context): boolean {
    openQueue(state, name);
    context.clearTimer(scheduleTimer(name, id));
    return state.schedules.delete(name, id);
  },

  /** Runs when the timer of a schedule has fired. */
  scheduleDue(state: State, { queue: name, id }: OfJob, context: Context): void {
    const queue = openQueue(state, name);
    const blocker = findBlocker(queue, id, context);
    if (blocker !== undefined && !isPaused(queue, blocker))
      context.warn({ type: "schedule-blocked", queue: name, count: 1, schedule: id, state: stateOf(blocker) });
    addJobWhenDue(queue, id, context);
  },
};

function toRepetition({ cron, timeZone, everyMs, startAt }: Pick<ScheduleRequest, keyof Repetition>): Repetition {
  const start = startAt !== undefined && { startAt };
  if (cron !== undefined && timeZone !== undefined && everyMs === undefined) return { cron, timeZone, ...start };
  if (cron === undefined && timeZone === undefined && everyMs !== undefined) return { everyMs, ...start };
  throw invalid("A schedule needs either `cron` with `timeZone`, or `everyMs`.");
}

const hasSameInterval = (a: Repetition, b: Repetition): boolean =>
  a.cron === b.cron && a.timeZone === b.timeZone && a.everyMs === b.everyMs;

/** Returns false if a schedule that is declared again takes its next time from the new declaration. */
function keepsNextTime(queue: QueueState, current: ScheduleRow, timeMs: number, context: Context): boolean {
  if (current.isAdded) return queue.job(jobIdOf(current.id, current.timeMs)) !== undefined;
  // A higher `limit` or a later `endAt` must not add jobs for the times at which the schedule had ended.
  if (hasEnded(current)) return false;
  // Accepts an earlier next time, because the stored time might come from a client whose clock was ahead.
  return timeMs >= current.timeMs || timeMs <= context.loggedAt;
}

/** Returns true if a schedule adds no further job. It stays, so that calling `schedule` again does not restart it. */
export const hasEnded = ({ count, limit, timeMs, endAt }: ScheduleRow): boolean => count >= limit || timeMs > endAt;

/** Returns the unfinished job for which the next job of a schedule has to wait, if there is one. */
function previousJobOf(queue: QueueState, { id, options }: ScheduleRow): OpenJob | undefined {
  const previous = queue.identified.ofIdentity({ options: { schedule: id } }, "newest");
  return options.mayOverlap === true ? undefined : previous;
}

/** Returns the job that keeps a schedule from adding its next job, now that the timer for that job has fired. */
function findBlocker(queue: QueueState, id: string, context: Context): OpenJob | undefined {
  const schedule = queue.state.schedules.get(queue.name, id);
  if (schedule === undefined) return undefined;
  const { isAdded, timeMs, gapMs } = schedule;
  if (isAdded) return hasEnded({ ...schedule, timeMs: timeMs + gapMs }) ? undefined : queue.job(jobIdOf(id, timeMs));
  return hasEnded(schedule) || timeMs > context.loggedAt ? undefined : previousJobOf(queue, schedule);
}

const isPaused = (queue: QueueState, job: OpenJob): boolean =>
  (queue.row.pause ?? groupRow(queue, groupOf(job)).pause) !== null;

/**
 * Adds the next job of a schedule if its time has come by the leader's clock. Otherwise sets a timer for that time. The
 * end of each of the schedule's jobs sets that timer again, see `transition.ts`.
 */
function addJobWhenDue(queue: QueueState, id: string, context: Context): void {
  const { state, name } = queue;
  const schedule = state.schedules.get(name, id);
  if (schedule === undefined || schedule.isAdded || hasEnded(schedule)) return;
  const { data, options, timeMs, gapMs, count } = schedule;
  const leftMs = timeMs - context.loggedAt;
  if (leftMs > 0) {
    context.setTimer(scheduleTimer(name, id), leftMs, "scheduleDue", { queue: name, id });
    return;
  }
  if (previousJobOf(queue, schedule) !== undefined) return;
  // If a worker takes the job in time, `continueSchedule` replaces this timer. Otherwise it causes a warning.
  context.setTimer(scheduleTimer(name, id), Math.max(gapMs, MIN_UNTAKEN_MS), "scheduleDue", { queue: name, id });
  state.schedules.put(name, { ...schedule, isAdded: true, count: count + 1 });
  state.lastRuns.record(joinNames(name, id), { doneMs: timeMs, owner: null }, context);
  const job = jobIdOf(id, timeMs);
  const stored = queue.optionsOf({ ...options, schedule: id }, context.loggedAt);
  if (queue.job(job) === undefined) addJob(queue, { id: job, data, delayMs: 0, options: stored }, context);
}

/**
 * Returns the schedule of a job, if that schedule still waits for the job's consumer to compute its next time.
 * Otherwise returns null.
 */
export function pendingSchedule({ state, name }: QueueState, job: OpenJob, context: Context): PendingSchedule | null {
  const schedule = job.options.schedule === undefined ? undefined : state.schedules.get(name, job.options.schedule);
  if (schedule === undefined) return null;
  const { id, repetition, missed, timeMs: lastMs, isAdded } = schedule;
  if (!isAdded || job.id !== jobIdOf(id, lastMs)) return null;
  return { id, ...repetition, lastMs, afterMs: missed === "all" ? lastMs : Math.max(lastMs, context.loggedAt) };
}
