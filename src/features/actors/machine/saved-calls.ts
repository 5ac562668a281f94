/**
 * The saved calls of actors. They make a call take effect at most once, however often and however late it arrives.
 *
 * A caller sends its calls in lanes. A lane has one open call at a time, and its calls have rising numbers. So the
 * machine stores only the most recently saved call of each lane, and rejects every call with a lower number.
 *
 * Lanes are stored in two generations, young and old, and are forgotten when the old generation is deleted. Each call
 * names a generation that began before its first attempt. If that generation is deleted, the call might have been saved
 * and forgotten, so it is rejected too.
 *
 * The method of a scheduled or one-way call can run again at any later time. So the calls that it makes are stored in
 * `timerCalls`, and enter a generation only when it can no longer run again.
 *
 * A *long call* has a long timeout, or comes from a user with an access token. It stays valid after its generation is
 * deleted, as long as its host reports in each generation that it is still open. The calls that its method has made are
 * kept too, because the method repeats them if it runs again.
 */

import {
  type CallGeneration,
  findActor,
  findSentCall,
  type LastSave,
  type SavedCall,
  type State,
  splitName,
} from "./state.ts";

/** The scheduled or one-way method that has made a call, directly or through other actors. */
export interface CallingTimer {
  /** The type and the id of its actor. */
  readonly name: string;
  readonly id: string;
  /** How many times the method had failed before this run. */
  readonly failures: number;
}

/** One attempt of a call. */
export interface CallAttempt {
  /** Chosen by the caller. All attempts of a call have the same `lane` and `number`. */
  readonly lane: string;
  /** Larger than the number of every earlier call in the lane. */
  readonly number: number;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** The start of a generation, which the caller has read before the first attempt. */
  readonly sinceMs: number;
  readonly timer: CallingTimer | null;
  /**
   * For a long call, its own id. For a call that a long call has led to, the id of that long call. Otherwise missing.
   */
  readonly root?: string | undefined;
}

/**
 * A call that has changed nothing, and after which a later call from the same caller is saved. Its encoded answer is
 * saved too, because the caller might not have received it. See `call-order.ts`.
 */
export type OvertakenCall = readonly [call: CallAttempt, answer: Uint8Array];

export type CallStatus =
  /** The call has not taken effect, so this attempt may run. */
  | { readonly type: "new" }
  | { readonly type: "saved"; readonly result: Uint8Array }
  /** The call has changed nothing, and a later call from the same caller has taken effect. */
  | { readonly type: "overtaken"; readonly answer: Uint8Array }
  /** This attempt can no longer be saved, because of `closeCall`, or because its lane already has a later call. */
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
export function forgetOldCalls(state: State, nowMs: number): void {
  if (nowMs - state.young.sinceMs < GENERATION_MS) return;
  for (const key of state.young.kept) if (key.endsWith("/")) moveToYoung(state, key.slice(0, -1));
  state.old = state.young;
  state.young = newGeneration(nowMs);
}

/** Copies the calls that a long call has made into the young generation. */
function moveToYoung({ old, young }: State, root: string): void {
  for (const key of old.byRoot.get(root) ?? []) {
    const [type, lane] = splitName(key);
    const saved = old.calls.get(type)?.get(lane);
    if (saved === undefined) continue;
    setIn(young.calls, type, lane, { ...saved });
    addToRoot(young, root, key);
  }
}

function addToRoot({ byRoot }: CallGeneration, root: string, key: string): void {
  const keys = byRoot.get(root);
  if (keys === undefined) byRoot.set(root, new Set([key]));
  else keys.add(key);
}

/** Keeps a long call valid after the present generation, unless the call has ended. */
export function keepCall(state: State, name: string, call: CallAttempt): void {
  if (call.root === undefined || statusOf(state, name, call).type !== "new") return;
  state.young.kept.add(`${call.root}/`);
  if (isRoot(call)) state.young.kept.add(call.root);
}

const isRoot = ({ lane, number, root }: CallAttempt): boolean => root === `${lane}.${number}`;

function isKept({ young, old }: State, call: CallAttempt): boolean {
  if (call.root === undefined) return false;
  // A long call and the calls of its method have separate keys. The method's calls can stay open for longer, and that
  // must not make an attempt of the long call count as new again.
  const key = isRoot(call) ? call.root : `${call.root}/`;
  return young.kept.has(key) || old.kept.has(key);
}

function findLast(state: State, name: string, { lane, timer }: CallAttempt): SavedCall | undefined {
  const [type] = splitName(name);
  const ofTimer = timer === null ? undefined : state.timerCalls.get(timer.id)?.get(`${type}/${lane}`);
  return ofTimer ?? state.young.calls.get(type)?.get(lane) ?? state.old.calls.get(type)?.get(lane);
}

/** Saves the answer of an overtaken call, unless its lane already has a result for that call, or has a later call. */
export function saveOvertaken(state: State, name: string, [call, answer]: OvertakenCall): void {
  const last = findLast(state, name, call);
  if (last !== undefined && last.number > call.number) return;
  if (last?.number === call.number && (last.result !== null || last.failures > (call.timer?.failures ?? 0))) return;
  saveCall(state, name, call, null, answer);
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
 * Saves a new call in place of the previous call of its lane.
 *
 * @param result null closes this attempt and the earlier ones, which have changed nothing
 */
export function saveCall(
  state: State,
  name: string,
  call: CallAttempt,
  result: Uint8Array | null,
  answer?: Uint8Array,
): void {
  const { lane, number, attempt, timer } = call;
  const [type] = splitName(name);
  const saved = { number, failures: timer?.failures ?? 0, attempt, result, ...(answer !== undefined && { answer }) };
  if (timer !== null && isScheduled(state, timer)) setIn(state.timerCalls, timer.id, `${type}/${lane}`, saved);
  else {
    state.old.calls.get(type)?.delete(lane);
    setIn(state.young.calls, type, lane, saved);
    if (call.root !== undefined && !isRoot(call)) addToRoot(state.young, call.root, `${type}/${lane}`);
  }
}

/** Remembers the final save of an actor that is deleted. */
export function saveDeletion({ young }: State, name: string, save: LastSave): void {
  const [type, id] = splitName(name);
  setIn(young.deleted, type, id, save);
}

/**
 * Puts the subject in front of a lane, so that a user can't use the lanes of other callers. The lanes of trusted
 * callers never begin with digits and a colon.
 */
export const laneOf = (user: string, lane: string): string => `${user.length}:${user}${lane}`;

/** Whether a user with an access token has made this call, directly or through other actors. */
export const isCausedByUser = ({ root = "" }: CallAttempt): boolean => /^\d+:/.test(root);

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
