/**
 * The jobs that have finished. They are outside of their queues, so they count neither for a queue's limits, nor for its
 * share of the quota, nor for an account. Each queue has three lists:
 *
 * - `completed` and `failed`, with the limits that their jobs have asked for.
 * - `removed`: the outcomes of jobs that have left those soon after they finished. They answer clients that wait for the
 *   result, and acknowledgements that are repeated.
 *
 * All lists together take at most `historyBytes`. Beyond that, only lists with more than an equal share lose jobs, so a
 * busy queue does not empty the history of another.
 */

import { shallowSizeOf, sizeOfText } from "../../machine/size.ts";
import type { CommandContext } from "../../machine/typed/definition.ts";
import { joinNames, nameOf } from "../shared/checks.ts";
import { append, firstOf, newOrderedSet, type OrderedSet, remove } from "../shared/ordered-set.ts";
import type { FinishedJob, KeepJobs, OfSerial, Policy } from "./records.ts";

type Context = CommandContext<never>;
export type ListKind = FinishedJob["state"] | "removed";

interface Limits {
  readonly count: number;
  readonly ageMs: number;
}

interface List {
  /** The keys of its jobs, the oldest first. */
  readonly order: OrderedSet;
  /** The limits of the job that has finished last, of those that may set them. */
  count: number;
  ageMs: number;
  /** The account that has added all of its jobs, if there is one. */
  account: string | null;
  /** The elapsed time at which its timer fires; infinite if none is set. */
  dueMs: number;
  bytes: number;
  /** Its position in `turns`. */
  turn: number;
}

export interface History {
  /** By queue and id; and by serial too, if a later job has the id. */
  readonly jobs: Map<string, FinishedJob>;
  /** The lists that have jobs, by queue and kind. */
  readonly lists: Map<string, List>;
  /** The keys of `lists`, in the order in which they lose jobs if memory is short. */
  readonly turns: OrderedSet;
  bytes: number;
}

const NO_LIMIT = Number.POSITIVE_INFINITY;
const DAY_MS = 24 * 60 * 60 * 1_000;
const DEFAULTS: Readonly<Record<ListKind, Limits>> = {
  completed: { count: 10_000, ageMs: DAY_MS },
  failed: { count: 10_000, ageMs: 14 * DAY_MS },
  removed: { count: 10_000, ageMs: 60_000 },
};
/** Bounds the work of a command. A timer continues it. */
const MAX_STEPS = 200;
/** The jobs of a list expire together, at most this often. */
const EXPIRY_INTERVAL_MS = 1_000;
/** The memory of a job without its texts and data, of its options, and of a list with its timer. */
const JOB_BYTES = 450;
const OPTIONS_BYTES = 100;
const LIST_BYTES = 1_200;

export const newHistory = (): History => ({ jobs: new Map(), lists: new Map(), turns: newOrderedSet(), bytes: 0 });

/** Returns the keys in `jobs` of the completed or failed jobs of a queue, the oldest first. */
export const orderOf = ({ lists }: History, queue: string, kind: ListKind): OrderedSet | undefined =>
  lists.get(joinNames(queue, kind))?.order;

/** Yields the names of the queues that have completed or failed jobs, each once. */
export function* queuesOf({ lists }: History): Generator<string> {
  for (const key of lists.keys()) {
    const queue = nameOf(key);
    const kind = lists.has(joinNames(queue, "completed")) ? "completed" : "failed";
    if (key === joinNames(queue, kind)) yield queue;
  }
}

/** Returns a finished job, also one that was removed. */
export function findFinished({ jobs }: History, { queue, id, serial }: OfSerial): FinishedJob | undefined {
  const key = joinNames(queue, id);
  const latest = jobs.get(key);
  return serial === undefined || latest?.serial === serial ? latest : jobs.get(joinNames(key, `${serial}`));
}

/** Adds a job that has just finished, and applies its limits to its list. */
export function remember(
  history: History,
  queue: string,
  id: string,
  job: FinishedJob,
  policy: Policy,
  context: Context,
): void {
  const { state: kind } = job;
  const own = kind === "completed" ? policy.removeOnComplete : policy.removeOnFail;
  if (own?.count === 0) keepOutcome(history, joinNames(queue, id), job, context);
  else {
    setLimits(add(history, joinNames(queue, id), job), job, own);
    trim(history, queue, kind, context);
  }
  // Enough steps to remove as many bytes as were added, also from small jobs.
  makeRoom(history, context, MAX_STEPS + (2 * sizeOfJob(id, job)) / JOB_BYTES);
}

/** A limited secret can only lower the defaults, and only while the list has no jobs of others. */
function setLimits(list: List, { state: kind, options }: FinishedJob, own: KeepJobs | undefined): void {
  const account = options?.account ?? null;
  if (list.order.at.size === 1) list.account = account;
  else if (list.account !== null && list.account !== account) Object.assign(list, DEFAULTS[kind], { account: null });
  if (list.account !== account) return;
  // A job without limits of its own does not shorten a history that others have asked for.
  const { count = NO_LIMIT, ageMs = NO_LIMIT } = own ?? atLeastDefaults(list, kind);
  list.count = account === null ? count : Math.min(count, DEFAULTS[kind].count);
  list.ageMs = account === null ? ageMs : Math.min(ageMs, DEFAULTS[kind].ageMs);
}

/** Removes the finished job with an id, because another job takes that. */
export function freeId(history: History, queue: string, id: string, context: Context): void {
  const key = joinNames(queue, id);
  const job = forget(history, key, context);
  if (job !== undefined && isRecent(job, context)) keepOutcome(history, joinNames(key, `${job.serial}`), job, context);
}

/** Deletes a finished job with its outcome, and returns it. */
export function forget(history: History, key: string, context: Context): FinishedJob | undefined {
  const job = history.jobs.get(key);
  if (job === undefined) return undefined;
  history.jobs.delete(key);
  const listKey = listKeyOf(key, job);
  const list = history.lists.get(listKey) as List;
  remove(list.order, job.position);
  grow(history, list, -sizeOfJob(key, job));
  if (list.order.at.size > 0) return job;
  history.bytes -= list.bytes;
  history.lists.delete(listKey);
  remove(history.turns, list.turn);
  context.clearTimer(timerOf(listKey));
  return job;
}

/** The timer of a list has fired. */
export function expire(history: History, queue: string, kind: ListKind, context: Context): void {
  const list = history.lists.get(joinNames(queue, kind));
  if (list !== undefined) list.dueMs = NO_LIMIT;
  trim(history, queue, kind, context);
}

/** Removes the oldest jobs of the largest lists, until the history fits into the memory that the quota leaves for it. */
export function makeRoom(history: History, context: Context, maxSteps = MAX_STEPS): void {
  if (history.bytes === 0) return;
  const { historyBytes } = context;
  for (let steps = 0; history.bytes > historyBytes; steps++) {
    if (steps >= maxSteps) {
      context.setTimer("history", 0, "historyFull");
      return;
    }
    const listKey = firstOf(history.turns) as string;
    const list = history.lists.get(listKey) as List;
    if (list.bytes * history.lists.size > historyBytes) removeOldest(history, list, context);
    else {
      remove(history.turns, list.turn);
      list.turn = append(history.turns, listKey);
    }
  }
}

/** Removes the jobs of a list that exceed its limits, and sets its timer for the next one. */
function trim(history: History, queue: string, kind: ListKind, context: Context): void {
  const listKey = joinNames(queue, kind);
  const list = history.lists.get(listKey);
  const nowMs = context.elapsedMs;
  for (let steps = 0; list !== undefined && list.order.at.size > 0; steps++) {
    const { sinceMs } = history.jobs.get(firstOf(list.order) as string) as FinishedJob;
    const { count, ageMs } = list;
    const leftMs = list.order.at.size > count ? 0 : ageMs - (nowMs - sinceMs);
    if (leftMs <= 0 && steps < MAX_STEPS) {
      removeOldest(history, list, context);
      continue;
    }
    const delayMs = leftMs <= 0 ? 0 : Math.max(leftMs, EXPIRY_INTERVAL_MS);
    if (nowMs + delayMs >= list.dueMs) return;
    list.dueMs = nowMs + delayMs;
    context.setTimer(timerOf(listKey), delayMs, "historyExpired", { queue, kind });
    return;
  }
}

function removeOldest(history: History, list: List, context: Context): void {
  const key = firstOf(list.order) as string;
  const job = forget(history, key, context);
  if (job?.data !== undefined && isRecent(job, context)) keepOutcome(history, key, job, context);
}

function keepOutcome(history: History, key: string, job: FinishedJob, context: Context): void {
  job.data = undefined;
  job.sinceMs = context.elapsedMs;
  add(history, key, job);
  trim(history, nameOf(key), "removed", context);
}

function add(history: History, key: string, job: FinishedJob): List {
  const listKey = listKeyOf(key, job);
  let list = history.lists.get(listKey);
  if (list === undefined) {
    const turn = append(history.turns, listKey);
    list = { order: newOrderedSet(), ...DEFAULTS[kindOf(job)], account: null, dueMs: NO_LIMIT, bytes: 0, turn };
    history.lists.set(listKey, list);
    grow(history, list, LIST_BYTES + 4 * sizeOfText(listKey));
  }
  job.position = append(list.order, key);
  history.jobs.set(key, job);
  grow(history, list, sizeOfJob(key, job));
  return list;
}

function grow(history: History, list: List, bytes: number): void {
  list.bytes += bytes;
  history.bytes += bytes;
}

const atLeastDefaults = ({ count, ageMs }: Limits, kind: ListKind): Limits => ({
  count: Math.max(count, DEFAULTS[kind].count),
  ageMs: Math.max(ageMs, DEFAULTS[kind].ageMs),
});

const isRecent = ({ sinceMs }: FinishedJob, { elapsedMs }: Context): boolean =>
  elapsedMs - sinceMs < DEFAULTS.removed.ageMs;
const kindOf = ({ data, state }: FinishedJob): ListKind => (data === undefined ? "removed" : state);
const listKeyOf = (key: string, job: FinishedJob): string => joinNames(nameOf(key), kindOf(job));
const timerOf = (listKey: string): string => `history ${listKey}`;

function sizeOfJob(key: string, { data, result, progress, reason, stack, resultError, options }: FinishedJob): number {
  const { name, owner, policy, account, schedule, deduplicationId, traceparent } = options ?? {};
  let bytes = JOB_BYTES + 2 * sizeOfText(key) + (options === undefined ? 0 : OPTIONS_BYTES);
  for (const part of [
    data,
    result,
    progress,
    reason,
    stack,
    resultError,
    name,
    owner,
    policy,
    account,
    schedule,
    deduplicationId,
    traceparent,
  ]) {
    bytes += shallowSizeOf(part);
  }
  return bytes;
}
