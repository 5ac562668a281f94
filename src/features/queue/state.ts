/** The state of the queue machine, and the steps that move a job from one state to another. */

import { type CommandContext, Rejection } from "../../machine/typed/definition.ts";
import { type LastRuns, type MissedRuns, newLastRuns } from "../schedule/last-runs.ts";
import { joinNames } from "../shared/checks.ts";
import { append, newOrderedSet, type OrderedSet, prepend, remove } from "../shared/ordered-set.ts";
import { freeId, type History, newHistory, remember } from "./history.ts";
import { type IdleTakers, newIdleTakers, notifyTakers, removeIdle } from "./idle.ts";
import { addByPriority, newPriorities, type Priorities, removeByPriority } from "./priorities.ts";
import {
  type Backoff,
  byteLengthOf,
  type FinishedJob,
  type JobData,
  type JobState,
  jobIdOf,
  jobTopic,
  MAX_DATA_BYTES,
  needsConfirmation,
  type OfJob,
  type OfTakenJob,
  type OfTaker,
  type OpenJob,
  type Outcome,
  type Policy,
  type SentOptions,
  type StallRisk,
  type StoredOptions,
  type TakeOptions,
} from "./records.ts";

/**
 * Notifies a waiting taker, on its own topic, that a job is available; or the clients that watch a job, on its
 * topic, that it has changed.
 */
export interface QueueChange {
  readonly type: "available" | "changed";
}

/** A job that a taker has. */
export interface AssignedJob extends StallRisk {
  readonly id: string;
  readonly serial: number;
  readonly name: string | undefined;
  readonly data: JobData;
  readonly backoff: Backoff | undefined;
  /** A limited secret has added it. So its options can reduce the work that its taker allows, but not increase it. */
  readonly isLimited: boolean;
  readonly traceparent?: string;
  /** 1 for the first taker. */
  readonly attempt: number;
  /** Larger than that of every earlier assignment. */
  readonly token: number;
  /** The schedule that has added the job, if it does not know its next time yet. */
  readonly schedule?: PendingSchedule;
}

/** The times of a schedule: those of a cron expression, or the multiples of an interval. */
export type Repetition =
  | { readonly cron: string; readonly timeZone: string; readonly everyMs?: undefined }
  | { readonly everyMs: number; readonly cron?: undefined; readonly timeZone?: undefined };

/** A schedule whose next time a client has to compute. */
export type PendingSchedule = Repetition & {
  readonly id: string;
  /** The time of its last job. */
  readonly lastMs: number;
  /** The next time must be after this one. */
  readonly afterMs: number;
};

/** Adds a job at each of its times. */
export interface ScheduleState {
  readonly repetition: Repetition;
  readonly missed: MissedRuns;
  readonly data: JobData;
  readonly options: SentOptions;
  /** The limited secret that has set it last; null for other secrets. */
  readonly creator: { readonly account: string; readonly secretIds: readonly string[] } | null;
  /** The time of the next job, in milliseconds since 1970. */
  readonly timeMs: number;
  /** That job was added, and no client has computed the following time yet. */
  readonly isAdded: boolean;
}

/** The last job that was added with an id of deduplication. */
interface Deduplication {
  readonly job: string;
  /** If true, a timer ends it, and otherwise the end of the job. */
  readonly hasTtl: boolean;
}

export interface QueueState {
  readonly name: string;
  /** The jobs that have not finished, by id. Each is in the one of the next three that has the name of its state. */
  readonly jobs: Map<string, OpenJob>;
  readonly waiting: Priorities;
  readonly delayed: OrderedSet;
  readonly active: OrderedSet;
  /** For jobs without a `policy` in their options: that of the first job since the queue was empty. */
  policy: string;
  /** Jobs are not given to takers. */
  isPaused: boolean;
  /** The ids of the active jobs, by taker. */
  readonly takers: Map<string, string>;
  /** The ids of jobs by their `stalledTaker`, which can still report that it has not started its job. */
  readonly stalled: Map<string, string>;
  /** The takers without a job. */
  readonly idle: IdleTakers;
  readonly deduplications: Map<string, Deduplication>;
  readonly schedules: Map<string, ScheduleState>;
  /** The size of the ids and data of `jobs`. */
  bytes: number;
}

export interface State {
  /** Queues that hold at least one job, taker, deduplication or schedule, and paused ones. */
  readonly queues: Map<string, QueueState>;
  readonly history: History;
  /** The last jobs of schedules, also of deleted ones, by queue and id. */
  readonly lastRuns: LastRuns;
  /** See `receipts.ts`. */
  readonly outbox: { round: number; readonly receipts: Set<string> };
}

export type Context = CommandContext<QueueChange>;

export const newState = (): State => ({
  queues: new Map(),
  history: newHistory(),
  lastRuns: newLastRuns(),
  outbox: { round: 0, receipts: new Set() },
});

export function checkBytes(name: string, data: JobData = "", maxBytes = MAX_DATA_BYTES): void {
  const bytes = byteLengthOf(data);
  if (bytes <= maxBytes) return;
  throw new Rejection("TOO_LARGE", undefined, `The ${name} has ${bytes} bytes, and the limit is ${maxBytes}.`);
}

export const bytesOf = (id: string, data: JobData): number => id.length + byteLengthOf(data);

/** Returns the options that a job has to store itself; undefined if there are none. */
export function ownOptions(queue: QueueState, options: StoredOptions): StoredOptions | undefined {
  if (options.policy !== queue.policy) return options;
  if (Object.keys(options).length === 1) return undefined;
  const { policy: _, ...others } = options;
  return others;
}

const policyOf = (queue: QueueState, { options }: OpenJob): Policy => JSON.parse(options?.policy ?? queue.policy);

const isLimited = ({ options }: OpenJob): boolean => options?.account !== undefined;

/** Returns true if an active job has no attempt left after this one. */
function isLastAttempt(queue: QueueState, job: OpenJob, isStalled: boolean): boolean {
  const own = policyOf(queue, job).attempts;
  const attempts = job.attempts ?? 1;
  const isLastOfTaker = attempts >= (job.taken?.maxAttempts ?? 1);
  if (own === undefined || (isLastOfTaker && isLimited(job))) return isLastOfTaker;
  // As in BullMQ, where `attempts: 1` is the default, and one killed worker does not fail a job.
  return attempts >= own + (isStalled ? 1 : 0);
}

const stallRiskOf = (queue: QueueState, job: OpenJob): StallRisk => ({
  hasStalled: job.stalledTaker !== undefined,
  isLast: isLastAttempt(queue, job, true),
});

const jobTimer = (queue: string, id: string): string => `job ${joinNames(queue, id)}`;

/** Notifies the clients that watch a job. */
export function emitChange(queue: QueueState, id: string, { isWatched }: OpenJob, context: Context): void {
  if (isWatched) context.emit({ type: "changed" }, jobTopic(queue.name, id));
}

/** Returns the queue. Creates it if it does not exist. */
export function getOrCreateQueue(state: State, name: string): QueueState {
  const present = state.queues.get(name);
  if (present !== undefined) return present;
  const queue: QueueState = {
    name,
    jobs: new Map(),
    waiting: newPriorities(),
    delayed: newOrderedSet(),
    active: newOrderedSet(),
    policy: "{}",
    isPaused: false,
    takers: new Map(),
    stalled: new Map(),
    idle: newIdleTakers(),
    deduplications: new Map(),
    schedules: new Map(),
    bytes: 0,
  };
  state.queues.set(name, queue);
  return queue;
}

export function deleteIfEmpty(state: State, queue: QueueState): void {
  if (queue.jobs.size > 0 || queue.idle.takers.size > 0 || queue.isPaused) return;
  if (queue.deduplications.size + queue.schedules.size === 0) state.queues.delete(queue.name);
}

/** Adds a job whose id no job in the queue has. */
export function addJob(
  state: State,
  queue: QueueState,
  { id, data, delayMs }: { readonly id: string; readonly data: JobData; readonly delayMs: number },
  options: StoredOptions,
  context: Context,
): void {
  freeId(state.history, queue.name, id, context);
  if (queue.jobs.size === 0) queue.policy = options.policy ?? queue.policy;
  const job: OpenJob = { serial: context.fencingToken(), createdAt: context.loggedAt, position: 0, data };
  const own = ownOptions(queue, options);
  if (own !== undefined) job.options = own;
  // Its owner may have no right to send a command.
  if (options.owner !== undefined) job.isWatched = true;
  queue.jobs.set(id, job);
  queue.bytes += bytesOf(id, data);
  if (delayMs > 0) enqueueAfter(queue, id, job, delayMs, context);
  else enqueue(queue, id, job, append, context);
}

/** Takes a job out of the list of its state, and away from its taker. The caller has to give it its next state. */
export function unlist(queue: QueueState, id: string, job: OpenJob, context: Context): void {
  if (job.state === undefined) removeByPriority(queue.waiting, job.options?.priority ?? 0, job.position);
  else {
    remove(queue[job.state], job.position);
    context.clearTimer(jobTimer(queue.name, id));
  }
  if (job.taken === undefined) return;
  queue.takers.delete(job.taken.taker);
  job.taken = undefined;
}

/** Adds a job that is in no list to the waiting jobs, and notifies an idle taker. */
export function enqueue(
  queue: QueueState,
  id: string,
  job: OpenJob,
  add: typeof append | typeof prepend,
  context: Context,
): void {
  if (job.state !== undefined) job.state = undefined;
  job.position = addByPriority(queue.waiting, job.options?.priority ?? 0, id, add);
  emitChange(queue, id, job, context);
  notifyTakers(queue, context);
}

/** Like `enqueue`, after a delay. */
export function enqueueAfter(queue: QueueState, id: string, job: OpenJob, delayMs: number, context: Context): void {
  job.dueAt = context.loggedAt + Math.ceil(delayMs);
  if (delayMs <= 0) {
    enqueue(queue, id, job, append, context);
    return;
  }
  job.state = "delayed";
  job.position = append(queue.delayed, id);
  context.setTimer(jobTimer(queue.name, id), delayMs, "delayElapsed", { queue: queue.name, id });
  emitChange(queue, id, job, context);
}

/** Assigns a waiting job to a taker without a job. */
export function assign(
  queue: QueueState,
  options: TakeOptions & { readonly taker: string },
  id: string,
  job: OpenJob,
  context: Context,
): void {
  unlist(queue, id, job, context);
  job.state = "active";
  job.position = append(queue.active, id);
  job.attempts = (job.attempts ?? 0) + 1;
  job.processedAt = context.loggedAt;
  job.taken = { ...options, token: context.fencingToken() };
  if (needsConfirmation(stallRiskOf(queue, job))) job.taken.isUnconfirmed = true;
  queue.takers.set(options.taker, id);
  emitChange(queue, id, job, context);
}

/** Restarts the deadline of an active job, and returns the job. */
export function restartDeadline(queue: QueueState, id: string, job: OpenJob, context: Context): AssignedJob {
  const { name } = queue;
  const { token, visibilityTimeoutMs } = job.taken as NonNullable<OpenJob["taken"]>;
  // The signal of the job has to fire first, whatever the wall clocks show.
  const timer = { monotonic: true, endsWithProcess: true };
  context.setTimer(jobTimer(name, id), visibilityTimeoutMs, "jobExpired", { queue: name, id }, timer);
  const { serial, data, attempts: attempt = 1, options } = job;
  const schedule = pendingSchedule(queue, id, job, context);
  const { backoff } = policyOf(queue, job);
  const assigned = {
    id,
    serial,
    name: options?.name,
    data,
    backoff,
    isLimited: isLimited(job),
    attempt,
    token,
    ...stallRiskOf(queue, job),
    ...(options?.traceparent !== undefined && { traceparent: options.traceparent }),
  };
  return schedule === null ? assigned : { ...assigned, schedule };
}

/** Returns the schedule that can't continue until a client has taken this job; null if there is none. */
export function pendingSchedule(queue: QueueState, job: string, of: OpenJob, context: Context): PendingSchedule | null {
  const id = of.options?.schedule;
  const schedule = id === undefined ? undefined : queue.schedules.get(id);
  if (id === undefined || schedule === undefined) return null;
  const { repetition, missed, timeMs: lastMs, isAdded } = schedule;
  if (!isAdded || job !== jobIdOf(id, lastMs)) return null;
  return { id, ...repetition, lastMs, afterMs: missed === "all" ? lastMs : Math.max(lastMs, context.loggedAt) };
}

/** A taker continues the schedule before it starts the job. Until then no attempt counts, or the schedule could end. */
const isScheduleWaiting = (queue: QueueState, id: string, job: OpenJob, context: Context): boolean =>
  pendingSchedule(queue, id, job, context) !== null;

/** Removes a taker. If it has a job, that is returned as if it had never been taken. False if there is no such taker. */
export function removeTaker(state: State, { queue: name, taker }: OfTaker, context: Context): boolean {
  const queue = state.queues.get(name);
  if (queue !== undefined) cancelStalledAttempt(queue, taker);
  const id = queue?.takers.get(taker);
  if (queue === undefined || (!removeIdle(queue, taker, context) && id === undefined)) return false;
  context.detach(joinNames(name, taker));
  const job = id === undefined ? undefined : queue.jobs.get(id);
  if (id !== undefined && job !== undefined) {
    cancelAttempt(queue, id, job, context);
    enqueue(queue, id, job, prepend, context);
  } else notifyTakers(queue, context);
  deleteIfEmpty(state, queue);
  return true;
}

/** Like `unlist`, for an active job whose attempt does not count. */
export function cancelAttempt(queue: QueueState, id: string, job: OpenJob, context: Context): void {
  unlist(queue, id, job, context);
  job.attempts = (job.attempts ?? 1) - 1;
}

const STALLED = { delayMs: 0, reason: "not acknowledged in time", isStalled: true } as const;

/** Ends an attempt that was not acknowledged in time. */
export function expireAttempt(state: State, { queue: name, id }: OfJob, context: Context): void {
  const queue = state.queues.get(name);
  const job = queue?.jobs.get(id);
  if (queue === undefined || job?.taken === undefined) return;
  const { taker, token, isUnconfirmed } = job.taken;
  if (isUnconfirmed === true || isScheduleWaiting(queue, id, job, context)) {
    removeTaker(state, { queue: name, taker }, context);
    return;
  }
  forgetStalledTaker(queue, job);
  job.stalledTaker = taker;
  queue.stalled.set(taker, id);
  failAttempt(state, { queue: name, id, taker, token }, STALLED, context);
}

/** Gives a job its attempt back, if it has stalled with a taker that turns out not to have started it. */
export function cancelStalledAttempt(queue: QueueState, taker: string): void {
  const job = queue.jobs.get(queue.stalled.get(taker) ?? "");
  if (job === undefined) return;
  queue.stalled.delete(taker);
  job.attempts = (job.attempts ?? 1) - 1;
  if (job.reason === STALLED.reason) job.reason = undefined;
}

export function forgetStalledTaker(queue: QueueState, { stalledTaker }: OpenJob): void {
  if (stalledTaker !== undefined) queue.stalled.delete(stalledTaker);
}

/** Returns the job, with its queue, if this taker still has it. */
export function findTaken(
  state: State,
  { queue: name, id, taker, token }: OfTakenJob,
): { readonly queue: QueueState; readonly job: OpenJob } | null {
  const queue = state.queues.get(name);
  const job = queue?.jobs.get(id);
  if (queue === undefined || job?.taken === undefined) return null;
  return job.taken.token === token && job.taken.taker === taker ? { queue, job } : null;
}

/** The end of an attempt that has failed. */
export interface Failure {
  /** The delay before the next attempt. */
  readonly delayMs: number;
  readonly reason?: string | undefined;
  readonly stack?: string | undefined;
  /** There is no next attempt. */
  readonly isUnrecoverable?: boolean | undefined;
  /** The taker has not answered, so the job may not even have started. */
  readonly isStalled?: true;
}

/** Ends an attempt that has failed. Returns the new state of the job; null if the taker does not have it. */
export function failAttempt(
  state: State,
  { id, ...taken }: OfTakenJob,
  { delayMs, reason, stack, isUnrecoverable, isStalled }: Failure,
  context: Context,
): JobState | null {
  const found = findTaken(state, { id, ...taken });
  if (found === null) return null;
  const { queue, job } = found;
  const hasAttempt =
    isUnrecoverable !== true && job.hasSuccessor !== true && !isLastAttempt(queue, job, isStalled === true);
  job.reason = reason;
  if (job.stack !== stack) job.stack = stack;
  // A user may have sent a cron expression that no taker can compute.
  const isUnstarted = !isLimited(job) && isScheduleWaiting(queue, id, job, context);
  if (!hasAttempt && !isUnstarted) {
    finish(state, queue, id, { state: "failed", token: taken.token }, context);
    return "failed";
  }
  if (isUnstarted) cancelAttempt(queue, id, job, context);
  else unlist(queue, id, job, context);
  enqueueAfter(queue, id, job, delayMs, context);
  return job.state ?? "waiting";
}

/** Moves an active job to the history. */
export function finish(state: State, queue: QueueState, id: string, outcome: Outcome, context: Context): void {
  const job = queue.jobs.get(id) as OpenJob;
  const { serial, createdAt, position, attempts, processedAt, progress, reason, stack, data } = job;
  const policy = policyOf(queue, job);
  // `retry` may add it again when the queue has another policy.
  const options = outcome.state === "failed" ? { policy: queue.policy, ...job.options } : job.options;
  const times = { createdAt, processedAt, finishedAt: context.loggedAt, sinceMs: context.elapsedMs };
  const finished: FinishedJob = { serial, options, position, attempts, progress, reason, data, ...times, ...outcome };
  if (stack !== undefined) finished.stack = stack;
  deleteJob(queue, id, job, context);
  context.skipQuota(); // If active jobs have used up the reserve, only their end makes room.
  remember(state.history, queue.name, id, finished, policy, context);
  deleteIfEmpty(state, queue);
}

/** Deletes a job from its queue. */
export function deleteJob(queue: QueueState, id: string, job: OpenJob, context: Context): void {
  unlist(queue, id, job, context);
  emitChange(queue, id, job, context);
  forgetStalledTaker(queue, job);
  queue.jobs.delete(id);
  queue.bytes -= bytesOf(id, job.data);
  const key = job.options?.deduplicationId;
  if (key === undefined) return;
  const deduplication = queue.deduplications.get(key);
  if (deduplication?.job === id && !deduplication.hasTtl) queue.deduplications.delete(key);
}
