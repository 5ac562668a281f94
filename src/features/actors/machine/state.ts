/**
 * The state of the machine that places and stores virtual actors. `machine.ts` explains executors and slots,
 * `saved-calls.ts` conversations and generations, and `due-actors.ts` due calls and suspects.
 *
 * The state consists of tables. This folder calls an entry of a table a *record*, because "rows" are the data that
 * methods of actors store.
 */

import { sha256 } from "../../../base/codec/sha256.ts";
import { encodeValue } from "../../../base/codec/value-codec.ts";
import { emptyTree, type Tree } from "../../../base/collections/tree.ts";
import { NO_NAME, sizeOfRow, type Table, Tables } from "../../../machine/typed/tables.ts";
import { CausedMemory } from "./caused-memory.ts";
import { type CallKey, FailingCalls, keepsFailing } from "./failing-calls.ts";
import { type Generations, RecentTable } from "./generations.ts";
import { StoredRows } from "./stored-rows.ts";

/** A type of actors that an executor can run. */
export interface SupportedType {
  readonly name: string;
  readonly version: number;
  /** Whether the previous version can read what this version saves. */
  readonly hasDowngrade?: boolean | undefined;
  /** A zone, or the id of an executor. Only matching executors get slots of this type, as long as there are any. */
  readonly prefer: string | null;
  /** The rights of browsers. The name of this field is part of the stored format. */
  readonly pages?: BrowserAccess | undefined;
}

/** The options of a definition that gateways need. */
export interface BrowserAccess {
  readonly forViewers: readonly string[];
  readonly volatile: boolean;
}

/** A process that runs actors. */
export interface Executor {
  readonly types: readonly SupportedType[];
  readonly zone: string | null;
  /** The `processName` of the executor, for operators. */
  readonly process?: string | undefined;
}

/** A method that an actor has scheduled. */
export interface ActorTimer {
  readonly id: string;
  /**
   * The time at which the call is due, in milliseconds since 1970, by the clock of the executor that has scheduled it.
   */
  readonly atMs: number;
  /** Set if the call was scheduled for a time of day. Its first attempt then follows the leader's wall clock. */
  readonly isTimeOfDay?: true | undefined;
  readonly method: string;
  /** The encoded arguments. */
  readonly args: Uint8Array;
  /** How many times the method has failed. */
  readonly failures: number;
  /** See `CallAttempt.causedBy`. */
  readonly causedBy?: string | undefined;
}

/** A scheduled call whose time has come, or a one-way call. */
export interface DueCall extends Pick<ActorTimer, "id" | "failures"> {
  /** The type and the id of the actor. */
  readonly name: string;
  /** How many processes have ended while it ran. */
  readonly crashes: number;
  /** How many times an executor has taken it, and could not run it. */
  readonly returns: number;
  /** An operator has removed the call, so the actor deletes it without running the method. */
  readonly isDiscarded: boolean;
}

/** A due call as its executor gets it. */
export interface TakenCall extends Pick<DueCall, "name" | "id" | "failures" | "isDiscarded"> {
  /**
   * The method and arguments of a one-way call. Null for a scheduled call, which the executor finds among the actor's
   * timers.
   */
  readonly sent: Pick<PendingCall, "method" | "args" | "causedBy" | "isOwn"> | null;
}

/** Tells an executor that it can take due calls. */
export interface DueNotice {
  readonly isDue: true;
}

/** A one-way call as its sender saves it: the type and the id of the receiver, and the encoded arguments. */
export type SentCall = readonly [name: string, method: string, args: Uint8Array, causedBy?: string | undefined];

/** A one-way call that has not taken effect yet. */
export interface PendingCall extends Omit<ActorTimer, "atMs" | "isTimeOfDay"> {
  /** The type and the id of the receiver. */
  readonly name: string;
  /** See `SaveRequest.ownCalls`. */
  readonly isOwn?: true;
}

/** A join to save, or the leave that deletes it. */
export type JoinChange = readonly [user: string, isJoin: boolean];

/** Identifies the most recent save of an actor. */
export interface LastSave {
  /** Increases by one with each save. */
  readonly revision: number;
  /** A random number. The machine recognizes a repeated save by it. */
  readonly saveId: number;
}

/** What an actor saves. */
export interface ActorContent {
  /** The version of the type that has saved the state. */
  readonly version: number;
  readonly state: Uint8Array;
  /** The state for the version before, from `downgrade`. */
  readonly previous?: Uint8Array | undefined;
  readonly timers: readonly ActorTimer[];
  /** The number of its rows, which `stored-rows.ts` keeps. */
  readonly rowCount: number;
}

export interface SavedActor extends ActorContent, LastSave {}

/** A type of actors. It exists while an executor runs it, or while it has saved actors. */
export interface ActorType {
  /** The name of the type. */
  readonly id: string;
  /** The oldest version that can read everything that was ever saved; 0 before the first save. */
  readonly neededVersion: number;
  /** The highest version of this type with which any executor has ever joined. */
  readonly newestVersion: number;
}

/** The most recently saved call of a conversation. */
export interface SavedCall {
  readonly number: number;
  /**
   * The encoded result. Null if the call has changed nothing. Its attempts up to `failures` and `attempt` are then
   * closed, which means that they can no longer be saved.
   */
  readonly result: Uint8Array | null;
  readonly failures: number;
  readonly attempt: number;
  /**
   * Set only if this call has changed nothing, and a later call from its caller was saved. It is the encoded response,
   * or an encoded null if the response was too large.
   */
  readonly response?: Uint8Array;
  /** See `CallAttempt.causedBy`. */
  readonly causedBy?: string;
}

type WithId<T = unknown> = T & { readonly id: string };

/** For the tables whose records count towards no type's share of the quota. */
const EXEMPT = { isExempt: true };
/** The memory of a tree in `State.idsBySlot`, and of each id in it. */
const TREE_BYTES = 300;
const TREE_ENTRY_BYTES = 16;
/**
 * The memory of a slot. It is the same without an owner, so that a full quota can't keep an executor from taking slots.
 */
const SLOT_BYTES = 256;
const FIRST_GENERATIONS: Generations = { youngMs: 0, oldMs: 0 };

/**
 * A table addresses a record by a name and an id. Each comment below says what these are. A table with only ids keeps
 * its records under `NO_NAME`.
 */
export class State extends Tables {
  /** The executors by id. An executor without types is closing. */
  readonly executors = this.addTable<WithId<Executor>>("executors", EXEMPT);
  /**
   * The executors that are closing or have just ended, by id, with those of their types for which a newer version
   * exists. Such an executor might restart, so newer executors must not yet save states that it can't read.
   */
  readonly outdatedExecutors = this.addTable<WithId<Pick<Executor, "types">>>("outdatedExecutors", EXEMPT);
  /** The types by id. */
  readonly types = this.addTable<ActorType>("types", EXEMPT);
  /** The owners of all slots, by type and slot. */
  readonly slots = this.addTable<WithId<SlotOwner>>("slots", { sizeOf: () => SLOT_BYTES });
  /**
   * The actors that stay with the former owner of their slot until their long calls have ended, by type and
   * `keptSlotOf`.
   */
  readonly kept = this.addTable<WithId<SlotOwner>>("kept");

  /** The saved actors, by type and id. `stored-rows.ts` explains `rowsId`. */
  readonly actors: Table<WithId<SavedActor & { readonly rowsId: number }>> = this.addTable("actors", {
    sizeOf: (actor) => sizeOfRow(actor) + TREE_ENTRY_BYTES,
    onChange: (type, before, after) => {
      for (const actor of [before, after]) {
        for (const timer of actor?.timers ?? [])
          if (keepsFailing(timer)) this.failing.update({ name: `${type}/${actor?.id}`, id: timer.id });
      }
      return this.#indexActor(type, before, after);
    },
  });
  /** An index: the sorted ids of the saved actors, by `type/slot`. */
  readonly idsBySlot = new Map<string, Tree<string, undefined>>();
  readonly rows: StoredRows = new StoredRows(this);

  readonly #generations = this.addTable<WithId<Generations>>("generations", EXEMPT);
  /**
   * The recent calls, by type and conversation. Each type has conversations of its own, because a client may have
   * access to only one type.
   */
  readonly calls: RecentTable<SavedCall> = new RecentTable(this, "calls", {
    onChange: (_, before, after) => this.causedMemory.update(before?.value, after?.value),
  });
  /** The final saves of recently deleted actors, by type and id. */
  readonly deleted: RecentTable<LastSave> = new RecentTable(this, "deleted");
  /**
   * The ids of the long calls that were recently still open, as keys and values. An id with "/" at its end stands for
   * the calls that the long call's method makes.
   */
  readonly longCalls: RecentTable<string> = new RecentTable(this, "longCalls", EXEMPT);
  /**
   * The calls that the method of a long call has made, and then that call itself, by the id of the long call. Keys and
   * values are `type/conversation`.
   */
  readonly conversationsByRoot: RecentTable<string> = new RecentTable(this, "conversationsByRoot", EXEMPT);
  /**
   * The calls that scheduled and one-way methods have made, kept while these methods might run again. By the id of the
   * timer and `type/conversation`.
   */
  readonly timerCalls = this.addTable<WithId<{ readonly call: SavedCall }>>("timerCalls", {
    isExempt: true,
    onChange: (_, before, after) => this.causedMemory.update(before?.call, after?.call),
  });

  /**
   * The one-way calls that have not taken effect, by the sender's type and id. An id is that type, "/" and a number.
   */
  readonly sentCalls: Table<PendingCall> = this.addTable("sentCalls", {
    onChange: (_, before, after) => {
      this.causedMemory.update(before, after);
      if (keepsFailing(before) || keepsFailing(after)) this.failing.update(before, after);
    },
  });
  /** An index of `calls`, `timerCalls` and `sentCalls`. */
  readonly causedMemory = new CausedMemory();

  /** The due calls, by the name of the actor and id, in the order in which they fell due. */
  readonly due: Table<DueCall> = this.addTable("due", {
    isExempt: true,
    onChange: (_, before, after) => {
      if (before?.isDiscarded || after?.isDiscarded) this.failing.update(before ?? after);
    },
  });
  /** The actors whose due calls wait for their executor, by `type/slot` and the name of the actor. */
  readonly ready = this.addTable<WithId>("ready", EXEMPT);
  /** The position in a queue of each `type/slot` that `ready` has. */
  readonly turns: Table<WithId<{ readonly turn: number }>> = this.addTable("turns", {
    isExempt: true,
    onChange: (_, before, after) => {
      if (before !== undefined) this.slotsByTurn.delete(before.turn);
      if (after !== undefined) this.slotsByTurn.set(after.turn, after.id);
    },
  });
  /** An index: that queue. */
  readonly slotsByTurn = emptyTree<number, string>();
  /**
   * The actors whose due calls wait for their executor, and whose first due call is a suspect. The id is the actor's
   * name.
   */
  readonly suspects = this.addTable<WithId>("suspects", EXEMPT);
  /** The ids of the due calls that are running, by executor and the name of the actor. */
  readonly taken = this.addTable<WithId<{ readonly callIds: readonly string[] }>>("taken", EXEMPT);
  /** The calls that are set aside, by id, oldest first. A scheduled call also stays among the timers of its actor. */
  readonly setAside: Table<DueCall & { readonly setAsideAt: number }> = this.addTable("setAside", {
    isExempt: true,
    onChange: (_, before, after) => this.failing.update(before, after),
  });
  /** An index of `actors`, `sentCalls`, `due` and `setAside`. */
  readonly failing: FailingCalls = new FailingCalls((call) => this.#isFailing(call));

  /** The saved joins, by the name of the actor and the user. `executor/user-hooks.ts` explains them, and former users. */
  readonly joins: Table<WithId<{ readonly isFormer?: true }>> = this.addTable("joins", {
    isExempt: true,
    onChange: (name, before, after) => {
      const count = this.joins.countOf(name) + Number(after !== undefined) - Number(before !== undefined);
      if (count > 0) this.actorsWithJoins.set(name, undefined);
      else this.actorsWithJoins.delete(name);
    },
  });
  /** An index: the sorted names of the actors that have saved joins. */
  readonly actorsWithJoins = emptyTree<string, undefined>();

  constructor() {
    super({ hasKeysOfUsers: true });
  }

  get generations(): Generations {
    return this.#generations.get(NO_NAME, "") ?? FIRST_GENERATIONS;
  }

  /** Makes the young generation the old one. */
  beginGeneration(nowMs: number): void {
    this.#generations.put(NO_NAME, { id: "", youngMs: nowMs, oldMs: this.generations.youngMs });
  }

  #isFailing({ name, id }: CallKey): boolean {
    if (isSentCall(id) && findSentCall(this, id)?.name !== name) return false;
    if (this.setAside.get(NO_NAME, id)?.name === name || this.due.get(name, id)?.isDiscarded) return false;
    return keepsFailing(findCall(this, { name, id }));
  }

  /** Updates `idsBySlot`, and returns the growth of the memory of its trees. */
  #indexActor(type: string, before: WithId | undefined, after: WithId | undefined): number {
    const actor = before ?? after;
    if (actor === undefined || (before !== undefined && after !== undefined)) return 0;
    const key = `${type}/${slotOf(actor.id)}`;
    const ids = this.idsBySlot.get(key) ?? emptyTree();
    if (after !== undefined) {
      ids.set(actor.id, undefined);
      this.idsBySlot.set(key, ids);
      return ids.size === 1 ? TREE_BYTES : 0;
    }
    ids.delete(actor.id);
    if (ids.size > 0) return 0;
    this.idsBySlot.delete(key);
    return -TREE_BYTES;
  }
}

/** A number from `slotOf`, or a string from `keptSlotOf`. */
export type SlotId = number | string;

export interface SlotOwner {
  readonly slot: SlotId;
  readonly owner: string | null;
  /** The fencing token. It is larger than the token of every earlier owner. */
  readonly token: number;
  /** Whether the owner is asked to stop the slot's actors, and then to release the slot. */
  readonly isMoving: boolean;
}

/**
 * The new owners of some slots of a type. The format is compact, because every client that calls the type receives it.
 */
export interface SlotChange {
  readonly executors: readonly string[];
  /**
   * Four values for each slot: the slot, the position of its owner in `executors` or -1, the token, and 1 if it is
   * moving.
   */
  readonly slots: readonly (SlotId | number)[];
  /** The previous owner of these slots has lost its lease without closing. */
  readonly isAfterCrash?: true;
}

export interface OwnedSlot {
  readonly type: string;
  readonly slot: SlotId;
  readonly token: number;
  /** In a release: the actors that the executor keeps, by `keptSlotOf`. */
  readonly kept?: readonly string[] | undefined;
}

/** The largest encoded state. */
export const MAX_STATE_BYTES = 1024 * 1024;
/** The number of slots of each type. */
export const SLOTS = 256;
/**
 * The maximum number of actors that an executor keeps when it releases a slot. One user can't reach this limit, because
 * a subject has at most 320 open calls and streams on an executor.
 */
export const MAX_KEPT = 10_000;

export function encodeSlots(slots: Iterable<SlotOwner>): SlotChange {
  const executors: string[] = [];
  const values: (SlotId | number)[] = [];
  for (const { slot, owner, token, isMoving } of slots) {
    if (owner !== null && !executors.includes(owner)) executors.push(owner);
    values.push(slot, owner === null ? -1 : executors.indexOf(owner), token, Number(isMoving));
  }
  return { executors, slots: values };
}

export function decodeSlots({ executors, slots }: SlotChange): SlotOwner[] {
  const decoded: SlotOwner[] = [];
  for (let i = 0; i < slots.length; i += 4) {
    const [slot, owner, token, isMoving] = slots.slice(i, i + 4) as [SlotId, number, number, number];
    decoded.push({ slot, owner: executors[owner] ?? null, token, isMoving: isMoving === 1 });
  }
  return decoded;
}

export function toSaved(
  { version, state, previous, timers, rowCount }: ActorContent,
  { revision, saveId }: LastSave,
): SavedActor {
  const saved = { version, state, timers, rowCount, revision, saveId };
  return previous === undefined ? saved : { ...saved, previous };
}

export const findActor = ({ actors }: State, name: string): SavedActor | undefined => actors.get(...splitName(name));

export const isClosing = ({ executors }: State, executor: string): boolean =>
  executors.get(NO_NAME, executor)?.types.length === 0;

/** Whether an id is that of a one-way call, and not of a scheduled one. */
export const isSentCall = (id: string): boolean => id.includes("/");

export const findSentCall = ({ sentCalls }: State, id: string): PendingCall | undefined =>
  isSentCall(id) ? sentCalls.get(splitName(id)[0], id) : undefined;

/** Returns a one-way call, or a scheduled call of an actor. */
export const findCall = (state: State, { name, id }: CallKey): PendingCall | ActorTimer | undefined =>
  findSentCall(state, id) ?? findActor(state, name)?.timers.find((timer) => timer.id === id);

/**
 * Returns the slot of an actor, by the FNV-1a hash of its id. This hash is not secure, so a user can choose an id in
 * any slot.
 */
export function slotOf(id: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < id.length; i++) hash = Math.imul(hash ^ id.charCodeAt(i), 0x01000193);
  return (hash ^ (hash >>> 16)) & (SLOTS - 1);
}

/**
 * Returns the special slot of a single actor that a former owner keeps. It contains a hash instead of the id, because
 * all callers of the type receive it. The hash has 128 bits, so that a user can't find an id with the same slot as
 * another user's actor.
 */
export const keptSlotOf = (id: string): string => `${slotOf(id)}-${sha256(encodeValue(id)).slice(0, 32)}`;

export const isKeptSlot = (slot: SlotId): slot is string => typeof slot === "string";

/** Returns the slot in which an actor runs now, and its owner. */
export function findSlotOwner({ slots, kept }: State, name: string): SlotOwner {
  const [type, id] = splitName(name);
  const slot = slotOf(id);
  const keeper = kept.countOf(type) > 0 ? kept.get(type, keptSlotOf(id)) : undefined;
  return keeper ?? slots.get(type, `${slot}`) ?? { slot, owner: null, token: 0, isMoving: false };
}

/** Splits `room/lobby` into the type and the id of an actor. */
export function splitName(name: string): readonly [type: string, id: string] {
  const end = name.indexOf("/");
  return [name.slice(0, end), name.slice(end + 1)];
}
