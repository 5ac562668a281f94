/** Checks that the work which the adversary has caused ends after its secret is revoked. */

import type { Worker } from "../../workload.ts";
import type { FeatureContext } from "../features/feature.ts";

const MAX_ATTEMPTS = 2;
const BACKOFF_MS = 10;
/**
 * The log has to stay quiet for this time. It is longer than the interval of a schedule that a limited secret creates.
 */
const QUIET_MS = 1_000;
const MAX_BUSY_MS = 20_000;

/** Runs workers that fail every job in the queues. Then checks that the log gets no more commands or timers. */
export async function checkWorkEnds(
  { log, report, nowMs }: FeatureContext,
  worker: Worker,
  queues: readonly string[],
): Promise<void> {
  const fail = ({ attempt }: { readonly attempt: number }): never => {
    if (attempt > MAX_ATTEMPTS) report("work-bounded", `a job gets attempt ${attempt} of ${MAX_ATTEMPTS}`);
    throw new Error("the job is not valid");
  };
  const options = { backoffMs: BACKOFF_MS, concurrency: 2, onError: () => {} };
  const consumers = queues.map((name) => worker.client.queue(name, { maxAttempts: MAX_ATTEMPTS }).work(fail, options));
  const endMs = nowMs() + MAX_BUSY_MS;
  for (let lastMs = -1; lastMs !== log.elapsedMs; await worker.sleep(QUIET_MS)) {
    lastMs = log.elapsedMs;
    if (nowMs() < endMs) continue;
    report("work-bounded", `commands or timers still run ${MAX_BUSY_MS} ms after the adversary was revoked`);
    break;
  }
  await Promise.all(consumers.map((consumer) => consumer.close()));
}
