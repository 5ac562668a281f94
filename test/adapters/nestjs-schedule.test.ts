/** The adapter for `@nestjs/schedule`, with several applications that use one cluster. */

// @slow

import "reflect-metadata";
import { type INestApplicationContext, type LoggerService, Module, type Provider } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { Cron, Interval, ScheduleModule, SchedulerRegistry } from "@nestjs/schedule";
import { CronTime } from "cron";
import * as assert from "uvu/assert";
import { InOneProcess, oneProcessModule, type ScheduledRun } from "../../src/adapters/nestjs-schedule.ts";
import { findLatest } from "../../src/features/schedule/client.ts";
import { schedules } from "../../src/features/schedule/machine.ts";
import type { Client } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { withClients } from "../features/clients.ts";
import { eventually } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { decorate, withApplications } from "./nest-applications.ts";

const test = virtualSuite("adapters: @nestjs/schedule");

test("a method that throws is called again for the next run, and direct calls run at once", () =>
  withClients({ nodes: 1 }, async (clients) => {
    let runs = 0;
    class Reports {
      send(): void {
        runs++;
        throw new Error("no paper");
      }
    }
    decorate(Reports, "send", InOneProcess(), Cron("* * * * * *"));
    const body = async ([application]: readonly INestApplicationContext[]): Promise<void> => {
      await eventually("two runs", () => runs >= 2);
      const before = runs;
      assert.throws(() => application?.get(Reports).send(), /no paper/);
      assert.is(runs, before + 1);
    };
    await withApplications(Reports, clients.slice(0, 1), body, []);
  }));

test("a method with @Interval runs in one application for each interval", () =>
  withClients({ nodes: 1 }, async (clients) => {
    const runs: number[] = [];
    class Reports {
      send(): void {
        runs.push(performance.now());
      }
    }
    decorate(Reports, "send", InOneProcess(), Interval(200));
    await withApplications(Reports, clients, () => eventually("five runs", () => runs.length >= 5));
    const [first = 0, , , , fifth = 0] = runs;
    assert.ok(fifth - first > 4 * 200 * 0.8, `5 runs in ${fifth - first} ms`);
  }));

test("advanceTime of a test cluster runs methods with @Cron and @Interval", async () => {
  await using cluster = await testCluster({ nodes: 1, startAt: Date.UTC(2030, 0, 1, 8) });
  const runs: string[] = [];
  class Reports {
    send({ scheduledAt }: ScheduledRun): void {
      runs.push(`send at ${new Date(scheduledAt).getUTCHours()}`);
    }
    poll({ scheduledAt }: ScheduledRun): void {
      runs.push(`poll at ${new Date(scheduledAt).getUTCHours()}`);
    }
  }
  decorate(Reports, "send", InOneProcess(), Cron("0 9 * * *", { timeZone: "UTC" }));
  // The interval is a string, as if it came from the environment.
  decorate(Reports, "poll", InOneProcess(), Interval("poll", `${10 * 3_600_000}` as never));
  await withApplications(Reports, [cluster.client, await cluster.connect()], () => cluster.advanceTime(26 * 3_600_000));
  assert.equal(runs, ["send at 9", "poll at 18", "poll at 4", "send at 9"]);
});

test("missed runs are made when the first application starts", () =>
  withClients({ nodes: 1 }, async (clients) => {
    const years: number[] = [];
    class Reports {
      send({ scheduledAt: timeMs }: ScheduledRun): void {
        years.push(new Date(timeMs).getUTCFullYear());
      }
    }
    const thisYear = new Date().getUTCFullYear();
    decorate(Reports, "send", InOneProcess({ missed: "all" }), Cron("0 0 1 1 *", { timeZone: "UTC" }));
    await clients[0].machine(schedules).finish({ name: "shop/Reports.send", timeMs: Date.UTC(thisYear - 3, 0, 1) });
    await withApplications(Reports, clients, async ([application]) => {
      await eventually("the runs of three years", () => years.length === 3);
      // `cron` also calls this twice for one run if the event loop was blocked.
      await application?.get(SchedulerRegistry).getCronJob("Reports.send").fireOnTick();
    });
    assert.equal(years, [thisYear - 2, thisYear - 1, thisYear]);
  }));

test.virtual.slow("processes find the same time for a run, also if daylight saving time begins or ends", () => {
  const timeZone = "Europe/Berlin";
  for (const startMs of [Date.UTC(2026, 2, 28, 12), Date.UTC(2026, 9, 24, 12)]) {
    for (const pattern of ["30 2 * * *", "*/15 * * * *", "0 */2 * * *"]) {
      const time = new CronTime(pattern, timeZone);
      const next = (afterMs: number): number => time.getNextDateFrom(new Date(afterMs), timeZone).toMillis();
      for (let timeMs = next(startMs); timeMs < startMs + 86_400_000; timeMs = next(timeMs)) {
        for (const lateMs of [0, 3, 5_000]) assert.is(findLatest(next, timeMs + lateMs), timeMs);
      }
    }
  }
});

function start(client: Client, application: string, providers: Provider[], logger: LoggerService | false = false) {
  class Application {}
  const imports = [ScheduleModule.forRoot(), oneProcessModule({ application, client, registry: SchedulerRegistry })];
  Module({ imports, providers })(Application);
  return NestFactory.createApplicationContext(Application, { logger, abortOnError: false });
}

test("applications with equal class names share a job only if they have the same name, which they must have", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const runs: string[] = [];
    const applications: INestApplicationContext[] = [];
    for (const name of ["billing", "mail", "mail"]) {
      class Tasks {
        run({ scheduledAt: timeMs }: ScheduledRun): void {
          runs.push(`${timeMs} ${name}`);
        }
      }
      decorate(Tasks, "run", InOneProcess(), Cron("* * * * * *"));
      applications.push(await start(client, name, [Tasks]));
    }
    const isInBoth = (run: string): boolean => run.endsWith("mail") && runs.includes(run.replace("mail", "billing"));
    await eventually("two runs in both applications", () => runs.filter(isInBoth).length > 1);
    for (const application of applications) await application.close();
    assert.is(new Set(runs).size, runs.length);
    assert.match(await start(client, undefined as never, []).then(String, String), "a name for the application");
  }));

test("each subclass has its own job for an inherited method, which calls its override", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const runs = new Set<string>();
    class Base {
      run(): void {
        runs.add(`Base.run of ${this.constructor.name}`);
      }
      poll(): void {
        runs.add(`Base.poll of ${this.constructor.name}`);
      }
    }
    decorate(Base, "run", InOneProcess(), Cron("* * * * * *"));
    decorate(Base, "poll", InOneProcess(), Interval(500));
    class A extends Base {}
    class B extends Base {
      override run(): void {
        runs.add("B.run");
      }
    }
    class C extends Base {
      override run(): void {
        runs.add("C.run, every year");
      }
      override poll(): void {
        runs.add("C.poll, every day");
      }
    }
    decorate(C, "run", InOneProcess(), Cron("0 0 1 1 *"));
    decorate(C, "poll", Interval(86_400_000));
    const application = await start(client, "shop", [A, B, C]);
    await sleep(2_500);
    await application.close();
    assert.equal([...runs].sort(), ["B.run", "Base.poll of A", "Base.poll of B", "Base.run of A"]);
  }));

test("a provider from a factory, whose method can't run, is reported at the start", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    class Reports {
      send(): void {}
    }
    decorate(Reports, "send", InOneProcess(), Cron("0 0 1 1 *"));
    const errors: unknown[] = [];
    const logger = { log() {}, warn() {}, error: (error: unknown) => errors.push(error) };
    const application = await start(client, "shop", [{ provide: Reports, useFactory: () => new Reports() }], logger);
    await application.close();
    assert.match(String(errors), /Reports\.send never runs.*useFactory/);
  }));

test("@InOneProcess below @Cron is an error, because the method would run in all processes", () => {
  class Reports {
    send(): void {}
  }
  assert.throws(() => decorate(Reports, "send", Cron("* * * * * *"), InOneProcess()), /Reports\.send.*above @Cron/);
});

test.run();
