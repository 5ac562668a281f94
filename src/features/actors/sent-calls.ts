/**
 * The one-way calls of actors, in the machine. The save of the sender adds a call, and the save of the receiver removes
 * it, so it takes effect once.
 *
 * The calls for one actor wait in its inbox. The first ones are a batch, which is due like one scheduled call, with the
 * id of its last call. The next batch follows when that call has left the inbox. A call whose method fails leaves the
 * inbox too, and is then due on its own, by a timer.
 *
 * A call counts for the type of its sender and for the account of that save, so a flood does not stop the receiver.
 */

import { sizeOf, sizeOfKey } from "../../machine/size.ts";
import { type CommandContext, Rejection } from "../../machine/typed/definition.ts";
import { releaseTimerCalls, setIn } from "./saved-calls.ts";
import { addDueCall, timerOf } from "./scheduled-calls.ts";
import { type DueCall, findSentCall, type PendingCall, type SentCall, type State, splitName } from "./state.ts";

/** The outcome of a one-way call, in the save of its receiver. */
export interface Receipt extends Pick<PendingCall, "failures"> {
  readonly id: string;
  /** The delay until the method runs again; null if it has returned. */
  readonly repeatMs: number | null;
}

/** A one-way call as its receiver gets it. */
export interface ReceivedCall extends Pick<PendingCall, "method" | "args" | "failures"> {
  readonly id: string;
}

/** The most calls in a batch. With the largest arguments, they fit into one answer. */
export const BATCH_MAX = 100;
const CHARGES = "sent calls";

/** Adds calls to the inboxes of their receivers. */
export function addSentCalls(
  state: State,
  sender: string,
  calls: readonly SentCall[],
  context: CommandContext<DueCall>,
): void {
  const [type] = splitName(sender);
  const idle = new Set<string>();
  let bytes = 0;
  for (const [name, method, args] of calls) {
    const id = `${type}/${context.token()}`;
    const call = { name, method, args, failures: 0, account: context.account };
    setIn(state.sentCalls, type, id, call);
    bytes += sizeOfCall(id, call);
    if (!state.inboxes.has(name)) {
      state.inboxes.set(name, new Set());
      idle.add(name);
    }
    state.inboxes.get(name)?.add(id);
  }
  context.charge(CHARGES, context.account, bytes);
  for (const name of idle) startBatch(state, name, context);
}

/** Removes the calls that an actor has run, and repeats those that have failed. */
export function saveReceipts(
  state: State,
  name: string,
  receipts: readonly Receipt[],
  context: CommandContext<DueCall>,
): void {
  let hasBatchEnded = false;
  for (const { id, failures, repeatMs } of receipts) {
    const call = findSentCall(state, id);
    if (call?.name !== name || call.failures !== failures) {
      throw new Rejection("REPEATED", undefined, `A call that was sent to "${name}" has run before.`);
    }
    const wasInInbox = state.inboxes.get(name)?.delete(id) === true;
    if (state.dueCalls.delete(timerOf(name, id)) && wasInInbox) hasBatchEnded = true;
    if (repeatMs === null) removeCall(state, id, call, context);
    else {
      setIn(state.sentCalls, splitName(id)[0], id, { ...call, failures: failures + 1 });
      context.setTimer(timerOf(name, id), repeatMs, "callDue", { name, id, failures: failures + 1 });
    }
  }
  if (hasBatchEnded) startBatch(state, name, context);
}

/** Returns the calls that a due call stands for, in their order. None if they have run since it was reported. */
export function batchOf(state: State, due: Pick<DueCall, "name" | "id" | "failures">): ReceivedCall[] {
  const last = findSentCall(state, due.id);
  if (last?.name !== due.name || last.failures !== due.failures) return [];
  const inbox = state.inboxes.get(due.name);
  const first = inbox?.has(due.id) === true ? firstOf(inbox) : [due.id];
  return first.slice(0, first.indexOf(due.id) + 1).flatMap((id) => {
    const call = findSentCall(state, id);
    return call === undefined ? [] : [{ id, method: call.method, args: call.args, failures: call.failures }];
  });
}

function startBatch(state: State, name: string, context: CommandContext<DueCall>): void {
  const id = firstOf(state.inboxes.get(name) ?? []).at(-1);
  if (id === undefined) state.inboxes.delete(name);
  else addDueCall(state, { name, id, failures: 0 }, context);
}

function firstOf(inbox: Iterable<string>): string[] {
  const ids: string[] = [];
  for (const id of inbox) if (ids.push(id) === BATCH_MAX) break;
  return ids;
}

function removeCall(state: State, id: string, call: PendingCall, context: CommandContext<DueCall>): void {
  if (call.account !== null) context.charge(CHARGES, call.account, -sizeOfCall(id, { ...call }));
  const [type] = splitName(id);
  const calls = state.sentCalls.get(type);
  calls?.delete(id);
  if (calls?.size === 0) state.sentCalls.delete(type);
  releaseTimerCalls(state, id);
}

const sizeOfCall = (id: string, call: PendingCall): number => 2 * sizeOfKey(id) + sizeOf(call);
