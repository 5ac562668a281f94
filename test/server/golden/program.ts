/** The program that the nodes of a script run: a machine with a total, in several versions. */

import type { AnyMachine } from "../../../src/machine/index.ts";
import { definePlainMachine } from "../../support/plain-machine.ts";

/** @param getBonus returns a setting of the process. A command that reads it is not deterministic. */
export const defineTill = (getBonus: () => number) =>
  definePlainMachine({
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

/** Version 2 counts cents. */
export function getMachines(version: number, getBonus: () => number): AnyMachine[] {
  const first = defineTill(getBonus);
  const second = definePlainMachine({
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
  });
  const machines = [[first], [second]][version - 1];
  if (machines === undefined) throw new Error(`the program has no version ${version}`);
  return machines;
}
