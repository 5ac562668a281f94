/** The attempts of a job: a taker gets it, keeps it, and completes it, fails it, returns it or stays silent. */

import { joinNames } from "../shared/checks.ts";
import { countStart } from "./groups.ts";
import {
  type Ack,
  type AssignedJob,
  type Failure,
  type JobState,
  jobIdOf,
  MAX_PROGRESS_BYTES,
  needsConfirmation,
  type OfJob,
  type OfTakenJob,
  type OfTaker,
  type OpenJob,
  type PendingSchedule,
  type Report,
  type StallRisk,
  type TakeOptions,
} from "./records.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { checkBytes, emitChange, enqueue, finish, jobTimer, moveJob, storeJob } from "./steps.ts";

type ActiveJob = OpenJob & { readonly taken: NonNullable<OpenJob["taken"]> };

/** A result of this size takes less memory in the parent than its job has freed. */
const SMALL_RESULT_BYTES = 64;
const STALLED = { delayMs: 0, reason: "not acknowledged in time", isStalled: true } as const;

export const takerCommands = {
  /** Restarts the deadline of a job, and confirms its attempt. False if another taker has it. */
  extend(state: State, request: OfTakenJob, context: Context): boolean {
    const [queue, job] = findReported(state, request.queue, request, context);
    if (job?.taken.isUnconfirmed) storeJob(queue, { ...job, taken: { ...job.taken, isUnconfirmed: false } });
    if (job !== undefined) restartDeadline(queue, job, context);
    return job !== undefined;
  },

  /** Stops waiting, or returns a job as if it had never been taken. False if the taker had neither. */
  leave(state: State, { queue: name, taker }: OfTaker, context: Context): boolean {
    context.useReserve();
    return removeTaker(openQueue(state, name, context), taker, context);
  },

  /** Stores the progress of a job. False if another taker has it. */
  progress(state: State, request: Report, context: Context): boolean {
    const [queue, job] = findReported(state, request.queue, request, context);
    if (job !== undefined) emitChange(queue, storeJob(queue, job), context);
    return job !== undefined;
  },

  /** Completes a job. False if another taker has it or has completed it. */
  ack: (state: State, { queue, ...ack }: Ack, context: Context): boolean =>
    ackAll(state, { queue, acks: [ack] }, context)[0] === true,

  ackBulk: ackAll,

  /** Reports a failed attempt. Returns the new state of the job; null if another taker has it. */
  nack(state: State, request: Report & Omit<Failure, "isStalled">, context: Context): JobState | null {
    const [queue, job] = findReported(state, request.queue, request, context);
    return job === undefined ? null : failAttempt(queue, job, request, context);
  },

  /** Returns a job for a time. The attempt does not count. False if another taker has the job. */
  moveToDelayed(state: State, request: Report & { readonly delayMs: number }, context: Context): boolean {
    const [queue, job] = findReported(state, request.queue, request, context);
    if (job !== undefined) enqueue(queue, withoutAttempt(job), request.delayMs, context);
    return job !== undefined;
  },

  /** A job was not acknowledged in time. Committed by the timer that `restartDeadline` starts. */
  jobExpired(state: State, { queue: name, id }: OfJob, context: Context): void {
    const queue = openQueue(state, name, context);
    const job = queue.job(id);
    if (job?.taken === undefined) return;
    const { taken } = job;
    if (taken.isUnconfirmed || isScheduleWaiting(queue, job, context)) removeTaker(queue, taken.taker, context);
    else failAttempt(queue, { ...job, taken, hasStalled: true, stalledTaker: taken.taker }, STALLED, context);
  },
};

function ackAll(
  state: State,
  { queue: name, acks }: { readonly queue: string; readonly acks: readonly Omit<Ack, "queue">[] },
  context: Context,
): boolean[] {
  let isBounded = true;
  const answers = acks.map((ack) => {
    const { id, serial, token, result, resultError } = ack;
    checkBytes("result", result);
    const [queue, job] = findReported(state, name, ack, context);
    if (job === undefined) {
      // A retry of an acknowledgement whose answer was lost succeeds again.
      const finished = state.history.find({ queue: name, id, serial });
      return finished?.state === "completed" && finished.token === token;
    }
    isBounded &&= job.parent === undefined || (result?.byteLength ?? 0) <= SMALL_RESULT_BYTES;
    finish(queue, job, { state: "completed", token, result, resultError }, context);
    return true;
  });
  // If active jobs have used up the reserve, only their end makes room. The history bounds itself, but a parent does not.
  if (isBounded) context.skipQuota();
  return answers;
}

/** Returns the queue, and the job if this taker still has it. The job has the new progress, which is not stored yet. */
function findReported(
  state: State,
  name: string,
  { id, taker, token, progress }: Omit<Report, "queue">,
  context: Context,
): readonly [QueueState, ActiveJob | undefined] {
  checkBytes("progress", progress, MAX_PROGRESS_BYTES);
  context.useReserve();
  const queue = openQueue(state, name, context);
  const job = queue.job(id);
  if (job?.taken?.token !== token || job.taken.taker !== taker) return [queue, undefined];
  return [queue, (progress === undefined ? job : { ...job, progress }) as ActiveJob];
}

const isLimited = ({ options }: OpenJob): boolean => options.account !== undefined;

/** Returns true if a job has no attempt left after the one with this number. */
function isLastAttempt(job: OpenJob, attempt: number, { maxAttempts }: TakeOptions, isStalled: boolean): boolean {
  const own = job.options.attempts;
  const isLastOfTaker = attempt >= maxAttempts;
  if (own === undefined || (isLastOfTaker && isLimited(job))) return isLastOfTaker;
  // As in BullMQ, where `attempts: 1` is the default, and one killed worker does not fail a job.
  return attempt >= own + (isStalled ? 1 : 0);
}

const stallRiskOf = (job: OpenJob, attempt: number, options: TakeOptions): StallRisk => ({
  hasStalled: job.hasStalled === true,
  isLast: isLastAttempt(job, attempt, options, true),
});

const withoutAttempt = (job: OpenJob): OpenJob => ({ ...job, attempts: (job.attempts ?? 1) - 1 });

/** Assigns a waiting job to a taker without a job. Returns the active job. */
export function assign(
  queue: QueueState,
  job: OpenJob,
  taker: string,
  options: TakeOptions,
  context: Context,
): OpenJob {
  const { visibilityTimeoutMs, maxAttempts } = options;
  const [attempts, token] = [(job.attempts ?? 0) + 1, context.fencingToken()];
  const isUnconfirmed = needsConfirmation(stallRiskOf(job, attempts, options));
  const taken = { taker, token, visibilityTimeoutMs, maxAttempts, isUnconfirmed };
  const active = storeJob(queue, { ...job, taken, attempts, position: token, processedAt: context.loggedAt });
  emitChange(queue, active, context);
  countStart(queue, active, context);
  return active;
}

/** The signal of the job has to fire first, whatever the wall clocks show. */
const DEADLINE = { monotonic: true, endsWithProcess: true };

/** Restarts the deadline of an active job, and returns the job as its taker gets it. */
export function restartDeadline(queue: QueueState, job: OpenJob, context: Context): AssignedJob {
  const { id, serial, data, attempts: attempt = 1, options, traceparent, taken } = job as ActiveJob;
  const { name } = queue;
  context.setTimer(jobTimer(name, id), taken.visibilityTimeoutMs, "jobExpired", { queue: name, id }, DEADLINE);
  const schedule = pendingSchedule(queue, job, context);
  return {
    id,
    serial,
    name: options.name,
    data,
    backoff: options.backoff,
    isLimited: isLimited(job),
    attempt,
    token: taken.token,
    ...stallRiskOf(job, attempt, taken),
    ...(options.group !== undefined && { group: options.group }),
    ...(job.children !== undefined && { hasChildren: true }),
    ...(traceparent !== undefined && { traceparent }),
    ...(schedule !== null && { schedule }),
  };
}

/** Returns the schedule that can't continue until a client has taken this job; null if there is none. */
export function pendingSchedule({ state, name }: QueueState, job: OpenJob, context: Context): PendingSchedule | null {
  const schedule = job.options.schedule === undefined ? undefined : state.schedules.get(name, job.options.schedule);
  if (schedule === undefined) return null;
  const { id, repetition, missed, timeMs: lastMs, isAdded } = schedule;
  if (!isAdded || job.id !== jobIdOf(id, lastMs)) return null;
  return { id, ...repetition, lastMs, afterMs: missed === "all" ? lastMs : Math.max(lastMs, context.loggedAt) };
}

/** A taker continues the schedule before it starts the job. Until then no attempt counts, or the schedule could end. */
const isScheduleWaiting = (queue: QueueState, job: OpenJob, context: Context): boolean =>
  pendingSchedule(queue, job, context) !== null;

/** Removes a taker. If it has a job, that returns to the front of its group. False if there is no such taker. */
function removeTaker(queue: QueueState, taker: string, context: Context): boolean {
  cancelStalledAttempt(queue, taker);
  const job = queue.job(queue.takers.get(taker) ?? "");
  if (!queue.idle.remove(taker, context) && job === undefined) return false;
  context.detach(joinNames(queue.name, taker));
  if (job === undefined) return true;
  context.clearTimer(jobTimer(queue.name, job.id));
  moveJob(queue, { ...withoutAttempt(job), taken: undefined, position: -context.fencingToken() }, context);
  return true;
}

/** Gives a job its attempt back, if it has stalled with a taker that turns out not to have started it. */
export function cancelStalledAttempt(queue: QueueState, taker: string): void {
  const job = queue.job(queue.stalled.get(taker) ?? "");
  if (job === undefined) return;
  const reason = job.reason === STALLED.reason ? undefined : job.reason;
  storeJob(queue, { ...withoutAttempt(job), stalledTaker: undefined, reason });
}

/** Ends an attempt that has failed. Returns the new state of the job. */
function failAttempt(queue: QueueState, active: ActiveJob, failure: Failure, context: Context): JobState {
  const { delayMs, reason, stack, isUnrecoverable, isStalled } = failure;
  const job = { ...active, reason, stack };
  const isLast = isLastAttempt(job, job.attempts ?? 1, job.taken, isStalled === true);
  const hasAttempt = isUnrecoverable !== true && job.hasSuccessor !== true && !isLast;
  // A user may have sent a cron expression that no taker can compute.
  const isUnstarted = !isLimited(job) && isScheduleWaiting(queue, job, context);
  if (!hasAttempt && !isUnstarted) {
    context.skipQuota(); // As for `ack`.
    finish(queue, job, { state: "failed", token: job.taken.token }, context);
    return "failed";
  }
  enqueue(queue, isUnstarted ? withoutAttempt(job) : job, delayMs, context);
  return delayMs > 0 ? "delayed" : "waiting";
}
