/** An ordered group whose first two jobs hang. One has `maxRunMs`, and the other is cancelled. */

import { hasCode } from "../../../../src/base/errors.ts";
import type { Job } from "../../../../src/client.ts";
import type { Worker } from "../../workload.ts";
import type { FeatureContext } from "./feature.ts";

const QUEUE = "stopped";
/** So long that neither an extension nor a stall can stop a job within `MAX_WAIT_MS`. */
const VISIBILITY_TIMEOUT_MS = 120_000;
const MAX_WAIT_MS = 15_000;
const MAX_RUN_MS = 100;
const ORDERED = { group: "a", ordered: true, backoff: 0 };

/** Checks that hung jobs end, whether or not their functions obey the signal. Needs a cluster without faults. */
export async function checkStoppedJobs({ report }: FeatureContext, { client, prng }: Worker): Promise<void> {
  const queue = client.queue(QUEUE);
  const ids = await queue.pushBulk([
    { data: "timeout", ...ORDERED, attempts: 2, maxRunMs: MAX_RUN_MS },
    { data: "cancelled", ...ORDERED, attempts: 2 },
    { data: "completed", ...ORDERED },
  ]);
  const attempts: Job<unknown>[] = [];
  const run = async (job: Job<unknown>): Promise<unknown> => {
    const { id, data, signal } = job;
    attempts.push(job);
    if (data === "completed") return data;
    const hung = Promise.withResolvers<never>();
    if (prng.chance(0.5)) signal.addEventListener("abort", () => hung.reject(signal.reason));
    return Promise.all([hung.promise, data === "cancelled" && queue.cancel(id)]);
  };
  const running = queue.work(run, {
    visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
    concurrency: 1 + prng.below(2),
    onError: () => {},
  });
  const toEnd = (error: unknown): unknown => (hasCode(error, "JOB_FAILED") ? error.details["failureCause"] : error);
  const ends = await Promise.all(ids.map((id) => queue.result(id, { timeoutMs: MAX_WAIT_MS }).catch(toEnd)));
  if (ends.join() !== "timeout,cancelled,completed") report("jobs-stop", `hung jobs end with ${ends.join(", ")}`);
  await running.close({ timeoutMs: MAX_WAIT_MS });
  const signals = attempts.map(({ data, signal }) => `${data} ${signal.aborted}`).join();
  if (signals === "timeout true,timeout true,cancelled true,completed false") return;
  report("jobs-stop", `the attempts, and whether their signals are aborted: ${signals}`);
}
