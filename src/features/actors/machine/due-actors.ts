/**
 * The part of the state machine that hands due calls to hosts, which are the processes that run actors. A call is due
 * if it is a one-way call, or a scheduled call whose time has come. A host takes due calls in batches, and they count
 * as taken until the actor saves their outcomes. When a host crashes, the cluster therefore knows which calls were
 * running, and counts a crash for each.
 *
 * The first crash changes nothing, because most crashes are not caused by a call. After its second crash, a call is a
 * suspect, and each host runs only one suspect at a time. From its third crash on, a call is set aside if it was the
 * only due call on its host. Otherwise it runs alone the next time.
 */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import { setIn } from "./saved-calls.ts";
import {
  type DueCall,
  type DueNotice,
  findOwner,
  findSentCall,
  isKeptSlot,
  type State,
  splitName,
  type TakenCall,
} from "./state.ts";

type Context = CommandContext<DueNotice>;

/** The maximum number of actors whose due calls one host runs at a time. */
export const MAX_TAKEN_ACTORS = 256;
/** Once the answer to `takeCalls` has about this size, no further batch of calls is added to it. */
const MAX_TAKEN_BYTES = 1024 * 1024;
/**
 * The maximum number of calls in one actor's batch. This many calls fit into one answer even if all have the largest
 * arguments.
 */
export const MAX_TAKEN_CALLS = 100;
const TAKEN_CALL_BYTES = 200;
const CRASHES_OF_SUSPECT = 2;
export const MAX_CRASHES = 3;
const MAX_POSTPONED_MS = 60_000;

/**
 * Returns the topic that notifies a host of due calls. It begins with "/", so it can't be the topic of a type of
 * actors.
 */
export const dueTopic = (host: string): string => `/${host}`;

export interface TakenCalls {
  /** For each actor, its calls in their order. */
  readonly actors: readonly (readonly TakenCall[])[];
  /**
   * Null if no due call is left. Otherwise the host gets no notice for the remaining calls, and has to ask again:
   * `now`, or `later` when one of its running calls has ended.
   */
  readonly more: "now" | "later" | null;
}

/** Makes a call due, and notifies the owner of its actor. */
export function addDueCall(state: State, call: Pick<DueCall, "name" | "id" | "failures">, context: Context): void {
  setIn(state.due, call.name, call.id, { crashes: 0, returns: 0, isDiscarded: false, ...call });
  updateActor(state, call.name, context);
}

/** Removes calls of an actor that are due or set aside. Ignores ids that belong to neither kind. */
export function removeDueCalls(state: State, name: string, ids: readonly string[], context: Context): void {
  for (const id of ids) state.setAside.delete(id);
  const calls = state.due.get(name);
  if (calls === undefined) return;
  const ofHost = takenByOwner(state, name);
  const taken = ofHost?.get(name);
  for (const id of ids) {
    calls.delete(id);
    taken?.delete(id);
  }
  if (taken?.size === 0) ofHost?.delete(name);
  if (calls.size === 0) state.due.delete(name);
  updateActor(state, name, context);
}

/** Gives a host the due calls of its actors, until it runs the calls of `maxActors` actors. The slots take turns. */
export function takeDueCalls(state: State, host: string, maxActors: number): TakenCalls {
  const taken = state.taken.get(host);
  const actors: TakenCall[][] = [];
  if (taken === undefined) return { actors, more: null };
  let bytes = 0;
  const isFull = (): boolean => taken.size >= maxActors || bytes >= MAX_TAKEN_BYTES;
  const take = (name: string, calls: DueCall[]): void => {
    removeWaiting(state, name);
    taken.set(name, new Set(calls.map(({ id }) => id)));
    const batch = calls.map((call) => toTakenCall(state, call));
    for (const { sent } of batch) bytes += TAKEN_CALL_BYTES + name.length + (sent?.args.byteLength ?? 0);
    actors.push(batch);
  };
  const suspects = [...state.suspects].filter((name) => mayTake(state, host, name));
  if (suspects.length > 0 && mostCrashes(state, taken) < CRASHES_OF_SUSPECT) {
    const [name = ""] = suspects;
    const calls = firstCalls(state, name);
    const mustRunAlone = calls.some(({ crashes }) => crashes >= MAX_CRASHES);
    if (mustRunAlone && taken.size > 0) return { actors, more: "later" };
    take(name, calls);
  }
  if (mostCrashes(state, taken) >= MAX_CRASHES) return { actors, more: "later" };
  for (const key of [...state.ready.keys()]) {
    const names = state.ready.get(key) ?? new Set();
    const [first = ""] = names;
    if (!mayTake(state, host, first)) continue;
    for (const name of names) {
      if (isFull()) break;
      take(name, firstCalls(state, name));
    }
    if (!isFull()) continue;
    if (state.ready.delete(key)) state.ready.set(key, names);
    return { actors, more: taken.size < maxActors ? "now" : "later" };
  }
  return { actors, more: suspects.length > 0 ? "later" : null };
}

function toTakenCall(state: State, { name, id, failures, isDiscarded }: DueCall): TakenCall {
  const sent = findSentCall(state, id);
  return {
    name,
    id,
    failures,
    isDiscarded,
    sent: sent === undefined ? null : { method: sent.method, args: sent.args },
  };
}

/**
 * Takes back calls that a host could not run. If the host returns the same calls again, they wait for a growing time.
 */
export function returnDueCalls(
  state: State,
  { host, name, ids }: { readonly host: string; readonly name: string; readonly ids: readonly string[] },
  context: Context,
): void {
  const taken = state.taken.get(host);
  const call = state.due.get(name)?.get(ids.find((id) => taken?.get(name)?.has(id)) ?? "");
  if (call === undefined) return;
  taken?.delete(name);
  const { returns } = call;
  setIn(state.due, name, call.id, { ...call, returns: returns + 1 });
  const delayMs = returns === 0 ? 0 : Math.min(500 * 2 ** returns, MAX_POSTPONED_MS);
  context.setTimer(`resume ${name}`, delayMs, "resumeCalls", { name });
}

/** Counts a crash for each call that a host has taken. */
export function countCrashes(state: State, host: string, context: Context): void {
  const taken = state.taken.get(host) ?? new Map<string, Set<string>>();
  for (const [name, ids] of [...taken]) {
    const isAlone = taken.size === 1 && ids.size === 1;
    for (const id of [...ids]) {
      const before = state.due.get(name)?.get(id);
      if (before === undefined) continue;
      const call = { ...before, crashes: before.crashes + 1 };
      if (isAlone && call.crashes >= MAX_CRASHES) {
        removeDueCalls(state, name, [id], context);
        state.setAside.set(id, { call, setAsideAt: context.loggedAt });
      } else setIn(state.due, name, id, call);
    }
  }
}

/** Makes a call that was set aside due again. Returns false if there is none with this id. */
export function resumeSetAside(state: State, id: string, isDiscarded: boolean, context: Context): boolean {
  const call = state.setAside.get(id)?.call;
  if (call === undefined) return false;
  state.setAside.delete(id);
  // Lowers the crash count, so that the call need not run alone. Running alone would hold up all other due calls of its
  // host until the longest running call has ended.
  const resumed: DueCall = { ...call, crashes: Math.min(call.crashes, CRASHES_OF_SUSPECT), isDiscarded };
  addDueCall(state, resumed, context);
  return true;
}

/**
 * Makes the calls that a host has taken available again, for each actor that the host no longer owns. If the host has
 * ended, does so for all of its calls.
 */
export function takeBackCalls(state: State, host: string): void {
  const taken = state.taken.get(host);
  const hasEnded = !state.hosts.has(host);
  for (const name of [...(taken?.keys() ?? [])]) {
    if (!hasEnded && ownerOf(state, name) === host) continue;
    taken?.delete(name);
    addWaiting(state, name);
  }
  if (hasEnded) state.taken.delete(host);
}

/**
 * Moves each actor that `ready` lists under this key to the key of its present slot. An actor's slot changes when a
 * former owner keeps or releases that actor.
 */
export function regroupWaiting(state: State, key: string): void {
  for (const name of [...(state.ready.get(key) ?? [])]) {
    if (slotKeyOf(state, name) === key) continue;
    removeWaiting(state, name, key);
    addWaiting(state, name);
  }
}

/** Notifies the owners of all actors with waiting due calls. Has to be called when slots have new owners. */
export function notifyOwners(state: State, context: Context): void {
  const owners = new Set([...state.suspects].map((name) => ownerOf(state, name)));
  for (const [first = ""] of state.ready.values()) owners.add(ownerOf(state, first));
  for (const owner of owners) if (owner !== null) context.emit(NOTICE, dueTopic(owner));
}

/**
 * Lists an actor as waiting if it has due calls, and notifies its owner. Does nothing while the owner still runs due
 * calls of the actor.
 */
export function updateActor(state: State, name: string, context: Context): void {
  if (takenByOwner(state, name)?.has(name) === true) return;
  const owner = ownerOf(state, name);
  if (!state.due.has(name)) removeWaiting(state, name);
  else if (addWaiting(state, name) && owner !== null) context.emit(NOTICE, dueTopic(owner));
}

const NOTICE: DueNotice = { isDue: true };

/** Lists an actor in `ready` or `suspects`. Returns false if it was already listed there. */
function addWaiting(state: State, name: string): boolean {
  const [first] = state.due.get(name)?.values() ?? [];
  const isSuspect = first !== undefined && first.crashes >= CRASHES_OF_SUSPECT;
  const key = slotKeyOf(state, name);
  if ((isSuspect ? state.suspects : state.ready.get(key))?.has(name) === true) return false;
  removeWaiting(state, name);
  const names = isSuspect ? state.suspects : state.ready.get(key);
  if (names === undefined) state.ready.set(key, new Set([name]));
  else names.add(name);
  return true;
}

function removeWaiting(state: State, name: string, key = slotKeyOf(state, name)): void {
  const { ready, suspects } = state;
  suspects.delete(name);
  if (ready.get(key)?.delete(name) === true && ready.get(key)?.size === 0) ready.delete(key);
}

/** Returns the next batch of an actor: either a single suspect, or the calls before the first suspect. */
function firstCalls({ due }: State, name: string): DueCall[] {
  const calls: DueCall[] = [];
  for (const call of due.get(name)?.values() ?? []) {
    if (call.crashes >= CRASHES_OF_SUSPECT) return calls.length === 0 ? [call] : calls;
    if (calls.push(call) === MAX_TAKEN_CALLS) break;
  }
  return calls;
}

/**
 * Returns the highest crash count among the calls that a host has taken. Checking the first call of each actor is
 * enough, because a suspect is always a batch of its own.
 */
function mostCrashes({ due }: State, taken: ReadonlyMap<string, ReadonlySet<string>>): number {
  let most = 0;
  for (const [name, [id = ""]] of taken) most = Math.max(most, due.get(name)?.get(id)?.crashes ?? 0);
  return most;
}

/**
 * Whether a host may take the due calls of an actor. A host that is closing, or is releasing the actor's slot, must
 * not. A host that has the actor in `TypeState.kept` may, because a long method that interleaves could otherwise delay
 * these calls.
 */
function mayTake(state: State, host: string, name: string): boolean {
  const { slot, owner, isMoving } = findOwner(state, name);
  return owner === host && (isKeptSlot(slot) || (!isMoving && state.hosts.get(host)?.types.length !== 0));
}

const ownerOf = (state: State, name: string): string | null => findOwner(state, name).owner;

const takenByOwner = (state: State, name: string) => state.taken.get(ownerOf(state, name) ?? "");

const slotKeyOf = (state: State, name: string): string => `${splitName(name)[0]}/${findOwner(state, name).slot}`;
