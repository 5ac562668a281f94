/** The program that the nodes of a script run: a machine with a total, in several versions. */

import { type AnyMachine, defineMachine } from "../../../src/index.ts";

/** @param getBonus returns a setting of the process. A command that reads it is not deterministic. */
export const defineTill = (getBonus: () => number) =>
  defineMachine({
    name: "till",
    version: 1,
    state: () => ({ euros: 0 }),
    commands: {
      add(state, euros: number) {
        state.euros += euros + getBonus();
        return state.euros;
      },
    },
    queries: { total: ({ euros }) => euros },
  });

/** Version 0 lacks the machine. Version 2 counts cents, and converts its state in both directions. */
export function getMachines(version: number, getBonus: () => number): AnyMachine[] {
  const first = defineTill(getBonus);
  const second = defineMachine({
    name: "till",
    version: 2,
    state: () => ({ cents: 0 }),
    commands: {
      add(state, euros: number) {
        state.cents += 100 * (euros + getBonus());
        return state.cents / 100;
      },
    },
    queries: { total: ({ cents }) => cents / 100 },
    upgrade: { from: first, state: ({ euros }: { euros: number }) => ({ cents: 100 * euros }) },
    downgrade: ({ cents }) => ({ euros: cents / 100 }),
  });
  const machines = [[], [first], [second]][version];
  if (machines === undefined) throw new Error(`the program has no version ${version}`);
  return machines;
}
