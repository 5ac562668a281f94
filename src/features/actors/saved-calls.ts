/**
 * The saved calls of actors. They make a call take effect at most once, however often and however late it arrives.
 *
 * A caller sends its calls in lanes: one after the other in each, with rising numbers. The last saved call of a lane
 * replaces the earlier ones, and its number still rejects them. Lanes are kept in two generations, and forgotten with
 * the older one. Each call names a generation that had begun before its first attempt, so a call that may have been
 * forgotten is rejected as well.
 *
 * A scheduled method can be repeated at any later time, so its calls enter a generation only when its timer is deleted.
 */

import { full } from "../shared/checks.ts";
import { findActor, type Generation, type SavedCall, type State, splitName } from "./state.ts";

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
}

export type CallStatus =
  /** The call has not taken effect, and this attempt may. */
  | { readonly type: "new" }
  | { readonly type: "saved"; readonly result: Uint8Array }
  /** This attempt was closed, or the caller has continued with its next call. */
  | { readonly type: "closed" }
  /** The call is too old to tell whether it has taken effect. */
  | { readonly type: "forgotten" };

/** The time after which a new generation begins. */
export const GENERATION_MS = 120_000;
/** The largest size of all saved calls. */
const BYTES_MAX = 512 * 1024 * 1024;
/** The part of that for scheduled methods. Their calls do not expire, so they have to leave room for others. */
const TIMER_BYTES_MAX = BYTES_MAX / 2;
/** The size that a call counts without its result. */
const CALL_BYTES = 512;
/** The longest lane, and the longest id of a timer, in UTF-16 units. */
const ID_LENGTH_MAX = 64;

/** Checks a value from a client that may send anything. */
export function isCallAttempt(value: unknown): value is CallAttempt {
  const { lane, number, attempt, sinceMs, timer } = (value ?? {}) as Partial<Record<keyof CallAttempt, unknown>>;
  const { name, id, failures } = (timer ?? {}) as Partial<Record<keyof CallingTimer, unknown>>;
  const isTimer = typeof name === "string" && isId(id) && isCount(failures);
  return isId(lane) && isCount(number) && isCount(attempt) && isCount(sinceMs) && (timer === null || isTimer);
}

const isId = (id: unknown): boolean => typeof id === "string" && id.length <= ID_LENGTH_MAX;
const isCount = (count: unknown): boolean => Number.isSafeInteger(count) && Number(count) >= 0;

export const newGeneration = (sinceMs: number): Generation => ({
  calls: new Map(),
  deleted: new Map(),
  sinceMs,
  bytes: 0,
});

/** Begins a new generation and deletes the older one, if the younger one is old enough: earlier if it is large. */
export function forgetOldCalls(state: State, nowMs: number): void {
  const { bytes, sinceMs } = state.young;
  if (nowMs - sinceMs < (bytes >= BYTES_MAX / 2 ? GENERATION_MS / 2 : GENERATION_MS)) return;
  state.old = state.young;
  state.young = newGeneration(nowMs);
}

/** @param name the actor that is called */
export function statusOf(state: State, name: string, call: CallAttempt): CallStatus {
  const key = keyOf(name, call);
  const ofTimer = call.timer === null ? undefined : state.timerCalls.get(call.timer.id)?.get(key);
  const last = ofTimer ?? state.young.calls.get(key) ?? state.old.calls.get(key);
  if (last !== undefined && last.number > call.number) return { type: "closed" };
  if (last?.number === call.number) {
    if (last.result !== null) return { type: "saved", result: last.result };
    const order = (call.timer?.failures ?? 0) - last.failures || call.attempt - last.attempt;
    if (order <= 0) return { type: "closed" };
  }
  return { type: call.sinceMs >= state.old.sinceMs || isScheduled(state, call.timer) ? "new" : "forgotten" };
}

/**
 * Saves a new call as the last one of its lane.
 *
 * @param result null closes this attempt and the earlier ones, which have changed nothing
 * @throws Rejection `BUSY`
 */
export function saveCall(state: State, name: string, call: CallAttempt, result: Uint8Array | null): void {
  const { young, old, timerCalls } = state;
  const { number, attempt, timer } = call;
  const key = keyOf(name, call);
  const saved = { number, failures: timer?.failures ?? 0, attempt, result };
  if (timer !== null && isScheduled(state, timer)) {
    const calls = timerCalls.get(timer.id) ?? new Map<string, SavedCall>();
    state.timerCallBytes += sizeOf(saved) - sizeOf(calls.get(key));
    if (state.timerCallBytes > TIMER_BYTES_MAX) throw full("results for scheduled methods", { bytes: TIMER_BYTES_MAX });
    timerCalls.set(timer.id, calls.set(key, saved));
  } else {
    old.bytes -= sizeOf(old.calls.get(key));
    old.calls.delete(key);
    addCall(young, key, saved);
  }
  if (young.bytes + old.bytes + state.timerCallBytes > BYTES_MAX) throw full("results of calls", { bytes: BYTES_MAX });
}

/** Moves the calls of a deleted timer to the young generation. */
export function releaseTimerCalls(state: State, timer: string): void {
  for (const [key, saved] of state.timerCalls.get(timer) ?? []) {
    state.timerCallBytes -= sizeOf(saved);
    addCall(state.young, key, { ...saved });
  }
  state.timerCalls.delete(timer);
}

function addCall(generation: Generation, key: string, saved: SavedCall): void {
  generation.bytes += sizeOf(saved) - sizeOf(generation.calls.get(key));
  generation.calls.set(key, saved);
}

/** Each type of actors has lanes of its own, because a client may have access to only one type. */
const keyOf = (name: string, { lane }: CallAttempt): string => `${splitName(name)[0]}/${lane}`;

const sizeOf = (saved: SavedCall | undefined): number =>
  saved === undefined ? 0 : CALL_BYTES + (saved.result?.byteLength ?? 0);

const isScheduled = (state: State, timer: CallingTimer | null): boolean =>
  timer !== null && findActor(state, timer.name)?.timers.some(({ id }) => id === timer.id) === true;
