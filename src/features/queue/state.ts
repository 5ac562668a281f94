/** The state of the queue machine, and the steps that its commands share. */

import { type CommandContext, Rejection } from "../../machine/typed/definition.ts";
import { type LastRuns, type MissedRuns, newLastRuns } from "../schedule/last-runs.ts";
import { joinNames } from "../shared/checks.ts";
import { append, newOrderedSet, type OrderedSet, prepend, remove, shift } from "../shared/ordered-set.ts";
import { newRecentTokens, type RecentTokens } from "../shared/recent-results.ts";

/**
 * Notifies a waiting taker, on its own topic, that it has been assigned a job; or the clients that wait for the result of a job, on its
 * topic, that it has ended.
 */
export interface QueueChange {
  readonly type: "assigned" | "ended";
}

export interface OfJob {
  readonly queue: string;
  /** Created by the client that adds the job, so that a retry does not add it twice. */
  readonly id: string;
}

export interface OfTakenJob extends OfJob {
  readonly taker: string;
  /** The token with which it has taken the job. */
  readonly token: number;
}

/** A job that a taker has. */
export interface AssignedJob {
  readonly id: string;
  readonly item: Uint8Array;
  /** 1 for the first taker. */
  readonly attempt: number;
  /** Larger than that of every earlier assignment. */
  readonly token: number;
  /** The schedule that has added the job, if it does not know its next time yet. */
  readonly schedule?: PendingSchedule;
}

/** A schedule whose next time a client has to compute. */
export interface PendingSchedule {
  readonly id: string;
  readonly cron: string;
  readonly timeZone: string;
  /** The time of its last job. */
  readonly lastMs: number;
  /** The next time must be after this one. */
  readonly afterMs: number;
}

/** A job that has failed too often. */
export interface DeadLetter {
  readonly item: Uint8Array;
  readonly priority: number;
  readonly schedule: string | null;
  readonly attempts: number;
  /** Why the last attempt has failed; null if the taker has not said it. */
  readonly reason: string | null;
  readonly position: number;
}

export interface JobState {
  readonly item: Uint8Array;
  /** Ready jobs with a lower number are taken first. */
  readonly priority: number;
  /** The id of the schedule that has added it. */
  readonly schedule: string | null;
  attempts: number;
  /** When it became ready, in milliseconds since 1970. */
  readyMs: number;
  /** The position among the ready jobs of its priority; null if it is delayed or taken. */
  position: number | null;
  taken: { readonly taker: string; readonly token: number } | null;
  /** A client waits for its result. */
  isAwaited: boolean;
}

/** Adds jobs at the times of a cron expression. */
export interface ScheduleState {
  readonly cron: string;
  readonly timeZone: string;
  readonly missed: MissedRuns;
  readonly item: Uint8Array;
  readonly priority: number;
  /** The time of the next job, in milliseconds since 1970. */
  readonly timeMs: number;
  /** That job was added, and no client has computed the following time yet. */
  readonly isAdded: boolean;
}

/** The options of a request for a job. */
export interface TakeOptions {
  /** The job is visible to others again if it is not acknowledged within this time. */
  readonly visibleMs: number;
  /** The job becomes a dead letter if this many attempts have failed. */
  readonly attemptsMax: number;
}

/** A client that waits for a job, or has one. Until it has fetched its job, it is attached to its lease. */
interface Taker extends TakeOptions {
  /** The position among the waiting takers; null for a taker with a job. */
  readonly position: number | null;
  readonly job: string | null;
}

export interface QueueState {
  readonly name: string;
  /** All jobs except dead letters, by id. */
  readonly jobs: Map<string, JobState>;
  /** The ids of the jobs that can be taken now, by priority. */
  readonly ready: Map<number, OrderedSet>;
  /** Jobs are not given to takers. */
  isPaused: boolean;
  readonly takers: Map<string, Taker>;
  /** The takers without a job. */
  readonly waiting: OrderedSet;
  readonly dead: Map<string, DeadLetter>;
  readonly deadOrder: OrderedSet;
  readonly schedules: Map<string, ScheduleState>;
  bytes: number;
}

export interface State {
  /** Queues that hold at least one job, taker or schedule, and paused ones. */
  readonly queues: Map<string, QueueState>;
  /** The recently acknowledged jobs, by queue and id, with the tokens that acknowledged them. */
  readonly done: RecentTokens;
  readonly results: RecentResults;
  /** The last jobs of schedules, also of deleted ones, by queue and id. */
  readonly lastRuns: LastRuns;
}

interface KeptResult {
  readonly result: Uint8Array;
  readonly position: number;
}

/** The last results of jobs, by queue and id. */
interface RecentResults {
  readonly values: Map<string, KeptResult>;
  /** The keys of `values`, the oldest first. */
  readonly order: OrderedSet;
  bytes: number;
}

export const PRIORITY_MAX = 100;
const ITEM_BYTES_MAX = 1024 * 1024;
const RESULTS_BYTES_MAX = 16 * 1024 * 1024;
/** The memory of a kept result beside its bytes. */
const RESULT_OVERHEAD_BYTES = 512;

export type Context = CommandContext<QueueChange>;

export const DONE_MAX = 10_000;

export interface OfTaker {
  readonly queue: string;
  /** A random id that the client creates for each job that it takes. It is secret: any client that knows it can return the job. */
  readonly taker: string;
}

const newResults = (): RecentResults => ({ values: new Map(), order: newOrderedSet(), bytes: 0 });
export const newState = (): State => ({
  queues: new Map(),
  done: newRecentTokens(),
  results: newResults(),
  lastRuns: newLastRuns(),
});

/** Keeps a result until there are too many others, in place of that of an earlier job with the same id. */
export function rememberResult({ results }: State, key: string, result: Uint8Array | null, context: Context): void {
  const { values, order } = results;
  const present = values.get(key);
  if (present !== undefined) {
    remove(order, present.position);
    forgetResult(results, key, present);
  }
  if (result === null) return;
  values.set(key, { result, position: append(order, key) });
  results.bytes += bytesOf(key, result);
  const { historyBytes } = context;
  const isTooLarge = (): boolean =>
    results.bytes > RESULTS_BYTES_MAX || results.bytes + values.size * RESULT_OVERHEAD_BYTES > historyBytes;
  while (values.size > DONE_MAX || (values.size > 1 && isTooLarge())) {
    const oldest = shift(order);
    const value = oldest === null ? undefined : values.get(oldest);
    if (oldest === null || value === undefined) break;
    forgetResult(results, oldest, value);
  }
}

function forgetResult(results: RecentResults, key: string, { result }: KeptResult): void {
  results.values.delete(key);
  results.bytes -= bytesOf(key, result);
}

/** The topic of changes for clients that wait for the result of a job. */
export const resultTopic = (queue: string, id: string): string => joinNames(queue, `result ${id}`);

/** Notifies the clients that wait for the result. */
export function emitEnd(queue: QueueState, id: string, { isAwaited }: JobState, context: Context): void {
  if (isAwaited) context.emit({ type: "ended" }, resultTopic(queue.name, id));
}

export function checkItem({ byteLength }: Uint8Array, bytesMax = ITEM_BYTES_MAX): void {
  if (byteLength <= bytesMax) return;
  throw new Rejection("TOO_LARGE", undefined, `The item has ${byteLength} bytes, and the limit is ${bytesMax}.`);
}

export const bytesOf = (id: string, item: Uint8Array): number => id.length + item.byteLength;

const jobTimer = (queue: string, id: string): string => `job ${joinNames(queue, id)}`;

/** Returns the queue. Creates it if it does not exist. */
export function getOrCreateQueue(state: State, name: string): QueueState {
  const present = state.queues.get(name);
  if (present !== undefined) return present;
  const queue: QueueState = {
    name,
    jobs: new Map(),
    ready: new Map(),
    isPaused: false,
    takers: new Map(),
    waiting: newOrderedSet(),
    dead: new Map(),
    deadOrder: newOrderedSet(),
    schedules: new Map(),
    bytes: 0,
  };
  state.queues.set(name, queue);
  return queue;
}

export function deleteIfEmpty(state: State, { name, jobs, takers, dead, schedules, isPaused }: QueueState): void {
  if (jobs.size + takers.size + dead.size + schedules.size === 0 && !isPaused) state.queues.delete(name);
}

/** Returns the first ready job with the lowest priority, or null. */
export function firstReady({ ready }: QueueState): string | null {
  const used = [...ready.keys()].filter((priority) => ready.get(priority)?.at.size !== 0);
  const first = ready.get(Math.min(...used));
  return first?.at.get(first.first) ?? null;
}

export function addJob(
  queue: QueueState,
  id: string,
  { item, priority, schedule }: Pick<JobState, "item" | "priority" | "schedule">,
): void {
  queue.jobs.set(id, {
    item,
    priority,
    schedule,
    attempts: 0,
    readyMs: 0,
    position: null,
    taken: null,
    isAwaited: false,
  });
}

/** Makes a job visible: assigns it to the taker that has waited longest, or adds it to the ready jobs. */
export function makeReady(queue: QueueState, id: string, add: typeof append | typeof prepend, context: Context): void {
  const job = queue.jobs.get(id);
  // A job that was returned has waited since it was ready for the first time.
  if (job !== undefined && add === append) job.readyMs = context.timeMs;
  const taker = queue.isPaused ? null : shift(queue.waiting);
  if (taker !== null) {
    assign(queue, taker, id, context);
    // It may have died. Then the job returns at the end of its lease, or after this time.
    const { visibleMs = 0 } = queue.takers.get(taker) ?? {};
    context.setTimer(jobTimer(queue.name, id), visibleMs, "leave", { queue: queue.name, taker });
    context.emit({ type: "assigned" }, joinNames(queue.name, taker));
  } else if (job !== undefined) {
    const ready = queue.ready.get(job.priority) ?? newOrderedSet();
    queue.ready.set(job.priority, ready);
    job.position = add(ready, id);
  }
}

function removeFromReady(queue: QueueState, job: JobState): void {
  const ready = queue.ready.get(job.priority);
  if (job.position !== null && ready !== undefined) remove(ready, job.position);
  job.position = null;
}

export function makeReadyAfter(queue: QueueState, id: string, delayMs: number, context: Context): void {
  if (delayMs <= 0) makeReady(queue, id, append, context);
  else context.setTimer(jobTimer(queue.name, id), delayMs, "delayElapsed", { queue: queue.name, id });
}

/** Assigns a job that no taker has to a taker without a job. */
export function assign(queue: QueueState, taker: string, id: string, context: Context): void {
  const [job, options] = [queue.jobs.get(id), queue.takers.get(taker)];
  if (job === undefined || options === undefined) return;
  removeFromReady(queue, job);
  job.attempts++;
  job.taken = { taker, token: context.token() };
  queue.takers.set(taker, { ...options, position: null, job: id });
}

/** Restarts the deadline of the job of a taker, and returns the job; null if it has none. */
export function restartDeadline(queue: QueueState, taker: string, context: Context): AssignedJob | null {
  const { name } = queue;
  const { job: id = null, visibleMs = 0 } = queue.takers.get(taker) ?? {};
  const job = id === null ? undefined : queue.jobs.get(id);
  if (id === null || job?.taken == null) return null;
  const { token } = job.taken;
  // The signal of the job has to fire first, whatever the wall clocks show.
  context.setTimer(jobTimer(name, id), visibleMs, "jobExpired", { queue: name, id, taker, token }, { monotonic: true });
  const schedule = pendingSchedule(queue, id, job, context);
  return { id, item: job.item, attempt: job.attempts, token, ...(schedule === null ? {} : { schedule }) };
}

/** Begins the ids of the jobs of schedules, and no others: a producer could stop a schedule by taking its next id. */
export const SCHEDULED = "schedule:";

/** Returns the id of the job that a schedule adds for a time. */
export const jobIdOf = (schedule: string, timeMs: number): string => `${SCHEDULED}${schedule}:${timeMs}`;

function pendingSchedule(queue: QueueState, job: string, of: JobState, context: Context): PendingSchedule | null {
  const { schedule: id } = of;
  const schedule = id === null ? undefined : queue.schedules.get(id);
  if (id === null || schedule === undefined) return null;
  const { cron, timeZone, missed, timeMs: lastMs, isAdded } = schedule;
  if (!isAdded || job !== jobIdOf(id, lastMs)) return null;
  return { id, cron, timeZone, lastMs, afterMs: missed === "all" ? lastMs : Math.max(lastMs, context.timeMs) };
}

/** Removes a taker. If it has a job, that is returned as if it had never been taken. False if there is no such taker. */
export function removeTaker(state: State, { queue: name, taker }: OfTaker, context: Context): boolean {
  const queue = state.queues.get(name);
  const present = queue?.takers.get(taker);
  if (queue === undefined || present === undefined) return false;
  context.detach(joinNames(name, taker));
  const { job: id, position } = present;
  const job = id === null ? undefined : queue.jobs.get(id);
  if (id !== null && job !== undefined) {
    unassign(queue, id, context);
    job.attempts--;
    makeReady(queue, id, prepend, context);
  } else if (position !== null) {
    remove(queue.waiting, position);
    queue.takers.delete(taker);
  }
  deleteIfEmpty(state, queue);
  return true;
}

/** Takes a job away from its taker, and returns the options that it was taken with. */
export function unassign(queue: QueueState, id: string, context: Context): TakeOptions | null {
  const job = queue.jobs.get(id);
  if (job?.taken == null) return null;
  const { taker } = job.taken;
  const options = queue.takers.get(taker) ?? null;
  queue.takers.delete(taker);
  job.taken = null;
  context.clearTimer(jobTimer(queue.name, id));
  return options;
}

/** Returns the queue if this taker still has the job. */
export function queueWithTaken(state: State, { queue: name, id, taker, token }: OfTakenJob): QueueState | null {
  const queue = state.queues.get(name);
  const taken = queue?.jobs.get(id)?.taken;
  return queue !== undefined && taken?.token === token && taken.taker === taker ? queue : null;
}

/** Handles a failed attempt: the job becomes visible again after the delay, or a dead letter. */
export function failAttempt(
  queue: QueueState,
  id: string,
  { delayMs, reason }: { readonly delayMs: number; readonly reason: string | null },
  context: Context,
): void {
  const options = unassign(queue, id, context);
  const job = queue.jobs.get(id);
  if (options === null || job === undefined) return;
  const { item, priority, schedule, attempts } = job;
  // Without its last job, a schedule would not continue: no client has computed the next time yet.
  const isNeeded = pendingSchedule(queue, id, job, context) !== null;
  if (attempts < options.attemptsMax || isNeeded) {
    makeReadyAfter(queue, id, delayMs, context);
    return;
  }
  emitEnd(queue, id, job, context);
  queue.jobs.delete(id);
  queue.dead.set(id, { item, priority, schedule, attempts, reason, position: append(queue.deadOrder, id) });
}

/** Deletes a job that no taker has. Returns false if there is none, or a schedule waits until it is taken. */
export function removeJob(queue: QueueState, id: string, context: Context): boolean {
  const job = queue.jobs.get(id);
  if (job === undefined || job.taken !== null || pendingSchedule(queue, id, job, context) !== null) return false;
  removeFromReady(queue, job);
  emitEnd(queue, id, job, context);
  context.clearTimer(jobTimer(queue.name, id));
  queue.jobs.delete(id);
  queue.bytes -= bytesOf(id, job.item);
  return true;
}

export function removeDeadLetter(queue: QueueState | undefined, id: string): DeadLetter | null {
  const letter = queue?.dead.get(id);
  if (queue === undefined || letter === undefined) return null;
  queue.dead.delete(id);
  remove(queue.deadOrder, letter.position);
  return letter;
}
