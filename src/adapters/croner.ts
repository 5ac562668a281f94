/**
 * An adapter for the package `croner`. If several processes schedule the same job, each run happens in only one of
 * them.
 *
 * @experimental Any release can change or remove this API.
 *
 * @example
 * ```ts
 * import { Cron } from "croner";
 * import { runInOneProcess } from "conclave/adapters/croner";
 *
 * const job = runInOneProcess(client, new Cron("0 3 * * *", { name: "report" }), () => console.log("sending the report"));
 * job.stop();
 * ```
 */

import type { EtcdClient } from "../backends/etcd/client.ts";
import { checkOptions } from "../base/api/options.ts";
import { toDate } from "../base/async/clock.ts";
import { invalidArgument } from "../base/errors.ts";
import type { Client } from "../client.ts";
import {
  canHaveMissed,
  ONE_PROCESS_OPTIONS,
  type OneProcessOptions,
  ScheduledJob,
  type ScheduledRun,
} from "../features/schedule/client.ts";
import { DAY_MS, inTimeZone } from "../features/schedule/time-zone.ts";
import { unsupportedVersion } from "../os/process/package-versions.ts";

export type { OneProcessOptions, ScheduledRun } from "../features/schedule/client.ts";

type Time = ReturnType<typeof toDate>;

/** The parts of a job of `croner` that `runInOneProcess` uses. */
export interface CronerJob {
  readonly name: string | undefined;
  readonly options: { readonly context?: unknown; readonly interval?: number; readonly protect?: unknown };
  currentRun(): Time | null;
  isRunning(): boolean;
  nextRun(after: Time): Time | null;
  previousRuns(count: number, before: Time): Time[];
  schedule(run: () => Promise<void>): unknown;
  trigger(): Promise<void>;
}

const METHODS = ["currentRun", "isRunning", "nextRun", "previousRuns", "schedule", "trigger"] as const;

/**
 * Schedules a function for a job of `croner`. Each run happens in only one of the processes that call this, even if
 * their clocks differ or they restart. The job needs a name, and is created without a function. `trigger` runs the
 * function in this process.
 *
 * If a process can't reach the cluster, it starts the run later, unless the next run is due by then. With the option
 * `protect`, a run is also skipped while the previous run is still in progress in another process.
 *
 * @experimental Any release can change or remove this API.
 *
 * @example
 * ```ts
 * import { Cron } from "croner";
 * import { runInOneProcess } from "conclave/adapters/croner";
 *
 * const cleanUp = () => console.log("cleaning up");
 * const job = runInOneProcess(client, new Cron("0 3 * * *", { name: "clean-up" }), cleanUp, { missed: "last" });
 * job.stop();
 * ```
 *
 * @param run gets the arguments that `croner` passes, and the run
 * @returns the job
 * @throws ConclaveError `INVALID_ARGUMENT` if the job has no name, has an `interval` together with `missed` or `repeat`,
 * or has only times that the clocks skip; `NOT_SUPPORTED` for a version of `croner` before 10
 */
export function runInOneProcess<Job extends CronerJob>(
  client: Client | EtcdClient,
  job: Job,
  run: (job: Job, context: Job["options"]["context"], scheduled: ScheduledRun) => unknown,
  options: OneProcessOptions = {},
): Job {
  checkOptions("runInOneProcess", options, ONE_PROCESS_OPTIONS);
  const { name } = job;
  if (name === undefined || name === "") throw invalidArgument("A job that runs in one process needs a name.");
  if (METHODS.some((method) => typeof job[method] !== "function")) throw unsupportedVersion("croner", "10");
  const { context, interval = 0, protect } = job.options;
  if (interval > 0 && canHaveMissed(options)) {
    throw invalidArgument("`missed` and `repeat` need fixed times. Remove them, or the option `interval` of the job.");
  }
  const next = (afterMs: number): number | null => job.nextRun(toDate(afterMs))?.getTime() ?? null;
  const scheduled = new ScheduledJob({
    client,
    name,
    next,
    run: (one) => run(job, context, one),
    mayOverlap: !protect,
    ...options,
  });
  if (hasOnlySkippedTimes(job, scheduled.timeMs)) {
    throw invalidArgument(`The job "${name}" never runs, because the clocks skip all its times. Choose another hour.`);
  }
  const runNow = async (nowMs: number): Promise<void> => {
    await run(job, context, { scheduledAt: nowMs, signal: new AbortController().signal });
  };
  /**
   * Why `croner` calls the function. This is tracked here, because `croner` calls it in the same way for every reason.
   */
  let reason: "due" | "started" | "triggered" = "due";
  /** Replaces the time at which `croner` has called the function. */
  let givenMs: number | undefined;
  job.schedule(async () => {
    const nowMs = givenMs ?? job.currentRun()?.getTime() ?? 0;
    if (reason === "triggered") return runNow(nowMs);
    if (interval > 0) return scheduled.runInterval(interval * 1_000);
    const secondMs = nowMs - (nowMs % 1_000);
    // Starts at the next second, because croner up to 11.0 leaves out a run in the second of the given time.
    const [latest] = job.previousRuns(1, toDate(secondMs + 1_000));
    if (reason === "due") await scheduled.runDue(latest?.getTime() ?? secondMs);
    else if (latest !== undefined) await scheduled.runMissed(latest.getTime());
  });
  const trigger = job.trigger.bind(job);
  const triggerFor = (given: typeof reason, timeMs?: number): Promise<void> => {
    reason = given;
    givenMs = timeMs;
    const ended = trigger();
    reason = "due";
    givenMs = undefined;
    return ended;
  };
  job.trigger = () => triggerFor("triggered");
  if (canHaveMissed(options) && job.isRunning()) void triggerFor("started", scheduled.timeMs);
  scheduled.followTestClock(
    (afterMs) => (job.isRunning() ? next(afterMs + Math.max(0, interval - 1) * 1_000) : null),
    (timeMs) => triggerFor("due", timeMs),
  );
  return job;
}

/** The further parts of a job that `hasOnlySkippedTimes` uses. `_states` is not in the types of `croner`. */
interface JobWithPattern {
  readonly constructor: new (pattern: string, options: object) => CronerJob;
  readonly options: { readonly timezone?: string; readonly utcOffset?: number };
  readonly _states?: { readonly pattern?: { readonly isFixedTime?: boolean } };
  getPattern(): string | undefined;
}

/**
 * Whether all times of a job are in hours that the clocks skip. `croner` 11 blocks the process for a minute or more to
 * find that out. Earlier versions have no `isFixedTime`, and are not checked.
 */
function hasOnlySkippedTimes(given: CronerJob, nowMs: number): boolean {
  const job = given as unknown as JobWithPattern;
  if (job._states?.pattern?.isFixedTime !== false || job.options.utcOffset !== undefined) return false;
  const pattern = job.getPattern();
  if (pattern === undefined) return false;
  const unlimited = { name: undefined, startAt: undefined, stopAt: undefined, interval: undefined };
  const inUtc = new job.constructor(pattern, { ...job.options, ...unlimited, timezone: undefined, utcOffset: 0 });
  const next = (afterMs: number): number | null => inUtc.nextRun(toDate(afterMs))?.getTime() ?? null;
  // Starts at the first local time, because a pattern can name a distant year.
  const firstMs = next(nowMs - DAY_MS);
  if (firstMs === null) return false;
  return inTimeZone({ next, isFixed: false }, job.options.timezone)(Math.max(nowMs, firstMs - DAY_MS)) === null;
}
