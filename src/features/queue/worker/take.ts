/** Takes the next job that can start, for `queue.take` and for workers. */

import { isAborted, linkAbort } from "../../../base/async/abort.ts";
import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { messageOf } from "../../../base/errors.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import { type QueueClientOptions, warnOfQueue } from "../context.ts";
import { MAX_BULK_SIZE } from "../machine/arguments.ts";
import type { OfTakenJob } from "../protocol.ts";
import { toContinuation } from "../repetition.ts";
import { payloadDelayOf } from "../unavailable.ts";
import { type Caller, takeJob } from "./consumer.ts";
import { Failures } from "./failures.ts";
import { refuseJob } from "./invalid-data.ts";
import type { Job } from "./job.ts";
import { TakenJob } from "./taken-job.ts";

const RETURNED_MS = 1_000;
const WAITS_FOR_DATA =
  "Jobs wait, because their data is damaged or can't be read on the disk of the leader. The log of the leader names " +
  "the file. Start the members that are down, because they have copies.";

/** The part of a taken job that `prepareStart` needs. */
export interface UnstartedJob
  extends Pick<TakenJob<unknown>, "id" | "schedule" | "dataProblem" | "damage" | "needsProbe" | "ended"> {
  readonly ends: {
    giveBack(request?: { delayMs: number }): Promise<void>;
    nack(options: { delayMs: number; reason: string; unrecoverable: boolean }): Promise<unknown>;
  };
}

/**
 * @param failures reports the jobs whose data does not match the schema. Default: warnings, and the usual back-off
 * @throws ConclaveError `ABORTED`, `CLOSED`
 */
export async function takeNext<T>(
  client: QueueClientOptions,
  caller: Caller,
  signal: AbortSignal,
  failures?: Failures<T>,
): Promise<TakenJob<T>> {
  for (;;) {
    const job = await takeJob<T>(client, caller, signal);
    const isPrepared = job.schedule === undefined && job.dataProblem === null && !job.needsProbe && !job.isCancelled;
    // If the call was aborted, the next `takeJob` rejects.
    const isWanted = (): boolean => !isAborted(signal) && job.interruption === null;
    if (!isPrepared && !(await prepareStart(client, caller.options.queue, job, isWanted))) continue;
    const invalid = job.startTrace().parseData();
    if (invalid === null) return job;
    job.keep(failures ?? new Failures(client, job.queue, {}), client.work.closing);
    await refuseJob(client, job, invalid);
  }
}

/**
 * Takes a job for the program. Like a worker, it gets no new job once the client has begun to close.
 *
 * @throws ConclaveError `ABORTED`, `CLOSED`
 */
export async function takeUntilClosing<T>(
  client: QueueClientOptions,
  caller: Caller,
  signal: AbortSignal | undefined,
): Promise<Job<T>> {
  const { work } = client;
  const ended = signal && new AbortController();
  try {
    const job = await takeNext<T>(client, caller, ended ? linkAbort(ended, signal, work.closing) : work.closing);
    if (!work.closing.aborted) return job.handOver();
    void job.ends.release();
  } catch (error) {
    if (!work.closing.aborted) throw error;
  } finally {
    ended?.abort();
  }
  return work.refuse(signal);
}

/** Takes a job again that this client has given back. Returns null if the job has moved on. */
export async function takeAgain<T>(
  client: QueueClientOptions,
  caller: Caller,
  { id, serial, token }: Omit<OfTakenJob, "queue" | "consumer">,
): Promise<TakenJob<T> | null> {
  const { environment, machine } = client;
  const { options } = caller;
  const consumer = { queue: options.queue, consumer: environment.random.id() };
  const request = { ...consumer, ...options, id, serial, token, process: environment.processName };
  let requestedMs = 0;
  const response = await retryUntilAvailable(environment, () => {
    requestedMs = environment.clock.nowMs();
    return machine().takeAgain(request, OWN_REQUEST);
  });
  if (response === null) return null;
  const delivery = { ...options, requestedMs, revision: response.revision };
  const job = new TakenJob<T>(client, consumer, response.job, delivery, caller);
  job.parseData(); // The function has already run, so only the worker's callbacks get the data.
  return job;
}

/** Ends the back-off of a queue's blocked jobs, because a worker that starts might have corrected code. Never rejects. */
export async function unblockJobs(client: QueueClientOptions, queue: string, signal: AbortSignal): Promise<void> {
  const { environment, machine } = client;
  const options = { ...OWN_REQUEST, signal };
  const unblock = async (): Promise<void> => {
    if ((await machine().summary({ queue }, options)).blocked === 0) return;
    await machine().sweep({ queue, action: "promote", isBlocked: true, states: ["delayed"] }, options);
  };
  // After a failure, the jobs still run at the end of their back-off.
  await retryUntilAvailable(environment, unblock, signal).catch(() => {});
}

/** Continues the schedule of a job, and checks its data. Returns false if it has ended the attempt instead. */
export async function prepareStart(
  client: QueueClientOptions,
  queue: string,
  job: UnstartedJob,
  isWanted: () => boolean,
): Promise<boolean> {
  let isDue = true;
  let problem = job.dataProblem;
  try {
    isDue = await continueSchedule(client, queue, job);
  } catch (error) {
    problem = messageOf(error); // This host might not know the time zone, or the job has expired.
  }
  const delayMs = job.damage?.isLost === false ? job.damage.delayMs : await probeResults(client, queue, job);
  if (!isDue || !isWanted()) await job.ends.giveBack();
  else if (delayMs !== null) {
    warnOfQueue(client.environment, "job-damaged", queue, WAITS_FOR_DATA, `One of them is job "${job.id}".`);
    await job.ends.giveBack({ delayMs });
  } else if (problem === null) return true;
  else {
    warnOfQueue(client.environment, "job-invalid", queue, `Job "${job.id}" can't start. ${problem}`);
    // Unless the data is lost, gives the job back, because another client might be able to run it.
    await job.ends.nack({ delayMs: RETURNED_MS, reason: problem, unrecoverable: job.damage !== null }).catch(() => {});
  }
  return false;
}

/**
 * Returns a delay if the node can't read the results of a job's children. Once its function has started, the job
 * could only wait for them in its slot, and would use up its `maxRunMs`.
 */
async function probeResults({ machine }: QueueClientOptions, queue: string, job: UnstartedJob): Promise<number | null> {
  if (!job.needsProbe) return null;
  const request = { queue, id: job.id, first: 0, limit: MAX_BULK_SIZE, withResults: true };
  const reading = machine().children(request, { ...OWN_REQUEST, signal: job.ended });
  return reading.then(() => null, payloadDelayOf);
}

/**
 * If a schedule has added this job, computes the schedule's next time and sends it to the cluster. Returns false if the
 * cluster responds that the job is skipped.
 */
async function continueSchedule(client: QueueClientOptions, queue: string, job: UnstartedJob): Promise<boolean> {
  if (job.schedule === undefined) return true;
  const request = await toContinuation(queue, job.schedule);
  const ask = () => client.machine(OWN_REQUEST).continueSchedule(request, { signal: job.ended });
  return retryUntilAvailable(client.environment, ask, job.ended);
}
