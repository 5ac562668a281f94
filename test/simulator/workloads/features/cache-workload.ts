/** Clients of the store for Keyv: a value stays until it is replaced, deleted or expired, and then it is gone. */

import { keyvStore } from "../../../../src/adapters/keyv.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";
import { RegisterChecker } from "./register-checker.ts";

const KEYS = ["a", "b", "c", "d", "e", "f", "g", "h"];
/** With 0, a value does not expire. */
const TTLS_MS = [100, 300, 900, 0, 0];

const toNumber = (text: string | undefined): number | null => (text === undefined ? null : Number(text));

export const createCacheWorkload: CreateFeatureWorkload = (context) => {
  const registers = new RegisterChecker(context, KEYS);
  /** The values that have a time to live. */
  const expiring = new Set<string>();
  let written = 0;

  const list = async ({ client }: Worker): Promise<Map<string, string>> => {
    const entries = new Map<string, string>();
    for await (const [key, value] of keyvStore(client).iterator<string>()) entries.set(key, value);
    return entries;
  };

  const readAll = (worker: Worker): Promise<void> =>
    registers.read(KEYS, async () => {
      const entries = await list(worker);
      return KEYS.map((key) => toNumber(entries.get(key)));
    });

  return {
    work: (worker) => {
      const { client, prng } = worker;
      const store = keyvStore(client);
      const [key, value, ttlMs, choice] = [prng.pick(KEYS), ++written, prng.pick(TTLS_MS), prng.next()];
      if (ttlMs > 0) expiring.add(`${value}`);
      if (choice < 0.25)
        return registers.write([key], value, () => store.set(key, `${value}`, ttlMs), ttlMs || undefined);
      if (choice < 0.3) return registers.write([key], null, () => store.delete(key));
      if (choice < 0.32) return registers.write(KEYS, null, () => store.clear());
      return choice < 0.7 ? registers.read([key], async () => [toNumber(await store.get(key))]) : readAll(worker);
    },
    findUnreleased: async (worker) => {
      const late = [...(await list(worker))].find(([, value]) => expiring.has(value));
      return late === undefined ? null : `the value ${late[1]} of "${late[0]}" in a cache has not expired`;
    },
    finish: readAll,
  };
};
