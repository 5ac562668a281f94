/**
 * Schedules a job for each second, and counts its runs in the cluster. Arguments: a package, the URL of a node, and how far the
 * clock of this process is ahead, in milliseconds. For `cron-processes.test.ts`.
 */

import type { ScheduledRun } from "../../src/adapters/nestjs-schedule.ts";

const [packageName, url = "", aheadMs] = process.argv.slice(-3);
const RealDate = Date;
globalThis.Date = class extends RealDate {
  constructor(...args: readonly unknown[]) {
    super(...((args.length === 0 ? [RealDate.now() + Number(aheadMs)] : args) as [number]));
  }
  static override now = (): number => RealDate.now() + Number(aheadMs);
} as DateConstructor;

// The packages and the client use the clock above.
const { connect } = await import("../../src/index.ts");
const client = await connect({ nodes: [url], timeoutMs: 60_000 });
const count = async (timeMs: number): Promise<void> => void (await client.increment(`runs/${timeMs}`));

const START: Readonly<Record<string, () => Promise<unknown>>> = {
  croner: async () => {
    const { Cron } = await import("croner");
    const { runInOneProcess } = await import("../../src/adapters/croner.ts");
    const job = new Cron("* * * * * *", { name: "report" });
    return runInOneProcess(client, job, (_job, _context, { scheduledAt }) => count(scheduledAt));
  },
  "node-cron": async () => {
    const { default: cron } = await import("node-cron");
    const { cronCoordinator } = await import("../../src/adapters/node-cron.ts");
    cron.setRunCoordinator(cronCoordinator(client));
    const options = { name: "report", distributed: true };
    return cron.schedule("* * * * * *", ({ date }) => count(date.getTime()), options);
  },
  "@nestjs/schedule": async () => {
    await import("reflect-metadata");
    const { Module } = await import("@nestjs/common");
    const { NestFactory } = await import("@nestjs/core");
    const { Cron, ScheduleModule, SchedulerRegistry } = await import("@nestjs/schedule");
    const { InOneProcess, oneProcessModule } = await import("../../src/adapters/nestjs-schedule.ts");
    class Reports {
      send({ scheduledAt }: ScheduledRun): Promise<void> {
        return count(scheduledAt);
      }
    }
    const descriptor = Object.getOwnPropertyDescriptor(Reports.prototype, "send") ?? {};
    Cron("* * * * * *")(Reports.prototype, "send", descriptor);
    InOneProcess()(Reports.prototype, "send", descriptor);
    const imports = [
      ScheduleModule.forRoot(),
      oneProcessModule({ application: "shop", client, registry: SchedulerRegistry }),
    ];
    class Application {}
    Module({ imports, providers: [Reports] })(Application);
    return NestFactory.createApplicationContext(Application, { logger: ["error"] });
  },
};
await START[packageName ?? ""]?.();
console.log("started");
