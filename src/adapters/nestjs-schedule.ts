/**
 * An adapter for the package `@nestjs/schedule`. If several processes run an application, each run of a scheduled
 * method happens in only one of them.
 *
 * @experimental Any release can change or remove this API.
 *
 * @example
 * ```ts
 * import { ScheduleModule, SchedulerRegistry } from "@nestjs/schedule";
 * import { oneProcessModule } from "conclave/adapters/nestjs-schedule";
 *
 * // For `@Module` of the application:
 * const oneProcess = oneProcessModule({ application: "shop", client, registry: SchedulerRegistry });
 * const imports = [ScheduleModule.forRoot(), oneProcess];
 * ```
 */

import type { EtcdClient } from "../backends/etcd/client.ts";
import { checkOptions } from "../base/api/options.ts";
import { standardClock, toDate } from "../base/async/clock.ts";
import { sleep } from "../base/async/wait.ts";
import { invalidArgument } from "../base/errors.ts";
import type { Client } from "../client.ts";
import {
  canHaveMissed,
  findLatest,
  ONE_PROCESS_OPTIONS,
  type OneProcessOptions,
  ScheduledJob,
  type ScheduledJobOptions,
  type ScheduledRun,
} from "../features/schedule/client.ts";
import { isName } from "../features/shared/checks.ts";
import { checkPackageVersion, unsupportedVersion } from "../os/process/package-versions.ts";
import { toNumber } from "./shared/numbers.ts";

export type { OneProcessOptions, ScheduledRun } from "../features/schedule/client.ts";

const PACKAGE = "@nestjs/schedule";
/** Earlier versions ignore the option `runOnInit`, with which the adapter makes missed runs. */
const LOWEST_VERSION = "4";

type Time = ReturnType<typeof toDate>;

/** The parts of a job in the `SchedulerRegistry` that `oneProcessModule` uses: a `CronJob` of the package `cron`. */
export interface NestCronJob {
  readonly cronTime: {
    readonly source: string | { toMillis(): number };
    getNextDateFrom(after: Time, timeZone?: string): { toMillis(): number };
  };
  readonly isActive?: boolean;
  lastDate(): Time | null;
  nextDate(): { readonly zoneName: string | null };
}

/** The parts of the `SchedulerRegistry` of `@nestjs/schedule` that `oneProcessModule` uses. */
export interface NestRegistry {
  doesExist(type: "cron" | "interval", name: string): boolean;
  getCronJob(name: string): NestCronJob;
}

/** The options of `oneProcessModule`. */
export interface OneProcessModuleOptions extends Pick<OneProcessOptions, "onError"> {
  /**
   * The name of the application. Use the same name in all of its processes and versions, and a different name for each
   * other application in the cluster. The names of its jobs start with it, as in `shop/Reports.send`.
   */
  readonly application: string;
  /** The client. The module does not close it, so close it yourself when the application has shut down. */
  readonly client: Client | EtcdClient | Promise<Client | EtcdClient>;
  /** The class `SchedulerRegistry` of `@nestjs/schedule`. */
  readonly registry: new () => NestRegistry;
}

type AnyClass = new (...args: never) => object;

/** A `DynamicModule` of NestJS. */
interface NestModule {
  module: AnyClass;
  global: boolean;
  providers: { provide: symbol; inject: AnyClass[]; useFactory: (jobs: NestRegistry) => Promise<object> }[];
  exports: symbol[];
}

/** NestJS identifies a module by its class. */
class OneProcessModule {}

/** The injection token. It is not a class, because the decorator can come from another copy of the package. */
const SCHEDULER = Symbol.for("conclave.oneProcessModule");

/**
 * Returns the module that `@InOneProcess` needs. Import it once, in the root module of the application.
 *
 * @experimental Any release can change or remove this API.
 *
 * @example
 * ```ts
 * import { ScheduleModule, SchedulerRegistry } from "@nestjs/schedule";
 * import { oneProcessModule } from "conclave/adapters/nestjs-schedule";
 *
 * // For `@Module` of the application:
 * const oneProcess = oneProcessModule({ application: "shop", client, registry: SchedulerRegistry });
 * const imports = [ScheduleModule.forRoot(), oneProcess];
 * ```
 */
export function oneProcessModule(options: OneProcessModuleOptions): NestModule {
  checkOptions<Partial<OneProcessModuleOptions> & Pick<OneProcessModuleOptions, "client" | "registry">>(
    "oneProcessModule",
    options,
    { application: "string?", client: "object or Promise", registry: "function", onError: "function?" },
  );
  const { application, client, registry } = options;
  checkPackageVersion(PACKAGE, LOWEST_VERSION);
  const { doesExist, getCronJob } = registry.prototype ?? {};
  if (!doesExist || !getCronJob) throw unsupportedVersion(PACKAGE, LOWEST_VERSION);
  const useFactory = async (jobs: NestRegistry): Promise<OneProcessScheduler> => {
    // Checked here, at the start of the application, because that is where NestJS reports errors of the configuration.
    if (isName(application)) return new OneProcessScheduler(options, await client, jobs);
    throw invalidArgument(
      "oneProcessModule needs a name for the application, so that two applications with equal class names do not " +
        'share their jobs. Add the option `application`, such as "shop", with the same name in all its processes.',
    );
  };
  const provider = { provide: SCHEDULER, inject: [registry], useFactory };
  return { module: OneProcessModule, global: true, providers: [provider], exports: [SCHEDULER] };
}

type Method = (run: ScheduledRun) => unknown;

interface CronOptions {
  readonly initialDelay?: number;
  readonly waitForCompletion?: boolean;
  readonly disabled?: boolean;
}

/** The names under which `@nestjs/schedule` attaches data to a method. */
const TYPE = "SCHEDULER_TYPE";
const NAME = "SCHEDULER_NAME";
const CRON = "SCHEDULE_CRON_OPTIONS";
const INTERVAL = "SCHEDULE_INTERVAL_OPTIONS";
/** The name under which NestJS finds the properties of a class that it has to inject. */
const INJECTED = "self:properties_metadata";

/** The functions that the package `reflect-metadata` adds to `Reflect`. NestJS imports it. */
const metadata = Reflect as unknown as {
  getMetadata(name: string, target: unknown): unknown;
  defineMetadata(name: string, value: unknown, target: unknown): void;
  deleteMetadata(name: string, target: unknown): boolean;
};

/**
 * A decorator that makes each run of a scheduled method happen in only one of the application's processes, even if
 * their clocks differ or they restart. Put it above `@Cron` or `@Interval`. The method gets a `ScheduledRun`.
 *
 * Other code can still call the method directly, and it then runs at once. `fireOnTick` of its job has no effect. Each
 * subclass has its own job, which calls the subclass's override of the method if there is one.
 *
 * If a process can't reach the cluster, it starts the run later, unless the next run is due by then. With the option
 * `waitForCompletion` of `@Cron`, a run is also skipped while the previous run is still in progress in another process.
 * With `@Interval`, this decorator accepts only the option `onError`.
 *
 * @experimental Any release can change or remove this API.
 *
 * @example
 * ```ts
 * import { applyDecorators } from "@nestjs/common";
 * import { Cron } from "@nestjs/schedule";
 * import { InOneProcess } from "conclave/adapters/nestjs-schedule";
 *
 * // Both in one decorator. The first one here is the lower one above a method.
 * export const Nightly = () => applyDecorators(Cron("0 3 * * *"), InOneProcess({ missed: "last" }));
 * ```
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if the method has neither `@Cron` nor `@Interval`
 */
export const InOneProcess = (options: OneProcessOptions = {}): MethodDecorator => {
  checkOptions("InOneProcess", options, ONE_PROCESS_OPTIONS);
  return (prototype, key, descriptor) => {
    const method = descriptor.value as Method;
    const title = `${prototype.constructor.name}.${String(key)}`;
    const cron = metadata.getMetadata(CRON, method) as CronOptions | undefined;
    const interval = metadata.getMetadata(INTERVAL, method) as { readonly timeout: number } | undefined;
    if (cron === undefined && interval === undefined) {
      throw invalidArgument(`${title}: @InOneProcess must stand above @Cron or @Interval.`);
    }
    if (interval !== undefined && canHaveMissed(options)) {
      throw invalidArgument(
        `${title}: \`missed\` and \`repeat\` need the fixed times of @Cron. Use that, not @Interval.`,
      );
    }
    const givenName = metadata.getMetadata(NAME, method) as string | undefined;
    const type = metadata.getMetadata(TYPE, method);
    // If the type had another name, it would stay on the method, and every process would run the method.
    if (type === undefined) throw unsupportedVersion(PACKAGE, LOWEST_VERSION);
    metadata.deleteMetadata(TYPE, method);
    /** Lets `@nestjs/schedule` call a function in place of the method, which can still be called directly. */
    const schedule = (target: object, name: string, runOnInit: boolean, value: () => unknown): void => {
      metadata.defineMetadata(TYPE, type, value);
      metadata.defineMetadata(NAME, name, value);
      metadata.defineMetadata(INTERVAL, interval, value);
      metadata.defineMetadata(CRON, { ...cron, name, runOnInit: runOnInit && cron?.disabled !== true }, value);
      Object.defineProperty(target, `${String(key)} in one process`, { value, configurable: true });
    };
    // This function runs only if NestJS has not injected the scheduler. Otherwise `setScheduler` replaces it.
    schedule(prototype, givenName ?? title, true, () => {
      const remedy = "Provide the class itself, with the default scope, and not with `useFactory` or `useValue`.";
      throw invalidArgument(`${title} never runs, because NestJS has not injected its properties. ${remedy}`);
    });

    function setScheduler(this: Record<string | symbol, Method>, scheduler: OneProcessScheduler): void {
      // Each subclass has a job of its own. Its override of the method runs, unless that has its own schedule.
      const name = givenName ?? `${this.constructor.name}.${String(key)}`;
      const run = (one: ScheduledRun): unknown => this[key]?.(one);
      if (this[key] !== method && metadata.getMetadata(TYPE, this[key]) !== undefined) {
        Object.defineProperty(this, `${String(key)} in one process`, { value: () => {} });
      } else if (interval === undefined) {
        schedule(this, name, canHaveMissed(options), scheduler.addCron(name, run, options, cron ?? {}));
      } else schedule(this, name, false, scheduler.addInterval(name, run, options, toNumber(interval.timeout)));
    }
    const schedulerKey = `oneProcessModule for ${String(key)}`;
    Object.defineProperty(prototype, schedulerKey, { set: setScheduler });
    const injected = (metadata.getMetadata(INJECTED, prototype.constructor) ?? []) as readonly { key: string }[];
    const others = injected.filter((property) => property.key !== schedulerKey);
    const property = { key: schedulerKey, type: SCHEDULER };
    metadata.defineMetadata(INJECTED, [...others, property], prototype.constructor);
  };
};

/** Runs the jobs of one application. Its methods return the function that `@nestjs/schedule` calls for a job. */
class OneProcessScheduler {
  readonly #module: OneProcessModuleOptions;
  readonly #client: Client | EtcdClient;
  readonly #registry: NestRegistry;

  constructor(module: OneProcessModuleOptions, client: Client | EtcdClient, registry: NestRegistry) {
    this.#module = module;
    this.#client = client;
    this.#registry = registry;
  }

  addInterval(name: string, run: Method, options: OneProcessOptions, intervalMs: number): () => Promise<void> {
    const scheduled = this.#createJob(name, { next: () => null, run, ...options });
    const runInterval = (): Promise<void> => scheduled.runInterval(intervalMs);
    scheduled.followTestClock(
      (afterMs) => (this.#registry.doesExist("interval", name) ? afterMs + intervalMs : null),
      runInterval,
    );
    return runInterval;
  }

  addCron(name: string, run: Method, options: OneProcessOptions, cron: CronOptions): () => Promise<void> {
    const { initialDelay = 0, waitForCompletion = false } = cron;
    let next: ScheduledJobOptions["next"] = () => null;
    const mayOverlap = !waitForCompletion;
    const scheduled = this.#createJob(name, { next: (afterMs) => next(afterMs), run, mayOverlap, ...options });
    scheduled.followTestClock((afterMs) => {
      const job = this.#registry.doesExist("cron", name) ? this.#registry.getCronJob(name) : null;
      if (job === null || job.isActive === false) return null;
      next = nextOf(job);
      return next(afterMs);
    });
    return async () => {
      // The option `runOnInit` calls this before the job is registered.
      const hasStarted = this.#registry.doesExist("cron", name);
      if (!hasStarted) await sleep(standardClock, toNumber(initialDelay));
      const job = this.#registry.getCronJob(name);
      next = nextOf(job); // `setTime` changes the times of a job.
      const latestMs = findLatest(next, job.lastDate()?.getTime() ?? scheduled.timeMs);
      if (latestMs !== null) await (hasStarted ? scheduled.runDue(latestMs) : scheduled.runMissed(latestMs));
    };
  }

  #createJob(name: string, options: Omit<ScheduledJobOptions, "client" | "name">): ScheduledJob {
    const { application, onError } = this.#module;
    const job = { client: this.#client, name: `${application}/${name}` };
    return new ScheduledJob({ ...job, ...(onError && { onError }), ...options });
  }
}

/** Returns a function that finds the first time after `afterMs` at which the job is due. */
function nextOf(job: NestCronJob): (afterMs: number) => number | null {
  if (typeof job.cronTime?.getNextDateFrom !== "function") throw unsupportedVersion(PACKAGE, LOWEST_VERSION);
  const { source } = job.cronTime;
  // A job that runs once, at a date.
  if (typeof source !== "string") return (afterMs) => (source.toMillis() > afterMs ? source.toMillis() : null);
  const timeZone = job.nextDate().zoneName ?? "UTC";
  return (afterMs) => job.cronTime.getNextDateFrom(toDate(afterMs), timeZone).toMillis();
}
