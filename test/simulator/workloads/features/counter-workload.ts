/** Clients that add to two shared counters, in a key and in a `StateMachine`, and reset counters of their own. */

import { hasCode } from "../../../../src/base/errors.ts";
import { customMachineOf } from "../../../../src/features/custom/machine.ts";
import type { StateMachine } from "../../../../src/features/custom/state-machine.ts";
import type { Worker } from "../../workload.ts";
import { type CreateFeatureWorkload, type FeatureContext, textOf } from "./feature.ts";

const SHARED = "counters/shared";
const MAX_AMOUNT = 5;

/** A counter as a `StateMachine`. A command is one byte with the amount, and each result is the sum as text. */
export class Sum implements StateMachine {
  #sum = 0;

  apply([amount = 0]: Uint8Array): Uint8Array {
    this.#sum += amount;
    return this.query();
  }

  query(): Uint8Array {
    return new TextEncoder().encode(`${this.#sum}`);
  }

  snapshot(): Uint8Array {
    return this.query();
  }

  restore(snapshot: Uint8Array): void {
    this.#sum = Number(textOf(snapshot));
  }
}

/** Adds to a counter, and returns its value. With 0, it only reads. */
type Add = (client: Worker["client"], by: number) => Promise<number>;

const addToKey: Add = (client, by) => (by === 0 ? client.counter(SHARED).get() : client.counter(SHARED).add(by));

export const addToSum: Add = async (client, by) =>
  Number(textOf(await (by === 0 ? client.query(new Uint8Array()) : client.command(Uint8Array.of(by)))));

/** Returns a function that adds to a shared counter, and checks that each addition takes effect exactly once. */
function checkAdditions({ report }: FeatureContext, add: Add): (worker: Worker, by: number) => Promise<void> {
  /** The highest value that a call has returned. */
  let returned = 0;
  /** The sum of the additions that have succeeded, and the sum of all additions that might have taken effect. */
  let [acknowledged, possible] = [0, 0];
  return async ({ client }, by) => {
    const min = Math.max(returned, acknowledged) + by;
    possible += by;
    try {
      const value = await add(client, by);
      if (value < min || value > possible) report("linearizable", `a counter is ${value}, not ${min} to ${possible}`);
      returned = Math.max(returned, value);
      acknowledged += by;
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) possible -= by;
      throw error;
    }
  };
}

export const createCounterWorkload: CreateFeatureWorkload = (context) => {
  const { report } = context;
  const shared = [addToKey, addToSum].map((add) => checkAdditions(context, add));
  let created = 0;

  const reset = async ({ client, prng }: Worker): Promise<void> => {
    const prefix = `counters/${++created}/`;
    const counter = client.counter(`${prefix}own`);
    const to = prng.below(100) - 50;
    await counter.add(MAX_AMOUNT);
    await counter.reset(to);
    const afterReset = await counter.add();
    await client.deletePrefix(prefix);
    const afterDeletion = await counter.get();
    if (afterReset === to + 1 && afterDeletion === 0) return;
    report("linearizable", `a counter is ${afterReset} instead of ${to + 1}, and ${afterDeletion} after its deletion`);
  };

  return {
    machines: [customMachineOf(() => new Sum())],
    work: (worker) => {
      const { prng } = worker;
      return prng.chance(0.2) ? reset(worker) : prng.pick(shared)(worker, prng.below(MAX_AMOUNT));
    },
    finish: async (worker) => {
      for (const add of shared) await add(worker, 0);
    },
  };
};
