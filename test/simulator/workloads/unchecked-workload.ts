/** A workload that changes the state and ignores all results, for runs in which the results might be wrong. */

import { ConclaveError } from "../../../src/base/errors.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import type { Workload, WorkloadContext } from "../workload.ts";
import { ACCOUNTS, bank } from "./features/bank.ts";
import { createProgram } from "./features/programs.ts";

const KEYS = ["a", "b", "c"];
/** Makes snapshots large enough to be transferred in several chunks. */
const LARGE_VALUE_REPETITIONS = 500;
const CHANGE_LIMITS = { maxCount: 20, maxBytes: 64 * 1024 };
const MAX_PLEDGE_MS = 600;

export function uncheckedWorkload({ count }: WorkloadContext): Workload {
  let writes = 0;
  const ignoreResult = (call: Promise<unknown>): Promise<void> =>
    call.then(
      () => {},
      (error) => {
        if (!(error instanceof ConclaveError)) throw error;
      },
    );
  return {
    machine: () => createProgram(new KeyValueMachine(CHANGE_LIMITS)),
    work: ({ client, prng, nodes }) => {
      count("otherOperations");
      const key = prng.pick(KEYS);
      const options = { timeoutMs: prng.between(100, 2_000) };
      const choice = prng.next();
      if (choice < 0.2) return ignoreResult(client.get(key, { ...options, node: prng.pick(nodes) }));
      if (choice < 0.3) return ignoreResult(client.get(key, { ...options, consistency: "stale" }));
      if (choice < 0.4) return ignoreResult(client.delete(key, options));
      if (choice < 0.6) return ignoreResult(client.increment("counter", 1, options));
      if (choice < 0.7) {
        return ignoreResult(client.put(`bulk-${key}`, `${writes++}`.repeat(LARGE_VALUE_REPETITIONS), options));
      }
      if (choice < 0.85) return ignoreResult(client.put(key, `${writes++}`, options));
      const [from, to] = [prng.pick(ACCOUNTS), prng.pick(ACCOUNTS)];
      const forMs = prng.between(0, MAX_PLEDGE_MS);
      if (choice < 0.95) return ignoreResult(client.machine(bank).transfer({ from, to, amount: 1 }, options));
      return ignoreResult(client.machine(bank).pledge({ from, amount: 1, forMs }, options));
    },
    finish: async ({ client }) => void (await client.list("")),
  };
}
