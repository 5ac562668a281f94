/** Clients that add jobs to a queue, and clients that take them. */

import type { Job, Queue } from "../../../../src/client.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload } from "./feature.ts";
import { GrantChecker, type ObservedGrant } from "./grant-checker.ts";
import { getJobName, QueueLog } from "./queue-log.ts";

const QUEUE = "q";
/** A queue that never gets a job, so a wait in `take` ends only if it is aborted, or with its connection. */
const EMPTY_QUEUE = "empty";
/** The times in which a job has to be acknowledged. */
const VISIBILITY_TIMEOUT_MS = [200, 400, 800];
const MAX_ATTEMPTS = 3;
const MAX_DELAY_MS = 300;
const PRIORITIES = [0, 0, 1, 5];
const MAX_WAIT_MS = 1_000;
const MAX_WRITES = 8;
const MAX_WRITE_INTERVAL_MS = 150;
const EXTENSION_SHARE = 0.3;
/** How long a client continues after it has lost its job. */
const MAX_LATE_MS = 300;
/** The share of jobs that are acknowledged. The other jobs are returned or abandoned. */
const ACKNOWLEDGED_SHARE = 0.6;
const RETURNED_SHARE = 0.2;

export const createQueueWorkload: CreateFeatureWorkload = (context) => {
  const log = new QueueLog(context, QUEUE);
  const grants = new GrantChecker(context, log);
  let pushed = 0;

  const use = async (worker: Worker, job: Job<number>, grant: ObservedGrant): Promise<void> => {
    const { prng, sleep } = worker;
    for (let writes = prng.below(MAX_WRITES); writes > 0 && !grant.signal.aborted; writes--) {
      grants.write(worker, grant);
      await sleep(prng.between(0, MAX_WRITE_INTERVAL_MS));
      if (prng.chance(EXTENSION_SHARE) && !grant.signal.aborted) await job.extend();
    }
  };

  const take = async (worker: Worker, queue: Queue<number>): Promise<void> => {
    const { prng, sleep } = worker;
    const visibilityTimeoutMs = prng.pick(VISIBILITY_TIMEOUT_MS);
    const job = await queue.take({ visibilityTimeoutMs, signal: abortAfter(worker, prng.between(0, MAX_WAIT_MS)) });
    const grant = { name: getJobName(job.id), token: job.fencingToken, signal: job.signal };
    grants.granted(worker, grant);
    await use(worker, job, grant);
    // A client that ignores its signal might acknowledge a job that another client has taken in the meantime.
    if (job.signal.aborted) await sleep(prng.between(0, MAX_LATE_MS));
    const choice = prng.next();
    if (choice >= ACKNOWLEDGED_SHARE + RETURNED_SHARE) return;
    grants.ended(worker, grant);
    if (choice < ACKNOWLEDGED_SHARE) await job.ack();
    else {
      const delay = { delayMs: prng.between(0, MAX_DELAY_MS) };
      await (prng.chance(0.3) ? job.moveToDelayed(delay) : job.nack(prng.chance(0.5) ? {} : delay));
    }
  };

  return {
    work: async (worker) => {
      const { client, prng } = worker;
      const queue = client.queue<number>(QUEUE, { defaultJobOptions: { attempts: MAX_ATTEMPTS } });
      if (prng.chance(0.05)) await take(worker, client.queue(EMPTY_QUEUE));
      else if (prng.chance(0.5)) await take(worker, queue);
      else {
        const delayMs = prng.chance(0.7) ? 0 : prng.between(0, MAX_DELAY_MS);
        await queue.push(++pushed, { delayMs, priority: prng.pick(PRIORITIES) });
      }
    },
    clientsAtRisk: () => grants.holders,
    findUnreleased: async ({ client }) => {
      const queue = client.queue<number>(QUEUE);
      const { idleWorkers } = await client.queue(EMPTY_QUEUE).status();
      if (idleWorkers > 0) return `${idleWorkers} clients still wait for a job of ${EMPTY_QUEUE}`;
      for (let left = (await queue.getJobCounts()).waiting; left > 0; left--) await (await queue.take()).ack();
      return log.openJobs === 0 ? null : `${log.openJobs} jobs of ${QUEUE} are not completed`;
    },
  };
};
