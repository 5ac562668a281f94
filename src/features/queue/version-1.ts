/**
 * Version 1 of the queues, as release 0.1.0 has it. A cluster runs it until every member has been upgraded, so it must not change.
 * The release after the next one no longer needs it.
 */

import { type CommandContext, changesOf, machine, Rejection } from "../../machine/typed/definition.ts";
import { checkInteger, checkNames, checkNumber, checkTtl, full, invalid, joinNames } from "../shared/checks.ts";
import { type PageRequest, pageOf } from "../shared/named-page.ts";
import { append, newOrderedSet, type OrderedSet, prepend, remove, shift } from "../shared/ordered-set.ts";
import { newRecentTokens, type RecentTokens, rememberToken } from "../shared/recent-results.ts";

interface QueueChange {
  readonly type: "assigned";
}

interface OfJob {
  readonly queue: string;
  readonly id: string;
}

interface OfTakenJob extends OfJob {
  readonly taker: string;
  readonly token: number;
}

interface AssignedJob {
  readonly id: string;
  readonly item: Uint8Array;
  readonly attempt: number;
  readonly token: number;
}

interface DeadLetter {
  readonly item: Uint8Array;
  readonly attempts: number;
  readonly position: number;
}

interface JobState {
  readonly item: Uint8Array;
  attempts: number;
  readyMs: number;
  taken: { readonly taker: string; readonly token: number } | null;
}

interface TakeOptions {
  readonly visibleMs: number;
  readonly attemptsMax: number;
  readonly ttlMs: number;
}

interface Taker extends TakeOptions {
  readonly position: number | null;
  readonly job: string | null;
}

interface QueueState {
  readonly name: string;
  readonly jobs: Map<string, JobState>;
  readonly ready: OrderedSet;
  readonly takers: Map<string, Taker>;
  readonly waiting: OrderedSet;
  readonly dead: Map<string, DeadLetter>;
  readonly deadOrder: OrderedSet;
  bytes: number;
}

export interface StateVersion1 {
  readonly queues: Map<string, QueueState>;
  readonly done: RecentTokens;
}

type Context = CommandContext<QueueChange>;

const DELAY_STEP_MS = 30_000;
const DONE_MAX = 10_000;

const newState = (): StateVersion1 => ({ queues: new Map(), done: newRecentTokens() });

const bytesOf = (id: string, item: Uint8Array): number => id.length + item.byteLength;

const jobTimer = (queue: string, id: string): string => `job ${joinNames(queue, id)}`;
const takerTimer = (queue: string, taker: string): string => `taker ${joinNames(queue, taker)}`;

function getOrCreateQueue(state: StateVersion1, name: string): QueueState {
  const present = state.queues.get(name);
  if (present !== undefined) return present;
  const queue: QueueState = {
    name,
    jobs: new Map(),
    ready: newOrderedSet(),
    takers: new Map(),
    waiting: newOrderedSet(),
    dead: new Map(),
    deadOrder: newOrderedSet(),
    bytes: 0,
  };
  state.queues.set(name, queue);
  return queue;
}

function deleteIfEmpty(state: StateVersion1, { name, jobs, takers, dead }: QueueState): void {
  if (jobs.size + takers.size + dead.size === 0) state.queues.delete(name);
}

function makeReady(queue: QueueState, id: string, add: typeof append | typeof prepend, context: Context): void {
  const job = queue.jobs.get(id);
  if (job !== undefined && add === append) job.readyMs = context.timeMs;
  const taker = shift(queue.waiting);
  if (taker === null) {
    add(queue.ready, id);
    return;
  }
  assign(queue, taker, id, context);
  context.emit({ type: "assigned" }, joinNames(queue.name, taker));
}

function makeReadyAfter(queue: QueueState, id: string, delayMs: number, context: Context): void {
  if (delayMs <= 0) {
    makeReady(queue, id, append, context);
    return;
  }
  const stepMs = Math.min(delayMs, DELAY_STEP_MS);
  const args = { queue: queue.name, id, leftMs: delayMs - stepMs };
  context.setTimer(jobTimer(queue.name, id), stepMs, "delayElapsed", args);
}

function assign(queue: QueueState, taker: string, id: string, context: Context): AssignedJob | null {
  const [job, options] = [queue.jobs.get(id), queue.takers.get(taker)];
  if (job === undefined || options === undefined) return null;
  job.attempts++;
  job.taken = { taker, token: context.token() };
  queue.takers.set(taker, { ...options, position: null, job: id });
  context.clearTimer(takerTimer(queue.name, taker));
  return restartTimer(queue, taker, context);
}

function addWaitingTaker(queue: QueueState, taker: string, options: TakeOptions, context: Context): void {
  queue.takers.set(taker, { ...options, position: append(queue.waiting, taker), job: null });
  restartTimer(queue, taker, context);
}

function restartTimer(queue: QueueState, taker: string, context: Context): AssignedJob | null {
  const { name } = queue;
  const present = queue.takers.get(taker);
  const job = present?.job == null ? undefined : queue.jobs.get(present.job);
  if (present === undefined) return null;
  if (present.job === null || job?.taken == null) {
    context.setTimer(takerTimer(name, taker), present.ttlMs, "takerExpired", { queue: name, taker });
    return null;
  }
  const { job: id, visibleMs } = present;
  const { token } = job.taken;
  context.setTimer(jobTimer(name, id), visibleMs, "jobExpired", { queue: name, id, taker, token });
  return { id, item: job.item, attempt: job.attempts, token };
}

function removeWaitingTaker(queue: QueueState, taker: string, context: Context): void {
  const position = queue.takers.get(taker)?.position ?? null;
  if (position === null) return;
  remove(queue.waiting, position);
  queue.takers.delete(taker);
  context.clearTimer(takerTimer(queue.name, taker));
}

function unassign(queue: QueueState, id: string, context: Context): TakeOptions | null {
  const job = queue.jobs.get(id);
  if (job?.taken == null) return null;
  const { taker } = job.taken;
  const options = queue.takers.get(taker) ?? null;
  queue.takers.delete(taker);
  job.taken = null;
  context.clearTimer(jobTimer(queue.name, id));
  return options;
}

function queueWithTaken(state: StateVersion1, { queue: name, id, taker, token }: OfTakenJob): QueueState | null {
  const queue = state.queues.get(name);
  const taken = queue?.jobs.get(id)?.taken;
  return queue !== undefined && taken?.token === token && taken.taker === taker ? queue : null;
}

function failAttempt(queue: QueueState, id: string, delayMs: number, context: Context): void {
  const options = unassign(queue, id, context);
  const job = queue.jobs.get(id);
  if (options === null || job === undefined) return;
  const { item, attempts } = job;
  if (attempts < options.attemptsMax) {
    makeReadyAfter(queue, id, delayMs, context);
    return;
  }
  queue.jobs.delete(id);
  queue.dead.set(id, { item, attempts, position: append(queue.deadOrder, id) });
}

function removeDeadLetter(queue: QueueState | undefined, id: string): DeadLetter | null {
  const letter = queue?.dead.get(id);
  if (queue === undefined || letter === undefined) return null;
  queue.dead.delete(id);
  remove(queue.deadOrder, letter.position);
  return letter;
}

interface OfTaker {
  readonly queue: string;
  readonly taker: string;
}

interface PushRequest extends OfJob {
  readonly item: Uint8Array;
  readonly delayMs: number;
  readonly itemsMax: number;
  readonly bytesMax: number;
}

const ITEM_BYTES_MAX = 1024 * 1024;
const ITEMS_MAX = 10_000_000;
const BYTES_MAX = 4 * 1024 * 1024 * 1024;
const ATTEMPTS_MAX = 1_000_000;
const DELAY_MS_MAX = 366 * 24 * 60 * 60 * 1_000;
const WAITING_MAX = 10_000;
const PAGE_MAX = 1_000;
const PAGE_BYTES_MAX = 1024 * 1024;

/** Version 1 of the state machine of `client.queue`. */
export const queuesVersion1 = machine({
  name: "queues",
  version: 1,
  state: newState,
  key: "queue",
  timerCommands: ["delayElapsed", "jobExpired", "takerExpired"],
  changes: changesOf<QueueChange>({ countMax: 65_536 }),
  commands: {
    push(state, { queue: name, id, item, delayMs, itemsMax, bytesMax }: PushRequest, context): boolean {
      checkNames(name, id);
      checkItem(item);
      checkDelay(delayMs);
      checkInteger("itemsMax", itemsMax, 1, ITEMS_MAX);
      checkInteger("bytesMax", bytesMax, 1, BYTES_MAX);
      const present = state.queues.get(name);
      const isDone = state.done.tokens.has(joinNames(name, id));
      if (present?.jobs.has(id) || present?.dead.has(id) || isDone) return false;
      const queue = present ?? getOrCreateQueue(state, name);
      const items = queue.jobs.size + queue.dead.size;
      const bytes = queue.bytes + bytesOf(id, item);
      if (items >= itemsMax || bytes > bytesMax) {
        throw full("jobs", { items, bytes: queue.bytes, dead: queue.dead.size });
      }
      queue.jobs.set(id, { item, attempts: 0, readyMs: 0, taken: null });
      queue.bytes = bytes;
      makeReadyAfter(queue, id, delayMs, context);
      return true;
    },

    take(
      state,
      { queue: name, taker, wait, visibleMs, attemptsMax, ttlMs }: OfTaker & TakeOptions & { readonly wait: boolean },
      context,
    ): { readonly job: AssignedJob | null; readonly revision: number } {
      checkNames(name, taker);
      const options = { visibleMs, attemptsMax, ttlMs };
      checkTakeOptions(options);
      const { revision } = context;
      const queue = getOrCreateQueue(state, name);
      if (queue.takers.has(taker)) return { job: restartTimer(queue, taker, context), revision };
      const id = shift(queue.ready);
      if (id !== null) {
        queue.takers.set(taker, { ...options, position: null, job: null });
        return { job: assign(queue, taker, id, context), revision };
      }
      if (wait && queue.waiting.at.size >= WAITING_MAX) throw full("waiting takers", { waiting: WAITING_MAX });
      if (wait) addWaitingTaker(queue, taker, options, context);
      deleteIfEmpty(state, queue);
      return { job: null, revision };
    },

    renew(state, { queue: name, taker }: OfTaker, context): { readonly job: AssignedJob | null } | null {
      const queue = state.queues.get(name);
      return queue?.takers.has(taker) === true ? { job: restartTimer(queue, taker, context) } : null;
    },

    leave(state, { queue: name, taker }: OfTaker, context): boolean {
      const queue = state.queues.get(name);
      const present = queue?.takers.get(taker);
      if (queue === undefined || present === undefined) return false;
      const job = present.job === null ? undefined : queue.jobs.get(present.job);
      if (present.job !== null && job !== undefined) {
        unassign(queue, present.job, context);
        job.attempts--;
        makeReady(queue, present.job, prepend, context);
      } else removeWaitingTaker(queue, taker, context);
      deleteIfEmpty(state, queue);
      return true;
    },

    ack(state, job: OfTakenJob, context): boolean {
      const { queue: name, id, token } = job;
      const queue = queueWithTaken(state, job);
      if (queue === null) return state.done.tokens.get(joinNames(name, id)) === token;
      unassign(queue, id, context);
      const item = queue.jobs.get(id)?.item;
      if (item !== undefined) queue.bytes -= bytesOf(id, item);
      queue.jobs.delete(id);
      rememberToken(state.done, joinNames(name, id), token, DONE_MAX);
      deleteIfEmpty(state, queue);
      return true;
    },

    nack(state, { delayMs, ...job }: OfTakenJob & { readonly delayMs: number }, context): boolean {
      checkDelay(delayMs);
      const queue = queueWithTaken(state, job);
      if (queue !== null) failAttempt(queue, job.id, delayMs, context);
      return queue !== null;
    },

    revive(state, { queue: name, id }: OfJob, context): boolean {
      const queue = state.queues.get(name);
      const letter = removeDeadLetter(queue, id);
      if (queue === undefined || letter === null) return false;
      queue.jobs.set(id, { item: letter.item, attempts: 0, readyMs: 0, taken: null });
      makeReady(queue, id, append, context);
      return true;
    },

    discard(state, { queue: name, id }: OfJob): boolean {
      const queue = state.queues.get(name);
      const letter = removeDeadLetter(queue, id);
      if (queue === undefined || letter === null) return false;
      queue.bytes -= bytesOf(id, letter.item);
      deleteIfEmpty(state, queue);
      return true;
    },

    delayElapsed(state, { queue: name, id, leftMs }: OfJob & { readonly leftMs: number }, context): void {
      const queue = state.queues.get(name);
      if (queue !== undefined) makeReadyAfter(queue, id, leftMs, context);
    },

    jobExpired(state, job: OfTakenJob, context): void {
      const queue = queueWithTaken(state, job);
      if (queue !== null) failAttempt(queue, job.id, 0, context);
    },

    takerExpired(state, { queue: name, taker }: OfTaker, context): void {
      const queue = state.queues.get(name);
      if (queue === undefined) return;
      removeWaitingTaker(queue, taker, context);
      deleteIfEmpty(state, queue);
    },
  },
  queries: {
    status: (state, { queue }: Pick<OfJob, "queue">) => statusOf(state.queues.get(queue)),

    list: (state, { queue: prefix, ...request }: Pick<OfJob, "queue"> & PageRequest) =>
      pageOf(state.queues, prefix, request, (name, queue) => ({ name, ...statusOf(queue) })),

    dead(
      state,
      { queue: name, from, limit }: { readonly queue: string; readonly from: number; readonly limit: number },
    ) {
      checkInteger("limit", limit, 1, PAGE_MAX);
      const queue = state.queues.get(name);
      const letters: { readonly id: string; readonly item: Uint8Array; readonly attempts: number }[] = [];
      const { first, next } = queue?.deadOrder ?? { first: 0, next: 0 };
      let position = Math.max(first, from);
      for (let bytes = 0; position < next && letters.length < limit && bytes < PAGE_BYTES_MAX; position++) {
        const id = queue?.deadOrder.at.get(position);
        const letter = id === undefined ? undefined : queue?.dead.get(id);
        if (id === undefined || letter === undefined) continue;
        letters.push({ id, item: letter.item, attempts: letter.attempts });
        bytes += letter.item.byteLength;
      }
      return { letters, next: position < next ? position : null };
    },
  },
});

function statusOf(queue: QueueState | undefined) {
  const ready = queue?.ready.at.size ?? 0;
  const waiting = queue?.waiting.at.size ?? 0;
  const taken = (queue?.takers.size ?? 0) - waiting;
  const delayed = (queue?.jobs.size ?? 0) - ready - taken;
  return { ready, delayed, taken, dead: queue?.dead.size ?? 0, waiting, bytes: queue?.bytes ?? 0 };
}

function checkItem(item: unknown): void {
  if (!(item instanceof Uint8Array)) throw invalid("The item must be a Uint8Array.");
  const { byteLength } = item;
  if (byteLength <= ITEM_BYTES_MAX) return;
  throw new Rejection("TOO_LARGE", undefined, `The item has ${byteLength} bytes, and the limit is ${ITEM_BYTES_MAX}.`);
}

const checkDelay = (delayMs: unknown): void => checkNumber("delayMs", delayMs, 0, DELAY_MS_MAX);

function checkTakeOptions({ visibleMs, attemptsMax, ttlMs }: TakeOptions): void {
  checkTtl(visibleMs, "visibleMs");
  checkTtl(ttlMs);
  checkInteger("attemptsMax", attemptsMax, 1, ATTEMPTS_MAX);
}
