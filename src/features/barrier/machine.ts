/**
 * Barriers as a replicated state machine: clients wait until a given number of them has arrived, and then continue together. A
 * client that stops renewing its time to live no longer counts.
 */

import { type CommandContext, changesOf, machine, Rejection } from "../../machine/typed/definition.ts";
import { checkInteger, checkNames, checkTtl, full, invalid, joinNames } from "../shared/checks.ts";
import { newRecentTokens, type RecentTokens, rememberToken } from "../shared/recent-results.ts";

/** Notifies a client, on its own topic, that the barrier has opened. */
export interface BarrierChange {
  readonly type: "opened";
  readonly token: number;
}

interface Barrier {
  /** The number of clients that it waits for. */
  readonly parties: number;
  /** The times to live of the waiting clients, by owner. */
  readonly waiting: Map<string, number>;
}

interface State {
  /** Barriers with at least one waiting client. */
  readonly barriers: Map<string, Barrier>;
  /** The tokens of the clients that have passed recently, by barrier and owner. */
  readonly passed: RecentTokens;
}

type Context = CommandContext<BarrierChange>;

/** A client that waits at a barrier. */
interface Party {
  readonly name: string;
  /** A random id that the client creates for each call, and keeps secret. */
  readonly owner: string;
}

interface EnterRequest extends Party {
  readonly parties: number;
  readonly ttlMs: number;
  /** For a repeated request: the `passes` of the last answer before which the client had not passed. */
  readonly passes?: number;
}

/** The state of a client. `token` is null while the barrier is closed. */
interface PartyState {
  readonly token: number | null;
  /** How many clients have passed any barrier. */
  readonly passes: number;
}

const BARRIERS_MAX = 10_000;
const PARTIES_MAX = 10_000;
const PASSED_MAX = 2 * PARTIES_MAX;

/** The state machine of `client.barrier`. */
export const barriers = machine({
  name: "barriers",
  version: 1,
  state: (): State => ({ barriers: new Map(), passed: newRecentTokens() }),
  key: "name",
  timerCommands: ["expire"],
  changes: changesOf<BarrierChange>({ countMax: 65_536 }),
  commands: {
    /** Arrives at the barrier. Rejected with `LOST` if the client may have passed, and was forgotten. */
    enter(state, request: EnterRequest, context): PartyState & { readonly revision: number } {
      const { name, owner, parties, ttlMs } = request;
      checkNames(name, owner);
      checkTtl(ttlMs);
      checkInteger("parties", parties, 1, PARTIES_MAX);
      const { revision } = context;
      const { first: forgotten, next: passes } = state.passed.order;
      // The client has not received the first answer.
      const passed = state.passed.tokens.get(joinNames(name, owner));
      if (passed !== undefined) return { token: passed, passes, revision };
      if ((request.passes ?? passes) < forgotten && state.barriers.get(name)?.waiting.has(owner) !== true) {
        throw new Rejection("LOST", undefined, `The cluster no longer knows whether this client has passed "${name}".`);
      }
      const barrier = state.barriers.get(name) ?? newBarrier(state, name, parties);
      if (barrier.parties !== parties) {
        throw invalid(`Other clients wait at barrier "${name}" for ${barrier.parties} parties, not for ${parties}.`);
      }
      barrier.waiting.set(owner, ttlMs);
      setTimer({ name, owner }, ttlMs, context);
      if (barrier.waiting.size < parties) return { token: null, passes, revision };
      return { token: open(state, name, barrier, context), passes, revision };
    },

    /** Restarts the time to live of a client. Null if it neither waits nor has passed recently. */
    renew(state, { name, owner }: Party, context): PartyState | null {
      const passed = state.passed.tokens.get(joinNames(name, owner));
      const ttlMs = state.barriers.get(name)?.waiting.get(owner);
      if (ttlMs !== undefined) setTimer({ name, owner }, ttlMs, context);
      if (passed === undefined && ttlMs === undefined) return null;
      return { token: passed ?? null, passes: state.passed.order.next };
    },

    /** Stops waiting. False if the client did not wait. */
    leave: (state, party: Party, context) => remove(state, party, context),

    /** The time to live of a client has expired. Committed by the timer that `setTimer` starts. */
    expire: (state, party: Party, context) => remove(state, party, context),
  },
  queries: {
    /** The number of clients that wait at a barrier, and of those that have passed any. */
    inspect: (state, { name }: Pick<Party, "name">) => ({
      waiting: state.barriers.get(name)?.waiting.size ?? 0,
      passes: state.passed.order.next,
    }),
  },
});

function newBarrier(state: State, name: string, parties: number): Barrier {
  if (state.barriers.size >= BARRIERS_MAX) throw full("barriers", { barriers: BARRIERS_MAX });
  const barrier = { parties, waiting: new Map<string, number>() };
  state.barriers.set(name, barrier);
  return barrier;
}

/** Lets all waiting clients pass. The barrier is closed again for the next ones. */
function open(state: State, name: string, { waiting }: Barrier, context: Context): number {
  const token = context.token();
  for (const owner of waiting.keys()) {
    const key = joinNames(name, owner);
    rememberToken(state.passed, key, token, PASSED_MAX);
    context.clearTimer(key);
    context.emit({ type: "opened", token }, key);
  }
  state.barriers.delete(name);
  return token;
}

function remove(state: State, { name, owner }: Party, context: Context): boolean {
  const barrier = state.barriers.get(name);
  if (barrier?.waiting.delete(owner) !== true) return false;
  context.clearTimer(joinNames(name, owner));
  if (barrier.waiting.size === 0) state.barriers.delete(name);
  return true;
}

const setTimer = (party: Party, ttlMs: number, context: Context): void =>
  context.setTimer(joinNames(party.name, party.owner), ttlMs, "expire", party, { monotonic: true });
