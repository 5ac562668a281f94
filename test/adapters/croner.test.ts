/** The adapter for `croner`, with several clients of one cluster. */

import { Cron, type CronOptions, scheduledJobs } from "croner";
import * as assert from "uvu/assert";
import { runInOneProcess, type ScheduledRun } from "../../src/adapters/croner.ts";
import { schedules } from "../../src/features/schedule/machine.ts";
import { withClients } from "../features/clients.ts";
import { eventually } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("adapters: croner");

/** Creates a job as in a process of its own, where no other job has its name. */
function createJob(pattern: string, options: CronOptions = {}): Cron {
  scheduledJobs.length = 0;
  return new Cron(pattern, { name: "report", unref: true, ...options });
}

test("a job gets its context, `trigger` runs it at once, and its errors reach `catch`", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const errors: unknown[] = [];
    const job = createJob("0 0 1 1 *", { context: "paper" as never, catch: (error) => errors.push(error) });
    runInOneProcess(client, job, (_job, context) => {
      throw new Error(`no ${context}`);
    });
    await job.trigger();
    job.stop();
    assert.is(String(errors), "Error: no paper");
  }));

for (const [missed, count] of [
  ["skip", 0],
  ["last", 1],
  ["all", 3],
] as const) {
  test(`with "${missed}", ${count} of 3 missed runs are made when the first process starts`, () =>
    withClients({ nodes: 1 }, async (clients) => {
      const years: number[] = [];
      const run = (_job: Cron, _context: unknown, { scheduledAt: timeMs }: ScheduledRun): void =>
        void years.push(new Date(timeMs).getUTCFullYear());
      const thisYear = new Date().getUTCFullYear();
      await clients[0].machine(schedules).finish({ name: "report", timeMs: Date.UTC(thisYear - 3, 0, 1) });
      const jobs = clients.map((client) => {
        const job = createJob("0 0 1 1 *", { timezone: "UTC" });
        return runInOneProcess(client, job, run, { missed });
      });
      await eventually("the end of all calls", () => jobs.every((job) => !job.isBusy()));
      for (const job of jobs) job.stop();
      assert.equal(years, [thisYear - 2, thisYear - 1, thisYear].slice(3 - count));
    }));
}

test("a job is rejected if the clocks skip all its times, but not if its times are moved, rare or distant", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const schedule = (pattern: string, timezone = "Europe/Berlin"): void =>
      runInOneProcess(client, createJob(pattern, { timezone }), () => {}).stop();
    assert.throws(() => schedule("0 */30 2 * 3 0L"), /"report" never runs, because the clocks skip all its times/);
    schedule("0 */30 2 * 3 0L", "Asia/Tokyo");
    for (const pattern of ["0 30 2 * 3 0L", "0 */30 2 24-31 3 +0", "0 * * * * * 2200"]) schedule(pattern);
  }));

test("a job with a minimum interval keeps it in the whole cluster", () =>
  withClients({ nodes: 1 }, async (clients) => {
    const runs: number[] = [];
    const run = (): void => void runs.push(performance.now());
    const jobs = clients.map((client) => runInOneProcess(client, createJob("* * * * * *", { interval: 2 }), run));
    await eventually("two runs", () => runs.length >= 2);
    for (const job of jobs) job.stop();
    assert.ok((runs[1] ?? 0) - (runs[0] ?? 0) > 1_500);
  }));

test("without `onError`, a job whose client is closed causes a warning, but not one for each run", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const warnings: string[] = [];
    const { emitWarning } = process;
    process.emitWarning = (text) => void warnings.push(String(text));
    try {
      await client.close();
      const job = runInOneProcess(client, createJob("* * * * * *", { catch: true, maxRuns: 3 }), () => {});
      await eventually("three runs", () => !job.isRunning() && !job.isBusy());
    } finally {
      process.emitWarning = emitWarning;
    }
    assert.is(warnings.filter((text) => /"report".*client is closed/.test(text)).length, 1);
  }));

test("a client that is closed while a job looks for missed runs causes no report", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const errors: unknown[] = [];
    await client.close();
    const job = runInOneProcess(client, createJob("0 3 1 1 *"), () => {}, {
      missed: "last",
      onError: (error) => errors.push(error),
    });
    await eventually("the end of the search", () => !job.isBusy());
    job.stop();
    assert.equal(errors, []);
  }));

test("a job without a name is an error", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    assert.throws(() => runInOneProcess(client, new Cron("* * * * * *"), () => {}), /needs a name/);
  }));

test.run();
