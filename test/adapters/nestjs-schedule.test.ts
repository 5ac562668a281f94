/** The adapter for `@nestjs/schedule`, with several applications that use one cluster. */

import "reflect-metadata";
import type { INestApplicationContext } from "@nestjs/common";
import { Cron, Interval, SchedulerRegistry } from "@nestjs/schedule";
import { CronTime } from "cron";
import * as assert from "uvu/assert";
import { InOneProcess, type ScheduledRun } from "../../src/adapters/nestjs-schedule.ts";
import { findLatest } from "../../src/features/schedule/client.ts";
import { schedules } from "../../src/features/schedule/machine.ts";
import { withClients } from "../features/clients.ts";
import { eventually } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { decorate, withApplications } from "./nest-applications.ts";

const test = virtualSuite("adapters: @nestjs/schedule");

test("a method that throws is called again for the next run, and direct calls run at once", () =>
  withClients(async (clients) => {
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
  withClients(async (clients) => {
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

test("missed runs are made when the first application starts", () =>
  withClients(async (clients) => {
    const years: number[] = [];
    class Reports {
      send({ timeMs }: ScheduledRun): void {
        years.push(new Date(timeMs).getUTCFullYear());
      }
    }
    const thisYear = new Date().getUTCFullYear();
    decorate(Reports, "send", InOneProcess({ missed: "all" }), Cron("0 0 1 1 *", { timeZone: "UTC" }));
    await clients[0].machine(schedules).finish({ name: "Reports.send", timeMs: Date.UTC(thisYear - 3, 0, 1) });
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

test("@InOneProcess below @Cron is an error, because the method would run in all processes", () => {
  class Reports {
    send(): void {}
  }
  assert.throws(() => decorate(Reports, "send", Cron("* * * * * *"), InOneProcess()), /Reports\.send.*above @Cron/);
});

test.run();
