/** Clients that overwrite the same keys with a time to live, with a lease, or with neither. */

import type { KeyValueEntry, Lease, PutOptions } from "../../../../src/client.ts";
import type { Worker } from "../../workload.ts";
import { type CreateFeatureWorkload, hasAllowedClock } from "./feature.ts";
import { RegisterChecker } from "./register-checker.ts";

const PREFIX = "expiring/";
const KEYS = ["a", "b", "c"].map((name) => PREFIX + name);
const TTLS_MS = [200, 400, 800];
const MAX_STEPS = 6;
const MAX_STEP_MS = 200;

const toNumber = (entry: KeyValueEntry | null | undefined): number | null => (entry ? Number(entry.value) : null);

export const createExpiringKeyWorkload: CreateFeatureWorkload = (context) => {
  const registers = new RegisterChecker(context, KEYS);
  const holders = new Map<Lease, string>();
  let written = 0;

  const write = (worker: Worker, options: PutOptions): Promise<void> => {
    const { client, prng } = worker;
    const { ttlMs, lease } = options;
    const [key, value] = [prng.pick(KEYS), ++written];
    const call = prng.chance(0.7)
      ? () => client.put(key, `${value}`, options)
      : () => client.transaction({ then: [{ put: key, value: `${value}`, ...options }] });
    // The key must stay for as long as the client believes that it holds the lease.
    const isOver = lease && (() => !lease.isHeld || !hasAllowedClock(context, worker));
    return registers.write([key], value, call, isOver ?? ttlMs);
  };

  const read = ({ client, prng }: Worker): Promise<void> => {
    const key = prng.pick(KEYS);
    if (prng.chance(0.5)) return registers.read([key], async () => [toNumber(await client.get(key))]);
    return registers.read(KEYS, async () => {
      const { entries } = await client.list(PREFIX);
      return KEYS.map((one) => toNumber(entries.find((entry) => entry.key === one)));
    });
  };

  /** Checks that a second increment keeps the time to live that the first increment has set. */
  const count = async ({ client, prng, sleep }: Worker, ttlMs: number): Promise<void> => {
    const key = `${PREFIX}counter ${++written}`;
    await client.increment(key, 1, { ttlMs });
    await sleep(prng.between(0, MAX_STEP_MS));
    const { value, ttlMs: leftMs = Number.POSITIVE_INFINITY } = await client.increment(key, 1, { ttlMs: 2 * ttlMs });
    if (value === 2 && leftMs > ttlMs) context.report("linearizable", `"${key}" has ${leftMs} of ${ttlMs} ms left`);
  };

  const hold = async (worker: Worker, ttlMs: number): Promise<void> => {
    const { client, name, prng, sleep } = worker;
    const lease = await client.lease({ ttlMs });
    holders.set(lease, name);
    try {
      for (let steps = prng.below(MAX_STEPS); steps > 0; steps--) {
        await (prng.chance(0.4) ? write(worker, { lease }) : read(worker));
        await sleep(prng.between(0, MAX_STEP_MS));
      }
    } finally {
      holders.delete(lease);
      await lease.release();
    }
  };

  return {
    work: (worker) => {
      const [choice, ttlMs] = [worker.prng.next(), worker.prng.pick(TTLS_MS)];
      if (choice < 0.2) return write(worker, choice < 0.1 ? { ttlMs } : {});
      if (choice < 0.3) return count(worker, ttlMs);
      return choice < 0.45 ? hold(worker, ttlMs) : read(worker);
    },
    clientsAtRisk: () => [...holders.values()],
    findUnreleased: async ({ client }) => {
      const { entries } = await client.list(PREFIX, { limit: 1_000 });
      const late = entries.find(({ ttlMs, isLeased }) => ttlMs !== undefined || isLeased);
      return late === undefined ? null : `the key ${JSON.stringify(late)} has not expired`;
    },
    finish: read,
  };
};
