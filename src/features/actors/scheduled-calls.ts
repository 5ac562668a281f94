/**
 * The scheduled calls of actors, in the machine. Each has a timer of the cluster. When that fires, the call is due
 * until the actor saves its outcome, and the host of the actor is notified. See `due-calls.ts` for the host's side.
 */

import type { CommandContext } from "../../machine/typed/definition.ts";
import { joinNames } from "../shared/checks.ts";
import { releaseTimerCalls } from "./saved-calls.ts";
import { type ActorTimer, type DueCall, type State, slotOf, splitName } from "./state.ts";

/** The most due calls in one answer. */
export const DUE_PAGE_MAX = 1_000;

/** The topic of the due calls of a host. No type of actors has this prefix. */
export const dueTopic = (host: string): string => `/${host}`;

export const timerOf = (name: string, id: string): string => `call ${joinNames(name, id)}`;

/**
 * Sets and clears the timers for a save.
 *
 * @param timeMs the time of day at the host that saves. Its clock has chosen the times, so only the difference counts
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
  // Calls whose times have passed all get the same delay, and then run in this order.
  for (const { id, failures, atMs } of after.toSorted((a, b) => a.atMs - b.atMs)) {
    const isSet = failuresBefore.get(id) === failures;
    failuresBefore.delete(id);
    if (isSet) continue;
    state.dueCalls.delete(timerOf(name, id));
    context.setTimer(timerOf(name, id), Math.max(0, atMs - timeMs), "callDue", { name, id, failures });
  }
  for (const id of failuresBefore.keys()) {
    state.dueCalls.delete(timerOf(name, id));
    context.clearTimer(timerOf(name, id));
    releaseTimerCalls(state, id);
  }
}

export function addDueCall(state: State, call: Omit<DueCall, "key">, context: CommandContext<DueCall>): void {
  const due = { ...call, key: String(context.token()).padStart(16, "0") };
  state.dueCalls.set(timerOf(call.name, call.id), due);
  const host = ownerOf(state, call.name);
  if (host !== null) context.emit(due, dueTopic(host));
}

/** Returns the due calls in the slots of a host, after a key. */
export function dueCallsOf(state: State, host: string, after: string): { entries: DueCall[]; more: boolean } {
  const entries: DueCall[] = [];
  for (const call of state.dueCalls.values()) {
    if (call.key <= after || ownerOf(state, call.name) !== host) continue;
    if (entries.length === DUE_PAGE_MAX) return { entries, more: true };
    entries.push(call);
  }
  return { entries, more: false };
}

function ownerOf({ types }: State, name: string): string | null {
  const [type, id] = splitName(name);
  return types.get(type)?.owners.get(slotOf(id)) ?? null;
}
