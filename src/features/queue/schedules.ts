/**
 * The commands for schedules, which add jobs at intervals, or at the times of a cron expression. Replicas could compute
 * different times, so clients do: the first one when they create the schedule, and each further one when they take the
 * job of the last. So jobs do not accumulate while nothing takes them.
 */

import { checkInteger, full, invalid, joinNames } from "../shared/checks.ts";
import { jobIdOf, type OfJob, type Repetition, type SentOptions } from "./records.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, ScheduleRow, State } from "./state.ts";
import { addJob, checkBytes, deleteJob } from "./steps.ts";

/** The most schedules of one queue. */
const MAX_SCHEDULES = 1_000;
const MAX_ITEM_BYTES = 64 * 1024;
/** With `missed: "skip"`, a job is deleted if no worker has taken it this long after its time. */
const MISSED_AFTER_MS = 60_000;
/** A schedule of a limited secret waits this long between jobs for each schedule of its queue, so all add two a second. */
const LIMITED_INTERVAL_MS = 500;

export interface ScheduleRequest extends OfJob, SentOptions, Pick<ScheduleRow, "missed" | "data" | "timeMs"> {
  readonly cron?: string | undefined;
  readonly timeZone?: string | undefined;
  readonly everyMs?: number | undefined;
}

export const scheduleCommands = {
  /**
   * Creates or changes a schedule. `timeMs` is its first time after the present. Returns null, or a time that `timeMs`
   * must exceed: the schedule has already added a job for that time, and the clock of the client is late.
   */
  schedule(state: State, { queue: name, id, ...request }: ScheduleRequest, context: Context): number | null {
    const { cron, timeZone, everyMs, missed, data, timeMs, ...options } = request;
    checkBytes("data", data, MAX_ITEM_BYTES);
    const repetition = toRepetition(request);
    const queue = openQueue(state, name, context);
    const present = state.schedules.get(name, id);
    // The clock of the client that has computed the present time may have been ahead.
    const isEarlier = present?.isAdded === false && timeMs < present.timeMs && timeMs > context.loggedAt;
    const isKept =
      present !== undefined &&
      present.repetition.cron === cron &&
      present.repetition.timeZone === timeZone &&
      present.repetition.everyMs === everyMs &&
      (present.isAdded ? queue.job(jobIdOf(id, present.timeMs)) !== undefined : !isEarlier);
    const doneMs = state.lastRuns.doneUntil(joinNames(name, id));
    if (!isKept && timeMs <= doneMs) return doneMs;
    if (present === undefined && state.schedules.countOf(name) >= MAX_SCHEDULES) {
      throw full("schedules", { schedules: MAX_SCHEDULES });
    }
    const time = isKept ? { timeMs: present.timeMs, isAdded: present.isAdded } : { timeMs, isAdded: false };
    const { account, secretIds = [] } = context;
    const creator = account === null ? null : { account, secretIds: [...secretIds] };
    state.schedules.put(name, { id, repetition, missed, data, options, creator, ...time });
    addJobWhenDue(queue, id, context);
    return null;
  },

  /**
   * Sets the next time of a schedule, as computed by the client that has taken the job for `lastMs`. Returns false if
   * that job is not to be run.
   */
  continueSchedule(
    state: State,
    { queue: name, id, lastMs, nextMs }: OfJob & { readonly lastMs: number; readonly nextMs: number },
    context: Context,
  ): boolean {
    checkInteger("nextMs", nextMs, lastMs + 1, Number.MAX_SAFE_INTEGER);
    context.useReserve();
    const queue = openQueue(state, name, context);
    const schedule = state.schedules.get(name, id);
    const job = jobIdOf(id, lastMs);
    if (schedule?.isAdded === true && schedule.timeMs === lastMs) {
      state.schedules.put(name, { ...schedule, timeMs: nextMs, isAdded: false });
      const isSkipped = schedule.missed === "skip" && context.loggedAt - lastMs > MISSED_AFTER_MS;
      const skipped = isSkipped ? queue.job(job) : undefined;
      if (skipped !== undefined) deleteJob(queue, skipped, context);
      const minDelayMs = schedule.creator === null ? 0 : LIMITED_INTERVAL_MS * state.schedules.countOf(name);
      addJobWhenDue(queue, id, context, minDelayMs);
    }
    return queue.job(job) !== undefined;
  },

  /** Deletes a schedule. Jobs that it has added remain. False if there is none with that id. */
  unschedule(state: State, { queue: name, id }: OfJob, context: Context): boolean {
    openQueue(state, name, context);
    context.clearTimer(timerOf(name, id));
    return state.schedules.delete(name, id);
  },

  /** The deadline of a schedule has passed. */
  scheduleDue(state: State, { queue: name, id }: OfJob, context: Context): void {
    addJobWhenDue(openQueue(state, name, context), id, context);
  },
};

function toRepetition({ cron, timeZone, everyMs }: Pick<ScheduleRequest, keyof Repetition>): Repetition {
  if (cron !== undefined && timeZone !== undefined && everyMs === undefined) return { cron, timeZone };
  if (cron === undefined && timeZone === undefined && everyMs !== undefined) return { everyMs };
  throw invalid("A schedule needs either `cron` with `timeZone`, or `everyMs`.");
}

const timerOf = (queue: string, id: string): string => `schedule ${joinNames(queue, id)}`;

/** Adds the next job of a schedule if its time has come by the clock of the leader, or sets a deadline for it. */
function addJobWhenDue(queue: QueueState, id: string, context: Context, minDelayMs = 0): void {
  const { state, name } = queue;
  const schedule = state.schedules.get(name, id);
  if (schedule === undefined || schedule.isAdded) return;
  const { data, options, creator, timeMs } = schedule;
  if (creator?.secretIds.some((secretId) => context.revokedSecrets?.has(secretId))) {
    scheduleCommands.unschedule(state, { queue: name, id }, context);
    return;
  }
  const leftMs = timeMs - context.loggedAt;
  if (leftMs > 0 || minDelayMs > 0) {
    context.setTimer(timerOf(name, id), Math.max(leftMs, minDelayMs), "scheduleDue", { queue: name, id });
    return;
  }
  state.schedules.put(name, { ...schedule, isAdded: true });
  state.lastRuns.record(joinNames(name, id), { doneMs: timeMs, owner: null }, context);
  const job = jobIdOf(id, timeMs);
  const stored = queue.optionsOf({ ...options, schedule: id, account: creator?.account }, context.loggedAt);
  if (queue.job(job) === undefined) addJob(queue, { id: job, data, delayMs: 0, options: stored }, context);
}
