/**
 * The saved calls of actors. They make a call take effect at most once, however often and however late it arrives.
 *
 * A caller sends its calls in lanes: one after the other in each, with rising numbers. The last saved call of a lane
 * replaces the earlier ones, and its number still rejects them. Lanes are kept in two generations, and forgotten with
 * the older one. Each call names a generation that had begun before its first attempt, so a call that may have been
 * forgotten is rejected as well.
 *
 * A scheduled method can be repeated at any later time, so its calls enter a generation only when its timer is deleted.
 * The same holds for the method of a one-way call.
 *
 * A long call outlasts its generation, as long as a host says in each one that it is still open. So do the calls that
 * its method has made, which it makes again if it runs again.
 *
 * The calls and deletions of an account count for its share of the quota until their generation is forgotten.
 */

import { sizeOf, sizeOfKey } from "../../machine/size.ts";
import type { CommandContext } from "../../machine/typed/definition.ts";
import {
  type CallGeneration,
  findActor,
  findSentCall,
  type LastSave,
  type SavedCall,
  type State,
  splitName,
} from "./state.ts";

/** The scheduled method that has made a call, directly or through other actors. */
export interface CallingTimer {
  /** The type and the id of its actor. */
  readonly name: string;
  readonly id: string;
  /** How many times the method had failed before this run. */
  readonly failures: number;
}

/** One attempt of a call. */
export interface CallAttempt {
  /** Chosen by the caller. It is the same for all attempts, and so is `number`. */
  readonly lane: string;
  /** Larger than that of every earlier call in the lane. */
  readonly number: number;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** The start of a generation, which the caller has read before the first attempt. */
  readonly sinceMs: number;
  readonly timer: CallingTimer | null;
  /** The id of the long call that this one is, or that has led to it. Missing if there is none. */
  readonly root?: string | undefined;
}

/** A call that has changed nothing, with its encoded answer, which its caller may not have. */
export type OvertakenCall = readonly [call: CallAttempt, answer: Uint8Array];

export type CallStatus =
  /** The call has not taken effect, and this attempt may. */
  | { readonly type: "new" }
  | { readonly type: "saved"; readonly result: Uint8Array }
  /** The call has changed nothing, and a later one of its caller has taken effect. */
  | { readonly type: "overtaken"; readonly answer: Uint8Array }
  /** This attempt was closed, or the caller has continued with its next call. */
  | { readonly type: "closed" }
  /** The call is too old to tell whether it has taken effect. */
  | { readonly type: "forgotten" };

/** The time after which a new generation begins. */
export const GENERATION_MS = 120_000;

export const newGeneration = (sinceMs: number): CallGeneration => ({
  calls: new Map(),
  deleted: new Map(),
  kept: new Set(),
  byRoot: new Map(),
  sinceMs,
});

/** Begins a new generation and deletes the older one, if the younger one is old enough. */
export function forgetOldCalls(state: State, context: CommandContext<never>): void {
  const nowMs = context.elapsedMs;
  if (nowMs - state.young.sinceMs < GENERATION_MS) return;
  // The first two generations have the same start, and the older one is empty.
  if (state.old.sinceMs !== state.young.sinceMs) context.clearCharges(groupOf(state.old));
  for (const key of state.young.kept) if (key.endsWith("/")) moveToYoung(state, key.slice(0, -1), context);
  state.old = state.young;
  state.young = newGeneration(nowMs);
}

/** A user could keep one id open forever, and add calls to it. So the calls that are kept count for its account. */
function moveToYoung({ old, young }: State, root: string, context: CommandContext<never>): void {
  for (const key of old.byRoot.get(root) ?? []) {
    const [type, lane] = splitName(key);
    const saved = old.calls.get(type)?.get(lane);
    if (saved === undefined) continue;
    setIn(young.calls, type, lane, { ...saved });
    addToRoot(young, root, key);
    context.charge(groupOf(young), accountOf(root), sizeOfLane(lane, saved));
  }
}

function addToRoot({ byRoot }: CallGeneration, root: string, key: string): void {
  const keys = byRoot.get(root);
  if (keys === undefined) byRoot.set(root, new Set([key]));
  else keys.add(key);
}

/** Lets a long call outlast the present generation, unless it has ended. */
export function keepCall(state: State, name: string, call: CallAttempt): void {
  if (call.root === undefined || statusOf(state, name, call).type !== "new") return;
  state.young.kept.add(`${call.root}/`);
  if (isRoot(call)) state.young.kept.add(call.root);
}

const isRoot = ({ lane, number, root }: CallAttempt): boolean => root === `${lane}.${number}`;

function isKept({ young, old }: State, call: CallAttempt): boolean {
  if (call.root === undefined) return false;
  // The calls of a method can outlast its own call, whose attempts must not become new again.
  const key = isRoot(call) ? call.root : `${call.root}/`;
  return young.kept.has(key) || old.kept.has(key);
}

function findLast(state: State, name: string, { lane, timer }: CallAttempt): SavedCall | undefined {
  const [type] = splitName(name);
  const ofTimer = timer === null ? undefined : state.timerCalls.get(timer.id)?.get(`${type}/${lane}`);
  return ofTimer ?? state.young.calls.get(type)?.get(lane) ?? state.old.calls.get(type)?.get(lane);
}

/** Saves the answer of a call, unless its lane has a result for it, or a later call. */
export function saveOvertaken(
  state: State,
  name: string,
  [call, answer]: OvertakenCall,
  context: CommandContext<never>,
): void {
  const last = findLast(state, name, call);
  if (last !== undefined && last.number > call.number) return;
  if (last?.number === call.number && (last.result !== null || last.failures > (call.timer?.failures ?? 0))) return;
  saveCall(state, name, call, null, context, answer);
}

/** @param name the actor that is called */
export function statusOf(state: State, name: string, call: CallAttempt): CallStatus {
  const last = findLast(state, name, call);
  if (last !== undefined && last.number > call.number) return { type: "closed" };
  if (last?.number === call.number) {
    if (last.result !== null) return { type: "saved", result: last.result };
    const failures = (call.timer?.failures ?? 0) - last.failures;
    if (last.answer !== undefined && failures === 0) return { type: "overtaken", answer: last.answer };
    if ((failures || call.attempt - last.attempt) <= 0) return { type: "closed" };
  }
  const isKnown = call.sinceMs >= state.old.sinceMs || isKept(state, call) || isScheduled(state, call.timer);
  return { type: isKnown ? "new" : "forgotten" };
}

/**
 * Saves a new call as the last one of its lane.
 *
 * @param result null closes this attempt and the earlier ones, which have changed nothing
 */
export function saveCall(
  state: State,
  name: string,
  call: CallAttempt,
  result: Uint8Array | null,
  context: CommandContext<never>,
  answer?: Uint8Array,
): void {
  const { lane, number, attempt, timer } = call;
  const [type] = splitName(name);
  const saved = { number, failures: timer?.failures ?? 0, attempt, result, ...(answer !== undefined && { answer }) };
  if (timer !== null && isScheduled(state, timer)) setIn(state.timerCalls, timer.id, `${type}/${lane}`, saved);
  else {
    chargeLane(state, type, lane, saved, context);
    state.old.calls.get(type)?.delete(lane);
    setIn(state.young.calls, type, lane, saved);
    if (call.root !== undefined && !isRoot(call)) addToRoot(state.young, call.root, `${type}/${lane}`);
  }
}

/** Remembers the last save of an actor that is deleted. */
export function saveDeletion({ young }: State, name: string, save: LastSave, context: CommandContext<never>): void {
  const [type, id] = splitName(name);
  if (young.deleted.get(type)?.has(id) !== true) {
    context.charge(groupOf(young), context.account, sizeOfKey(id) + sizeOf(save));
  }
  setIn(young.deleted, type, id, save);
}

/** Returns a lane that only this account has. Those of other callers never begin with a digit and a colon. */
export const laneOf = (account: string, lane: string): string => `${account.length}:${account}${lane}`;

/** Returns the account whose lane this is, or null. */
export function accountOf(lane: string): string | null {
  const [prefix, length] = /^(\d+):/.exec(lane) ?? [];
  return prefix === undefined ? null : lane.slice(prefix.length, prefix.length + Number(length)) || null;
}

/** Returns the account whose call this is, or has led to this one through other actors; otherwise null. */
export const rootAccountOf = ({ root }: CallAttempt): string | null => (root === undefined ? null : accountOf(root));

/** Counts a call for the account of its lane, in place of the last call there. */
function chargeLane(state: State, type: string, lane: string, saved: SavedCall, context: CommandContext<never>): void {
  const account = accountOf(lane);
  if (account === null) return;
  for (const generation of [state.old, state.young]) {
    const last = generation.calls.get(type)?.get(lane);
    if (last !== undefined) context.charge(groupOf(generation), account, -sizeOfLane(lane, last));
  }
  context.charge(groupOf(state.young), account, sizeOfLane(lane, saved));
}

const sizeOfLane = (lane: string, call: SavedCall): number => sizeOfKey(lane) + sizeOf({ ...call });

const groupOf = ({ sinceMs }: CallGeneration): string => `calls ${sinceMs}`;

/** Moves the calls of a deleted timer to the young generation. */
export function releaseTimerCalls(state: State, timer: string): void {
  for (const [key, saved] of state.timerCalls.get(timer) ?? [])
    setIn(state.young.calls, ...splitName(key), { ...saved });
  state.timerCalls.delete(timer);
}

/** Sets a value in a Map of Maps. */
export function setIn<Value>(maps: Map<string, Map<string, Value>>, outer: string, key: string, value: Value): void {
  const map = maps.get(outer);
  if (map === undefined) maps.set(outer, new Map([[key, value]]));
  else map.set(key, value);
}

const isScheduled = (state: State, timer: CallingTimer | null): boolean =>
  timer !== null &&
  (findSentCall(state, timer.id) ?? findActor(state, timer.name)?.timers.find(({ id }) => id === timer.id)) !==
    undefined;
