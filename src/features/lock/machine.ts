/**
 * Locks, semaphores and elections as a replicated state machine. Each is a lock with a number of permits, and a queue
 * of owners that wait for one. An owner is attached to its client's lease: when that is released or expires, the lock
 * goes to the next owner in the queue.
 */

import { sizeOf } from "../../machine/size.ts";
import { type CommandContext, defineChanges, defineMachine } from "../../machine/typed/definition.ts";
import { stateCopy } from "../../machine/typed/draft.ts";
import { type Table, type TableOptions, Tables } from "../../machine/typed/tables.ts";
import { encodeValue, readValue, writeValue } from "../../platform/codec/value-codec.ts";
import { MAX_SUFFIX_LENGTH } from "../../platform/limits.ts";
import type { AccessRule } from "../../platform/security/rights.ts";
import { MAX_TTL_MS } from "../../transport/protocol/leases.ts";
import { args, BOOLEAN, integer, matching, NAME, PREFIX, PROCESS } from "../shared/arguments.ts";
import { full, invalid, isName, joinNames, MAX_NAME_LENGTH, NAME_RULE, nameOf } from "../shared/checks.ts";
import { PAGE, type PageRequest, pageOf } from "../shared/named-page.ts";

export type LockChange =
  /** `updated`: the holder has changed its value. */
  | { readonly type: "granted" | "updated"; readonly name: string; readonly token: number; readonly value: unknown }
  | { readonly type: "released"; readonly name: string; readonly token: number }
  /** Notifies a waiting owner, on a topic of its own, that it holds the lock now. */
  | { readonly type: "admitted"; readonly token: number };

export interface Holder {
  /** The fencing token: larger than that of every earlier holder of any lock. */
  readonly token: number;
  /** A value for observers of an election. */
  readonly value: unknown;
}

/** The client behind an owner, for operators. */
interface Requester {
  /** Its `processName`, as it states it. */
  readonly process?: string | undefined;
}

/** An owner that holds a lock or waits for it. It has nothing with which the lock can be released. */
export interface OwnerDescription {
  /** Null while it waits. */
  readonly token: number | null;
  readonly value: unknown;
  readonly process: string | null;
  /** The verified subject of its secret. */
  readonly caller: string | null;
  /** The time of day at which it got the lock, or began to wait. */
  readonly startedAt: number;
}

interface OwnerRow extends OwnerDescription {
  /** See `LockOwner.owner`. */
  readonly id: string;
  /** The most holders at the same time. It is the same for all owners of a lock. */
  readonly permits: number;
}

/** An `OwnerRow` with its place in a table, without its texts and its value. */
const OWNER_BYTES = 240;

const ownerTable = <R extends OwnerRow>(): TableOptions<R> => ({
  sizeOf: ({ id, value, process, caller }) =>
    OWNER_BYTES + sizeOf(id) + sizeOf(value) + sizeOf(process) + sizeOf(caller),
  // The default format has no Maps and Sets, which a value can contain.
  newFormat: () => ({ write: (writer, row) => writeValue(writer, row), read: (reader) => readValue(reader) as R }),
});

/** The owners by the name of their lock. A lock exists while it has a holder. */
class State extends Tables {
  readonly holders = this.addTable<OwnerRow & Holder>(ownerTable());
  /** In the order of their requests. */
  readonly waiting = this.addTable<OwnerRow>(ownerTable());
}

type Context = CommandContext<LockChange>;

/** A request for a lock, queued or granted. */
export interface LockOwner {
  readonly name: string;
  /**
   * A random id that the client creates for each request. It is secret: any client that knows it can release the lock.
   */
  readonly owner: string;
}

export interface LockRequest extends LockOwner, Requester, Pick<Holder, "value">, Pick<OwnerRow, "permits"> {
  /** If false, the owner does not enter the queue. */
  readonly wait: boolean;
}

/** A lock that is held for a fixed time instead of a lease. */
export interface TimedLock extends LockOwner {
  readonly ttlMs: number;
}

const MAX_PERMITS = 1_000_000;
/** The most owners in the queue of one lock. */
const MAX_WAITING = 10_000;
/** Each request is written to the log, so thousands of clients must not repeat theirs at once. */
const FULL_RETRY_MS = 2_000;
/** The most holders of a lock in an answer. */
const MAX_HOLDERS_SHOWN = 10;
/** The most holders, and the most waiting owners, of a lock in an answer to an operator. */
export const MAX_OWNERS_SHOWN = 1_000;
/** Observers can decode the values of `MAX_HOLDERS_SHOWN` holders, however many objects they consist of. */
const MAX_VALUE_BYTES = 16 * 1024;

/** A name that `checkName` accepts, and the kind of its lock. */
const KEY = matching<string>(
  (key) => isName(key, MAX_NAME_LENGTH + MAX_SUFFIX_LENGTH + ":semaphore".length),
  NAME_RULE,
);
const OWNER = { name: KEY, owner: NAME };
/** The time of a lock without a lease. Nothing renews it, so the limits of leases do not apply. */
const DURATION = integer(1, Number.MAX_SAFE_INTEGER);
const VALUE = matching<unknown>(isStorable, `plain data of at most ${MAX_VALUE_BYTES} bytes`);

/** The rights to a name include its lock, its semaphore and its election. */
const ofLock =
  (...verb: readonly string[]): AccessRule =>
  (key) => ({ verb, name: nameOf(key).replace(/:(lock|semaphore|election)$/, "") });

/** The state machine of `client.lock`, `client.semaphore` and `client.elect`. */
export const locks = defineMachine({
  name: "locks",
  version: 1,
  state: () => new State(),
  hasTables: true,
  key: "name",
  timerCommands: ["leave"],
  access: {
    acquire: ofLock("write"),
    acquireFor: ofLock("write"),
    extend: ofLock("write"),
    release: ofLock("write"),
    update: ofLock("write"),
    inspect: ofLock("read", "write"),
    changes: ofLock("read", "write"),
    list: { verb: ["read", "write"], touches: "prefix" },
    owners: { verb: "manage", touches: "prefix" },
  },
  changes: defineChanges<LockChange>({ maxCount: 65_536 }),
  args: {
    acquire: args({ ...OWNER, permits: integer(1, MAX_PERMITS), value: VALUE, wait: BOOLEAN, process: PROCESS }),
    acquireFor: args({ ...OWNER, ttlMs: DURATION, process: PROCESS }),
    extend: args({ ...OWNER, ttlMs: DURATION }),
    release: args(OWNER),
    update: args({ ...OWNER, value: VALUE }),
    inspect: args({ name: KEY }),
    list: args({ name: PREFIX, ...PAGE }),
    owners: args({ name: PREFIX, ...PAGE, count: integer(1, MAX_OWNERS_SHOWN) }),
  },
  commands: {
    /**
     * Grants the lock, or adds the owner to the queue: then `token` is null. An owner that asks again keeps its
     * position.
     */
    acquire(state, request: LockRequest, context): { readonly token: number | null; readonly revision: number } {
      const { name, owner } = request;
      const token = acquire(state, request, context);
      if (token !== null || request.wait) context.attach(joinNames(name, owner), "leave", { name, owner });
      return { token, revision: context.revision };
    },

    /** Grants a free lock for a fixed time. Returns its token; null if it is not free. */
    acquireFor(state, lock: TimedLock & Requester, context): number | null {
      const token = acquire(state, { ...lock, permits: 1, value: null, wait: false }, context);
      if (token !== null) releaseLater(lock, context);
      return token;
    },

    /** Restarts the time of `acquireFor`. False if the owner does not hold the lock. */
    extend(state, lock: TimedLock, context): boolean {
      const isHeld = state.holders.get(lock.name, lock.owner) !== undefined;
      if (isHeld) releaseLater(lock, context);
      return isHeld;
    },

    /** Releases a lock of `acquireFor`. False if the owner did not hold it. */
    release(state, { name, owner }: LockOwner, context): boolean {
      context.useReserve();
      context.clearTimer(joinNames(name, owner));
      return leave(state, { name, owner }, context);
    },

    /** The lease or the time of an owner has ended. */
    leave: (state, owner: LockOwner, context) => leave(state, owner, context),

    /** Changes the value for observers. False if the owner does not hold the lock. */
    update(state, { name, owner, value }: LockOwner & Pick<Holder, "value">, context): boolean {
      const holder = state.holders.get(name, owner);
      if (holder === undefined) return false;
      state.holders.put(name, { ...holder, value });
      context.emit({ type: "updated", name, token: holder.token, value }, name);
      return true;
    },
  },
  queries: {
    /** The first holders and the length of the queue. Changes after `revision` follow this state. */
    inspect(state, { name }: Pick<LockOwner, "name">, { revision }) {
      return { holders: firstHolders(state, name), waiting: state.waiting.countOf(name), revision };
    },

    /** The locks whose names start with `name`, with their first holders. */
    list: (state, { name: prefix, ...request }: Pick<LockOwner, "name"> & PageRequest) =>
      pageOf(summariesOf(state), prefix, request, (name, summary) => ({
        ...summary,
        holders: firstHolders(state, name),
      })),

    /** The same for operators: with the first `count` holders and waiting owners, and their processes. */
    owners: (state, { name: prefix, count, ...request }: Pick<LockOwner, "name"> & PageRequest & { count: number }) =>
      pageOf(summariesOf(state), prefix, request, (name, summary) => {
        // The values are left out, except that of a leader: many of them would not fit into an answer.
        const owners = [...firstOf(state.holders, name, count), ...firstOf(state.waiting, name, count)].map(
          ({ token, value, process, caller, startedAt }, i): OwnerDescription => ({
            token,
            value: i === 0 ? value : null,
            process,
            caller,
            startedAt,
          }),
        );
        return { ...summary, owners };
      }),
  },
});

function isStorable(value: unknown): boolean {
  if (value === null) return true;
  try {
    encodeValue(value, { maxBytes: MAX_VALUE_BYTES });
    stateCopy([[[[[[value]]]]]]); // The state and the answers nest it this deep.
    return true;
  } catch {
    return false;
  }
}

function firstOf<R extends OwnerRow>(owners: Table<R>, name: string, count: number): R[] {
  const first: R[] = [];
  for (const owner of owners.rowsOf(name)) if (first.push(owner) === count) break;
  return first;
}

/** Users who share a lock may read this, so it does not say who the holders are. */
const firstHolders = ({ holders }: State, name: string): Holder[] =>
  firstOf(holders, name, MAX_HOLDERS_SHOWN).map(({ token, value }) => ({ token, value }));

/** Returns 0 if the lock has no holder. */
const permitsOf = ({ holders }: State, name: string): number =>
  holders.countOf(name) === 0 ? 0 : (firstOf(holders, name, 1)[0]?.permits ?? 0);

const summariesOf = (state: State) => ({
  keys: () => state.holders.names(),
  get: (name: string) => ({
    name,
    permits: permitsOf(state, name),
    held: state.holders.countOf(name),
    waiting: state.waiting.countOf(name),
  }),
});

/** Returns the token of the owner; null if it does not hold the lock. */
function acquire(state: State, request: LockRequest, context: Context): number | null {
  const { holders, waiting } = state;
  const { name, owner: id, permits, value, wait, process = null } = request;
  // Otherwise the requests of all others would be invalid, instead of waiting.
  if (permits > 1 && /:(lock|election)$/.test(name)) throw invalid("Only a semaphore can have several permits.");
  context.useReserve();
  const usedPermits = permitsOf(state, name) || permits;
  if (usedPermits !== permits) {
    throw invalid(`Other clients use this semaphore with ${usedPermits} permits, not with ${permits}.`);
  }
  const held = holders.get(name, id);
  if (held !== undefined) return held.token;
  const row = { id, permits, token: null, value, process, caller: context.caller, startedAt: context.loggedAt };
  if (holders.countOf(name) < permits) return grant(state, name, row, context);
  if (!wait || waiting.get(name, id) !== undefined) return null;
  if (waiting.countOf(name) >= MAX_WAITING) {
    throw full("clients that wait for one lock", { waiting: MAX_WAITING, retryAfterMs: FULL_RETRY_MS });
  }
  waiting.put(name, row);
  return null;
}

/** Removes an owner, and grants its permit to the next owner in the queue. False if it did neither hold it nor wait. */
function leave(state: State, { name, owner }: LockOwner, context: Context): boolean {
  const { holders, waiting } = state;
  const held = holders.get(name, owner);
  if (held === undefined) return waiting.delete(name, owner);
  holders.delete(name, owner);
  context.emit({ type: "released", name, token: held.token }, name);
  for (const next of firstOf(waiting, name, 1)) {
    waiting.delete(name, next.id);
    const token = grant(state, name, next, context);
    // On a topic of its own, so that the other waiting clients do not receive it.
    context.emit({ type: "admitted", token }, joinNames(name, next.id));
  }
  return true;
}

function grant({ holders }: State, name: string, row: OwnerRow, context: Context): number {
  const { id, permits, value, process, caller } = row;
  const token = context.fencingToken();
  holders.put(name, { id, permits, token, value, process, caller, startedAt: context.loggedAt });
  context.emit({ type: "granted", name, token, value }, name);
  return token;
}

/** The holder relies on this time, so no clock that is set may shorten it. */
function releaseLater({ name, owner, ttlMs }: TimedLock, context: Context): void {
  // No revocation ends this lock, and only its owner can release it.
  if (context.account !== null && ttlMs > MAX_TTL_MS) {
    throw invalid(`A limited secret can take a lock for at most ${MAX_TTL_MS} ms. Extend the lock to hold it longer.`);
  }
  context.setTimer(joinNames(name, owner), ttlMs, "leave", { name, owner }, { monotonic: true });
}
