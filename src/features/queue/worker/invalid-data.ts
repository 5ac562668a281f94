/** Ends the attempt of a job whose data does not match the schema of its worker, so that no steps are undone. */

import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import type { QueueClientOptions } from "../context.ts";
import type { OfJob } from "../records.ts";
import type { Thrown } from "./failures.ts";
import type { TakenJob } from "./taken-job.ts";

const MIN_DELAY_MS = 1_000;
const MAX_DELAY_MS = 600_000;

/**
 * Blocks a job with steps, and fails the attempt of most other jobs. A job whose failure would reach a `job.child` keeps
 * its attempts instead. The cluster blocks only jobs with steps, so such a job gets a delay that grows with its age.
 * Never rejects.
 */
export async function refuseJob<T>(client: QueueClientOptions, taken: TakenJob<T>, thrown: Thrown): Promise<unknown> {
  if (taken.journalStart.hasSteps) return taken.ends.fail({ ...thrown, isBlocking: true });
  if (!(await isAwaitedByStep(client, taken).catch(() => true))) return taken.ends.fail(thrown);
  const { createdAt, attempt } = taken.job;
  const delayMs = Math.min(Math.max(client.environment.clock.timeMs() - createdAt, MIN_DELAY_MS), MAX_DELAY_MS);
  const failedSteps = [{ backoff: { type: "fixed", delayMs } }] as const;
  return taken.ends.fail({ ...thrown, isBlocking: true, stepAttempt: attempt, failedSteps });
}

async function isAwaitedByStep<T>({ environment, machine }: QueueClientOptions, taken: TakenJob<T>): Promise<boolean> {
  const { ended: signal } = taken;
  for (let child: OfJob = taken; ;) {
    const request = { queue: child.queue, id: child.id, isBrief: true, isForFlow: true };
    const read = () => machine().job(request, { ...OWN_REQUEST, signal });
    const parent = (await retryUntilAvailable(environment, read, signal)).job?.parent;
    if (parent?.onFailure !== "fail") return parent?.onFailure === "call";
    child = parent;
  }
}
