/** Clients that follow single jobs from `push` to their end. Each operation uses a new queue. */

import { hasCode } from "../../../../src/base/errors.ts";
import { type Job, type JobInfo, type Queue, UnrecoverableError } from "../../../../src/client.ts";
import { MAX_BULK_SIZE } from "../../../../src/features/queue/machine/arguments.ts";
import { UNSTARTED } from "../../../support/job-states.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload } from "./feature.ts";
import { checkManyResults } from "./many-results.ts";
import { checkSlowWorker } from "./slow-worker.ts";
import { checkStoppedJobs } from "./stopped-jobs.ts";

const OPTIONS = { visibilityTimeoutMs: 2_000 };
const WAIT_MS = 3_000;
const ABANDONED_MS = 200;
/** The outcome of a job that was removed is kept for a minute. */
const KEPT_MS = 60_000;
const KEEP = { count: 2, ageMs: 500 };
/** Low, because the checks of 500 jobs take long. */
const BULK_SHARE = 0.03;

type Operation = (worker: Worker, queue: Queue<number>, name: string) => Promise<void>;

const take = (worker: Worker, queue: Queue<number>): Promise<Job<number>> =>
  queue.take({ ...OPTIONS, signal: abortAfter(worker, WAIT_MS) });

export const createQueueJobWorkload: CreateFeatureWorkload = (context) => {
  const report = (detail: string): void => context.report("jobs-exact", detail);
  /** The queues whose completed jobs have to expire. */
  const expiring = new Set<string>();
  let created = 0;

  /**
   * Adds a second job with the id of a completed job. Checks that a watcher and a repeated `ack` still refer to the
   * first job.
   */
  const useIdAgain: Operation = async (worker, queue) => {
    const getPassedMs = context.log.startStopwatch();
    const reportIfKept = (error: unknown): void => {
      if (!hasCode(error, "LOST", "JOB_NOT_FOUND")) throw error;
      if (getPassedMs() < KEPT_MS) report(`a job that has just been completed is forgotten: ${error.message}`);
    };
    await queue.push(1, { id: "a", removeOnComplete: worker.prng.pick([true, 1]) });
    const watch = queue.watchJob("a", { signal: abortAfter(worker, 2 * WAIT_MS) });
    await watch.next();
    const job = await take(worker, queue);
    for (const progress of [10, 20, 30]) await job.progress(progress);
    await job.ack({ result: job.fencingToken });
    await queue.push(2, { id: "a", onDuplicate: () => report("the id of a completed job is not free") });
    await job.ack().catch(reportIfKept);
    const second = await queue.getJob("a");
    if (second?.state !== "waiting" || second.data !== 2 || second.progress !== undefined) {
      report(`the second job with an id is ${JSON.stringify(second)}`);
    }
    const check = ({ value: first }: IteratorResult<JobInfo<number>>): void => {
      if (first.result !== job.fencingToken || first.progress !== 30)
        report(`a completed job is ${JSON.stringify(first)}`);
    };
    await watch.next().then(check, reportIfKept);
    await queue.remove("a");
  };

  /** Checks that a failed job with `removeOnFail: false` stays when a new job takes its id. */
  const keepUnderUsedId: Operation = async (worker, queue) => {
    await queue.push(1, { id: "a", removeOnFail: false });
    await queue.cancel("a");
    await queue.push(2, { id: "a", removeOnFail: worker.prng.pick([true, KEEP]) });
    await queue.cancel("a");
    const failed = await queue.getJobs({ state: "failed" });
    if (!failed.some(({ data }) => data === 1)) context.report("jobs-kept", "a new job has deleted a kept job");
    await queue.drain({ states: ["failed"] });
  };

  /** Calls `push` while `pushBulk` still sends commands. Most jobs are duplicates, which keeps the state small. */
  const pushAfterBulk: Operation = async (_worker, queue) => {
    const jobs = [...Array.from({ length: MAX_BULK_SIZE }, () => ({ data: 1, id: "a" })), { data: 2 }];
    await Promise.all([queue.pushBulk(jobs), queue.push(3)]);
    context.count("pushesContinued");
    const order = (await queue.getJobs({ state: "waiting" })).map(({ data }) => data).join();
    if (order !== "1,2,3") context.report("order-kept", `the jobs of pushBulk and push have the order ${order}`);
    await queue.drain({ states: UNSTARTED });
  };

  const keepSome: Operation = async (worker, queue, name) => {
    expiring.add(name);
    const getPassedMs = context.log.startStopwatch();
    // The first job gets another limit than the other jobs, because the queue stores the options of its first job.
    const limits = [{ ...KEEP, count: 10 }, KEEP, KEEP, KEEP];
    await queue.pushBulk(limits.map((removeOnComplete) => ({ data: removeOnComplete.count, removeOnComplete })));
    for (const _ of limits) await (await take(worker, queue)).ack();
    const { completed } = await queue.getJobCounts();
    const isExpired = getPassedMs() >= KEEP.ageMs;
    if (completed > 1 + KEEP.count || (completed < 1 + KEEP.count && !isExpired)) report(`${completed} jobs are kept`);
  };

  /**
   * Pushes twice with `replace` while a job is active. Checks that one job is left, with the data of the final push.
   */
  const debounce: Operation = async (worker, queue) => {
    const options = { delayMs: worker.prng.pick([0, 50]), deduplication: { id: "d", replace: true } };
    await queue.push(1, { ...options, removeOnComplete: true });
    const job = await take(worker, queue);
    for (const data of [2, 3]) await queue.push(data, { ...options, removeOnComplete: true });
    await (worker.prng.chance(0.5) ? job.ack() : job.nack());
    const { waiting, delayed } = await queue.getJobCounts();
    if (waiting + delayed !== 1) report(`debouncing leaves ${waiting + delayed} jobs`);
    const last = await take(worker, queue);
    if (last.data !== 3) report(`debouncing leaves the data ${last.data}`);
    await last.ack();
  };

  const throttle: Operation = async (worker, queue) => {
    const getPassedMs = context.log.startStopwatch();
    const options = { deduplication: { id: "d", ttlMs: WAIT_MS }, removeOnComplete: true };
    const id = await queue.push(1, options);
    await (await take(worker, queue)).ack();
    if ((await queue.push(2, options)) !== id && getPassedMs() < WAIT_MS) report("a throttled job is added");
  };

  const postponeAndFail: Operation = async (worker, queue) => {
    const getPassedMs = context.log.startStopwatch();
    // Checks only within the visibility timeout. After it, the job has failed, and `nack` has no effect.
    const reportIfInTime = (detail: string): void => {
      if (getPassedMs() < OPTIONS.visibilityTimeoutMs) report(detail);
    };
    const id = await queue.push(1, { attempts: 1, removeOnFail: KEEP });
    await (await take(worker, queue)).moveToDelayed({ delayMs: worker.prng.pick([0, 50]) });
    const job = await take(worker, queue);
    if (job.attempt !== 1) reportIfInTime(`a postponed job with one attempt has attempt ${job.attempt}`);
    await job.nack();
    const state = (await queue.getJob(id))?.state ?? "failed";
    if (state !== "failed") reportIfInTime(`a job without an attempt left is ${state}`);
  };

  const abandon: Operation = async (worker, queue) => {
    const id = await queue.push(1, { attempts: 1, removeOnComplete: true, removeOnFail: KEEP });
    await queue.take({ visibilityTimeoutMs: ABANDONED_MS, signal: abortAfter(worker, WAIT_MS) });
    await worker.sleep(2 * ABANDONED_MS);
    const state = (await queue.getJob(id))?.state ?? "failed";
    if (state !== "failed" && state !== "active") report(`a job whose only attempt has stalled is ${state}`);
  };

  const failForGood: Operation = async (worker, queue) => {
    const id = await queue.push(1, { attempts: 5, backoff: 50, removeOnFail: KEEP });
    await using _running = queue.work(() => Promise.reject(new UnrecoverableError("unrecoverable")), OPTIONS);
    try {
      for await (const { state, failedReason } of queue.watchJob(id, { signal: abortAfter(worker, WAIT_MS) })) {
        if (failedReason === "unrecoverable" && state !== "failed") report(`an unrecoverable job is ${state}`);
      }
    } catch (error) {
      if (!hasCode(error, "JOB_NOT_FOUND")) throw error; // The cluster was down for a long time.
    }
  };

  return {
    work: (worker) => {
      const name = `jobs ${++created}`;
      const usual = [useIdAgain, keepUnderUsedId, keepSome, debounce, throttle, postponeAndFail, abandon, failForGood];
      const operation = worker.prng.chance(BULK_SHARE) ? pushAfterBulk : worker.prng.pick(usual);
      return operation(worker, worker.client.queue<number>(name), name);
    },
    finish: async (worker) => {
      for (const check of [checkSlowWorker, checkStoppedJobs, checkManyResults]) await check(context, worker);
    },
    findUnreleased: async ({ client }) => {
      for (const name of expiring) {
        if ((await client.queue(name).getJobCounts()).completed > 0) return `the jobs of ${name} have not expired`;
        expiring.delete(name);
      }
      return null;
    },
  };
};
