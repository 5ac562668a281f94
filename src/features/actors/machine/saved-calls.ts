/**
 * The saved calls of actors. They make a call take effect at most once, however often and however late it arrives.
 *
 * A caller sends its calls in conversations. A conversation has one open call at a time, and its calls have rising
 * numbers. So the machine stores only the most recently saved call of each conversation, and rejects every call with a
 * lower number.
 *
 * Conversations are stored in two generations, young and old, and are forgotten when the old generation expires. Each
 * call names a generation that began before its first attempt. If that generation has expired, the call might have been
 * saved and forgotten, so it is rejected too.
 *
 * The method of a scheduled or one-way call can run again at any later time. So the calls that it makes are stored in
 * `timerCalls`, and enter a generation only when it can no longer run again.
 *
 * A *long call* has a long timeout, or comes from a user with an access token. It stays valid after its generation has
 * expired, as long as its executor reports in each generation that it is still open. The calls that its method has made
 * are kept too, because the method repeats them if it runs again.
 */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import { NO_NAME } from "../../../machine/typed/tables.ts";
import { findCall, type SavedCall, type State, splitName } from "./state.ts";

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
  /** Chosen by the caller. All attempts of a call have the same `conversation` and `number`. */
  readonly conversation: string;
  /** Larger than the number of every earlier call in the conversation. */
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
  /** The subject of the user whose call has led to this call. The call is trusted, but counts toward that user. */
  readonly causedBy?: string | undefined;
}

/**
 * A call that has changed nothing, and after which a later call from the same caller is saved. Its encoded response is
 * saved too, because the caller might not have received it. See `call-sequencer.ts`.
 */
export interface OvertakenCall {
  readonly call: CallAttempt;
  readonly response: Uint8Array;
}

/** An `OvertakenCall` in the command `save`. */
export type EncodedOvertakenCall = readonly [call: CallAttempt, response: Uint8Array];

export type CallStatus =
  /** The call has not taken effect, so this attempt may run. */
  | { readonly type: "new" }
  | { readonly type: "saved"; readonly result: Uint8Array }
  /** The call has changed nothing, and a later call from the same caller has taken effect. */
  | { readonly type: "overtaken"; readonly response: Uint8Array }
  /**
   * This attempt can no longer be saved, because of `closeCall`, or because its conversation already has a later call.
   */
  | { readonly type: "closed" }
  /** The call is too old to tell whether it has taken effect. */
  | { readonly type: "forgotten" }
  /** The call is new, but has to wait, because the calls that its user has caused take too much memory. */
  | { readonly type: "over-limit" };

/**
 * Saved in place of a result that exceeds its user's limit, or that no caller needs any longer. It is unambiguous,
 * because no encoded value is empty.
 */
export const OMITTED_RESULT: Uint8Array = new Uint8Array();

/** A result of up to this size is saved even if its user is above a limit. */
export const SMALL_RESULT_BYTES = 1_024;

/** The time after which a new generation begins. */
export const GENERATION_MS = 120_000;

const recentTablesOf = ({ calls, deleted, longCalls, conversationsByRoot }: State) => [
  calls,
  deleted,
  longCalls,
  conversationsByRoot,
];

const forgetLater = (delayMs: number, context: CommandContext<never>): void =>
  context.setTimer("forget calls", delayMs, "forgetCalls");

/**
 * Has to be called before a command saves a call or a deletion. Begins a new generation if it is time, and makes sure
 * that the timer of `forgetCalls` is set.
 */
export function prepareGeneration(state: State, context: CommandContext<never>): void {
  const hasBegun = beginGenerationIfDue(state, context.elapsedMs);
  if (recentTablesOf(state).every(({ isEmpty }) => isEmpty)) forgetLater(GENERATION_MS / 2, context);
  else if (hasBegun) forgetLater(0, context);
}

/** Deletes a batch of expired records, and sets its own timer again while any records are left. */
export function forgetCalls(state: State, context: CommandContext<never>): void {
  beginGenerationIfDue(state, context.elapsedMs);
  const tables = recentTablesOf(state);
  if (!tables.every((table) => table.deleteExpired())) forgetLater(0, context);
  else if (tables.some(({ isEmpty }) => !isEmpty)) forgetLater(GENERATION_MS / 2, context);
}

/** Begins a new generation, if the young one is old enough. Returns whether it has done so. */
function beginGenerationIfDue(state: State, nowMs: number): boolean {
  const { youngMs } = state.generations;
  if (nowMs - youngMs < GENERATION_MS) return false;
  for (const id of state.longCalls.valuesOf(NO_NAME, youngMs))
    if (id.endsWith("/")) moveToYoung(state, id.slice(0, -1));
  state.beginGeneration(nowMs);
  return true;
}

/** Moves a long call, and the calls that it has made, from the old generation to the young one. */
function moveToYoung({ calls, conversationsByRoot, generations }: State, root: string): void {
  for (const key of conversationsByRoot.valuesOf(root, generations.oldMs)) {
    const [type, conversation] = splitName(key);
    const saved = calls.getOld(type, conversation);
    if (saved === undefined) continue;
    calls.put(type, conversation, saved);
    conversationsByRoot.put(root, key, key);
  }
}

/** Keeps a long call valid after the current generation, unless the call has ended. */
export function keepCall(state: State, name: string, call: CallAttempt): void {
  if (call.root === undefined || statusOf(state, name, call).type !== "new") return;
  const ids = isRoot(call) ? [`${call.root}/`, call.root] : [`${call.root}/`];
  for (const id of ids) state.longCalls.put(NO_NAME, id, id);
}

const isRoot = ({ conversation, number, root }: CallAttempt): boolean => root === `${conversation}.${number}`;

function isKept({ longCalls }: State, call: CallAttempt): boolean {
  if (call.root === undefined) return false;
  // A long call and the calls of its method have separate keys. The method's calls can stay open for longer, and that
  // must not make an attempt of the long call count as new again.
  const key = isRoot(call) ? call.root : `${call.root}/`;
  return longCalls.get(NO_NAME, key) !== undefined;
}

function findLast(state: State, name: string, { conversation, timer }: CallAttempt): SavedCall | undefined {
  const [type] = splitName(name);
  const ofTimer = timer === null ? undefined : state.timerCalls.get(timer.id, `${type}/${conversation}`)?.call;
  return ofTimer ?? state.calls.get(type, conversation);
}

/**
 * Saves the response of an overtaken call, unless its conversation already has a result for that call, or has a later
 * call.
 */
export function saveOvertaken(state: State, name: string, { call, response }: OvertakenCall): void {
  const last = findLast(state, name, call);
  if (last !== undefined && last.number > call.number) return;
  if (last?.number === call.number && (last.result !== null || last.failures > (call.timer?.failures ?? 0))) return;
  saveCall(state, name, call, null, response);
}

/** @param name the actor that is called */
export function statusOf(state: State, name: string, call: CallAttempt): CallStatus {
  const last = findLast(state, name, call);
  if (last !== undefined && last.number > call.number) return { type: "closed" };
  if (last?.number === call.number) {
    if (last.result !== null) return { type: "saved", result: last.result };
    const failures = (call.timer?.failures ?? 0) - last.failures;
    if (last.response !== undefined && failures === 0) return { type: "overtaken", response: last.response };
    if ((failures || call.attempt - last.attempt) <= 0) return { type: "closed" };
  }
  const isKnown = call.sinceMs >= state.generations.oldMs || isKept(state, call) || isScheduled(state, call.timer);
  return { type: isKnown ? "new" : "forgotten" };
}

/**
 * Returns the result to save. An inner call never waits for its user's limit, and many of them can run at once, so a large
 * result is omitted instead. A scheduled or one-way method keeps all results, because it could not succeed without them.
 */
export function limitResult(
  state: State,
  { causedBy, timer }: CallAttempt,
  result: Uint8Array,
  quotaBytes: number,
): Uint8Array {
  const isExempt = causedBy === undefined || timer !== null || result.byteLength <= SMALL_RESULT_BYTES;
  return isExempt || state.causedMemory.hasCapacity(causedBy, quotaBytes) ? result : OMITTED_RESULT;
}

/**
 * Saves a new call in place of the previous call of its conversation.
 *
 * @param result null closes this attempt and the earlier ones, which have changed nothing
 */
export function saveCall(
  state: State,
  name: string,
  call: CallAttempt,
  result: Uint8Array | null,
  response?: Uint8Array,
): void {
  const { conversation, number, attempt, timer, causedBy } = call;
  const [type] = splitName(name);
  const saved = {
    number,
    failures: timer?.failures ?? 0,
    attempt,
    result,
    ...(response !== undefined && { response }),
    ...(causedBy !== undefined && { causedBy }),
  };
  const key = `${type}/${conversation}`;
  if (timer !== null && isScheduled(state, timer)) state.timerCalls.put(timer.id, { id: key, call: saved });
  else {
    state.calls.put(type, conversation, saved);
    // A long call stays for as long as its inner calls. Otherwise its user could repeat it without them, because another
    // call with the same id can keep them.
    const { root } = call;
    if (root !== undefined && (!isRoot(call) || state.conversationsByRoot.has(root)))
      state.conversationsByRoot.put(root, key, key);
  }
}

/**
 * Returns the conversation of a user's call to the actor `name`.
 *
 * It begins with the subject, so that a user can't use the conversations of other callers. The conversations of trusted
 * callers never begin with digits and a colon.
 *
 * It contains the actor's type, because each type has its own saved calls, but all types share the roots. With the id of a
 * finished call, an open call to another type would keep the inner calls of the finished call, and not that call itself.
 * The user could then repeat the method without its inner calls.
 */
export const conversationOf = (user: string, name: string, conversation: string): string =>
  `${user.length}:${user}${splitName(name)[0]}/${conversation}`;

/** Whether a user with an access token has made this call, directly or through other actors. */
export const isCausedByUser = ({ root = "" }: CallAttempt): boolean => /^\d+:/.test(root);

/**
 * Moves the calls of a deleted timer to the young generation, so that their late attempts are still rejected. Drops their
 * results, because the method that needed them can't run again.
 */
export function releaseTimerCalls(state: State, timer: string): void {
  for (const { id, call } of state.timerCalls.valuesOf(timer)) {
    state.calls.put(...splitName(id), { ...call, result: call.result && OMITTED_RESULT });
    state.timerCalls.delete(timer, id);
  }
}

const isScheduled = (state: State, timer: CallingTimer | null): boolean =>
  timer !== null && findCall(state, timer) !== undefined;
