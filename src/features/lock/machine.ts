/**
 * Locks, semaphores and elections as a replicated state machine. Each is a lock with a number of permits, and a queue of owners
 * that wait for one.
 *
 * A holder renews its time to live. When that expires, the leader's timer commits the command `expire`, which releases the lock
 * and grants it to the next owner in the queue. The log decides, so all replicas agree on who holds the lock.
 */

import { type CommandContext, changesOf, machine } from "../../machine/typed/definition.ts";
import { checkInteger, checkNames, checkTtl, full, invalid, joinNames } from "../shared/checks.ts";
import { type PageRequest, pageOf } from "../shared/named-page.ts";

export type LockChange =
  /** `updated`: the holder has changed its value. */
  | { readonly type: "granted" | "updated"; readonly name: string; readonly token: number; readonly value: unknown }
  | { readonly type: "released" | "expired"; readonly name: string; readonly token: number }
  /** Notifies a waiting owner, on a topic of its own, that it holds the lock now. */
  | { readonly type: "admitted"; readonly token: number };

export interface Holder {
  /** The fencing token: larger than that of every earlier holder of any lock. */
  readonly token: number;
  /** A value for observers of an election. */
  readonly value: unknown;
}

/** The state of an owner that holds a lock, or waits for it. */
interface OwnerState {
  readonly value: unknown;
  readonly ttlMs: number;
}

interface LockState {
  /** The most holders at the same time. */
  readonly permits: number;
  readonly holders: Map<string, OwnerState & { readonly token: number }>;
  /** The owners in the queue, in the order of their requests. */
  readonly waiting: Map<string, OwnerState>;
}

interface State {
  /** Locks with at least one holder. */
  readonly locks: Map<string, LockState>;
  /** Missing in version 1, which a cluster runs until every member has been upgraded from release 0.1.0. */
  readonly version?: 2;
}

interface StateWithJobs extends State {
  /** The locks whose jobs are done, with the token of the holder that has finished each. */
  readonly done: Map<string, number>;
}

/** The job of a lock, as its holder reports it. */
interface FinishRequest extends Pick<LockOwner, "name">, Pick<Holder, "token"> {
  readonly rememberMs: number;
}

/** The mark of a job, with the elapsed time at which it is deleted. */
interface ExpiringMark extends Pick<LockOwner, "name"> {
  readonly endMs: number;
}

type Context = CommandContext<LockChange>;

/** A request for a lock, queued or granted. */
export interface LockOwner {
  readonly name: string;
  /** A random id that the client creates for each request. It is secret: any client that knows it can release the lock. */
  readonly owner: string;
}

export interface LockRenewal extends LockOwner {
  /** Replaces the time to live. */
  readonly ttlMs?: number;
}

export interface LockRequest extends LockOwner, OwnerState {
  /** The most holders at the same time. */
  readonly permits: number;
  /** If false, the owner does not enter the queue. */
  readonly wait: boolean;
}

const PERMITS_MAX = 1_000_000;
/** The most owners in the queue of one lock. */
const WAITING_MAX = 10_000;

/** A mark is kept in steps: a new leader restarts every timer, which prolongs the time by one step at most. */
const STEP_MS_MAX = 3_600_000;

/** The most holders of each lock in a list of locks. */
const HOLDERS_SHOWN_MAX = 10;

const CHANGES = changesOf<LockChange>({ countMax: 65_536 });

const locksVersion1 = machine({
  name: "locks",
  version: 1,
  state: (): State => ({ locks: new Map() }),
  key: "name",
  timerCommands: ["expire"],
  changes: CHANGES,
  commands: {
    /** Grants the lock, or adds the owner to the queue: then `token` is null. */
    acquire(state, request: LockRequest, context): { readonly token: number | null; readonly revision: number } {
      const { name, owner, value, ttlMs, permits, wait } = request;
      checkRequest(request);
      const lock = state.locks.get(name) ?? newLock(state, name, permits);
      if (lock.permits !== permits) {
        throw invalid(`Other clients use this semaphore with ${lock.permits} permits, not with ${permits}.`);
      }
      const isFree = lock.holders.size < permits && lock.waiting.size === 0;
      const held = lock.holders.get(owner);
      const { revision } = context;
      if (held !== undefined) {
        // The client has not received the first answer. It counts its time to live from this retry on.
        setTimer({ name, owner }, held.ttlMs, context);
        return { token: held.token, revision };
      }
      if (isFree) {
        const token = grant(lock, { name, owner }, { value, ttlMs }, context);
        setTimer({ name, owner }, ttlMs, context);
        return { token, revision };
      }
      if (!wait) return { token: null, revision };
      if (lock.waiting.size >= WAITING_MAX) throw full("clients that wait for one lock", { waiting: WAITING_MAX });
      lock.waiting.set(owner, { value, ttlMs });
      setTimer({ name, owner }, ttlMs, context);
      return { token: null, revision };
    },

    /** Restarts the time to live of a holder, or of an owner in the queue. Null if it has expired. */
    renew(
      state,
      { name, owner, ttlMs: requestedMs }: LockRenewal,
      context,
    ): { readonly token: number | null; readonly ttlMs?: number } | null {
      const lock = state.locks.get(name);
      const held = lock?.holders.get(owner);
      const request = held ?? lock?.waiting.get(owner);
      if (request === undefined) return null;
      const token = held?.token ?? null;
      if (state.version === undefined) {
        setTimer({ name, owner }, request.ttlMs, context);
        return { token };
      }
      const ttlMs = requestedMs ?? request.ttlMs;
      checkTtl(ttlMs);
      if (held !== undefined) lock?.holders.set(owner, { ...held, ttlMs });
      setTimer({ name, owner }, ttlMs, context);
      return { token, ttlMs };
    },

    /** Releases the lock, or leaves the queue. False if the owner did neither hold it nor wait. */
    release: (state, owner: LockOwner, context) => remove(state, owner, "released", context),

    /** Changes the value for observers. False if the owner does not hold the lock. */
    update(state, { name, owner, value }: LockOwner & { readonly value: unknown }, context) {
      const lock = state.locks.get(name);
      const held = lock?.holders.get(owner);
      if (lock === undefined || held === undefined) return false;
      const { token, ttlMs } = held;
      lock.holders.set(owner, { token, ttlMs, value });
      context.emit({ type: "updated", name, token, value }, name);
      return true;
    },

    /** The time to live of an owner has expired. Committed by the timer that `setTimer` starts; each renewal restarts it. */
    expire: (state, owner: LockOwner, context) => remove(state, owner, "expired", context),
  },
  queries: {
    /** The holders and the length of the queue. Changes after `revision` follow this state. */
    inspect(state, { name }: Pick<LockOwner, "name">, { revision }) {
      const lock = state.locks.get(name);
      const holders = [...(lock?.holders.values() ?? [])].map(({ token, value }): Holder => ({ token, value }));
      return { holders, waiting: lock?.waiting.size ?? 0, revision };
    },

    /** The locks whose names start with `name`, with their first holders. */
    list: (state, { name: prefix, ...request }: Pick<LockOwner, "name"> & PageRequest) =>
      pageOf(state.locks, prefix, request, (name, { permits, holders, waiting }) => {
        const first = [...holders.values()].slice(0, HOLDERS_SHOWN_MAX).map(({ token, value }) => ({ token, value }));
        return { name, permits, held: holders.size, holders: first, waiting: waiting.size };
      }),
  },
});

/** The state machine of `client.lock`, `client.semaphore`, `client.elect` and `client.once`. */
export const locks = machine({
  name: "locks",
  version: 2,
  state: (): StateWithJobs => ({ locks: new Map(), version: 2, done: new Map() }),
  key: "name",
  timerCommands: ["expire", "forget"],
  changes: CHANGES,
  upgrade: { from: locksVersion1, state: (old: State): StateWithJobs => ({ ...old, version: 2, done: new Map() }) },
  commands: {
    ...locksVersion1.commands,

    /**
     * Marks the job of a lock as done. False if the token is not that of a holder, or another holder has finished the
     * job.
     */
    finish(state, { name, token, rememberMs }: FinishRequest, context): boolean {
      if (!(rememberMs > 0 && rememberMs <= Number.MAX_SAFE_INTEGER)) throw invalid("rememberMs must be positive.");
      // The client may not have received the first answer.
      if (state.done.has(name)) return state.done.get(name) === token;
      const holders = [...(state.locks.get(name)?.holders.values() ?? [])];
      if (!holders.some((holder) => holder.token === token)) return false;
      state.done.set(name, token);
      forgetAt(state, { name, endMs: context.elapsedMs + rememberMs }, context);
      return true;
    },

    /** A step of `rememberMs` is over. Committed by the timer that `forgetAt` starts. */
    forget: (state, mark: ExpiringMark, context) => forgetAt(state, mark, context),
  },
  queries: {
    ...locksVersion1.queries,

    /** Returns whether a holder has finished the job of a lock. */
    isDone: (state, { name }: Pick<LockOwner, "name">): boolean => state.done.has(name),
  },
});

function forgetAt({ done }: StateWithJobs, mark: ExpiringMark, context: Context): void {
  const leftMs = mark.endMs - context.elapsedMs;
  if (leftMs > 0) context.setTimer(timerOf({ ...mark, owner: "" }), Math.min(leftMs, STEP_MS_MAX), "forget", mark);
  else done.delete(mark.name);
}

function checkRequest({ name, owner, ttlMs, permits }: LockRequest): void {
  checkNames(name, owner);
  checkTtl(ttlMs);
  checkInteger("permits", permits, 1, PERMITS_MAX);
}

function newLock(state: State, name: string, permits: number): LockState {
  state.locks.set(name, { permits, holders: new Map(), waiting: new Map() });
  const lock = state.locks.get(name);
  if (lock === undefined) throw new TypeError("the new lock is missing");
  return lock;
}

function grant(lock: LockState, { name, owner }: LockOwner, { value, ttlMs }: OwnerState, context: Context): number {
  const token = context.token();
  lock.holders.set(owner, { token, value, ttlMs });
  context.emit({ type: "granted", name, token, value }, name);
  return token;
}

/** Removes an owner, and grants the lock to the next owners in the queue as far as there are permits. */
function remove(state: State, { name, owner }: LockOwner, type: "released" | "expired", context: Context): boolean {
  const lock = state.locks.get(name);
  if (lock === undefined) return false;
  const held = lock.holders.get(owner);
  const wasThere = lock.holders.delete(owner) || lock.waiting.delete(owner);
  if (wasThere) context.clearTimer(timerOf({ name, owner }));
  if (held !== undefined) context.emit({ type, name, token: held.token }, name);
  for (const [next, request] of lock.waiting) {
    if (lock.holders.size >= lock.permits) break;
    lock.waiting.delete(next);
    const token = grant(lock, { name, owner: next }, request, context);
    // Otherwise the timer of its position continues until it renews the lock: it may have died.
    if (state.version === undefined) setTimer({ name, owner: next }, request.ttlMs, context);
    // On a topic of its own, so that the other waiting clients do not receive it.
    context.emit({ type: "admitted", token }, joinNames(name, next));
  }
  if (lock.holders.size === 0 && lock.waiting.size === 0) state.locks.delete(name);
  return wasThere;
}

const timerOf = ({ name, owner }: LockOwner): string => `${owner} ${name}`;

const setTimer = (owner: LockOwner, ttlMs: number, context: Context): void =>
  context.setTimer(timerOf(owner), ttlMs, "expire", owner, { monotonic: true });
