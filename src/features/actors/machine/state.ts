/**
 * The state of the machine that places and stores virtual actors. `machine.ts` explains hosts and slots,
 * `saved-calls.ts` lanes and generations, and `due-actors.ts` due calls and suspects.
 */

import { sha256 } from "../../../platform/codec/sha256.ts";
import { encodeValue } from "../../../platform/codec/value-codec.ts";

/** A type of actors that a host can run. */
export interface HostedType {
  readonly name: string;
  readonly version: number;
  /** Whether the previous version can read what this version saves. */
  readonly hasDowngrade?: boolean | undefined;
  /** A zone, or the id of a host. Only matching hosts get slots of this type, as long as there are any. */
  readonly prefer: string | null;
}

/** A process that runs actors. */
export interface Host {
  readonly types: readonly HostedType[];
  readonly zone: string | null;
  /** The `processName` of the host, for operators. */
  readonly process?: string | undefined;
}

/** A method that an actor has scheduled. */
export interface ActorTimer {
  readonly id: string;
  /** The time at which the call is due, in milliseconds since 1970, by the clock of the host that has scheduled it. */
  readonly atMs: number;
  readonly method: string;
  /** The encoded arguments. */
  readonly args: Uint8Array;
  /** How many times the method has failed. */
  readonly failures: number;
}

/** A scheduled call whose time has come, or a one-way call. */
export interface DueCall extends Pick<ActorTimer, "id" | "failures"> {
  /** The type and the id of the actor. */
  readonly name: string;
  /** How many processes have ended while it ran. */
  readonly crashes: number;
  /** How many times a host has taken it, and could not run it. */
  readonly returns: number;
  /** An operator has removed the call, so the actor deletes it without running the method. */
  readonly isDiscarded: boolean;
}

/** A due call as its host gets it. */
export interface TakenCall extends Pick<DueCall, "name" | "id" | "failures" | "isDiscarded"> {
  /**
   * The method and arguments of a one-way call. Null for a scheduled call, which the host finds among the actor's
   * timers.
   */
  readonly sent: Pick<ActorTimer, "method" | "args"> | null;
}

/** Tells a host that it can take due calls. */
export interface DueNotice {
  readonly isDue: true;
}

/** A one-way call as its sender saves it: the type and the id of the receiver, and the encoded arguments. */
export type SentCall = readonly [name: string, method: string, args: Uint8Array];

/** A one-way call that has not taken effect yet. */
export interface PendingCall extends Pick<ActorTimer, "method" | "args" | "failures"> {
  /** The type and the id of the receiver. */
  readonly name: string;
}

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
}

export interface SavedActor extends ActorContent, LastSave {}

/** The actors in a slot. */
export interface Slot {
  /** The saved actors, by id. */
  readonly actors: Map<string, SavedActor>;
}

/**
 * The slots of a type of actors, by number. Owners and tokens have Maps of their own instead of being fields of `Slot`,
 * because reading hundreds of small objects in a command is slow.
 */
export interface TypeState {
  readonly slots: Map<number, Slot>;
  readonly owners: Map<number, string | null>;
  /** The fencing token of each slot. It is larger than the token of every earlier owner. */
  readonly tokens: Map<number, number>;
  /** The slots that their owners are asked to release, so that other hosts get them. */
  readonly moving: Set<number>;
  /** The actors that stay with the former owner of their slot until their long calls have ended, by `keptSlotOf`. */
  readonly kept: Map<string, { readonly owner: string; readonly token: number }>;
  /** The oldest version that can read everything that was ever saved; 0 before the first save. */
  neededVersion: number;
  /** The highest version of this type with which any host has ever joined. */
  newestVersion: number;
}

/** The most recently saved call of a lane. */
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
   * Set only if this call has changed nothing, and a later call from its caller was saved. It is the encoded answer, or
   * an encoded null if the answer was too large.
   */
  readonly answer?: Uint8Array;
}

/**
 * The calls and deletions that were saved within about two minutes. They let the machine recognize repeated calls and
 * saves.
 */
export interface CallGeneration {
  /** By type and lane. Each type has lanes of its own, because a client may have access to only one type. */
  readonly calls: Map<string, Map<string, SavedCall>>;
  /** The final saves of deleted actors, by type and id. */
  readonly deleted: Map<string, Map<string, LastSave>>;
  /**
   * The ids of long calls that were still open in this generation. An id with "/" at its end stands for the calls that
   * the long call's method makes.
   */
  readonly kept: Set<string>;
  /** The calls that the methods of long calls have made, as `type/lane`, by the id of the long call. */
  readonly byRoot: Map<string, Set<string>>;
  /** The `elapsedMs` of the cluster at which this generation began. */
  readonly sinceMs: number;
}

export interface State {
  /** The hosts by id. A host without types is closing. */
  readonly hosts: Map<string, Host>;
  /**
   * The hosts that are closing or have just ended, with those of their types for which a newer version exists. Such a
   * host might restart, so newer hosts must not yet save states that it can't read.
   */
  readonly outdatedHosts: Map<string, readonly HostedType[]>;
  readonly types: Map<string, TypeState>;
  young: CallGeneration;
  old: CallGeneration;
  /**
   * The calls that scheduled and one-way methods have made, kept while these methods might run again. By the id of the
   * timer, and then by `type/lane`.
   */
  readonly timerCalls: Map<string, Map<string, SavedCall>>;
  /**
   * The one-way calls that have not taken effect, by the sender's type and then by id. An id is that type, "/" and a
   * number.
   */
  readonly sentCalls: Map<string, Map<string, PendingCall>>;
  /** The due calls, by the name of the actor and then by id, in the order in which they fell due. */
  readonly due: Map<string, Map<string, DueCall>>;
  /** The names of the actors whose due calls wait for their host, by `type/slot`. */
  readonly ready: Map<string, Set<string>>;
  /** The names of the actors whose due calls wait for their host, and whose first due call is a suspect. */
  readonly suspects: Set<string>;
  /** The ids of the due calls that each host runs, by the name of the actor. */
  readonly taken: Map<string, Map<string, Set<string>>>;
  /** The calls that are set aside, by id, oldest first. A scheduled call also stays among the timers of its actor. */
  readonly setAside: Map<string, { readonly call: DueCall; readonly setAsideAt: number }>;
}

/** A number from `slotOf`, or a text from `keptSlotOf`. */
export type SlotId = number | string;

export interface SlotOwner {
  readonly slot: SlotId;
  readonly owner: string | null;
  readonly token: number;
  /** Whether the owner is asked to stop the slot's actors, and then to release the slot. */
  readonly isMoving: boolean;
}

/**
 * The new owners of some slots of a type. The format is compact, because every client that calls the type receives it.
 */
export interface SlotChange {
  readonly hosts: readonly string[];
  /** Four values for each slot: the slot, the position of its owner in `hosts` or -1, the token, and 1 if it is moving. */
  readonly slots: readonly (SlotId | number)[];
  /** The previous owner of these slots has lost its lease without closing. */
  readonly isAfterCrash?: true;
}

export interface OwnedSlot {
  readonly type: string;
  readonly slot: SlotId;
  readonly token: number;
  /** In a release: the actors that the host keeps, by `keptSlotOf`. */
  readonly kept?: readonly string[] | undefined;
}

/** The largest encoded state. */
export const MAX_STATE_BYTES = 1024 * 1024;
/** The number of slots of each type. */
export const SLOTS = 256;
/**
 * The maximum number of actors that a host keeps when it releases a slot. One user can't reach this limit, because a
 * subject has at most 320 open calls and streams on a host.
 */
export const MAX_KEPT = 10_000;

export const newType = (): TypeState => {
  const numbers = Array.from({ length: SLOTS }, (_, i) => i);
  return {
    slots: new Map(numbers.map((slot) => [slot, { actors: new Map() }])),
    owners: new Map(numbers.map((slot) => [slot, null])),
    tokens: new Map(numbers.map((slot) => [slot, 0])),
    moving: new Set(),
    kept: new Map(),
    neededVersion: 0,
    newestVersion: 0,
  };
};

/**
 * Encodes the owners of the given slots, by default of all. The slot of an actor that is no longer kept has no owner.
 */
export function encodeSlots(
  { owners, tokens, moving, kept }: TypeState,
  slots: Iterable<SlotId> = [...owners.keys(), ...kept.keys()],
): SlotChange {
  const hosts: string[] = [];
  const values: (SlotId | number)[] = [];
  for (const slot of slots) {
    const found = isKeptSlot(slot) ? kept.get(slot) : { owner: owners.get(slot), token: tokens.get(slot) };
    const owner = found?.owner ?? null;
    if (owner !== null && !hosts.includes(owner)) hosts.push(owner);
    const position = owner === null ? -1 : hosts.indexOf(owner);
    values.push(slot, position, found?.token ?? 0, isKeptSlot(slot) || moving.has(slot) ? 1 : 0);
  }
  return { hosts, slots: values };
}

export function decodeSlots({ hosts, slots }: SlotChange): SlotOwner[] {
  const decoded: SlotOwner[] = [];
  for (let i = 0; i < slots.length; i += 4) {
    const [slot, owner, token, isMoving] = slots.slice(i, i + 4) as [SlotId, number, number, number];
    decoded.push({ slot, owner: hosts[owner] ?? null, token, isMoving: isMoving === 1 });
  }
  return decoded;
}

export function toSaved(
  { version, state, previous, timers }: ActorContent,
  { revision, saveId }: LastSave,
): SavedActor {
  const saved = { version, state, timers, revision, saveId };
  return previous === undefined ? saved : { ...saved, previous };
}

export function findActor({ types }: State, name: string): SavedActor | undefined {
  const [type, id] = splitName(name);
  return types.get(type)?.slots.get(slotOf(id))?.actors.get(id);
}

/** Whether an id is that of a one-way call, and not of a scheduled one. */
export const isSentCall = (id: string): boolean => id.includes("/");

export const findSentCall = ({ sentCalls }: State, id: string): PendingCall | undefined =>
  isSentCall(id) ? sentCalls.get(splitName(id)[0])?.get(id) : undefined;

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
export function findOwner({ types }: State, name: string): SlotOwner {
  const [type, id] = splitName(name);
  const present = types.get(type);
  const kept = present?.kept.size ? present.kept.get(keptSlotOf(id)) : undefined;
  if (kept !== undefined) return { slot: keptSlotOf(id), owner: kept.owner, token: kept.token, isMoving: true };
  const slot = slotOf(id);
  const isMoving = present?.moving.has(slot) === true;
  return { slot, owner: present?.owners.get(slot) ?? null, token: present?.tokens.get(slot) ?? 0, isMoving };
}

/** Splits `room/lobby` into the type and the id of an actor. */
export function splitName(name: string): readonly [type: string, id: string] {
  const end = name.indexOf("/");
  return [name.slice(0, end), name.slice(end + 1)];
}
