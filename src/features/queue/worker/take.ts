/** Takes the next job that can start, for `queue.take` and for workers. */

import { messageOf } from "../../../platform/errors.ts";
import { retryUntilAvailable } from "../../../platform/retry.ts";
import { isAborted } from "../../../platform/runtime/async/abort.ts";
import { type QueueClientOptions, warnOfQueue } from "../context.ts";
import type { TakeOptions } from "../records.ts";
import { toContinuation } from "../repetition.ts";
import type { TakenJob } from "./taken-job.ts";
import { type Caller, takeJob } from "./taker.ts";

export const RETURNED_MS = 1_000;
export const WAITS_FOR_COPY =
  "waits, because its data is damaged on the disk of the leader. The leader asks the other members for their copies, " +
  "so start those that are down.";

/** @throws ConclaveError `ABORTED`, `CLOSED` */
export async function takeNext<T>(
  client: QueueClientOptions,
  request: TakeOptions & { readonly queue: string },
  caller: Caller,
  signal: AbortSignal | undefined,
): Promise<TakenJob<T>> {
  for (;;) {
    const job = await takeJob<T>(client, request, caller, signal);
    if (job.schedule === undefined && job.dataProblem === null && !job.isCancelled) return job.startTrace();
    const problem = (await continueSchedule(client, request.queue, job)) ?? job.dataProblem;
    if (isAborted(signal) || job.interruption !== null) {
      await job.releaseUnstarted();
      continue; // `takeJob` rejects if the call was aborted.
    }
    if (problem === null) return job.startTrace();
    if (job.damage?.isLost === false) {
      warnOfQueue(client.environment, "job-damaged", request.queue, `Job "${job.id}" ${WAITS_FOR_COPY}`);
      await job.moveToDelayed({ delayMs: RETURNED_MS }).catch(() => {});
      continue;
    }
    warnOfQueue(client.environment, "job-invalid", request.queue, `Job "${job.id}" can't start. ${problem}`);
    // Unless the data is lost, gives the job back, because another client might be able to run it.
    await job.nack({ delayMs: RETURNED_MS, reason: problem, isUnrecoverable: job.damage !== null }).catch(() => {});
  }
}

/**
 * If a schedule has added this job, computes the schedule's next time and sends it to the cluster. Releases the job if
 * the cluster answers that the job is skipped. Returns an error message if this has failed, and otherwise null.
 */
async function continueSchedule(
  client: QueueClientOptions,
  queue: string,
  job: TakenJob<unknown>,
): Promise<string | null> {
  if (job.schedule === undefined) return null;
  try {
    const request = await toContinuation(queue, job.schedule);
    const ask = () => client.machine().continueSchedule(request, { signal: job.ended });
    if (!(await retryUntilAvailable(client.environment, ask, job.ended))) await job.release();
    return null;
  } catch (error) {
    return messageOf(error); // This computer might not know the time zone, or the job has expired.
  }
}
