/**
 * The part of the state machine that stores one-way calls. The sender's save adds a call, and the receiver's save
 * removes it, so the call takes effect once.
 *
 * A one-way call is due at once, and is then handled like a scheduled call of the receiver: see `due-actors.ts`. If its
 * method fails, a timer makes it due again, until the method returns or an operator removes the call.
 *
 * A call counts in the quota for the sender's type. A flood of calls therefore stops the sender, and not the receiver.
 */

import { type CommandContext, Rejection } from "../../../machine/typed/definition.ts";
import { addDueCall, removeDueCalls, setCallAside } from "./due-actors.ts";
import { releaseTimerCalls } from "./saved-calls.ts";
import { timerOf } from "./scheduled-calls.ts";
import { type DueNotice, findSentCall, type PendingCall, type SentCall, type State, splitName } from "./state.ts";
import { hasFailedTooOften } from "./version-1.ts";

/** The outcome of a one-way call, in the save of its receiver. */
export interface Receipt extends Pick<PendingCall, "failures"> {
  readonly id: string;
  /** The delay until the method runs again; null if it has returned. */
  readonly repeatMs: number | null;
}

/** Stores one-way calls, and makes them due for their receivers. @param ownCalls see `SaveRequest` */
export function addSentCalls(
  state: State,
  sender: string,
  calls: readonly SentCall[],
  ownCalls: ReadonlySet<number>,
  context: CommandContext<DueNotice>,
): void {
  const [type] = splitName(sender);
  for (const [i, [name, method, args, causedBy]] of calls.entries()) {
    const id = `${type}/${context.fencingToken()}`;
    const call = { id, name, method, args, failures: 0, ...(causedBy !== undefined && { causedBy }) };
    state.sentCalls.put(type, ownCalls.has(i) ? { ...call, isOwn: true } : call);
    addDueCall(state, { name, id, failures: 0 }, context);
  }
}

/** Removes the calls that an actor has run, and repeats those that have failed. */
export function saveReceipts(
  state: State,
  name: string,
  receipts: readonly Receipt[],
  context: CommandContext<DueNotice>,
): void {
  const ids = receipts.map(({ id }) => id);
  removeDueCalls(state, name, ids, context);
  for (const { id, failures, repeatMs } of receipts) {
    const call = findSentCall(state, id);
    if (call?.name !== name || call.failures !== failures) {
      throw new Rejection("REPEATED", undefined, `A call that was sent to "${name}" has run before.`);
    }
    const [senderType] = splitName(id);
    if (repeatMs === null) {
      state.sentCalls.delete(senderType, id);
      releaseTimerCalls(state, id);
      continue;
    }
    const next = { name, id, failures: failures + 1 };
    state.sentCalls.put(senderType, { ...call, failures: next.failures });
    if (hasFailedTooOften(next, context)) {
      setCallAside(state, { ...next, crashes: 0, returns: 0, isDiscarded: false }, context);
    } else context.setTimer(timerOf(name, id), repeatMs, "callDue", next);
  }
}
