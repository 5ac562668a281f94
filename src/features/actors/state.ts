/** The state of the machine that places and stores virtual actors. */

import { sha256 } from "../../platform/codec/sha256.ts";
import { encodeValue } from "../../platform/codec/value-codec.ts";

/** A type of actors that a host can run. */
export interface HostedType {
  readonly name: string;
  readonly version: number;
  /** The version before it can read its saves. */
  readonly hasDowngrade?: boolean | undefined;
  /** The id or the zone of the hosts that get the slots, as long as there are any. */
  readonly prefer: string | null;
}

/** A process that runs actors. */
export interface Host {
  readonly types: readonly HostedType[];
  readonly zone: string | null;
  /** Its `processName`. */
  readonly process?: string | undefined;
}

/** A method that an actor has scheduled. */
export interface ActorTimer {
  readonly id: string;
  /** The time of day at the host that has scheduled it, in milliseconds since 1970. */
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
  /** Its actor deletes it without calling the method. */
  readonly isDiscarded: boolean;
}

/** A due call as its host gets it. */
export interface TakenCall extends Pick<DueCall, "name" | "id" | "failures" | "isDiscarded"> {
  /** Null for a scheduled call, which is among the timers of its actor. */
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
  /** The account for whose share it counts. */
  readonly account: string | null;
}

/** The last save of an actor. */
export interface LastSave {
  /** Increases by one with each save. */
  readonly revision: number;
  /** A random number, by which a save that is sent again is recognized. */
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

/** The slots of a type of actors, by number. The owners are apart from the actors, because reading many small objects is slow. */
export interface TypeState {
  readonly slots: Map<number, Slot>;
  readonly owners: Map<number, string | null>;
  /** The fencing tokens. Each is larger than that of every earlier owner. */
  readonly tokens: Map<number, number>;
  /** The slots that their owners are asked to release, so that other hosts get them. */
  readonly moving: Set<number>;
  /** The former owners that keep actors of a slot until their calls have ended, by `keptSlotOf`. */
  readonly kept: Map<string, { readonly owner: string; readonly token: number }>;
  /** The oldest version that can read everything that was ever saved; 0 before the first save. */
  neededVersion: number;
  /** The highest version that a host has had. */
  newestVersion: number;
}

/** The last call of a lane. */
export interface SavedCall {
  readonly number: number;
  /**
   * The encoded result. Null if the call has changed nothing: then the attempts up to `failures` and `attempt` are
   * closed.
   */
  readonly result: Uint8Array | null;
  readonly failures: number;
  readonly attempt: number;
  /** Only if the call has changed nothing, and a later one has: its encoded answer, or an encoded null. */
  readonly answer?: Uint8Array;
}

/** The calls and deletions of some minutes, by which repeated calls and saves are recognized. */
export interface CallGeneration {
  /** By type and lane. Each type has lanes of its own, because a client may have access to only one type. */
  readonly calls: Map<string, Map<string, SavedCall>>;
  /** The last saves of deleted actors, by type and id. */
  readonly deleted: Map<string, Map<string, LastSave>>;
  /** The ids of long calls that were still open. With a "/" at the end: for the calls that their methods make. */
  readonly kept: Set<string>;
  /** The calls that the methods of long calls have made, as `type/lane`, by their root. */
  readonly byRoot: Map<string, Set<string>>;
  /** The elapsed time of the cluster at which it began. */
  readonly sinceMs: number;
}

export interface State {
  /** A host without types is closing. */
  readonly hosts: Map<string, Host>;
  /** The types of hosts that are closing or have just ended, as far as these have newer versions. */
  readonly outdatedHosts: Map<string, readonly HostedType[]>;
  readonly types: Map<string, TypeState>;
  young: CallGeneration;
  old: CallGeneration;
  /** The calls of scheduled methods that may run again, by the id of the timer, and then by `type/lane`. */
  readonly timerCalls: Map<string, Map<string, SavedCall>>;
  /** By the type of the sender, and then by id. An id is that type, "/" and a number. */
  readonly sentCalls: Map<string, Map<string, PendingCall>>;
  /** By the name of the actor and the id, in the order in which they fell due. */
  readonly due: Map<string, Map<string, DueCall>>;
  /** The names of the actors whose due calls wait for their host, by `type/slot`. */
  readonly ready: Map<string, Set<string>>;
  /** The names of the actors that wait like those in `ready`, and whose first call is a suspect. */
  readonly suspects: Set<string>;
  /** The ids of the due calls that each host runs, by the name of the actor. */
  readonly taken: Map<string, Map<string, Set<string>>>;
  /** By id, oldest first. They stay among the timers of their actors. */
  readonly setAside: Map<string, { readonly call: DueCall; readonly setAsideAt: number }>;
}

/** A number from `slotOf`, or a text from `keptSlotOf`. */
export type SlotId = number | string;

export interface SlotOwner {
  readonly slot: SlotId;
  readonly owner: string | null;
  readonly token: number;
  /** The owner stops its actors, and then releases the slot. */
  readonly isMoving: boolean;
}

/** New owners of some slots of a type. It is compact, because each client receives it. */
export interface SlotChange {
  readonly hosts: readonly string[];
  /** Four values for each slot: the slot, the position of its owner in `hosts` or -1, the token, and 1 if it is moving. */
  readonly slots: readonly (SlotId | number)[];
  /** The lease of their last owner has ended, and it had not closed. */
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
/** The most actors that a host keeps when it releases a slot. One account has at most 320 calls and streams there. */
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

/** Describes the owners of all slots, or of some. The slot of an actor that is no longer kept has none. */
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

/** Returns the slot of an actor, by the FNV-1a hash. A user can choose ids in any slot. */
export function slotOf(id: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < id.length; i++) hash = Math.imul(hash ^ id.charCodeAt(i), 0x01000193);
  return (hash ^ (hash >>> 16)) & (SLOTS - 1);
}

/**
 * Returns the slot that an actor has while a former owner keeps it. It does not contain the id, because all callers of
 * the type receive it. Its hash has 128 bits, so that a user can't find an id that shares it with another user's actor.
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
