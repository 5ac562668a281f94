/**
 * Barriers as a replicated state machine: clients wait until a given number of them has arrived, and then continue
 * together. A client counts as long as its lease lives.
 */

import { type CommandContext, defineChanges, defineMachine, Rejection } from "../../machine/typed/definition.ts";
import { args, COUNT, integer, NAME } from "../shared/arguments.ts";
import { invalid, joinNames } from "../shared/checks.ts";
import { newRecentTokens, type RecentTokens, rememberToken } from "../shared/recent-results.ts";

/** Notifies a client, on its own topic, that the barrier has opened. */
export interface BarrierChange {
  readonly type: "opened";
  readonly token: number;
}

interface Barrier {
  /** The number of clients that it waits for. */
  readonly parties: number;
  /** The ids of the waiting clients, see `Party.owner`. */
  readonly waiting: Set<string>;
}

interface State {
  /** Barriers with at least one waiting client. */
  readonly barriers: Map<string, Barrier>;
  /**
   * The clients that have recently passed or left, by barrier and owner. The value is the round's token, or `LEFT`. A
   * client that has missed its notification finds the answer here.
   */
  readonly departed: RecentTokens;
}

type Context = CommandContext<BarrierChange>;

/** A client that waits at a barrier. */
interface Party {
  readonly name: string;
  /** A random id that the client creates for each attempt. */
  readonly owner: string;
}

export interface KnownParty extends Party {
  /**
   * The count `departures` of `inspect` before the client entered. It shows whether the client might have been dropped
   * from `departed` by now.
   */
  readonly departures: number;
}

const MAX_PARTIES = 10_000;
const MAX_DEPARTED = 2 * MAX_PARTIES;
/** Stands for a client that has left without passing. Real tokens start at 1. */
const LEFT = 0;

/** The state machine of `client.barrier`. */
export const barriers = defineMachine({
  name: "barriers",
  version: 1,
  state: (): State => ({ barriers: new Map(), departed: newRecentTokens() }),
  key: "name",
  shareOf: ({ barriers }, name) => ({ name, parts: [barriers.get(name)] }),
  timerCommands: ["leave"],
  changes: defineChanges<BarrierChange>({ maxCount: 65_536 }),
  args: {
    enter: args({ name: NAME, owner: NAME, parties: integer(1, MAX_PARTIES) }),
    withdraw: args({ name: NAME, owner: NAME, departures: COUNT }),
    inspect: args({ name: NAME }),
  },
  commands: {
    /** Adds a client to the barrier. Returns a null `token` if the client has to wait for more parties. */
    enter(state, { name, owner, parties }: Party & Pick<Barrier, "parties">, context) {
      context.useReserve();
      const barrier = state.barriers.get(name) ?? newBarrier(state, name, parties);
      if (barrier.parties !== parties) {
        throw invalid(
          `Other clients wait at barrier "${name}" for ${barrier.parties} parties, not for ${parties}. All must pass the same number.`,
        );
      }
      barrier.waiting.add(owner);
      context.attach(joinNames(name, owner), "leave", { name, owner });
      const token = barrier.waiting.size < parties ? null : open(state, name, barrier, context);
      return { token, revision: context.revision };
    },

    /**
     * Stops waiting. Returns the round's token if the client has already passed, and otherwise null. Rejects with
     * `LOST` if the client might have passed so long ago that `departed` no longer lists it.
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

    /** Runs when the lease of a waiting client has ended. */
    leave: (state, party: Party, context) => leave(state, party, context),
  },
  queries: {
    /**
     * Returns the number of clients that wait at this barrier, and the total that have ever passed or left any barrier.
     */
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

/** Lets all waiting clients pass, and returns their token. Clients that arrive later start a new round. */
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
