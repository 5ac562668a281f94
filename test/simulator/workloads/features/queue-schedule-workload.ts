/** Clients that decide when a queue gives out jobs: by schedules, by pausing it, and by priorities. */

import type { Job, Queue } from "../../../../src/client.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload } from "./feature.ts";
import { checkSchedules } from "./queue-model/schedule-checker.ts";

const SHARED = "scheduled";
const EVERY_TWO_SECONDS = { cron: "*/2 * * * * *", timeZone: "Europe/Berlin" };
const INTERVAL_MS = 2_000;
/** A time after the change to daylight saving time: 2024-04-01, 10:00 UTC. */
const IN_SPRING = { cron: "0 12 1 4 *", timeZone: "Europe/Berlin", nextMs: 1_711_965_600_000 };
const VISIBILITY_TIMEOUT_MS = 500;
const MAX_WAIT_MS = 1_000;
const PRIORITIES = [0, 1, 5];
const JOBS = 3;
const SHORT_INTERVAL_MS = 50;
/**
 * The order of jobs is checked only within this time. Later, a job might have expired on its way to the client, and be
 * taken again.
 */
const MAX_ORDERED_MS = 5_000;

/** The id of a scheduled job ends with its time. */
const getTimeMs = ({ id }: Job<unknown>): number => Number(/\d+$/.exec(id)?.[0]);

export const createQueueScheduleWorkload: CreateFeatureWorkload = (context) => {
  const { log, report } = context;
  checkSchedules(context);
  /** The times of the shared schedule whose jobs are done. */
  const acknowledged = new Set<number>();
  /** The queues that might have a schedule. */
  const scheduled = new Set([SHARED]);
  let created = 0;

  const take = async (worker: Worker, queue: Queue<unknown>): Promise<Job<unknown>> => {
    const job = await queue.take({
      visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
      signal: abortAfter(worker, worker.prng.between(0, MAX_WAIT_MS)),
    });
    const timeMs = getTimeMs(job);
    if (timeMs % INTERVAL_MS !== 0 || timeMs > log.latestTimeMs) {
      report("schedule-exact", `the job ${job.id} is added when the leaders' clocks show at most ${log.latestTimeMs}`);
    }
    return job;
  };

  /** Checks that each time of a schedule has one job, although processes with different clocks create the schedule. */
  const useShared = async (worker: Worker): Promise<void> => {
    const queue = worker.client.queue(SHARED);
    if (worker.prng.chance(0.1)) await queue.unschedule("tick");
    if (worker.prng.chance(0.5)) await queue.schedule("tick", null, EVERY_TWO_SECONDS);
    const job = await take(worker, queue);
    await job.ack();
    if (acknowledged.has(getTimeMs(job))) report("schedule-exact", `the job ${job.id} is done twice`);
    acknowledged.add(getTimeMs(job));
  };

  /** Checks that a schedule with `missed: "all"` leaves out no time. `checkSchedules` does so if the times change. */
  const catchUp = async (worker: Worker): Promise<void> => {
    const name = `catching up ${++created}`;
    const queue = worker.client.queue(name);
    scheduled.add(name);
    const { nextMs, ...inSpring } = IN_SPRING;
    await queue.schedule("tick", null, inSpring);
    const [listed] = await queue.getSchedules();
    if (listed?.nextAt !== nextMs) report("schedule-exact", `"${inSpring.cron}" is due at ${listed?.nextAt}`);
    try {
      const times = worker.prng.chance(0.5) ? EVERY_TWO_SECONDS : { everyMs: INTERVAL_MS };
      await queue.schedule("tick", null, { ...times, missed: "all" });
      const isChanged = worker.prng.chance(0.3);
      if (isChanged) {
        await worker.sleep(worker.prng.between(INTERVAL_MS, JOBS * INTERVAL_MS));
        await queue.schedule("tick", null, { everyMs: 2 * INTERVAL_MS, missed: "all" });
      }
      const getPassedMs = log.startStopwatch();
      for (let count = 0, lastMs = 0; count < JOBS; count++) {
        const job = await take(worker, queue);
        const isInOrder = !isChanged && getPassedMs() < MAX_ORDERED_MS;
        if (count > 0 && getTimeMs(job) !== lastMs + INTERVAL_MS && isInOrder) {
          report("schedule-exact", `the job ${job.id} follows that of ${lastMs}`);
        }
        lastMs = getTimeMs(job);
        await job.ack();
      }
    } finally {
      await queue.unschedule("tick");
      scheduled.delete(name);
    }
  };

  /** Runs jobs that take longer than the interval of their schedule, until the schedule has ended. */
  const runBounded = async ({ client, prng, sleep }: Worker): Promise<void> => {
    if (log.latestTimeMs === 0) return; // The log has no time yet, from which `startAt` could follow.
    const name = `bounded ${++created}`;
    const queue = client.queue(name);
    scheduled.add(name);
    const startAt = Math.ceil(log.latestTimeMs + prng.between(0, 4 * SHORT_INTERVAL_MS));
    const end = prng.chance(0.5) ? { limit: 2 } : { endAt: startAt + SHORT_INTERVAL_MS };
    const options = { everyMs: SHORT_INTERVAL_MS, missed: prng.pick(["all", "last"] as const), startAt, ...end };
    await queue.schedule("tick", null, options);
    await using _running = queue.work(() => sleep(2 * SHORT_INTERVAL_MS), { concurrency: 2, onError: () => {} });
    await sleep(MAX_WAIT_MS / 2);
    await queue.schedule("tick", null, { ...options, startAt: startAt + SHORT_INTERVAL_MS / 2 }); // This must neither move it nor restart the count.
    await sleep(MAX_WAIT_MS / 4);
  };

  /**
   * Checks that a paused queue gives out no job. After `resume`, it has to give out the jobs by priority and then by
   * age.
   */
  const pause = async (worker: Worker): Promise<void> => {
    const { client, prng, sleep } = worker;
    const queue = client.queue<number>(`paused ${++created}`);
    const pushed = Array.from({ length: JOBS }, (_, data) => ({ data, priority: prng.pick(PRIORITIES) }));
    const expected = pushed.toSorted((a, b) => a.priority - b.priority).map(({ data }) => data);
    const getPassedMs = log.startStopwatch();
    await queue.pause();
    for (const { data, priority } of pushed) await queue.push(data, { priority });
    let isPaused = true;
    const resume = async (): Promise<void> => {
      await sleep(prng.between(0, MAX_WAIT_MS / 4));
      isPaused = false;
      await queue.resume();
    };
    const takeAll = async (): Promise<void> => {
      const signal = abortAfter(worker, MAX_WAIT_MS);
      for (;;) {
        const job = await queue.take({ signal });
        if (isPaused) report("queue-exact", "a paused queue gives out a job");
        if (job.data !== expected.shift() && getPassedMs() < MAX_ORDERED_MS) {
          report("queue-exact", `a queue gives out job ${job.data} of ${JSON.stringify(pushed)} too early`);
        }
        await job.ack();
        if (expected.length === 0) return;
      }
    };
    await Promise.all([resume(), takeAll()]);
  };

  return {
    work: (worker) => worker.prng.pick([useShared, useShared, catchUp, runBounded, pause])(worker),
    findUnreleased: async ({ client }) => {
      for (const name of scheduled) await client.queue(name).unschedule("tick");
      scheduled.clear();
      return null;
    },
  };
};
