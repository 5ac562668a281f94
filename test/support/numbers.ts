/** A small state, and a machine with that state, for tests of the engine that runs the features. */

import { defineMachine } from "../../src/machine/index.ts";
import { NO_NAME, Tables } from "../../src/machine/typed/tables.ts";

/** One table with a number for each id. */
export class Numbers extends Tables {
  readonly #rows = this.addTable<{ readonly id: string; readonly value: number }>("rows");

  /** In the order in which they were added. */
  get ids(): string[] {
    return Array.from(this.#rows.valuesOf(NO_NAME), ({ id }) => id);
  }

  get(id: string): number | null {
    return this.#rows.get(NO_NAME, id)?.value ?? null;
  }

  /** Returns the new number. A missing one starts at 0. */
  add(id: string, amount = 1): number {
    const value = (this.get(id) ?? 0) + amount;
    this.#rows.put(NO_NAME, { id, value });
    return value;
  }

  delete(id: string): void {
    this.#rows.delete(NO_NAME, id);
  }
}

/** @param getBonus returns a number that this node adds in every command, so that its state can diverge */
export const defineCounter = (getBonus = () => 0) =>
  defineMachine({
    name: "counter",
    state: () => new Numbers(),
    commands: { add: (state, amount: number) => state.add("value", amount + getBonus()) },
    queries: { value: (state) => state.get("value") ?? 0 },
  });
