/**
 * The commands for schedules, which add jobs at intervals, or at the times of a cron expression. Replicas could compute
 * different times, so clients do: the first one when they create the schedule, and each further one when they take the
 * job of the last. So jobs do not accumulate while nothing takes them.
 */

import { doneUntil, recordRun } from "../schedule/last-runs.ts";
import { checkInteger, full, invalid, joinNames } from "../shared/checks.ts";
import { jobIdOf, type OfJob, type SentOptions, toStoredOptions } from "./records.ts";
import {
  addJob,
  type Context,
  checkBytes,
  deleteIfEmpty,
  deleteJob,
  getOrCreateQueue,
  type QueueState,
  type Repetition,
  type ScheduleState,
  type State,
} from "./state.ts";

/** The most schedules of one queue. */
const MAX_SCHEDULES = 1_000;
const MAX_ITEM_BYTES = 64 * 1024;
/** With `missed: "skip"`, a job is deleted if no worker has taken it this long after its time. */
const MISSED_AFTER_MS = 60_000;
/** A schedule of a limited secret waits this long between jobs for each schedule of its queue, so all add two a second. */
const LIMITED_INTERVAL_MS = 500;

export interface ScheduleRequest extends OfJob, SentOptions, Pick<ScheduleState, "missed" | "data" | "timeMs"> {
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
    const present = state.queues.get(name)?.schedules.get(id);
    // The clock of the client that has computed the present time may have been ahead.
    const isEarlier = present?.isAdded === false && timeMs < present.timeMs && timeMs > context.loggedAt;
    const isKept =
      present !== undefined &&
      present.repetition.cron === cron &&
      present.repetition.timeZone === timeZone &&
      present.repetition.everyMs === everyMs &&
      (present.isAdded ? state.queues.get(name)?.jobs.has(jobIdOf(id, present.timeMs)) : !isEarlier);
    const doneMs = doneUntil(state.lastRuns, joinNames(name, id));
    if (!isKept && timeMs <= doneMs) return doneMs;
    const queue = getOrCreateQueue(state, name);
    if (present === undefined && queue.schedules.size >= MAX_SCHEDULES) {
      throw full("schedules", { schedules: MAX_SCHEDULES });
    }
    const time = isKept ? { timeMs: present.timeMs, isAdded: present.isAdded } : { timeMs, isAdded: false };
    const { account, secretIds = [] } = context;
    const creator = account === null ? null : { account, secretIds: [...secretIds] };
    queue.schedules.set(id, { repetition, missed, data, options, creator, ...time });
    addJobWhenDue(state, queue, id, context);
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
    const queue = state.queues.get(name);
    const schedule = queue?.schedules.get(id);
    const job = jobIdOf(id, lastMs);
    if (queue !== undefined && schedule?.isAdded === true && schedule.timeMs === lastMs) {
      queue.schedules.set(id, { ...schedule, timeMs: nextMs, isAdded: false });
      const isSkipped = schedule.missed === "skip" && context.loggedAt - lastMs > MISSED_AFTER_MS;
      const skipped = isSkipped ? queue.jobs.get(job) : undefined;
      if (skipped !== undefined) deleteJob(queue, job, skipped, context);
      const minDelayMs = schedule.creator === null ? 0 : LIMITED_INTERVAL_MS * queue.schedules.size;
      addJobWhenDue(state, queue, id, context, minDelayMs);
    }
    return queue?.jobs.has(job) === true;
  },

  /** Deletes a schedule. Jobs that it has added remain. False if there is none with that id. */
  unschedule(state: State, { queue: name, id }: OfJob, context: Context): boolean {
    const queue = state.queues.get(name);
    if (queue?.schedules.delete(id) !== true) return false;
    context.clearTimer(timerOf(name, id));
    deleteIfEmpty(state, queue);
    return true;
  },

  /** The deadline of a schedule has passed. */
  scheduleDue(state: State, { queue: name, id }: OfJob, context: Context): void {
    const queue = state.queues.get(name);
    if (queue !== undefined) addJobWhenDue(state, queue, id, context);
  },
};

function toRepetition({ cron, timeZone, everyMs }: Pick<ScheduleRequest, keyof Repetition>): Repetition {
  if (cron !== undefined && timeZone !== undefined && everyMs === undefined) return { cron, timeZone };
  if (cron === undefined && timeZone === undefined && everyMs !== undefined) return { everyMs };
  throw invalid("A schedule needs either `cron` with `timeZone`, or `everyMs`.");
}

const timerOf = (queue: string, id: string): string => `schedule ${joinNames(queue, id)}`;

/** Adds the next job of a schedule if its time has come by the clock of the leader, or sets a deadline for it. */
function addJobWhenDue(state: State, queue: QueueState, id: string, context: Context, minDelayMs = 0): void {
  const schedule = queue.schedules.get(id);
  if (schedule === undefined || schedule.isAdded) return;
  const { data, options, creator, timeMs } = schedule;
  const { name } = queue;
  if (creator?.secretIds.some((secretId) => context.revokedSecrets?.has(secretId))) {
    scheduleCommands.unschedule(state, { queue: name, id }, context);
    return;
  }
  const leftMs = timeMs - context.loggedAt;
  if (leftMs > 0 || minDelayMs > 0) {
    context.setTimer(timerOf(name, id), Math.max(leftMs, minDelayMs), "scheduleDue", { queue: name, id });
    return;
  }
  queue.schedules.set(id, { ...schedule, isAdded: true });
  recordRun(state.lastRuns, joinNames(name, id), { doneMs: timeMs, owner: null }, context);
  const job = jobIdOf(id, timeMs);
  if (queue.jobs.has(job)) return;
  const stored = { ...toStoredOptions(options), schedule: id, ...(creator && { account: creator.account }) };
  addJob(state, queue, { id: job, data, delayMs: 0 }, stored, context);
}
