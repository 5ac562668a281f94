/**
 * The part of the state machine that keeps a timer for each scheduled call. When the timer fires, the call is due until
 * the actor saves its outcome: see `due-actors.ts`.
 */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import { NO_NAME } from "../../../machine/typed/tables.ts";
import { joinNames } from "../../shared/checks.ts";
import { MAX_CRASHES, removeDueCalls, setCallAside } from "./due-actors.ts";
import { releaseTimerCalls } from "./saved-calls.ts";
import { type ActorTimer, type DueCall, findCall, type State } from "./state.ts";

/** The maximum number of calls in a page of `listSetAside`, so that their arguments fit into one response. */
const MAX_SET_ASIDE_PAGE = 100;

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
  for (const { id, failures, atMs } of after.toSorted((a, b) => a.atMs - b.atMs)) {
    const isSet = failuresBefore.get(id) === failures;
    failuresBefore.delete(id);
    if (isSet) continue;
    ended.push(id);
    context.setTimer(timerOf(name, id), Math.max(0, atMs - timeMs), "callDue", { name, id, failures });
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
  const page = [...state.setAside.valuesOf(NO_NAME)].slice(skip, skip + MAX_SET_ASIDE_PAGE);
  const calls = page.map((call) => {
    const { method = "", args = null } = findCall(state, call) ?? {};
    return { id: call.id, actor: call.name, method, args, crashes: call.crashes, setAsideAt: call.setAsideAt };
  });
  return { calls, more: skip + calls.length < state.setAside.countOf(NO_NAME) };
}
