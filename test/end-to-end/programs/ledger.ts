/** Two versions of a state machine, for upgrades. */

import { defineMachine } from "../../../src/machine/index.ts";
import { NO_NAME, Tables } from "../../../src/machine/typed/tables.ts";

interface EntryInEuros {
  readonly id: string;
  readonly euros: number;
  /** How often the command was applied: must be 1. */
  readonly times: number;
}

class StateInEuros extends Tables {
  readonly entries = this.addTable<EntryInEuros>();
}

/** Sums in euros. */
export const ledger1 = defineMachine({
  name: "ledger",
  version: 1,
  state: () => new StateInEuros(),
  commands: {
    add(state, { id, euros }: { readonly id: string; readonly euros: number }) {
      const times = (state.entries.get(NO_NAME, id)?.times ?? 0) + 1;
      state.entries.put(NO_NAME, { id, euros, times });
      return times;
    },
  },
  queries: {
    entries: (state) => [...state.entries.valuesOf(NO_NAME)],
  },
});

/** The command that created an entry. */
export type Origin = "add in version 1" | "add in version 2" | "deposit";

interface Deposit {
  readonly id: string;
  readonly cents: number;
  readonly origin: Origin;
}

/** Version 1 has no `origin`. */
export interface LedgerEntry {
  readonly id: string;
  readonly euros: number;
  readonly times: number;
  readonly origin?: Origin;
}

class State extends Tables {
  readonly entries = this.addTable<Deposit & { readonly times: number }>();
}

function deposit(state: State, { id, cents, origin }: Deposit): number {
  const times = (state.entries.get(NO_NAME, id)?.times ?? 0) + 1;
  state.entries.put(NO_NAME, { id, cents, origin, times });
  return times;
}

/** Sums in cents, with the new command `deposit`. Programs of both versions can call `add`. */
export const ledger2 = defineMachine({
  name: "ledger",
  version: 2,
  state: () => new State(),
  commands: {
    add: (state, { id, euros }: { readonly id: string; readonly euros: number }) =>
      deposit(state, { id, cents: euros * 100, origin: "add in version 2" }),
    deposit,
  },
  queries: {
    entries: (state): LedgerEntry[] =>
      [...state.entries.valuesOf(NO_NAME)].map(({ cents, ...entry }) => ({ euros: cents / 100, ...entry })),
  },
  upgrade: {
    from: ledger1,
    fill({ entries }, old: StateInEuros) {
      for (const { id, euros, times } of old.entries.valuesOf(NO_NAME)) {
        entries.put(NO_NAME, { id, cents: euros * 100, origin: "add in version 1", times });
      }
    },
  },
});
