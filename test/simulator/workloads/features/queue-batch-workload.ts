/** Workers of `workBatch`, and bad jobs that make their whole batch throw or hang. */

import type { BatchContext, BatchJob, Queue, QueueWorker } from "../../../../src/client.ts";
import type { Worker } from "../../workload.ts";
import { type CreateFeatureWorkload, hasAllowedClock } from "./feature.ts";
import { StartCounter } from "./start-counter.ts";

const QUEUE = "batches";
const VISIBILITY_TIMEOUT_MS = 600;
const MAX_RUN_MS = 500;
const MAX_PAUSE_MS = 150;
const MAX_WAIT_MS = 1_200;
const MAX_BURST = 12;
const KEEP_ALL = { removeOnComplete: false, removeOnFail: false };

/** The data of a job. The function rejects an `invalid` job with `nack`, and handles the rest of its batch. */
type Kind = "good" | "throws" | "hangs" | "invalid";
const KINDS: readonly Kind[] = [...Array<Kind>(15).fill("good"), "throws", "hangs", "invalid"];

interface ObservedJob {
  readonly kind: Kind;
  isPushed: boolean;
  /** True once a function has done the job's work. */
  isHandled: boolean;
  /** The token of the newest attempt. */
  token: number;
  /** True if the newest attempt was in a batch with other jobs. */
  isShared: boolean;
}

const getQueue = ({ client }: Worker): Queue<Kind> => client.queue<Kind>(QUEUE);

export const createQueueBatchWorkload: CreateFeatureWorkload = (context) => {
  const starts = new StartCounter(context);
  const jobs = new Map<string, ObservedJob>();
  const observed = (id: string): ObservedJob => jobs.get(id) as ObservedJob;
  const report = (id: string, detail: string): void => context.report("batches-exact", `job ${id} ${detail}`);
  let lastWorker: QueueWorker | null = null;

  context.transitions.on((_, emitted) => {
    for (const { queue, id, type, cause } of emitted) {
      if (queue !== QUEUE) continue;
      const { kind, isHandled, isShared } = observed(id);
      if (type === "completed" && !isHandled) report(id, `(${kind}) is completed, but no function has handled it`);
      if (type === "failed" && cause !== "cancelled" && cause !== "stalled" && kind !== "invalid" && isShared)
        report(id, `(${kind}) has failed together with its batch`);
    }
  });

  const begin = (batch: readonly BatchJob<Kind>[], size: number): void => {
    for (const { id, attempt, fencingToken } of batch) {
      const job = observed(id);
      const maxLength = Math.max(1, size / 10 ** (attempt - 1));
      if (batch.length > maxLength) report(id, `has attempt ${attempt} among ${batch.length} of at most ${size} jobs`);
      if (fencingToken === job.token) report(id, `runs twice with token ${fencingToken}`);
      if (fencingToken > job.token) [job.token, job.isShared] = [fencingToken, batch.length > 1];
    }
  };

  /** Handles one job after the other, and returns early if the signal of the batch is aborted. */
  const run = async (worker: Worker, batch: readonly BatchJob<Kind>[], { signal }: BatchContext): Promise<void> => {
    const { prng, sleep } = worker;
    for (const taken of batch) {
      const { id, data, fencingToken } = taken;
      if (prng.chance(0.3)) await sleep(prng.skewed(0, MAX_PAUSE_MS));
      while (data === "hangs" && !signal.aborted) await sleep(MAX_PAUSE_MS);
      if (signal.aborted) return;
      if (observed(id).token > fencingToken && hasAllowedClock(context, worker))
        context.report("mutual-exclusion", `a batch of ${worker.name} continues, but job ${id} has another attempt`);
      if (data === "throws") throw new Error("failed on purpose");
      observed(id).isHandled ||= data === "good";
      if (data === "invalid") await taken.nack({ unrecoverable: true });
      else if (prng.chance(0.1)) await taken.ack();
    }
  };

  const startWorker = (worker: Worker, size: number, concurrency: number): QueueWorker =>
    starts.workBatch(
      worker,
      getQueue(worker),
      (batch, batchContext) => {
        begin(batch, size);
        return run(worker, batch, batchContext);
      },
      {
        size,
        concurrency,
        waitMs: worker.prng.pick([0, 50, 400]),
        visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
        maxRunMs: MAX_RUN_MS,
        maxBackoffMs: 100,
        onError: (error, job) => {
          if (job === null) context.report("no-unexpected-error", `a worker of ${worker.name} stops: ${String(error)}`);
        },
      },
    );

  const workForAWhile = async (worker: Worker): Promise<void> => {
    const { prng, sleep } = worker;
    const running = startWorker(worker, prng.pick([3, 20]), 1 + prng.below(2));
    await sleep(prng.between(0, MAX_WAIT_MS));
    if (prng.chance(0.2)) void running.pause();
    else running.setConcurrency(1 + prng.below(2));
    await sleep(prng.between(0, MAX_PAUSE_MS));
    running.resume();
    await sleep(prng.between(0, MAX_WAIT_MS));
    await running.close(prng.chance(0.3) ? { timeoutMs: prng.between(0, MAX_PAUSE_MS) } : {});
  };

  const pushBurst = async (worker: Worker): Promise<void> => {
    const { prng, sleep } = worker;
    const burst = Array.from({ length: 1 + prng.below(MAX_BURST) }, () => {
      const [id, kind] = [`${jobs.size}`, prng.pick(KINDS)];
      jobs.set(id, { kind, isPushed: false, isHandled: false, token: 0, isShared: false });
      return { id, data: kind, attempts: prng.pick([2, 3]), ...KEEP_ALL };
    });
    const ids = await getQueue(worker).pushBulk(burst);
    for (const id of ids) observed(id).isPushed = true;
    await sleep(prng.between(0, MAX_PAUSE_MS));
    if (prng.chance(0.3)) await getQueue(worker).cancel(prng.pick(ids));
    await sleep(prng.between(0, MAX_WAIT_MS));
  };

  return {
    work: (worker) => (worker.prng.chance(0.5) ? workForAWhile(worker) : pushBurst(worker)),
    findUnreleased: async (worker) => {
      lastWorker ??= startWorker(worker, 10, 10);
      const { waiting, delayed, active } = await getQueue(worker).getJobCounts();
      const open = waiting + delayed + active;
      return open === 0 ? null : `${open} jobs of the queue ${QUEUE} are not done`;
    },
    finish: async (worker) => {
      await lastWorker?.close();
      const { completed, failed } = await getQueue(worker).getJobCounts();
      const pushed = jobs.values().reduce((count, { isPushed }) => count + Number(isPushed), 0);
      if (completed + failed < pushed)
        context.report("queue-exact", `${completed + failed} of ${pushed} jobs are left`);
    },
  };
};
