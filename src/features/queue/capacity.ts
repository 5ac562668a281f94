/**
 * Lets an active job wait while the cluster has no capacity for its result, or for the jobs that it adds. The job stays
 * with its worker, so its function does not start again. BullMQ's workers use this too.
 */

import { isAborted } from "../../base/async/abort.ts";
import { RetryBackoff } from "../../base/async/retry.ts";
import { sleep } from "../../base/async/wait.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { ConclaveError, checkSize, hasCode } from "../../base/errors.ts";
import { warnOfQueue } from "./context.ts";
import type { NewJob, PushTarget } from "./machine/producers.ts";
import { byteLengthOf, type Hold } from "./records.ts";

/** Delays grow with the wait, because the log stores even a rejected command. */
const MIN_DELAY_MS = 200;
export const MAX_DELAY_MS = 30_000;
const WAITS = "Active jobs wait for capacity to store their results or their new jobs.";

/** The signals that end a wait. Null if the job must not wait at all. */
export type Stops = readonly (AbortSignal | undefined)[] | null;

/** The key of a `Job`'s `OriginJob`. It is the same in each copy of this package, because a thread can load another one. */
export const ORIGIN = Symbol.for("conclave.origin");

export const toOriginJob = (job: object | undefined): OriginJob | undefined => job && Reflect.get(job, ORIGIN);

/** The job whose follow-up work a call adds. */
export interface OriginJob {
  readonly queue: string;
  readonly fencingToken: number;
  readonly signal: AbortSignal;
  /**
   * Are aborted when the job is interrupted or has ended, and when its worker closes. Null for a job of `take`, because
   * nothing would extend that job during a wait.
   */
  readonly stops: Stops;
}

/**
 * True for the errors of a full quota, of a full disk, of a queue that has reached `maxJobs` or `maxBytes`, and of a
 * queue for which the jobs of transactions already wait.
 */
export const isLackOfCapacity = (error: unknown): error is ConclaveError =>
  hasCode(error, "QUOTA_EXCEEDED", "DISK_FULL") ||
  (hasCode(error, "BUSY") && ("items" in error.details || "isOutboxBlocked" in error.details));

/** Returns why a queue is held back, with the remedy. Workers, the REPL and the live page all show this text. */
export const describeHold = ({ queue, quota }: Hold): string =>
  `New jobs are held back, because the work that the queue "${queue}" has begun needs the rest of the ${quota} quota. ` +
  "They start when enough of that work has finished. If it can't finish, cancel some of it, or restart the nodes with " +
  (quota === "disk" ? "more disk space or a higher `diskQuotaBytes`." : "more memory or a higher `quotaBytes`.");

type Flow = readonly (PushTarget & Pick<NewJob, "id" | "data">)[];

/** @throws ConclaveError `TOO_LARGE` if jobs that are added together would not fit even into empty queues */
export function checkBounds(jobs: Flow): void {
  const queues = new Map<string, { items: number; bytes: number }>();
  for (const { queue, maxJobs, maxBytes, id, data } of jobs) {
    const { items = 0, bytes = 0 } = queues.get(queue) ?? {};
    const used = { items: items + 1, bytes: bytes + id.length + byteLengthOf(data) };
    queues.set(queue, used);
    checkSize(items === 0 ? "job" : "flow", used.bytes, maxBytes);
    if (used.items <= maxJobs) continue;
    throw new ConclaveError("TOO_LARGE", `The flow has more jobs for the queue "${queue}" than its \`maxJobs\`.`);
  }
}

/** A job never waits for its own queue, because waiting jobs could take all slots of that queue's workers. */
export const mayWaitFor = (origin: OriginJob, jobs: readonly { readonly queue: string }[]): boolean =>
  jobs.every(({ queue }) => queue !== origin.queue) && origin.stops !== null;

/**
 * Sends a command, and repeats it while the cluster has no capacity for it.
 *
 * @param queue the queue of the waiting job, for the warning
 * @param beforeDelay is called after each rejection
 * @throws the errors of the command. A lack of capacity is thrown only by the last try, after a stop
 */
export async function sendWhenItFits<R>(
  environment: ClientEnvironment,
  queue: string,
  send: () => Promise<R>,
  beforeDelay: () => Stops | Promise<Stops>,
): Promise<R> {
  for (let backoff: RetryBackoff | undefined; ;) {
    try {
      return await send();
    } catch (error) {
      if (!isLackOfCapacity(error)) throw error;
      const stops = await beforeDelay();
      if (stops === null || stops.some(isAborted)) throw error;
      warnOfQueue(environment, "job-waits-for-capacity", queue, `${WAITS} ${error.message}`);
      // The jitter lets one waiting job after the other take the capacity that has become free.
      backoff ??= new RetryBackoff(environment, MIN_DELAY_MS, MAX_DELAY_MS);
      backoff.fail(); // Ignores the short `retryAfterMs` of a full disk, so that the delays grow.
      await sleep(environment.clock, backoff.remainingMs, environment.closed, ...stops);
    }
  }
}
