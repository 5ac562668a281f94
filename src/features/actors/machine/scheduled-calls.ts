/**
 * The part of the state machine that keeps a timer for each scheduled call. When the timer fires, the call is due until
 * the actor saves its outcome: see `due-actors.ts`. A one-way call has such a timer after each failure.
 */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import { NO_NAME } from "../../../machine/typed/tables.ts";
import { joinNames } from "../../shared/checks.ts";
import { addDueCall, MAX_CRASHES, removeDueCalls, setCallAside } from "./due-actors.ts";
import type { CallKey } from "./failing-calls.ts";
import { releaseTimerCalls } from "./saved-calls.ts";
import { type ActorTimer, type DueCall, findCall, type State } from "./state.ts";

/** The maximum number of calls in a page of a list, so that their arguments fit into one response. */
const MAX_LISTED_CALLS = 100;

export const timerOf = (name: string, id: string): string => `call ${joinNames(name, id)}`;

/**
 * Sets timers for the scheduled calls that a save adds or repeats, and clears the timers of the calls that it removes.
 *
 * @param timeMs the time of day in the process that saves. Delays are measured from it, because that process's clock
 * has also chosen each `atMs`
 */
export function updateTimers(
  state: State,
  { name, timeMs }: { readonly name: string; readonly timeMs: number },
  before: readonly ActorTimer[],
  after: readonly ActorTimer[],
  context: CommandContext,
): void {
  if (before.length + after.length === 0) return;
  const failuresBefore = new Map(before.map(({ id, failures }) => [id, failures]));
  const ended: string[] = [];
  // Sorted by time, because all calls whose times have passed get the delay 0, and then run in the order of their
  // timers.
  for (const { id, failures, atMs, isTimeOfDay } of after.toSorted((a, b) => a.atMs - b.atMs)) {
    const isSet = failuresBefore.get(id) === failures;
    failuresBefore.delete(id);
    if (isSet) continue;
    ended.push(id);
    const options = { isTimeOfDay: isTimeOfDay && failures === 0 && atMs > timeMs };
    context.setTimer(timerOf(name, id), Math.max(0, atMs - timeMs), "callDue", { name, id, failures }, options);
  }
  for (const id of failuresBefore.keys()) {
    ended.push(id);
    context.clearTimer(timerOf(name, id));
    releaseTimerCalls(state, id);
  }
  removeDueCalls(state, name, ended, context);
}

/** Sets a call aside in place of repeating it, unless a later method has cancelled it. */
export function setFailedAside(
  state: State,
  failed: Pick<DueCall, "name" | "id" | "failures">,
  context: CommandContext,
): void {
  if (findCall(state, failed)?.failures !== failed.failures) return;
  context.clearTimer(timerOf(failed.name, failed.id));
  setCallAside(state, { ...failed, crashes: MAX_CRASHES, returns: 0, isDiscarded: false }, context);
}

/** Returns the calls that are set aside, oldest first, after the first `skip`. */
export function listSetAside(state: State, skip: number) {
  const page = state.setAside.valuesOf(NO_NAME).drop(skip).take(MAX_LISTED_CALLS).toArray();
  const calls = page.map((call) => {
    const { method = "", args = null } = findCall(state, call) ?? {};
    return { id: call.id, actor: call.name, method, args, crashes: call.crashes, setAsideAt: call.setAsideAt };
  });
  return { calls, more: skip + calls.length < state.setAside.countOf(NO_NAME) };
}

/** Returns the calls that keep failing, sorted by their ids, after a given call. */
export function listFailing(state: State, after: CallKey | undefined) {
  const page = state.failing.list(after, MAX_LISTED_CALLS + 1);
  const calls = page.slice(0, MAX_LISTED_CALLS).map((call) => {
    const { method = "", args = null, failures = 0 } = findCall(state, call) ?? {};
    return { id: call.id, actor: call.name, method, args, failures };
  });
  return { calls, more: page.length > calls.length };
}

/** Ends the delay of a call that keeps failing, to run or to discard it. Returns false if no such call has this id. */
export function resumeFailing(state: State, id: string, isDiscarded: boolean, context: CommandContext): boolean {
  const call = state.failing.find(id);
  if (call !== undefined) makeDue(state, call, isDiscarded, context);
  return call !== undefined;
}

/** Makes a call due now, unless it no longer exists. */
export function makeDue(state: State, { name, id }: CallKey, isDiscarded: boolean, context: CommandContext): void {
  const failures = findCall(state, { name, id })?.failures;
  if (failures === undefined) return;
  context.clearTimer(timerOf(name, id));
  const call = { ...state.due.get(name, id), name, id, failures, isDiscarded };
  addDueCall(state, call, context);
}

/**
 * Returns those of an actor's calls that an operator has removed. The executor does not know that if it had already
 * taken the call, so its save might repeat the call.
 */
export function findDiscarded(
  state: State,
  name: string,
  calls: readonly Pick<DueCall, "id">[],
  { version }: CommandContext,
): DueCall[] {
  if (version === 1) return [];
  return calls.flatMap(({ id }) => state.due.get(name, id) ?? []).filter(({ isDiscarded }) => isDiscarded);
}
