/**
 * The commands for an attempt of a job. The taker of a job is the client request that has taken it, see `OfTaker`. An
 * attempt ends when the taker completes the job, reports a failure, or gives the job back. An attempt *stalls* if the
 * taker stays silent for the visibility timeout.
 */

import { joinNames } from "../../shared/checks.ts";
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
} from "../records.ts";
import { countStart } from "./groups.ts";
import { openQueue } from "./settle.ts";
import type { Context, QueueState, State } from "./state.ts";
import { checkBytes, emitChange, enqueue, finish, jobTimer, moveJob, storeJob } from "./steps.ts";

type ActiveJob = OpenJob & { readonly taken: NonNullable<OpenJob["taken"]> };

/**
 * A parent stores the result of its child. Up to this size, the result takes less memory than finishing the child
 * frees.
 */
const SMALL_RESULT_BYTES = 64;
const STALLED = { delayMs: 0, reason: "not acknowledged in time", isStalled: true } as const;

export const takerCommands = {
  /** Restarts the visibility timeout of a job, and confirms its start. Returns false if the taker has lost the job. */
  extend(state: State, request: OfTakenJob, context: Context): boolean {
    const [queue, job] = findReported(state, request.queue, request, context);
    if (job?.taken.isUnconfirmed) storeJob(queue, { ...job, taken: { ...job.taken, isUnconfirmed: false } });
    if (job !== undefined) restartDeadline(queue, job, context);
    return job !== undefined;
  },

  /**
   * Removes a taker that waits for jobs, or gives its job back without counting the attempt. Returns false if the taker
   * neither waited nor had a job.
   */
  leave(state: State, { queue: name, taker }: OfTaker, context: Context): boolean {
    context.useReserve();
    return removeTaker(openQueue(state, name, context), taker, context);
  },

  /** Stores the progress of a job. Returns false if the taker has lost the job. */
  progress(state: State, request: Report, context: Context): boolean {
    const [queue, job] = findReported(state, request.queue, request, context);
    if (job !== undefined) emitChange(queue, storeJob(queue, job), context);
    return job !== undefined;
  },

  /** Completes a job. Returns false if the taker has lost the job. */
  ack: (state: State, { queue, ...ack }: Ack, context: Context): boolean =>
    ackAll(state, { queue, acks: [ack] }, context)[0] === true,

  ackBulk: ackAll,

  /** Reports a failed attempt. Returns the new state of the job, or null if the taker has lost the job. */
  nack(state: State, request: Report & Omit<Failure, "isStalled">, context: Context): JobState | null {
    const [queue, job] = findReported(state, request.queue, request, context);
    return job === undefined ? null : failAttempt(queue, job, request, context);
  },

  /** Gives a job back with a delay. The attempt does not count. Returns false if the taker has lost the job. */
  moveToDelayed(state: State, request: Report & { readonly delayMs: number }, context: Context): boolean {
    const [queue, job] = findReported(state, request.queue, request, context);
    if (job !== undefined) enqueue(queue, withoutAttempt(job), request.delayMs, context);
    return job !== undefined;
  },

  /** Runs when the visibility timeout of a job has passed. `restartDeadline` sets the timer for this command. */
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
      // If the answer to an acknowledgement was lost, the client repeats it. The repetition must succeed too.
      const finished = state.history.find({ queue: name, id, serial });
      return finished?.state === "completed" && finished.token === token;
    }
    isBounded &&= job.parent === undefined || (result?.byteLength ?? 0) <= SMALL_RESULT_BYTES;
    finish(queue, job, { state: "completed", token, result, resultError }, context);
    return true;
  });
  // Completing jobs must work when the quota is used up, because it frees memory. Skipping the quota is safe for the
  // history, which trims itself. It is not safe for a large result that a parent has to store.
  if (isBounded) context.skipQuota();
  return answers;
}

/**
 * Returns the queue, and the job if the taker still has it. The returned job is a copy with the reported progress,
 * which the calling function has to store.
 */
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

/** Returns true if a job fails for good when the attempt with this number fails. */
function isLastAttempt(job: OpenJob, attempt: number, { maxAttempts }: TakeOptions, isStalled: boolean): boolean {
  const own = job.options.attempts;
  if (own === undefined) return attempt >= maxAttempts;
  // A stalled attempt gets one extra attempt. As in BullMQ, one killed worker does not fail a job with `attempts: 1`.
  return attempt >= own + (isStalled ? 1 : 0);
}

const stallRiskOf = (job: OpenJob, attempt: number, options: TakeOptions): StallRisk => ({
  hasStalled: job.hasStalled === true,
  isLast: isLastAttempt(job, attempt, options, true),
});

const withoutAttempt = (job: OpenJob): OpenJob => ({ ...job, attempts: (job.attempts ?? 1) - 1 });

/** Gives a waiting job to a taker, which must not have a job yet. Returns the job in its active state. */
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

/**
 * The timer is monotonic, so that a jump of a wall clock can't make it fire before the worker aborts the job's signal.
 */
const DEADLINE = { monotonic: true, endsWithProcess: true };

/** Restarts the visibility timeout of an active job. Returns the job in the form that is sent to its taker. */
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
    attempt,
    token: taken.token,
    ...stallRiskOf(job, attempt, taken),
    ...(options.group !== undefined && { group: options.group }),
    ...(job.children !== undefined && { hasChildren: true }),
    ...(traceparent !== undefined && { traceparent }),
    ...(schedule !== null && { schedule }),
  };
}

/**
 * Returns the schedule of a job, if that schedule still waits for the job's taker to compute its next time. Otherwise
 * returns null. See `schedules.ts`.
 */
export function pendingSchedule({ state, name }: QueueState, job: OpenJob, context: Context): PendingSchedule | null {
  const schedule = job.options.schedule === undefined ? undefined : state.schedules.get(name, job.options.schedule);
  if (schedule === undefined) return null;
  const { id, repetition, missed, timeMs: lastMs, isAdded } = schedule;
  if (!isAdded || job.id !== jobIdOf(id, lastMs)) return null;
  return { id, ...repetition, lastMs, afterMs: missed === "all" ? lastMs : Math.max(lastMs, context.loggedAt) };
}

/**
 * Returns true while the job's schedule waits for its next time, which a taker sends before it starts the job. Attempts
 * do not count during that wait: if the job failed for good, no client would ever continue the schedule.
 */
const isScheduleWaiting = (queue: QueueState, job: OpenJob, context: Context): boolean =>
  pendingSchedule(queue, job, context) !== null;

/** Removes a taker. Its job, if it has one, returns to the front of its group. Returns false for an unknown taker. */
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

/** Refunds an attempt that was counted as stalled, when its taker reports late that it never started the job. */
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
  const isUnstarted = isScheduleWaiting(queue, job, context);
  if (!hasAttempt && !isUnstarted) {
    context.skipQuota(); // Finishing a job must work when the quota is used up, see `ackAll`.
    finish(queue, job, { state: "failed", token: job.taken.token }, context);
    return "failed";
  }
  enqueue(queue, isUnstarted ? withoutAttempt(job) : job, delayMs, context);
  return delayMs > 0 ? "delayed" : "waiting";
}
