/** Two versions of a state machine, for upgrades. */

import { defineMachine } from "../../../src/machine/index.ts";

interface EntryInEuros {
  readonly euros: number;
  /** How often the command was applied: must be 1. */
  readonly times: number;
}

/** Sums in euros. */
export const ledger1 = defineMachine({
  name: "ledger",
  version: 1,
  state: () => ({ entries: new Map<string, EntryInEuros>() }),
  commands: {
    add(state, { id, euros }: { readonly id: string; readonly euros: number }) {
      const times = (state.entries.get(id)?.times ?? 0) + 1;
      state.entries.set(id, { euros, times });
      return times;
    },
  },
  queries: {
    entries: (state) => [...state.entries].map(([id, entry]) => ({ id, ...entry })),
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

interface State {
  readonly entries: Map<string, Omit<Deposit, "id"> & { readonly times: number }>;
}

function deposit(state: State, { id, cents, origin }: Deposit): number {
  const times = (state.entries.get(id)?.times ?? 0) + 1;
  state.entries.set(id, { cents, origin, times });
  return times;
}

/** Sums in cents, with the new command `deposit`. Programs of both versions can call `add`. */
export const ledger2 = defineMachine({
  name: "ledger",
  version: 2,
  state: (): State => ({ entries: new Map() }),
  commands: {
    add: (state, { id, euros }: { readonly id: string; readonly euros: number }) =>
      deposit(state, { id, cents: euros * 100, origin: "add in version 2" }),
    deposit,
  },
  queries: {
    entries: (state): LedgerEntry[] =>
      [...state.entries].map(([id, { cents, ...entry }]) => ({ id, euros: cents / 100, ...entry })),
  },
  upgrade: {
    from: ledger1,
    state: ({ entries }: ReturnType<typeof ledger1.state>) => ({
      entries: new Map(
        [...entries].map(([id, { euros, times }]) => [
          id,
          { cents: euros * 100, origin: "add in version 1" as const, times },
        ]),
      ),
    }),
  },
});
