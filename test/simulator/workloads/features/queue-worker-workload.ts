/** Clients that add jobs and wait for their results, and workers whose function fails for some of them. */

import { hasCode } from "../../../../src/base/errors.ts";
import type { Job, Queue, QueueEvent, QueueWorker } from "../../../../src/client.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload, hasAllowedClock, isExpected } from "./feature.ts";
import { StartCounter } from "./start-counter.ts";

const QUEUE = "work";
const VISIBILITY_TIMEOUT_MS = 600;
/** Only workers have this default. Some jobs have `attempts: 1` instead. */
const DEFAULT_ATTEMPTS = 3;
const WORKER_OPTIONS = { defaultJobOptions: { attempts: DEFAULT_ATTEMPTS } };
const BACKOFF_MS = 100;
const MAX_DELAY_MS = 500;
const MAX_WAIT_MS = 1_200;
const MAX_STEPS = 5;
const MAX_STEP_MS = 250;
/** Longer than a simulation. */
const DEDUPLICATION_MS = Number.MAX_SAFE_INTEGER;
const KEEP_ALL = { removeOnComplete: false, removeOnFail: false };
const FAILURE_SHARE = 0.4;
/** Some operations add up to this number of jobs at once, so that workers take and acknowledge several together. */
const MAX_BURST = 8;

/** A job as its clients have observed it. Its id is its data. */
interface ObservedJob {
  readonly attempts: number;
  /** True once a push has succeeded, so that the job must not be lost. */
  isPushed: boolean;
  mayBeDiscarded: boolean;
  isDone: boolean;
  /** The token of the newest attempt. The worker's function returns this token as the result of the job. */
  token: number;
  /** Returns true if the delay of the job, or the back-off after its most recent failure, might have passed. */
  mayBeDue(): boolean;
}

const getQueue = ({ client }: Worker): Queue<string> => client.queue<string>(QUEUE);

export const createQueueWorkerWorkload: CreateFeatureWorkload = (context) => {
  const { log } = context;
  const starts = new StartCounter(context);
  const jobs = new Map<string, ObservedJob>();
  const report = (id: string, detail: string): void => context.report("queue-exact", `job ${id} ${detail}`);
  /** The tokens of the attempts that have started. */
  const started = new Set<number>();
  let lastWorker: QueueWorker | null = null;

  /** Checks that no later attempt has started, unless the signal of this attempt has fired. */
  const checkHolder = (worker: Worker, { id, fencingToken: token, signal }: Job<string>, job: ObservedJob): void => {
    if (signal.aborted || !hasAllowedClock(context, worker) || (token === job.token && !job.isDone)) return;
    const other = job.isDone ? "it is done" : `another attempt has token ${job.token}`;
    context.report("mutual-exclusion", `${worker.name} runs job ${id} with token ${token}, but ${other}`);
  };

  /**
   * @param isBackoffChecked false if the worker returns its jobs when it is closed, because returned jobs have no
   * back-off
   */
  const run = async (
    worker: Worker,
    taken: Job<string>,
    maxSteps: number,
    isBackoffChecked: boolean,
  ): Promise<number> => {
    const { id, data, attempt, fencingToken: token, signal } = taken;
    const job = jobs.get(id);
    if (job === undefined || data !== id) {
      report(id, `runs with the data ${data}, but was not added`);
      return token;
    }
    if (attempt > job.attempts) report(id, `has attempt ${attempt}`);
    if (token > job.token && !job.mayBeDue()) context.report("timer-safety", `job ${id} runs before its delay is over`);
    if (started.has(token)) report(id, `runs twice with token ${token}`);
    started.add(token);
    if (token > job.token) job.mayBeDue = () => true;
    job.token = Math.max(job.token, token);
    context.count("grants");
    for (let steps = worker.prng.below(maxSteps); steps >= 0; steps--) {
      checkHolder(worker, taken, job);
      if (steps > 0) await worker.sleep(worker.prng.skewed(0, MAX_STEP_MS));
    }
    if (worker.prng.chance(0.2)) await taken.progress(attempt);
    if (!worker.prng.chance(FAILURE_SHARE)) return token;
    // The back-off also holds if the cluster never learns of the failure. The job then returns after
    // `visibilityTimeoutMs`, which is longer.
    const getPassedMs = log.startStopwatch();
    await taken.extend();
    if (isBackoffChecked && !signal.aborted && token === job.token && attempt < job.attempts) {
      job.mayBeDue = () => getPassedMs() >= BACKOFF_MS * 2 ** (attempt - 1);
    }
    throw new Error("failed on purpose");
  };

  const startWorker = (worker: Worker, runJob: (job: Job<string>) => unknown): QueueWorker =>
    starts.work(worker, worker.client.queue<string>(QUEUE, WORKER_OPTIONS), runJob, {
      visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
      concurrency: 1 + worker.prng.below(3),
      backoff: { type: "exponential", delayMs: BACKOFF_MS },
      onError: (error, job) => {
        if (job === null) context.report("no-unexpected-error", `a worker of ${worker.name} stops: ${String(error)}`);
        else if (worker.prng.chance(0.2)) throw new Error("onError has failed on purpose");
      },
    });

  const workForAWhile = async (worker: Worker): Promise<void> => {
    const { prng, sleep } = worker;
    const options = prng.chance(0.3) ? { timeoutMs: prng.between(0, MAX_STEP_MS) } : {};
    // With one step, jobs do not sleep. They then end together, and are acknowledged in one command.
    const maxSteps = prng.pick([1, MAX_STEPS]);
    const running = startWorker(worker, (job) => run(worker, job, maxSteps, !("timeoutMs" in options)));
    await sleep(prng.between(0, MAX_WAIT_MS));
    await running.close(options);
  };

  const awaitResult = async (worker: Worker, id: string, job: ObservedJob, signal?: AbortSignal): Promise<void> => {
    try {
      const result = await getQueue(worker).result(id, signal === undefined ? {} : { signal });
      job.isDone = true;
      if (result !== job.token) report(id, `has the result of token ${result}, but was last run with ${job.token}`);
    } catch (error) {
      if (!hasCode(error, "JOB_FAILED", "JOB_NOT_FOUND")) throw error;
      // Only the check in `finish` has no signal. Before it, the job might have failed without being retried yet.
      if (signal === undefined && job.isPushed && !job.mayBeDiscarded) report(id, `was lost: ${error.message}`);
    }
  };

  const push = async (worker: Worker): Promise<void> => {
    const { prng } = worker;
    const [id, delayMs] = [`${jobs.size}`, prng.chance(0.6) ? 0 : prng.between(0, MAX_DELAY_MS)];
    const getPassedMs = log.startStopwatch();
    const mayBeDue = (): boolean => getPassedMs() >= delayMs;
    const own = prng.chance(0.3) ? { attempts: 1 } : {};
    const { attempts = DEFAULT_ATTEMPTS } = own;
    const job: ObservedJob = { attempts, isPushed: false, mayBeDiscarded: false, isDone: false, token: 0, mayBeDue };
    jobs.set(id, job);
    const deduplication = { id, ttlMs: DEDUPLICATION_MS };
    const onDuplicate = (): void => report(id, "is rejected as a duplicate");
    await getQueue(worker).push(id, { id, delayMs, deduplication, onDuplicate, ...own, ...KEEP_ALL });
    job.isPushed = true;
    if (prng.chance(0.1)) {
      job.mayBeDiscarded = true;
      await getQueue(worker).remove(id);
      return;
    }
    await awaitResult(worker, id, job, abortAfter(worker, prng.between(0, MAX_WAIT_MS)));
    if ((await getQueue(worker).push(id, { deduplication })) !== id) report(id, "is added twice");
  };

  const pushBurst = async (worker: Worker): Promise<void> => {
    const pushes = Array.from({ length: 1 + worker.prng.below(MAX_BURST) }, () => push(worker));
    for (const outcome of await Promise.allSettled(pushes)) {
      if (outcome.status === "rejected" && !isExpected(outcome.reason)) throw outcome.reason;
    }
  };

  const retryFailed = async (worker: Worker): Promise<void> => {
    for (const { id, attemptsMade } of await getQueue(worker).getJobs({ state: "failed" })) {
      if (attemptsMade !== jobs.get(id)?.attempts) report(id, `has failed after ${attemptsMade} attempts`);
      await getQueue(worker).retry(id);
    }
  };

  const checkEvent = (event: QueueEvent): void => {
    const job = jobs.get(event.id);
    const isLast = event.attempt === job?.attempts;
    const isWrong = event.type === "failed" ? !isLast : event.type === "attempt-failed" && isLast;
    if (job === undefined || (event.type === "completed" && job.token === 0) || isWrong)
      report(event.id, `has the event ${JSON.stringify(event)}`);
    else if (event.type === "completed") job.isDone = true;
  };

  return {
    start: async (worker) => {
      if (worker.prng.chance(0.3)) await getQueue(worker).subscribe(checkEvent);
    },
    work: (worker) => {
      const choice = worker.prng.next();
      if (choice < 0.4) return workForAWhile(worker);
      if (choice < 0.55) return pushBurst(worker);
      return choice < 0.95 ? push(worker) : retryFailed(worker);
    },
    findUnreleased: async (worker) => {
      lastWorker ??= startWorker(worker, ({ id, fencingToken: token }) => {
        const job = jobs.get(id);
        if (job?.isDone !== false) report(id, "runs again after it was done");
        else job.token = token;
        return token;
      });
      await retryFailed(worker);
      const { waiting, delayed, active, failed } = await getQueue(worker).getJobCounts();
      const open = waiting + delayed + active + failed;
      return open === 0 ? null : `${open} jobs of the queue ${QUEUE} are not done`;
    },
    finish: async (worker) => {
      await lastWorker?.close();
      await Promise.all([...jobs].map(([id, job]) => awaitResult(worker, id, job)));
    },
  };
};
