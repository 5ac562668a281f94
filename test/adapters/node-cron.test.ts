/** The adapter for `node-cron`, with several clients of one cluster. */

// @other-packages

import cron, { type ScheduledTask, type TaskContext, type TaskFn, type TaskOptions } from "node-cron";
import * as assert from "uvu/assert";
import { type CronCoordinatorOptions, cronCoordinator } from "../../src/adapters/node-cron.ts";
import { schedules } from "../../src/features/schedule/machine.ts";
import type { Client } from "../../src/index.ts";
import { withClients } from "../features/clients.ts";
import { eventually } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("adapters: node-cron");

const schedule = (client: Client, run: TaskFn, options: TaskOptions & CronCoordinatorOptions = {}): ScheduledTask => {
  const runCoordinator = cronCoordinator(client, options);
  return cron.schedule("* * * * * *", run, { name: "clean-up", distributed: true, runCoordinator, unref: true });
};

test("a task runs in only one of the processes that have scheduled it", () =>
  withClients({ nodes: 1 }, async (clients) => {
    const runs = new Map<string, number>();
    const skipped = new Map<string, number>();
    const count = (counts: Map<string, number>) => (context: TaskContext) =>
      void counts.set(context.date.toISOString(), (counts.get(context.date.toISOString()) ?? 0) + 1);
    const tasks = clients.map((client) => {
      const task = schedule(client, count(runs));
      task.on("execution:skipped", count(skipped));
      return task;
    });
    const isSkippedByOthers = (times: number): boolean => times === clients.length - 1;
    await eventually(
      "two runs that all other processes have skipped",
      () => [...skipped.values()].filter(isSkippedByOthers).length > 1,
    );
    for (const task of tasks) await task.destroy();
    for (const [second, times] of skipped) {
      if (isSkippedByOthers(times)) assert.is(runs.get(second), 1, second);
    }
    assert.ok([...runs.values()].every((times) => times === 1));
  }));

test("a task does not run while its process can't reach the cluster, and runs later", () =>
  withClients({ nodes: 1 }, async (_, cluster) => {
    const client = await cluster.connect({ timeoutMs: 50 });
    const coordinator = cronCoordinator(client);
    assert.ok(await coordinator.shouldRun("clean-up:2026-12-23T03:00:00.000Z"));
    cluster.partition(["client"], cluster.ids);
    let isReachable = false;
    const response = coordinator.shouldRun("clean-up:2026-12-23T04:00:00.000Z").then((mayRun) => {
      assert.ok(isReachable);
      return mayRun;
    });
    assert.is(await client.get("key").catch(() => "failed"), "failed");
    isReachable = true;
    cluster.heal();
    assert.ok(await response);
  }));

test("with `repeat` or `noOverlap`, a run does not start while another process makes the previous one", () =>
  withClients({ nodes: 1 }, async (clients) => {
    for (const options of [{ repeat: true }, { noOverlap: true }]) {
      let running = 0;
      let runs = 0;
      const run = async (): Promise<void> => {
        running++;
        runs++;
        await new Promise((resolve) => setTimeout(resolve, 1_200));
        assert.is(running--, 1);
      };
      const tasks = clients.map((client) => schedule(client, run, options));
      await eventually("two runs", () => runs >= 2 && running === 0);
      for (const task of tasks) await task.destroy();
    }
  }));

test("the runs that were missed before the first process started are made as `missed` says", () =>
  withClients({ nodes: 1 }, async (clients) => {
    for (const [missed, count] of [
      ["skip", 0],
      ["last", 1],
      ["all", 3],
    ] as const) {
      let runs = 0;
      const timeMs = new Date(new Date().getFullYear() - 3, 0, 1).getTime();
      await clients[0].machine(schedules).finish({ name: missed, timeMs });
      for (const client of clients) {
        const coordinator = cronCoordinator(client, { missed });
        const options = { name: missed, distributed: true, runCoordinator: coordinator };
        const task = cron.createTask("0 0 1 1 *", () => void runs++, options);
        await coordinator.runMissed(task);
        await task.destroy();
      }
      assert.is(runs, count, missed);
    }
  }));

test.run();
