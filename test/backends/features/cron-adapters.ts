/** The adapters for cron jobs, with the packages that they are for. */

import { Inject } from "@nestjs/common";
import { Cron as NestCron } from "@nestjs/schedule";
import { Cron, scheduledJobs } from "croner";
import cron, { type TaskContext } from "node-cron";
import * as assert from "uvu/assert";
import { runInOneProcess, type ScheduledRun } from "../../../src/adapters/croner.ts";
import { InOneProcess } from "../../../src/adapters/nestjs-schedule.ts";
import { cronCoordinator } from "../../../src/adapters/node-cron.ts";
import { decorate, withApplications } from "../../adapters/nest-applications.ts";
import { eventually } from "../../support/network.ts";
import { sleep } from "../../support/virtual-time.ts";
import type { Feature, Store } from "../feature.ts";

const EACH_SECOND = "* * * * * *";

/** Waits for a run before a change of leader, and for one after it. Checks that no time has run twice. */
async function checkRuns(timesMs: readonly number[], { killLeader }: Store): Promise<void> {
  await eventually("the first run", () => timesMs.length > 0);
  await killLeader();
  const killedMs = Date.now();
  await eventually("a run with the next leader", () => timesMs.some((timeMs) => timeMs > killedMs));
  assert.is(new Set(timesMs).size, timesMs.length, timesMs.join());
  assert.ok(timesMs.every((timeMs) => timeMs % 1_000 === 0));
}

export const croner: Feature = {
  title: "[`croner`](run-cron-jobs.md)",
  addTests(test) {
    /** Schedules a job in each process. Returns the times of its runs. */
    const schedule = ({ clients }: Store, missed: "skip" | "all") => {
      const timesMs: number[] = [];
      const run = (_job: Cron, _context: unknown, { scheduledAt: timeMs }: ScheduledRun): void =>
        void timesMs.push(timeMs);
      const jobs = clients.map((client) => {
        scheduledJobs.length = 0; // In a process of its own, no other job has this name.
        return runInOneProcess(client, new Cron(EACH_SECOND, { name: "report", unref: true }), run, { missed });
      });
      const stop = async (): Promise<void> => {
        await eventually("the end of all calls", () => jobs.every((job) => !job.isBusy()));
        for (const job of jobs) job.stop();
      };
      return { timesMs, [Symbol.asyncDispose]: stop };
    };

    test("each run happens in one process, also after a change of leader", async (_, store) => {
      await using job = schedule(store, "skip");
      await checkRuns(job.timesMs, store);
    });

    test("runs that were missed while no process had the job are made later", async (_, store) => {
      const runOnce = async (count: number): Promise<number[]> => {
        await using job = schedule(store, "all");
        await eventually(`${count} runs`, () => job.timesMs.length >= count);
        return job.timesMs;
      };
      const before = await runOnce(1);
      await sleep(Math.max(...before) + 2_050 - Date.now());
      const timesMs = [...before, ...(await runOnce(2))].toSorted();
      assert.equal(
        timesMs,
        timesMs.map((_, i) => Number(timesMs[0]) + i * 1_000),
      );
    });
  },
};

export const nodeCron: Feature = {
  title: "[`node-cron`](run-cron-jobs.md)",
  addTests(test) {
    test("each run happens in one process, also after a change of leader", async (clients, store) => {
      const timesMs: number[] = [];
      const run = ({ date }: TaskContext): void => void timesMs.push(date.getTime());
      const options = { name: "clean-up", distributed: true, unref: true };
      const tasks = clients.map((client) =>
        cron.schedule(EACH_SECOND, run, { ...options, runCoordinator: cronCoordinator(client) }),
      );
      try {
        await checkRuns(timesMs, store);
      } finally {
        for (const task of tasks) await task.destroy();
      }
    });
  },
};

export const nestjsSchedule: Feature = {
  title: "[`@nestjs/schedule`](run-cron-jobs.md)",
  addTests(test) {
    test("each run happens in one application, with its injected dependencies, also after a change of leader", async (clients, store) => {
      const timesMs: number[] = [];
      class Reports {
        readonly log: string;
        constructor(log: string) {
          this.log = log;
        }
        send({ scheduledAt: timeMs }: ScheduledRun): void {
          if (this.log === "injected") timesMs.push(timeMs);
        }
      }
      Inject("LOG")(Reports, undefined, 0);
      decorate(Reports, "send", InOneProcess(), NestCron(EACH_SECOND));
      await withApplications(Reports, clients, () => checkRuns(timesMs, store));
    });
  },
};
