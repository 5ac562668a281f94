/**
 * An adapter for the package `node-cron`. If several processes schedule the same task, each run happens in only one of
 * them.
 *
 * @experimental Any release can change or remove this API.
 *
 * @example
 * ```ts
 * import cron from "node-cron";
 * import { cronCoordinator } from "conclave/adapters/node-cron";
 *
 * cron.setRunCoordinator(cronCoordinator(client));
 * const task = cron.schedule("0 3 * * *", () => console.log("cleaning up"), { name: "clean-up", distributed: true });
 * await task.destroy();
 * ```
 */

import type { EtcdClient } from "../backends/etcd/client.ts";
import { checkOptions } from "../base/api/options.ts";
import { bindCallbacks } from "../base/async/async-context.ts";
import { toDate } from "../base/async/clock.ts";
import { invalidArgument } from "../base/errors.ts";
import type { Client } from "../client.ts";
import {
  findLatest,
  ONE_PROCESS_OPTIONS,
  type OneProcessOptions,
  ScheduledJob,
  type ScheduledRun,
} from "../features/schedule/client.ts";
import { checkPackageVersion, unsupportedVersion } from "../os/process/package-versions.ts";

export type { OneProcessOptions } from "../features/schedule/client.ts";

/** The options of `cronCoordinator`. */
export interface CronCoordinatorOptions extends OneProcessOptions {
  /** Skips a run while the previous run is still in progress in another process. Default: false. */
  readonly noOverlap?: boolean;
}

/** The parts of a task of `node-cron` that `runMissed` uses. */
export interface CronTask {
  readonly name?: string;
  execute(): Promise<unknown>;
  getStatus?(): string;
}

/** Decides whether this process runs a task: a `RunCoordinator` of `node-cron`. */
export interface CronCoordinator {
  /** Returns true in one process for each run. The key consists of the name of the task and the time of the run. */
  shouldRun(key: string): Promise<boolean>;
  /** Called when a run has ended. */
  onComplete(key: string): void;
  /**
   * Catches up on the runs of a task that were missed before this process started, as the option `missed` says.
   *
   * @throws any error of the task; ConclaveError `CLOSED`, `NOT_SUPPORTED` if this version of `node-cron` does not know
   * earlier runs
   */
  runMissed(task: CronTask): Promise<void>;
}

/** Versions before 4.4 ignore the option `runCoordinator`, so every process would run the task. */
const LOWEST_VERSION = "4.5";

/** The key of a run ends with its time, such as `:2026-12-23T03:00:00.000Z`. */
const KEY = /^(.+):(\d{4}-\d\d-\d\dT[\d:.]+Z)$/s;

/**
 * Returns a coordinator for `node-cron`, with which each run of a task happens in only one of the processes that have
 * scheduled it, even if their clocks differ or they restart. Pass it to `cron.setRunCoordinator`, or as an option of a
 * task.
 *
 * If a process can't reach the cluster, it starts the run later, unless the next run is due by then. The option
 * `distributedLease` has no effect.
 *
 * Do not use `repeat` or `noOverlap` for a task that is in a file of its own. `node-cron` skips the run of such a task
 * after waiting for 5 seconds, and does not report a crash of the task's process.
 *
 * @experimental Any release can change or remove this API.
 *
 * @example
 * ```ts
 * import cron from "node-cron";
 * import { cronCoordinator } from "conclave/adapters/node-cron";
 *
 * const coordinator = cronCoordinator(client, { missed: "last" });
 * const options = { name: "clean-up", distributed: true, runCoordinator: coordinator };
 * const task = cron.schedule("0 3 * * *", () => console.log("cleaning up"), options);
 * await coordinator.runMissed(task); // If all processes were down at three o'clock.
 * await task.destroy();
 * ```
 */
export function cronCoordinator(client: Client | EtcdClient, options: CronCoordinatorOptions = {}): CronCoordinator {
  checkOptions("cronCoordinator", options, { ...ONE_PROCESS_OPTIONS, noOverlap: "boolean?" });
  checkPackageVersion("node-cron", LOWEST_VERSION);
  const bound = bindCallbacks(options);
  const tasks = new Map<string, CoordinatedTask>();
  const getTask = (name: string): CoordinatedTask => {
    const task = tasks.get(name) ?? new CoordinatedTask(client, name, bound);
    tasks.set(name, task);
    return task;
  };
  const parse = (key: string): { readonly task: CoordinatedTask; readonly timeMs: number } => {
    const [, name, time] = KEY.exec(key) ?? [];
    if (name === undefined || time === undefined) throw invalidArgument(`"${key}" has no name and time.`);
    return { task: getTask(name), timeMs: toDate(time).getTime() };
  };
  return {
    shouldRun: async (key) => {
      const { task, timeMs } = parse(key);
      return task.shouldRun(timeMs);
    },
    onComplete: (key) => {
      const { task, timeMs } = parse(key);
      task.onComplete(timeMs);
    },
    runMissed: async (task) => getTask(task.name ?? "").runMissed(task),
  };
}

/** Connects the calls of `node-cron` before and after each run to a scheduled job. */
class CoordinatedTask {
  readonly #job: ScheduledJob;
  /** Functions that let `node-cron` start a run, by its time. */
  readonly #starts = new Map<number, () => void>();
  /** Functions that end a run, by its time. */
  readonly #ends = new Map<number, () => void>();
  readonly #needsTask: boolean;
  #task: CronTask | null = null;

  constructor(client: Client | EtcdClient, name: string, { noOverlap = false, ...options }: CronCoordinatorOptions) {
    // Until `runMissed` has passed the task, the only known times are those for which node-cron has asked.
    const next = (afterMs: number): number | null =>
      this.#task === null
        ? ([...this.#starts.keys()].find((timeMs) => timeMs > afterMs) ?? null)
        : findNext(this.#task, afterMs);
    this.#job = new ScheduledJob({
      client,
      name,
      next,
      knowsTimes: false,
      run: (run) => this.#run(run),
      mayOverlap: !noOverlap,
      ...options,
    });
    this.#needsTask = (options.missed ?? "skip") !== "skip";
  }

  shouldRun(timeMs: number): Promise<boolean> {
    if (this.#needsTask && this.#task === null) this.#job.report("unknownTask", timeMs);
    return new Promise((resolve, reject) => {
      this.#starts.set(timeMs, () => resolve(true));
      this.#job
        .runDue(timeMs)
        .then(() => resolve(false), reject)
        .finally(() => this.#starts.delete(timeMs));
    });
  }

  onComplete(timeMs: number): void {
    this.#ends.get(timeMs)?.();
    this.#ends.delete(timeMs);
  }

  async runMissed(task: CronTask): Promise<void> {
    if (this.#task === null) this.#job.followTestClock((afterMs) => this.#findNextIfStarted(afterMs));
    this.#task = task;
    const latestMs = findLatest((afterMs) => findNext(task, afterMs), this.#job.timeMs);
    if (latestMs !== null) await this.#job.runMissed(latestMs);
  }

  #findNextIfStarted(afterMs: number): number | null {
    const task = this.#task;
    return task === null || ["stopped", "destroyed"].includes(task.getStatus?.() ?? "")
      ? null
      : findNext(task, afterMs);
  }

  #run({ scheduledAt: timeMs }: ScheduledRun): unknown {
    const start = this.#starts.get(timeMs);
    // The time of a missed run has passed, so node-cron does not start it.
    if (start === undefined) return this.#task?.execute();
    return new Promise<void>((resolve) => {
      this.#ends.set(timeMs, resolve);
      start();
    });
  }
}

/**
 * `getNextRuns` of a task starts at the current time, so this uses a field that the types of `node-cron` do not have.
 */
function findNext(task: CronTask, afterMs: number): number {
  const { timeMatcher } = task as { timeMatcher?: { getNextMatch(date: unknown): { getTime(): number } } };
  if (typeof timeMatcher?.getNextMatch !== "function") throw unsupportedVersion("node-cron", LOWEST_VERSION);
  return timeMatcher.getNextMatch(toDate(afterMs)).getTime();
}
