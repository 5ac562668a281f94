/**
 * The part of the state machine that hands due calls to executors, which are the processes that run actors. A call is
 * due if it is a one-way call, or a scheduled call whose time has come. An executor takes due calls in batches, and
 * they count as taken until the actor saves their outcomes. When an executor crashes, the cluster therefore knows which
 * calls were running, and counts a crash for each.
 *
 * The first crash changes nothing, because most crashes are not caused by a call. After its second crash, a call is a
 * suspect, and each executor runs only one suspect at a time. From its third crash on, a call is set aside if it was
 * the only due call on its executor. Otherwise it runs alone the next time.
 */

import { utf8Length } from "../../../base/codec/bytes.ts";
import type { CommandContext } from "../../../machine/typed/definition.ts";
import { NO_NAME } from "../../../machine/typed/tables.ts";
import {
  type DueCall,
  type DueNotice,
  findSentCall,
  findSlotOwner,
  isClosing,
  isKeptSlot,
  type State,
  splitName,
  type TakenCall,
} from "./state.ts";

type Context = CommandContext<DueNotice>;

/** The maximum number of actors whose due calls one executor runs at a time. */
export const MAX_TAKEN_ACTORS = 256;
/** Once the response to `takeCalls` reaches about this size, no further batch of calls is added. */
const MAX_TAKEN_BYTES = 1024 * 1024;
/**
 * The maximum number of calls in one actor's batch. This many calls fit into one response even if all have the largest
 * arguments.
 */
export const MAX_TAKEN_CALLS = 100;
const TAKEN_CALL_BYTES = 200;
const CRASHES_OF_SUSPECT = 2;
export const MAX_CRASHES = 3;
const MAX_POSTPONED_MS = 60_000;

/**
 * Returns the topic that notifies an executor of due calls. It begins with "/", so it can't be the topic of a type of
 * actors.
 */
export const dueTopic = (executor: string): string => `/${executor}`;

export interface TakenCalls {
  /** For each actor, its calls in their order. */
  readonly actors: readonly (readonly TakenCall[])[];
  /**
   * Null if no due call is left. Otherwise the executor gets no notice for the remaining calls, and has to ask again:
   * `now`, or `later` when one of its running calls has ended.
   */
  readonly more: "now" | "later" | null;
}

/** Makes a call due, and notifies the owner of its actor. */
export function addDueCall(state: State, call: Pick<DueCall, "name" | "id" | "failures">, context: Context): void {
  state.due.put(call.name, { crashes: 0, returns: 0, isDiscarded: false, ...call });
  updateActor(state, call.name, context);
}

/** Removes calls of an actor that are due or set aside. Ignores ids that belong to neither kind. */
export function removeDueCalls(state: State, name: string, ids: readonly string[], context: Context): void {
  for (const id of ids) state.setAside.delete(NO_NAME, id);
  if (state.due.countOf(name) === 0) return;
  for (const id of ids) state.due.delete(name, id);
  const owner = ownerOf(state, name) ?? "";
  const callIds = state.taken.get(owner, name)?.callIds.filter((id) => !ids.includes(id)) ?? [];
  if (callIds.length === 0) state.taken.delete(owner, name);
  else state.taken.put(owner, { id: name, callIds });
  updateActor(state, name, context);
}

/** Stops running a call until an operator retries or discards it. */
export function setCallAside(state: State, call: DueCall, { loggedAt }: Pick<Context, "loggedAt">): void {
  state.setAside.put(NO_NAME, { ...call, setAsideAt: loggedAt });
}

/**
 * Gives an executor the due calls of its actors, until it runs the calls of `maxActors` actors. The slots take turns.
 */
export function takeDueCalls(state: State, executor: string, maxActors: number): TakenCalls {
  const actors: TakenCall[][] = [];
  if (state.executors.get(NO_NAME, executor) === undefined) return { actors, more: null };
  let bytes = 0;
  const countTaken = (): number => state.taken.countOf(executor);
  const isFull = (): boolean => countTaken() >= maxActors || bytes >= MAX_TAKEN_BYTES;
  const take = (name: string, calls: DueCall[]): void => {
    removeWaiting(state, name);
    state.taken.put(executor, { id: name, callIds: calls.map(({ id }) => id) });
    const batch = calls.map((call) => toTakenCall(state, call));
    for (const { sent } of batch) {
      bytes += TAKEN_CALL_BYTES + name.length + (sent?.args.byteLength ?? 0) + utf8Length(sent?.causedBy ?? "");
    }
    actors.push(batch);
  };
  const suspect = [...state.suspects.valuesOf(NO_NAME)].find(({ id }) => mayTake(state, executor, id))?.id;
  if (suspect !== undefined && mostCrashes(state, executor) < CRASHES_OF_SUSPECT) {
    const calls = firstCalls(state, suspect);
    const mustRunAlone = calls.some(({ crashes }) => crashes >= MAX_CRASHES);
    if (mustRunAlone && countTaken() > 0) return { actors, more: "later" };
    take(suspect, calls);
  }
  if (mostCrashes(state, executor) >= MAX_CRASHES) return { actors, more: "later" };
  for (const key of state.slotsByTurn.valuesArray()) {
    if (!mayTake(state, executor, firstReady(state, key))) continue;
    for (const { id: name } of state.ready.valuesOf(key)) {
      if (isFull()) break;
      take(name, firstCalls(state, name));
    }
    if (!isFull()) continue;
    if (state.ready.countOf(key) > 0) giveLastTurn(state, key);
    return { actors, more: countTaken() < maxActors ? "now" : "later" };
  }
  return { actors, more: suspect === undefined ? null : "later" };
}

function toTakenCall(state: State, { name, id, failures, isDiscarded }: DueCall): TakenCall {
  const sent = findSentCall(state, id);
  if (sent === undefined) return { name, id, failures, isDiscarded, sent: null };
  const { method, args, causedBy, isOwn } = sent;
  return { name, id, failures, isDiscarded, sent: { method, args, causedBy, ...(isOwn && { isOwn }) } };
}

/**
 * Takes back calls that an executor could not run. If the executor returns the same calls again, they wait for a
 * growing time.
 */
export function returnDueCalls(
  state: State,
  { executor, name, ids }: { readonly executor: string; readonly name: string; readonly ids: readonly string[] },
  context: Context,
): void {
  const callIds = state.taken.get(executor, name)?.callIds;
  const call = state.due.get(name, ids.find((id) => callIds?.includes(id)) ?? "");
  if (call === undefined) return;
  state.taken.delete(executor, name);
  const { returns } = call;
  state.due.put(name, { ...call, returns: returns + 1 });
  const delayMs = returns === 0 ? 0 : Math.min(500 * 2 ** returns, MAX_POSTPONED_MS);
  context.setTimer(`resume ${name}`, delayMs, "resumeCalls", { name });
}

/** Counts a crash for each call that an executor has taken. */
export function countCrashes(state: State, executor: string, context: Context): void {
  for (const { id: name, callIds } of state.taken.valuesOf(executor)) {
    const isAlone = state.taken.countOf(executor) === 1 && callIds.length === 1;
    for (const id of callIds) {
      const before = state.due.get(name, id);
      if (before === undefined) continue;
      const call = { ...before, crashes: before.crashes + 1 };
      if (isAlone && call.crashes >= MAX_CRASHES) {
        removeDueCalls(state, name, [id], context);
        setCallAside(state, call, context);
      } else state.due.put(name, call);
    }
  }
}

/** Makes a call that was set aside due again. Returns false if there is none with this id. */
export function resumeSetAside(state: State, id: string, isDiscarded: boolean, context: Context): boolean {
  const record = state.setAside.get(NO_NAME, id);
  if (record === undefined) return false;
  state.setAside.delete(NO_NAME, id);
  const { setAsideAt: _, ...call } = record;
  // Lowers the crash count, so that the call need not run alone. Running alone would hold up all other due calls of its
  // executor until the longest running call has ended.
  const resumed: DueCall = { ...call, crashes: Math.min(call.crashes, CRASHES_OF_SUSPECT), isDiscarded };
  addDueCall(state, resumed, context);
  return true;
}

/**
 * Makes the calls that an executor has taken available again, for each actor that the executor no longer owns. If the
 * executor has ended, does so for all of its calls.
 */
export function takeBackCalls(state: State, executor: string): void {
  const hasEnded = state.executors.get(NO_NAME, executor) === undefined;
  for (const { id: name } of state.taken.valuesOf(executor)) {
    if (!hasEnded && ownerOf(state, name) === executor) continue;
    state.taken.delete(executor, name);
    addWaiting(state, name);
  }
}

/**
 * Moves each actor that `ready` lists under this key to the key of its current slot. An actor's slot changes when a
 * former owner keeps or releases that actor.
 */
export function regroupWaiting(state: State, key: string): void {
  for (const { id: name } of state.ready.valuesOf(key)) {
    if (slotKeyOf(state, name) === key) continue;
    removeWaiting(state, name, key);
    addWaiting(state, name);
  }
}

/** Notifies the owners of all actors with waiting due calls. Has to be called when slots have new owners. */
export function notifyOwners(state: State, context: Context): void {
  const owners = new Set([...state.suspects.valuesOf(NO_NAME)].map(({ id }) => ownerOf(state, id)));
  for (const key of state.slotsByTurn.values()) owners.add(ownerOf(state, firstReady(state, key)));
  for (const owner of owners) if (owner !== null) context.emit(NOTICE, dueTopic(owner));
}

/**
 * Lists an actor as waiting if it has due calls, and notifies its owner. Does nothing while the owner still runs due
 * calls of the actor.
 */
export function updateActor(state: State, name: string, context: Context): void {
  const owner = ownerOf(state, name);
  if (owner !== null && state.taken.get(owner, name) !== undefined) return;
  if (state.due.countOf(name) === 0) removeWaiting(state, name);
  else if (addWaiting(state, name) && owner !== null) context.emit(NOTICE, dueTopic(owner));
}

const NOTICE: DueNotice = { isDue: true };

/** Lists an actor in `ready` or `suspects`. Returns false if it was already listed there. */
function addWaiting(state: State, name: string): boolean {
  const [first] = state.due.valuesOf(name);
  const isSuspect = first !== undefined && first.crashes >= CRASHES_OF_SUSPECT;
  const key = slotKeyOf(state, name);
  if ((isSuspect ? state.suspects.get(NO_NAME, name) : state.ready.get(key, name)) !== undefined) return false;
  removeWaiting(state, name, key);
  if (isSuspect) state.suspects.put(NO_NAME, { id: name });
  else {
    if (state.ready.countOf(key) === 0) giveLastTurn(state, key);
    state.ready.put(key, { id: name });
  }
  return true;
}

function removeWaiting(state: State, name: string, key = slotKeyOf(state, name)): void {
  const { ready, turns, suspects } = state;
  suspects.delete(NO_NAME, name);
  if (ready.delete(key, name) && ready.countOf(key) === 0) turns.delete(NO_NAME, key);
}

/** Puts a slot at the end of the queue of slots with waiting actors. */
function giveLastTurn({ turns, slotsByTurn }: State, key: string): void {
  turns.put(NO_NAME, { id: key, turn: (slotsByTurn.maxKey() ?? 0) + 1 });
}

/** Returns the name of the actor that has waited longest in a slot. */
function firstReady({ ready }: State, key: string): string {
  const [first] = ready.valuesOf(key);
  return first?.id ?? "";
}

/** Returns the next batch of an actor: either a single suspect, or the calls before the first suspect. */
function firstCalls({ due }: State, name: string): DueCall[] {
  const calls: DueCall[] = [];
  for (const call of due.valuesOf(name)) {
    if (call.crashes >= CRASHES_OF_SUSPECT) return calls.length === 0 ? [call] : calls;
    if (calls.push(call) === MAX_TAKEN_CALLS) break;
  }
  return calls;
}

/**
 * Returns the highest crash count among the calls that an executor has taken. Checking the first call of each actor is
 * enough, because a suspect is always a batch of its own.
 */
function mostCrashes({ due, taken }: State, executor: string): number {
  let most = 0;
  for (const { id: name, callIds } of taken.valuesOf(executor)) {
    most = Math.max(most, due.get(name, callIds[0] ?? "")?.crashes ?? 0);
  }
  return most;
}

/**
 * Whether an executor may take the due calls of an actor. An executor that is closing, or is releasing the actor's
 * slot, must not. An executor that has the actor in `State.kept` may, because a long method that interleaves could
 * otherwise delay these calls.
 */
function mayTake(state: State, executor: string, name: string): boolean {
  const { slot, owner, isMoving } = findSlotOwner(state, name);
  return owner === executor && (isKeptSlot(slot) || (!isMoving && !isClosing(state, executor)));
}

const ownerOf = (state: State, name: string): string | null => findSlotOwner(state, name).owner;

const slotKeyOf = (state: State, name: string): string => `${splitName(name)[0]}/${findSlotOwner(state, name).slot}`;
