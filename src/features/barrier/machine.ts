/**
 * Barriers as a replicated state machine: clients wait until a given number of them has arrived, and then continue
 * together. A client counts as long as its lease lives.
 */

import { sizeOfText } from "../../machine/size.ts";
import { type CommandContext, defineChanges, defineMachine, Rejection } from "../../machine/typed/definition.ts";
import { NO_NAME, type Table, Tables } from "../../machine/typed/tables.ts";
import { emptyTree } from "../../platform/runtime/collections/tree.ts";
import { args, COUNT, integer, NAME } from "../shared/arguments.ts";
import { invalid, joinNames } from "../shared/checks.ts";
import { maxRecentCount } from "../shared/recent-results.ts";

/** Notifies a client, on its own topic, that the barrier has opened. */
export interface BarrierChange {
  readonly type: "opened";
  readonly token: number;
}

interface WaitingRow {
  /** See `Party.owner`. */
  readonly id: string;
  /** The number of clients that the barrier waits for. It is the same for all clients of a barrier. */
  readonly parties: number;
}

interface DepartureRow {
  /** The names of the barrier and the owner. */
  readonly id: string;
  /** The round's token, or `LEFT`. */
  readonly token: number;
  /** The number of all earlier departures. */
  readonly number: number;
}

/** The memory of a `DepartureRow` with its entries in the table and the index, without its id. */
const DEPARTURE_BYTES = 128;

class State extends Tables {
  /** The waiting clients, by the name of their barrier. A barrier exists while a client waits at it. */
  readonly waiting = this.addTable<WaitingRow>();
  /**
   * The clients that have recently passed or left. A client that has missed its notification finds the outcome here.
   */
  readonly departed: Table<DepartureRow> = this.addTable({
    sizeOf: ({ id }) => DEPARTURE_BYTES + sizeOfText(id),
    isExempt: true,
    onChange: (_, before, after) => {
      if (before !== undefined) this.departedIds.delete(before.number);
      if (after !== undefined) this.departedIds.set(after.number, after.id);
    },
  });
  /** An index: the ids in `departed` by their `number`. */
  readonly departedIds = emptyTree<number, string>();

  /** The number of clients that have ever passed or left a barrier. */
  get departures(): number {
    return (this.departedIds.maxKey() ?? -1) + 1;
  }

  /** The number of those clients that `departed` no longer lists. */
  get forgotten(): number {
    return this.departures - this.departedIds.size;
  }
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
  state: () => new State(),
  key: "name",
  timerCommands: ["leave"],
  changes: defineChanges<BarrierChange>({ maxCount: 65_536 }),
  args: {
    enter: args({ name: NAME, owner: NAME, parties: integer(1, MAX_PARTIES) }),
    withdraw: args({ name: NAME, owner: NAME, departures: COUNT }),
    inspect: args({ name: NAME }),
  },
  kinds: { withdraw: "accepted", leave: "bookkeeping" },
  commands: {
    /** Adds a client to the barrier. Returns a null `token` if the client has to wait for more parties. */
    enter(state, { name, owner, parties }: Party & Pick<WaitingRow, "parties">, context) {
      const [first] = state.waiting.valuesOf(name);
      if (first !== undefined && first.parties !== parties) {
        throw invalid(
          `Other clients wait at barrier "${name}" for ${first.parties} parties, not for ${parties}. All must pass the same number.`,
        );
      }
      state.waiting.put(name, { id: owner, parties });
      context.attach(joinNames(name, owner), "leave", { name, owner });
      const token = state.waiting.countOf(name) < parties ? null : open(state, name, context);
      return { token, revision: context.revision };
    },

    /**
     * Stops waiting. Returns the round's token if the client has already passed, and otherwise null. Rejects with
     * `LOST` if the client might have passed so long ago that `departed` no longer lists it.
     */
    withdraw(state, { name, owner, departures }: KnownParty, context): number | null {
      depart(state, { name, owner }, LEFT, context);
      const token = state.departed.get(NO_NAME, joinNames(name, owner))?.token;
      if (token === undefined && departures < state.forgotten) {
        throw new Rejection("LOST", undefined, `The cluster no longer knows whether this client has passed "${name}".`);
      }
      return token === undefined || token === LEFT ? null : token;
    },

    /** Runs when the lease of a waiting client has ended. */
    leave: (state, party: Party, context) => depart(state, party, LEFT, context),
  },
  queries: {
    /**
     * Returns the number of clients that wait at this barrier, and the total that have ever passed or left any barrier.
     */
    inspect: (state, { name }: Pick<Party, "name">) => ({
      waiting: state.waiting.countOf(name),
      departures: state.departures,
    }),
  },
});

/** Lets all waiting clients pass, and returns their token. Clients that arrive later start a new round. */
function open(state: State, name: string, context: Context): number {
  const token = context.fencingToken();
  for (const { id: owner } of state.waiting.valuesOf(name)) {
    depart(state, { name, owner }, token, context);
    context.emit({ type: "opened", token }, joinNames(name, owner));
  }
  return token;
}

/** Removes a client if it waits, and remembers its token. Beyond `MAX_DEPARTED` clients, the oldest are forgotten. */
function depart(state: State, { name, owner }: Party, token: number, context: Context): void {
  const { waiting, departed, departedIds } = state;
  if (!waiting.delete(name, owner)) return;
  const id = joinNames(name, owner);
  context.detach(id);
  departed.put(NO_NAME, { id, token, number: departed.get(NO_NAME, id)?.number ?? state.departures });
  for (const maxCount = maxRecentCount(MAX_DEPARTED, id, context); departedIds.size > maxCount; ) {
    departed.delete(NO_NAME, departedIds.get(state.forgotten) as string);
  }
}
