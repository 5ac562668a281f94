/**
 * Barriers as a replicated state machine: clients wait until a given number of them has arrived, and then continue
 * together. A client counts as long as its lease lives.
 */

import { type CommandContext, defineChanges, defineMachine, Rejection } from "../../machine/typed/definition.ts";
import { args, COUNT, integer, NAME } from "../shared/arguments.ts";
import { invalid, joinNames, nameOf } from "../shared/checks.ts";
import { newRecentTokens, type RecentTokens, rememberToken } from "../shared/recent-results.ts";

/** Notifies a client, on its own topic, that the barrier has opened. */
export interface BarrierChange {
  readonly type: "opened";
  readonly token: number;
}

interface Barrier {
  /** The number of clients that it waits for. */
  readonly parties: number;
  /** The owners of the waiting clients. */
  readonly waiting: Set<string>;
}

interface State {
  /** Barriers with at least one waiting client. */
  readonly barriers: Map<string, Barrier>;
  /** The clients that have passed or left recently, by barrier and owner: with their token, or `LEFT`. */
  readonly departed: RecentTokens;
}

type Context = CommandContext<BarrierChange>;

/** A client that waits at a barrier. */
interface Party {
  readonly name: string;
  /** A random id that the client creates for each attempt, and keeps secret. */
  readonly owner: string;
}

export interface KnownParty extends Party {
  /** The `departures` before it entered. */
  readonly departures: number;
}

const MAX_PARTIES = 10_000;
const MAX_DEPARTED = 2 * MAX_PARTIES;
/** Tokens start at 1. */
const LEFT = 0;

/** The state machine of `client.barrier`. */
export const barriers = defineMachine({
  name: "barriers",
  version: 1,
  state: (): State => ({ barriers: new Map(), departed: newRecentTokens() }),
  key: "name",
  access: {
    enter: "write",
    withdraw: "write",
    inspect: { verb: ["read", "write"] },
    changes: (topic) => ({ verb: "write", name: nameOf(topic) }),
  },
  partOf: ({ barriers }, name) => barriers.get(name),
  timerCommands: ["leave"],
  changes: defineChanges<BarrierChange>({ maxCount: 65_536 }),
  args: {
    enter: args({ name: NAME, owner: NAME, parties: integer(1, MAX_PARTIES) }),
    withdraw: args({ name: NAME, owner: NAME, departures: COUNT }),
    inspect: args({ name: NAME }),
  },
  commands: {
    /** Arrives at the barrier. `token` is null while that is closed. */
    enter(state, { name, owner, parties }: Party & Pick<Barrier, "parties">, context) {
      context.useReserve();
      const barrier = state.barriers.get(name) ?? newBarrier(state, name, parties);
      if (barrier.parties !== parties) {
        throw invalid(`Other clients wait at barrier "${name}" for ${barrier.parties} parties, not for ${parties}.`);
      }
      barrier.waiting.add(owner);
      context.attach(joinNames(name, owner), "leave", { name, owner });
      const token = barrier.waiting.size < parties ? null : open(state, name, barrier, context);
      return { token, revision: context.revision };
    },

    /**
     * Stops waiting. Returns the token if the client has passed before, and otherwise null. Rejected with `LOST` if it
     * may have passed, and was forgotten.
     */
    withdraw(state, { name, owner, departures }: KnownParty, context): number | null {
      context.useReserve();
      leave(state, { name, owner }, context);
      const token = state.departed.tokens.get(joinNames(name, owner));
      if (token === undefined && departures < state.departed.first) {
        throw new Rejection("LOST", undefined, `The cluster no longer knows whether this client has passed "${name}".`);
      }
      return token === undefined || token === LEFT ? null : token;
    },

    /** The lease of a waiting client has ended. */
    leave: (state, party: Party, context) => leave(state, party, context),
  },
  queries: {
    /** The number of clients that wait at a barrier, and of those that have passed or left any. */
    inspect: (state, { name }: Pick<Party, "name">) => ({
      waiting: state.barriers.get(name)?.waiting.size ?? 0,
      departures: state.departed.first + state.departed.order.size,
    }),
  },
});

function newBarrier(state: State, name: string, parties: number): Barrier {
  const barrier = { parties, waiting: new Set<string>() };
  state.barriers.set(name, barrier);
  return barrier;
}

/** Lets all waiting clients pass. The barrier is closed again for the next ones. */
function open(state: State, name: string, { waiting }: Barrier, context: Context): number {
  const token = context.fencingToken();
  for (const owner of waiting) {
    const key = joinNames(name, owner);
    rememberToken(state.departed, key, token, MAX_DEPARTED, context);
    context.detach(key);
    context.emit({ type: "opened", token }, key);
  }
  state.barriers.delete(name);
  return token;
}

function leave(state: State, { name, owner }: Party, context: Context): void {
  const barrier = state.barriers.get(name);
  if (barrier?.waiting.delete(owner) !== true) return;
  const key = joinNames(name, owner);
  rememberToken(state.departed, key, LEFT, MAX_DEPARTED, context);
  context.detach(key);
  if (barrier.waiting.size === 0) state.barriers.delete(name);
}
