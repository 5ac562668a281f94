/**
 * The commands for schedules, which add jobs at intervals or at the times of a cron expression.
 *
 * The machine does not evaluate cron expressions, because nodes with different time zone data would get different
 * results. Clients compute the times instead. The client that creates a schedule sends the first time. The client that
 * takes a scheduled job sends the next time.
 *
 * A schedule adds its next job only when its previous job has finished, so its jobs neither overlap nor pile up.
 *
 * With `missed: "all"`, a new interval or cron expression does not replace the times that have passed. The row keeps the
 * old one in `owed`, and clients continue to compute its times until they reach the moment of the change.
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
import {
  type Context,
  nextTimesOf,
  type QueueState,
  type ScheduleRow,
  type ScheduleTimes,
  type State,
} from "./state.ts";
import { awaitNextTime, scheduleTimer, transition } from "./transition.ts";

/** The maximum length of `ScheduleRow.owed`. */
const MAX_OWED = 100;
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
  /** The schedule has added or owes its jobs up to this time. The first time must be later. */
  readonly doneMs: number;
}

export interface Continuation extends OfJob, Pick<ScheduleRow, "gapMs"> {
  readonly lastMs: number;
  readonly nextMs: number;
}

/**
 * Creates or changes a schedule, whose first time is `timeMs`. Returns null on success. A schedule whose interval or
 * cron expression is unchanged keeps its `startAt`, its next time and its count.
 *
 * The command changes nothing, and returns a correction, if `timeMs` is based on another `startAt`. It also does so if
 * the schedule has already added a job for `timeMs`, or owes one, because the client's clock is behind.
 *
 * @param findOwed differs in cluster version 1
 * @param maxCount the maximum number of schedules of one queue, which only cluster version 1 has
 */
export function putSchedule(
  state: State,
  { queue: name, id, ...request }: ScheduleRequest,
  context: Context,
  findOwed = findOwedTimes,
  maxCount = Number.POSITIVE_INFINITY,
): ScheduleCorrection | null {
  const { cron, timeZone, everyMs, startAt, missed, data, timeMs, gapMs, ...others } = request;
  const { endAt = Number.POSITIVE_INFINITY, limit = Number.POSITIVE_INFINITY, ...options } = others;
  checkDataSize("data", data, MAX_ITEM_BYTES);
  const repetition = toRepetition(request);
  const queue = openQueue(state, name);
  const current = state.schedules.get(name, id);
  const isSame = current !== undefined && hasSameInterval(current.repetition, repetition);
  const isKept = isSame && keepsNextTime(queue, current, timeMs, context);
  const doneMs = Math.max(state.lastRuns.doneUntil(joinNames(name, id)), current?.owed?.at(-1)?.endAt ?? -1);
  if (isSame && current.repetition.startAt !== startAt) return { startAt: current.repetition.startAt, doneMs };
  if (!isKept && timeMs <= doneMs) return { startAt, doneMs };
  if (current === undefined && state.schedules.countOf(name) >= maxCount) {
    throw full("schedules", { schedules: maxCount }, "Delete some with `unschedule`, or use another queue.");
  }
  const time = isKept
    ? { timeMs: current.timeMs, gapMs: current.gapMs, isAdded: current.isAdded }
    : { timeMs, gapMs, isAdded: false };
  const count = isSame ? current.count : 0;
  const declared = { id, repetition, missed, data, options, endAt, limit, count, ...time };
  const owed = current === undefined ? [] : findOwed(queue, current, declared, context);
  state.schedules.put(name, withOwed(declared, owed));
  addJobWhenDue(queue, id, context);
  return null;
}

export const scheduleCommands = {
  schedule: (state: State, request: ScheduleRequest, context: Context) => putSchedule(state, request, context),

  /**
   * Sets the next time of a schedule. The client that has taken the job for `lastMs` computes that time. Returns false
   * if the client must not run that job, for example because `missed: "skip"` has deleted it.
   */
  continueSchedule(state: State, { queue: name, id, lastMs, nextMs, gapMs }: Continuation, context: Context): boolean {
    checkInteger("nextMs", nextMs, lastMs + 1, Number.MAX_SAFE_INTEGER);
    const queue = openQueue(state, name);
    const schedule = state.schedules.get(name, id);
    const job = jobIdOf(id, lastMs);
    if (schedule !== undefined && nextTimesOf(schedule).isAdded && nextTimesOf(schedule).timeMs === lastMs) {
      state.schedules.put(name, withNextTimes(schedule, { timeMs: nextMs, gapMs, isAdded: false }));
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
    const schedule = state.schedules.get(name, id);
    if (schedule === undefined) return;
    const blocker = findBlocker(queue, schedule, context);
    if (blocker !== undefined && !isPaused(queue, blocker)) {
      const { missed } = schedule;
      context.warn({ type: "schedule-blocked", queue: name, count: 1, schedule: id, state: stateOf(blocker), missed });
    }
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

/** Returns the `owed` of a schedule that is declared again. @throws Rejection `BUSY` */
function findOwedTimes(
  queue: QueueState,
  current: ScheduleRow,
  declared: ScheduleRow,
  context: Context,
): ScheduleTimes[] {
  if (current.missed !== "all" || declared.missed !== "all") return [];
  const { id, missed, data, options, owed = [], ...replaced } = current;
  // The old times end before the first new time, even if that has passed, so that no time gets two jobs.
  const untilMs = Math.min(context.loggedAt, declared.timeMs - 1, declared.endAt);
  const all = (hasSameInterval(current.repetition, declared.repetition) ? owed : [...owed, replaced])
    .map((times) => ({ ...times, endAt: Math.min(times.endAt, untilMs) }))
    .filter((times) => (times.isAdded ? queue.job(jobIdOf(id, times.timeMs)) !== undefined : !hasEnded(times)));
  if (all.length <= MAX_OWED) return all;
  const remedy = "Let workers run the missed jobs before you change its times again, or drop them with `unschedule`.";
  throw full("changes of a schedule whose missed times have no jobs yet", { changes: MAX_OWED }, remedy);
}

const withOwed = ({ owed: _, ...schedule }: ScheduleRow, owed: readonly ScheduleTimes[]): ScheduleRow =>
  owed.length === 0 ? schedule : { ...schedule, owed };

/** Changes the result of `nextTimesOf`. Drops owed times once they all have their jobs. */
function withNextTimes(schedule: ScheduleRow, changes: Partial<ScheduleTimes>): ScheduleRow {
  const [first, ...later] = schedule.owed ?? [];
  if (first === undefined) return { ...schedule, ...changes };
  const times = { ...first, ...changes };
  return withOwed(schedule, times.isAdded || !hasEnded(times) ? [times, ...later] : later);
}

/** Returns true if these times get no further job. An ended schedule stays, so that `schedule` does not restart it. */
export const hasEnded = ({ count, limit, timeMs, endAt }: ScheduleTimes): boolean => count >= limit || timeMs > endAt;

/** Returns the unfinished job for which the next job of a schedule has to wait, if there is one. */
function previousJobOf(queue: QueueState, { id, options }: ScheduleRow): OpenJob | undefined {
  const previous = queue.identified.ofIdentity({ options: { schedule: id } }, "newest");
  return options.mayOverlap === true ? undefined : previous;
}

/** Returns the job that keeps a schedule from adding its next job, now that the timer for that job has fired. */
function findBlocker(queue: QueueState, schedule: ScheduleRow, context: Context): OpenJob | undefined {
  const times = nextTimesOf(schedule);
  const { isAdded, timeMs, gapMs } = times;
  if (!isAdded) return hasEnded(times) || timeMs > context.loggedAt ? undefined : previousJobOf(queue, schedule);
  const following = nextTimesOf(withNextTimes(schedule, { timeMs: timeMs + gapMs, isAdded: false }));
  return hasEnded(following) ? undefined : queue.job(jobIdOf(schedule.id, timeMs));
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
  if (schedule === undefined) return;
  const { data, options } = schedule;
  const times = nextTimesOf(schedule);
  if (times.isAdded || hasEnded(times)) return;
  const { timeMs, gapMs, count } = times;
  if (timeMs > context.loggedAt) {
    awaitNextTime(name, schedule, context);
    return;
  }
  if (previousJobOf(queue, schedule) !== undefined) return;
  // If a worker takes the job in time, `continueSchedule` replaces this timer. Otherwise it causes a warning.
  context.setTimer(scheduleTimer(name, id), Math.max(gapMs, MIN_UNTAKEN_MS), "scheduleDue", { queue: name, id });
  state.schedules.put(name, withNextTimes(schedule, { isAdded: true, count: count + 1 }));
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
  const { id, missed } = schedule;
  const { repetition, timeMs: lastMs, isAdded } = nextTimesOf(schedule);
  if (!isAdded || job.id !== jobIdOf(id, lastMs)) return null;
  return { id, ...repetition, lastMs, afterMs: missed === "all" ? lastMs : Math.max(lastMs, context.loggedAt) };
}
