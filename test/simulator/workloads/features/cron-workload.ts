/**
 * Processes that have scheduled the same jobs, as the adapters for cron packages do. Each run must happen in only one
 * of the processes.
 */

import type { ConclaveError } from "../../../../src/base/errors.ts";
import { findLatest, ScheduledJob, type ScheduledRun } from "../../../../src/features/schedule/client.ts";
import type { Worker } from "../../workload.ts";
import { type CreateFeatureWorkload, hasAllowedClock, runInBackground } from "./feature.ts";

const JOBS = [
  { name: "skip" },
  { name: "last", missed: "last" },
  { name: "all", missed: "all" },
  { name: "repeated", missed: "all", repeat: true },
  { name: "exclusive", mayOverlap: false },
  // The times of this job are ahead of the leader's clock. The times of the other jobs are in 1970, so that they are
  // due for every leader.
  { name: "early" },
] as const;
const INTERVAL_MS = 100;
const TICK_MS = 500;
const MAX_STEPS = 3;
const MAX_STEP_MS = 150;
/** A worker waits at most this long for a run, because the lock of a killed process would block it for 10 seconds. */
const MAX_WAIT_MS = 500;

type JobName = (typeof JOBS)[number]["name"];

/** A job as its processes have observed it. */
interface ObservedJob {
  /** The newest time that has become due. */
  dueMs: number;
  /** The times of the runs that have started. */
  readonly started: Set<number>;
  /** The times of the runs that were reported as skipped. */
  readonly missed: Set<number>;
  /** The most recent run that has started while it held the lock of the job. */
  newest: ScheduledRun | null;
}

const next = (afterMs: number): number => (Math.floor(afterMs / INTERVAL_MS) + 1) * INTERVAL_MS;

export const createCronWorkload: CreateFeatureWorkload = (context) => {
  const { log } = context;
  const report = (name: string, detail: string): void => context.report("schedule-exact", `the job ${name} ${detail}`);
  const observed = new Map<JobName, ObservedJob>();
  const jobsOfClients = new WeakMap<Worker["client"], Map<JobName, ScheduledJob>>();
  /** The number of calls that have not ended, for each process. */
  const pending = new Map<Worker["process"], number>();
  /** The elapsed time of the log just before the most recent run of the job `interval`. */
  let tickMs = Number.NEGATIVE_INFINITY;

  const getObserved = (name: JobName): ObservedJob => {
    const job = observed.get(name) ?? {
      dueMs: 10_000,
      started: new Set<number>(),
      missed: new Set<number>(),
      newest: null,
    };
    observed.set(name, job);
    return job;
  };

  const run = async (worker: Worker, name: JobName, scheduled: ScheduledRun): Promise<void> => {
    const { scheduledAt: timeMs, signal } = scheduled;
    const job = getObserved(name);
    if (timeMs > (name === "early" ? log.latestTimeMs : job.dueMs)) report(name, `runs before its time, ${timeMs}`);
    if (job.started.has(timeMs) && name !== "repeated") report(name, `runs twice for ${timeMs}`);
    if (job.missed.has(timeMs)) report(name, `runs for ${timeMs}, which was reported as skipped`);
    job.started.add(timeMs);
    const isExclusive = ["all", "repeated", "exclusive"].includes(name) && hasAllowedClock(context, worker);
    const holdsLock = (): boolean => isExclusive && !signal.aborted;
    if (holdsLock()) {
      const lastMs = job.newest?.scheduledAt ?? 0;
      if (name !== "exclusive" && timeMs < lastMs) report(name, `runs for ${timeMs} after ${lastMs}`);
      job.newest = scheduled;
    }
    for (let steps = worker.prng.below(MAX_STEPS); steps > 0; steps--) {
      await worker.sleep(worker.prng.skewed(0, MAX_STEP_MS));
      if (holdsLock() && job.newest !== scheduled)
        report(name, `runs for ${timeMs} and ${job.newest?.scheduledAt} at once`);
    }
  };

  /**
   * Checks a problem that a job reports to `onError`. The problem `foreign` must never be reported, because all
   * processes have the same schedule. A run that is reported as `missed` must not happen.
   */
  const checkReport = (name: JobName, { details, message }: ConclaveError): void => {
    const { problem, scheduledAt: timeMs } = details;
    if (problem === "foreign") report(name, `has a false report: ${message}`);
    if (problem === "missed") getObserved(name).missed.add(Number(timeMs));
    if (problem === "missed" && getObserved(name).started.has(Number(timeMs))) report(name, `has run: ${message}`);
  };

  const getJob = (worker: Worker, options: (typeof JOBS)[number]): ScheduledJob => {
    const { client, process } = worker;
    const { clock, random } = process.environment;
    const jobs = jobsOfClients.get(client) ?? new Map<JobName, ScheduledJob>();
    const onError = (error: ConclaveError): void => checkReport(options.name, error);
    const job =
      jobs.get(options.name) ??
      new ScheduledJob({
        ...options,
        client,
        next,
        clock,
        random,
        onError,
        run: (one) => run(worker, options.name, one),
      });
    jobsOfClients.set(client, jobs.set(options.name, job));
    return job;
  };

  const trigger = async (worker: Worker): Promise<void> => {
    const { prng, process, sleep } = worker;
    const options = prng.pick(JOBS);
    const [job, state] = [getJob(worker, options), getObserved(options.name)];
    if (options.name === "early") return runInBackground(context, worker, job.runDue(next(log.latestTimeMs)));
    // Advances by 0, 1 or 3 intervals, so that several processes ask for the same time, and some times are left out.
    state.dueMs += INTERVAL_MS * prng.pick([0, 0, 1, 1, 3]);
    const call = prng.chance(0.2) ? job.runMissed(findLatest(next, state.dueMs + 1) ?? 0) : job.runDue(state.dueMs);
    const count = (by: number): void => void pending.set(process, (pending.get(process) ?? 0) + by);
    count(1);
    // Avoids `call.finally`. Bun needs fewer microtask turns for it than Node, so their traces would differ.
    const end = (): void => count(-1);
    call.then(end, end);
    runInBackground(context, worker, call);
    await Promise.race([call, sleep(MAX_WAIT_MS)]);
  };

  /** Leaves out one time of the schedule, and checks that the next run reports it as missed. */
  const checkSkip = async (worker: Worker, options: (typeof JOBS)[number]): Promise<void> => {
    const job = getObserved(options.name);
    const skippedMs = next(job.dueMs);
    job.dueMs = next(skippedMs);
    await getJob(worker, options).runDue(job.dueMs);
    if (!job.missed.has(skippedMs)) report(options.name, `has skipped ${skippedMs} without a report`);
  };

  /**
   * Fires the interval timer of one process. Although all processes do so, the job must run about once per interval.
   */
  const tick = async ({ client, process }: Worker): Promise<void> => {
    const { clock, random } = process.environment;
    const [startMs, lastMs] = [log.elapsedMs, tickMs];
    const run = (): void => {
      if (log.elapsedMs - lastMs < TICK_MS / 2) report("interval", `runs again after ${log.elapsedMs - lastMs} ms`);
      tickMs = Math.max(tickMs, startMs);
    };
    await new ScheduledJob({ client, name: "interval", next, clock, random, run, onError() {} }).runInterval(TICK_MS);
  };

  return {
    work: (worker) => (worker.prng.chance(0.1) ? tick(worker) : trigger(worker)),
    findUnreleased: async () =>
      [...pending].some(([{ isAlive }, count]) => isAlive && count > 0) ? "a scheduled job still waits to run" : null,
    finish: async (worker) => {
      const finishJob = async (options: (typeof JOBS)[number]): Promise<void> => {
        const job = getObserved(options.name);
        job.dueMs += INTERVAL_MS;
        await getJob(worker, options).runDue(job.dueMs);
        if (options.name === "skip") await checkSkip(worker, options);
        const firstMs = options.name === "repeated" ? Math.min(job.dueMs, ...job.started) : job.dueMs;
        for (let timeMs = firstMs; timeMs <= job.dueMs; timeMs = next(timeMs)) {
          if (!job.started.has(timeMs)) report(options.name, `has not run for ${timeMs}`);
        }
      };
      // Leaves out "exclusive", whose lock may still belong to a killed process.
      await Promise.all(JOBS.filter(({ name }) => name !== "early" && name !== "exclusive").map(finishJob));
    },
  };
};
