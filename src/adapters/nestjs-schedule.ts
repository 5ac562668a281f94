/**
 * An adapter for the package `@nestjs/schedule`: of all processes that run an application, one makes each run of a method.
 *
 * @example
 * ```ts
 * import { ScheduleModule, SchedulerRegistry } from "@nestjs/schedule";
 * import { oneProcessModule } from "conclave/adapters/nestjs-schedule";
 *
 * // For `@Module` of the application:
 * const imports = [ScheduleModule.forRoot(), oneProcessModule({ client, registry: SchedulerRegistry })];
 * ```
 */

import type { Client } from "../client.ts";
import {
  canHaveMissed,
  findLatest,
  isIntervalDue,
  ONE_PROCESS_OPTIONS,
  type OneProcessOptions,
  ScheduledJob,
  type ScheduledRun,
} from "../features/schedule/client.ts";
import { invalidArgument } from "../platform/errors.ts";
import { checkOptions } from "../platform/options.ts";
import { sleep } from "../platform/runtime/abort.ts";
import { standardClock, toDate } from "../platform/runtime/clock.ts";
import type { EtcdClient } from "./etcd/client.ts";

export type { OneProcessOptions, ScheduledRun } from "../features/schedule/client.ts";

type Time = ReturnType<typeof toDate>;

/** The parts of a job in the `SchedulerRegistry` that `oneProcessModule` uses: a `CronJob` of the package `cron`. */
export interface NestCronJob {
  readonly cronTime: {
    readonly source: string | { toMillis(): number };
    getNextDateFrom(after: Time, timeZone?: string): { toMillis(): number };
  };
  lastDate(): Time | null;
  nextDate(): { readonly zoneName: string | null };
}

/** The parts of the `SchedulerRegistry` of `@nestjs/schedule` that `oneProcessModule` uses. */
export interface NestRegistry {
  doesExist(type: "cron", name: string): boolean;
  getCronJob(name: string): NestCronJob;
}

/** The options of `oneProcessModule`. */
export interface OneProcessModuleOptions {
  /** Close it when the application has shut down. */
  readonly client: Client | EtcdClient | Promise<Client | EtcdClient>;
  /** The class `SchedulerRegistry` of `@nestjs/schedule`. */
  readonly registry: new () => NestRegistry;
}

type AnyClass = new (...args: never) => object;

/** A `DynamicModule` of NestJS. */
interface NestModule {
  module: AnyClass;
  global: boolean;
  providers: { provide: AnyClass; inject: AnyClass[]; useFactory: (jobs: NestRegistry) => Promise<object> }[];
  exports: AnyClass[];
}

/** NestJS identifies a module by its class. */
class OneProcessModule {}

/**
 * Returns the module that `@InOneProcess` needs. Import it once, in the root module of the application.
 *
 * @example
 * ```ts
 * import { ScheduleModule, SchedulerRegistry } from "@nestjs/schedule";
 * import { oneProcessModule } from "conclave/adapters/nestjs-schedule";
 *
 * // For `@Module` of the application:
 * const imports = [ScheduleModule.forRoot(), oneProcessModule({ client, registry: SchedulerRegistry })];
 * ```
 */
export function oneProcessModule(options: OneProcessModuleOptions): NestModule {
  checkOptions("oneProcessModule", options, { client: "object or Promise", registry: "function" });
  const { client, registry } = options;
  const useFactory = async (jobs: NestRegistry) => new OneProcessScheduler(await client, jobs);
  const provider = { provide: OneProcessScheduler, inject: [registry], useFactory };
  return { module: OneProcessModule, global: true, providers: [provider], exports: [OneProcessScheduler] };
}

type Method = (this: object, run: ScheduledRun) => unknown;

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
/** The property of an instance for the injected scheduler. */
const SCHEDULER = "oneProcessModule";

/** The functions that the package `reflect-metadata` adds to `Reflect`. NestJS imports it. */
const metadata = Reflect as unknown as {
  getMetadata(name: string, target: unknown): unknown;
  defineMetadata(name: string, value: unknown, target: unknown): void;
  deleteMetadata(name: string, target: unknown): boolean;
};

/**
 * A decorator for a method with `@Cron` or `@Interval`, which must stand below it: each run happens in only one of the processes
 * that run the application, also if their clocks differ or they restart. The method gets a `ScheduledRun`. Other code can still call
 * the method directly, and then it runs at once; `fireOnTick` of its job has no effect.
 *
 * A process that can't reach the cluster makes the run later, unless the next one is due by then. With the option
 * `waitForCompletion` of `@Cron`, a run is also skipped while another process still makes the previous one. `@Interval` has no options.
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
    const name = (metadata.getMetadata(NAME, method) as string | undefined) ?? title;

    // `@nestjs/schedule` calls this method instead, so that the original one can still be called directly.
    async function runScheduled(this: { readonly [SCHEDULER]: OneProcessScheduler }): Promise<void> {
      const run = (one: ScheduledRun): unknown => method.call(this, one);
      if (interval !== undefined) await this[SCHEDULER].runInterval(name, interval.timeout, run);
      else await this[SCHEDULER].runCron(name, run, { ...cron, ...options });
    }
    Object.defineProperty(prototype, `${String(key)} in one process`, { value: runScheduled });
    metadata.defineMetadata(TYPE, metadata.getMetadata(TYPE, method), runScheduled);
    metadata.deleteMetadata(TYPE, method);
    metadata.defineMetadata(NAME, name, runScheduled);
    metadata.defineMetadata(INTERVAL, interval, runScheduled);
    const runOnInit = canHaveMissed(options) && cron?.disabled !== true;
    metadata.defineMetadata(CRON, { ...cron, name, runOnInit }, runScheduled);

    const injected = (metadata.getMetadata(INJECTED, prototype.constructor) ?? []) as readonly { key: string }[];
    const others = injected.filter((property) => property.key !== SCHEDULER);
    const property = { key: SCHEDULER, type: OneProcessScheduler };
    metadata.defineMetadata(INJECTED, [...others, property], prototype.constructor);
  };
};

/** Makes the runs of one application. */
class OneProcessScheduler {
  readonly #client: Client | EtcdClient;
  readonly #registry: NestRegistry;
  readonly #jobs = new Map<string, ScheduledJob>();

  constructor(client: Client | EtcdClient, registry: NestRegistry) {
    this.#client = client;
    this.#registry = registry;
  }

  async runInterval(name: string, intervalMs: number, run: (run: ScheduledRun) => unknown): Promise<void> {
    if (!(await isIntervalDue(this.#client, name, intervalMs))) return;
    await run({ timeMs: standardClock.timeMs(), signal: new AbortController().signal });
  }

  async runCron(
    name: string,
    run: (run: ScheduledRun) => unknown,
    { initialDelay = 0, waitForCompletion = false, ...options }: CronOptions & OneProcessOptions,
  ): Promise<void> {
    // The option `runOnInit` calls this before the job is registered.
    const hasStarted = this.#registry.doesExist("cron", name);
    if (!hasStarted) await sleep(standardClock, initialDelay);
    const job = this.#registry.getCronJob(name);
    const next = nextOf(job);
    const scheduled =
      this.#jobs.get(name) ??
      new ScheduledJob({ client: this.#client, name, next, run, mayOverlap: !waitForCompletion, ...options });
    this.#jobs.set(name, scheduled);
    const latestMs = findLatest(next, job.lastDate()?.getTime() ?? standardClock.timeMs());
    if (latestMs !== null) await (hasStarted ? scheduled.runDue(latestMs) : scheduled.runMissed(latestMs));
  }
}

/** Returns a function that finds the first time after another one at which the job is due. */
function nextOf(job: NestCronJob): (afterMs: number) => number | null {
  const { source } = job.cronTime;
  // A job that runs once, at a date.
  if (typeof source !== "string") return (afterMs) => (source.toMillis() > afterMs ? source.toMillis() : null);
  const timeZone = job.nextDate().zoneName ?? "UTC";
  return (afterMs) => job.cronTime.getNextDateFrom(toDate(afterMs), timeZone).toMillis();
}
