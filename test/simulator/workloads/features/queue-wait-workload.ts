/**
 * Looks for lost wake-ups. Each queue has a single worker, which is idle most of the time, so that no other worker and
 * no other job can hide a missing notification.
 */

import type { Queue } from "../../../../src/client.ts";
import { UNSTARTED } from "../../../support/job-states.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload } from "./feature.ts";
import { WITHOUT_LIMITS } from "./queue-commands/random-commands.ts";

const OPTIONS = { defaultJobOptions: { removeOnComplete: true, removeOnFail: true } };
const MAX_HOLD_MS = 300;
const MAX_IDLE_MS = 1_500;
const MAX_SILENT_WAITS = 3;
/**
 * A job has to start before one leader has committed this many commands of the client in a row. Counting commands
 * allows for slow disks and networks, and the pauses between them allow for back-offs and for silent workers.
 */
const MAX_PROBES = 16;
const PROBE_INTERVAL_MS = 300;
/** After the recovery, an idle client might first have to notice a dead connection, and to open a new one. */
const MAX_LAST_PROBES = 50;

/** Each function adds a job that is held back in another way, and that can start soon after the function has ended. */
const WAYS_TO_ADD: readonly ((queue: Queue<null>, holdMs: number, worker: Worker) => Promise<string>)[] = [
  (queue) => queue.push(null),
  (queue, delayMs) => queue.push(null, { delayMs }),
  async (queue, durationMs) => {
    await queue.pause({ durationMs });
    return queue.push(null);
  },
  async (queue, holdMs, { sleep }) => {
    const [, id] = await Promise.all([queue.pause(), queue.push(null), sleep(holdMs)]);
    await queue.resume();
    return id;
  },
  async (queue, holdMs, { sleep }) => {
    const [, id] = await Promise.all([queue.setLimits({ concurrency: 0 }), queue.push(null), sleep(holdMs)]);
    await queue.setLimits({ concurrency: null });
    return id;
  },
  async (queue, windowMs) => {
    await Promise.all([queue.setLimits({ rateLimit: { limit: 1, windowMs } }), queue.push(null)]);
    return queue.push(null);
  },
];

export const createQueueWaitWorkload: CreateFeatureWorkload = ({ report, transitions }) => {
  const queues = new Map<Worker, Queue<null>>();
  const started = new Set<string>();
  transitions.on((_, emitted) => {
    for (const { type, id } of emitted) if (type === "started") started.add(id);
  });

  const startWorker = (worker: Worker): Queue<null> => {
    const queue = worker.client.queue<null>(`waits ${queues.size}`, OPTIONS);
    queues.set(worker, queue);
    const onError = (error: unknown, job: unknown): void => {
      if (job === null) report("no-unexpected-error", `a worker of ${worker.name} stops: ${error}`);
    };
    queue.work(() => {}, { visibilityTimeoutMs: 5_000, concurrency: 1 + worker.prng.below(2), onError });
    return queue;
  };

  /** Waits for the jobs of any queue without taking them, like a process that is frozen, or that stops working. */
  const waitSilently = (worker: Worker): void => {
    const { client, prng, process } = worker;
    const waits = client["queueContext"].waits;
    const request = {
      queue: prng.pick([...queues.values()]).name,
      consumer: process.environment.random.id(),
      count: 1,
    };
    waits?.wait(request, abortAfter(worker, 2 * MAX_IDLE_MS)).then(
      () => prng.chance(0.5) && waits.decline(request.consumer),
      () => {},
    );
  };

  /** Adds a job, and checks that it starts. The probes go to another queue, so that they wake no worker. */
  const checkStart = async (worker: Worker, name: string, maxProbes: number): Promise<void> => {
    const { client, prng, sleep } = worker;
    const queue = client.queue<null>(name, OPTIONS);
    await Promise.all([queue.drain({ states: UNSTARTED }), queue.resume(), queue.setLimits(WITHOUT_LIMITS)]); // Undoes an operation that has failed.
    const id = await prng.pick(WAYS_TO_ADD)(queue, 1 + prng.below(MAX_HOLD_MS), worker);
    for (let probes = 0; !started.has(id);) {
      if (probes === maxProbes)
        return report("jobs-start", `job ${id} does not start, although a worker of ${name} waits`);
      const { leader } = client;
      await Promise.all([client.queue("probes").resume(), sleep(PROBE_INTERVAL_MS)]);
      probes = client.leader === leader ? probes + 1 : 0;
    }
  };

  return {
    async work(worker) {
      const { name } = queues.get(worker) ?? startWorker(worker);
      for (let left = worker.prng.below(MAX_SILENT_WAITS); left > 0; left--) waitSilently(worker);
      await worker.sleep(worker.prng.skewed(0, MAX_IDLE_MS));
      await checkStart(worker, name, MAX_PROBES);
    },
    /** Now the clients of the workers make no calls that could lead them to the leader. */
    async finish(last) {
      const live = [...queues].filter(
        ([{ client, process }]) => process.isAlive && !client["queueContext"].openJobs.isClosing,
      );
      await Promise.all(live.map(([, { name }]) => checkStart(last, name, MAX_LAST_PROBES)));
    },
  };
};
