/** Clients that add to a shared counter, and reset counters of their own. */

import { hasCode } from "../../../../src/platform/errors.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

const SHARED = "counters/shared";
const MAX_AMOUNT = 5;

export const createCounterWorkload: CreateFeatureWorkload = ({ report }) => {
  /** The highest value that a call has returned. */
  let returned = 0;
  /** The sum of the additions that have succeeded, and the sum of all additions that might have taken effect. */
  let [acknowledged, possible] = [0, 0];
  let created = 0;

  /** Adds to the shared counter. With 0, reads it. */
  const add = async ({ client }: Worker, by: number): Promise<void> => {
    const min = Math.max(returned, acknowledged) + by;
    possible += by;
    try {
      const value = await (by === 0 ? client.counter(SHARED).get() : client.counter(SHARED).add(by));
      if (value < min || value > possible) report("linearizable", `a counter is ${value}, not ${min} to ${possible}`);
      returned = Math.max(returned, value);
      acknowledged += by;
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) possible -= by;
      throw error;
    }
  };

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
    work: (worker) => (worker.prng.chance(0.2) ? reset(worker) : add(worker, worker.prng.below(MAX_AMOUNT))),
    finish: (worker) => add(worker, 0),
  };
};
