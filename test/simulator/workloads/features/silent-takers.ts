/**
 * Takers are workers that wait for a job. Silent takers never react when they are notified, as if their process was
 * killed or frozen while its lease lasts.
 */

import { queues } from "../../../../src/features/queue/machine/machine.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type FeatureContext } from "./feature.ts";

const QUEUE = "silent";
const MAX_CLIENTS = 4;
const TAKERS_PER_CLIENT = 3;
/** Far less than the time to live of the takers' lease. */
const MAX_WAIT_MS = 10_000;
const TTL_MS = 60_000;

/**
 * Checks that silent takers do not hold up a job, whether their lease stays or ends. Needs a cluster without faults.
 */
export async function checkSilentTakers({ report }: FeatureContext, worker: Worker): Promise<void> {
  const { client, prng } = worker;
  const lease = await client.lease({ ttlMs: TTL_MS });
  const clients = 1 + prng.below(MAX_CLIENTS);
  const wait = (_: unknown, i: number): Promise<unknown> => {
    const taker = { queue: QUEUE, taker: `${i}`, client: `${i % clients}`, count: 1 + prng.below(3) };
    return client
      .machine(queues)
      .take({ ...taker, wait: true, visibilityTimeoutMs: TTL_MS, maxAttempts: 1 }, { lease });
  };
  await Promise.all(Array.from({ length: clients * TAKERS_PER_CLIENT }, wait));
  const queue = client.queue(QUEUE);
  const taken = queue.take({ signal: abortAfter(worker, MAX_WAIT_MS) }).catch(() => null);
  await worker.sleep(1); // Its request is sent before the job is added.
  await Promise.all([queue.push(null), prng.chance(0.5) ? lease.release() : null]);
  const job = await taken;
  if (job?.attempt !== 1) report("queue-exact", "a job waits for takers that do not answer, or has lost an attempt");
  await Promise.all([job?.ack(), lease.release()]);
}
