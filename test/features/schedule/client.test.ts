/** Scheduled jobs, with clients in several processes of a cluster in memory. The runs are scheduled for times in the past. */

import * as assert from "uvu/assert";
import { standardClock } from "../../../src/base/async/clock.ts";
import { findLatest, ScheduledJob, type ScheduledJobOptions } from "../../../src/features/schedule/client.ts";
import { schedules } from "../../../src/features/schedule/machine.ts";
import type { Client, ConclaveError } from "../../../src/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { whenAborted, withClients } from "../clients.ts";

const test = virtualSuite("schedule: client");

const HOUR_MS = 3_600_000;
const START_MS = Date.UTC(2026, 0, 1);
const hour = (count: number): number => START_MS + count * HOUR_MS;

const nextHour = (afterMs: number): number => (Math.floor(afterMs / HOUR_MS) + 1) * HOUR_MS;

/** A job that a process has scheduled for each hour. `hours` receives those in which it has run. */
function scheduleHourly(client: Client, hours: number[], options: Partial<ScheduledJobOptions> = {}): ScheduledJob {
  const run = ({ scheduledAt: timeMs }: { readonly scheduledAt: number }): void =>
    void hours.push((timeMs - START_MS) / HOUR_MS);
  return new ScheduledJob({ client, name: "report", next: nextHour, run, onError() {}, ...options });
}

test("each run happens in one process, although their clocks differ and processes restart", () =>
  withClients({ nodes: 1 }, async (clients) => {
    const hours: number[] = [];
    for (let i = 1; i <= 3; i++) {
      const jobs = clients.map((client) => scheduleHourly(client, hours));
      await Promise.all(jobs.map((job) => job.runDue(hour(i))));
    }
    assert.equal(hours, [1, 2, 3]);
  }));

test("a run that is due when the leader dies happens in one process", () =>
  withClients({ nodes: 3 }, async (clients, cluster) => {
    const hours: number[] = [];
    const jobs = clients.map((client) => scheduleHourly(client, hours));
    await Promise.all(jobs.map((job) => job.runDue(hour(1))));
    const runs = jobs.map((job) => job.runDue(hour(2)));
    cluster.kill((await cluster.leader()).id);
    await Promise.all(runs);
    assert.equal(hours, [1, 2]);
  }));

test("a process whose clock is ahead waits until the run is due by the leader's clock", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const runs: number[] = [];
    const timeMs = Date.now() + 300;
    const run = (): void => void runs.push(Date.now());
    const jobs = [first, second].map((client) => new ScheduledJob({ client, name: "report", next: nextHour, run }));
    await Promise.all(jobs.map((job) => job.runDue(timeMs)));
    assert.is(runs.length, 1);
    assert.ok((runs[0] ?? 0) >= timeMs);
  }));

test("a process whose clock is a year ahead does not stop the job in the others", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const hours: number[] = [];
    const clock = { ...standardClock, setTimer: () => ({ cancel: () => {} }) };
    const ahead = scheduleHourly(first, hours, { clock });
    for (let i = 0; i < 200; i++) void ahead.runDue(Date.now() + 366 * 24 * HOUR_MS + i);
    await scheduleHourly(second, hours).runDue(hour(1));
    assert.equal(hours, [1]);
  }));

for (const [missed, expected] of [
  ["skip", [1]],
  ["last", [1, 4]],
  ["all", [1, 2, 3, 4]],
] as const) {
  test(`after all processes were down, the runs that they have missed are made as "${missed}" says`, () =>
    withClients({ nodes: 1 }, async (clients) => {
      const hours: number[] = [];
      const start = () => clients.map((client) => scheduleHourly(client, hours, { missed }));
      await Promise.all(start().map((job) => job.runMissed(hour(0))));
      assert.equal(hours, [], "a new job has not missed anything");
      await Promise.all(start().map((job) => job.runDue(hour(1))));
      await Promise.all(start().map((job) => job.runMissed(hour(4))));
      assert.equal(hours, expected);
      await Promise.all(start().map((job) => job.runDue(hour(5))));
      assert.equal(hours, [...expected, 5]);
    }));
}

test("a job that throws passes the error on, and is not run again for the same time", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const hours: number[] = [];
    for (const [i, repeat] of [false, true].entries()) {
      const run = (): void => {
        throw new Error("no paper");
      };
      const failing = scheduleHourly(first, hours, { run, repeat });
      assert.is(await failing.runDue(hour(i)).catch((error: Error) => error.message), "no paper");
      await scheduleHourly(second, hours, { repeat }).runDue(hour(i));
    }
    assert.equal(hours, []);
  }));

test("a missed run is not made if another process has made it since, after this one had lost its lock", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const hours: number[] = [];
    await scheduleHourly(first, hours).runDue(hour(0));
    const run = async ({ scheduledAt: timeMs }: { readonly scheduledAt: number }): Promise<void> => {
      hours.push((timeMs - START_MS) / HOUR_MS);
      await second.machine(schedules).finish({ name: "report", timeMs: hour(2) });
    };
    await scheduleHourly(first, [], { run, missed: "all" }).runMissed(hour(3));
    assert.equal(hours, [0, 1]);
  }));

test("the only process continues with the missed runs after it has lost its lock", () =>
  withClients({ nodes: 1 }, async ([first], cluster) => {
    const hours: number[] = [];
    await scheduleHourly(first, hours).runDue(hour(0));
    const run: ScheduledJobOptions["run"] = async ({ scheduledAt: timeMs, signal }) => {
      if (hours.push((timeMs - START_MS) / HOUR_MS) > 2) return;
      cluster.partition(["client"], cluster.ids);
      await whenAborted(signal);
      cluster.heal();
    };
    await scheduleHourly(first, [], { run, missed: "all" }).runMissed(hour(3));
    assert.equal(hours, [0, 1, 2, 3]);
  }));

test("all missed runs are made even if some of them fail", () =>
  withClients({ nodes: 1 }, async ([first]) => {
    const hours: number[] = [];
    await scheduleHourly(first, hours).runDue(hour(0));
    const run = ({ scheduledAt: timeMs }: { readonly scheduledAt: number }): void => {
      hours.push(timeMs);
      throw new Error("no paper");
    };
    const error = await scheduleHourly(first, [], { run, missed: "all" })
      .runMissed(hour(3))
      .catch((thrown: unknown) => thrown);
    assert.instance(error, AggregateError);
    assert.equal(hours, [0, hour(1), hour(2), hour(3)]);
  }));

test("a run whose process is killed is repeated in another one with `repeat`, and otherwise not", () =>
  withClients({ nodes: 3 }, async ([second], cluster) => {
    for (const [i, repeat] of [false, true].entries()) {
      const hours: number[] = [];
      const { id, client } = cluster.node(cluster.ids[i] ?? "");
      const short = {
        runBackend: client.runBackend,
        leases: client.leases,
        work: client.work,
        rateLimiter: client.rateLimiter.bind(client),
        tryLock: client.tryLock.bind(client),
        lock: (name: string) => client.lock(name, { ttlMs: 200 }),
      };
      let hasStarted = false;
      const run = (): Promise<void> => {
        hasStarted = true;
        return new Promise(() => {});
      };
      void scheduleHourly(client, hours, { client: short, run, repeat })
        .runDue(hour(i))
        .catch(() => {});
      await eventually("the start of the run", () => hasStarted);
      const other = scheduleHourly(second, hours, { repeat }).runDue(hour(i));
      cluster.kill(id);
      await other;
      assert.equal(hours, repeat ? [i] : []);
      await cluster.restart(id);
    }
  }));

test("with `repeat`, a run that is due while another one lasts starts after it, and does not overlap", () =>
  withClients({ nodes: 1 }, async (clients) => {
    const hours: number[] = [];
    let running = 0;
    const run = async ({ scheduledAt: timeMs }: { readonly scheduledAt: number }): Promise<void> => {
      assert.is(++running, 1);
      hours.push((timeMs - START_MS) / HOUR_MS);
      await clients[0].put("report", "sent");
      running--;
    };
    const jobs = clients.map((client) => scheduleHourly(client, hours, { run, repeat: true }));
    const runs: Promise<void>[] = [];
    for (let i = 1; i <= 5; i++) runs.push(...jobs.map((job) => job.runDue(hour(i))));
    await Promise.all(runs);
    assert.is(hours.at(-1), 5);
    assert.equal(hours, [...new Set(hours)].sort(), "each hour at most once, and in order");
  }));

test("without overlapping, a run is skipped while another process still makes the previous one", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const hours: number[] = [];
    let finish: (() => void) | null = null;
    const run = (): Promise<void> => new Promise((resolve) => (finish = resolve));
    const long = scheduleHourly(first, hours, { run, mayOverlap: false }).runDue(hour(1));
    const next = scheduleHourly(second, hours, { mayOverlap: false });
    await eventually("the start of the run", () => finish !== null);
    await next.runDue(hour(2));
    assert.equal(hours, []);
    (finish as (() => void) | null)?.();
    await long;
    await next.runDue(hour(3));
    assert.equal(hours, [3]);
  }));

test("a run that is due while the cluster can't be reached is made when it is back, unless the next one is due", () =>
  withClients({ nodes: 1 }, async (_, cluster) => {
    const hours: number[] = [];
    const client = await cluster.connect({ timeoutMs: 50 });
    const job = scheduleHourly(client, hours);
    await job.runDue(hour(1));
    cluster.partition(["client"], cluster.ids);
    const runs = [job.runDue(hour(2)), job.runDue(hour(3))];
    await runs[0];
    assert.equal(hours, [1]);
    cluster.heal();
    await runs[1];
    assert.equal(hours, [1, 3]);
  }));

/** Returns an `onError` that records the reason and the hour of each report. */
function recordReports(): { readonly reports: string[]; onError(error: ConclaveError): void } {
  const reports: string[] = [];
  const onError = ({ details: { problem, scheduledAt: timeMs } }: ConclaveError): void =>
    void reports.push(`${problem} ${(Number(timeMs) - START_MS) / HOUR_MS}`);
  return { reports, onError };
}

test("a process reports the runs that it can't make, because of the cluster or its client", () =>
  withClients({ nodes: 1 }, async (_, cluster) => {
    const { reports, onError } = recordReports();
    const client = await cluster.connect({ timeoutMs: 50 });
    const job = scheduleHourly(client, [], { onError });
    await job.runDue(hour(1));
    cluster.partition(["client"], cluster.ids);
    const runs = [job.runDue(hour(2))];
    await eventually("a report", () => reports.length > 0);
    runs.push(job.runDue(hour(3)));
    await eventually("three reports", () => reports.length > 2);
    await job.runInterval(1_000);
    assert.match(reports.pop() ?? "", "unanswered");
    await client.close();
    await Promise.all(runs);
    assert.equal(reports.splice(0).sort(), ["closed 3", "late 2", "late 3", "unanswered 2"]);
    cluster.heal();
    const invalid = scheduleHourly(cluster.client, [], { onError, name: "\0" });
    assert.is(await codeOf(invalid.runDue(hour(1))), "INVALID_ARGUMENT");
    assert.equal(reports, ["rejected 1"]);
  }));

test("the next run reports one that was skipped, has not ended, or belongs to other times, and nothing else", () =>
  withClients({ nodes: 1 }, async ([first, second]) => {
    const { reports, onError } = recordReports();
    const job = scheduleHourly(first, [], { onError });
    for (const count of [1, 2, 4]) await job.runDue(hour(count));
    await second.runBackend.claim({ name: "report", timeMs: hour(5), owner: "dies", mayBeFirst: true });
    await job.runDue(hour(6));
    await scheduleHourly(second, []).runDue(hour(6.5));
    await second.put("after the end of its run", "");
    await job.runDue(hour(7));
    assert.equal(reports.splice(0), ["missed 3", "unfinished 5", "foreign 6.5"]);
    await second.runBackend.finish({ name: "report", timeMs: hour(1_000_000) });
    await job.runDue(hour(8));
    assert.equal(reports, ["future 1000000"]);
  }));

test("a run that does not end is reported by those that it holds up, and so are errors while runs keep coming", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const { reports, onError } = recordReports();
    for (const options of [{ mayOverlap: false }, { repeat: true }]) {
      const ends: ((error: Error) => void)[] = [];
      const run = (): Promise<void> => new Promise((_, reject) => ends.push(reject));
      const job = scheduleHourly(client, [], { ...options, name: Object.keys(options).join(), run, onError });
      job.runDue(hour(1)).catch(() => {});
      await eventually("the start of the run", () => ends.length > 0);
      job.runDue(hour(2)).catch(() => {});
      await eventually("a report", () => reports.length > 0);
      assert.equal(reports.splice(0), [options.repeat ? "waiting 2" : "overlap 2"]);
      ends[0]?.(new Error("no paper"));
    }
    await eventually("a report", () => reports.length > 0);
    assert.equal(reports, ["failed 1"]);
  }));

test("the last run of a job is made, although its package knows no further times", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const hours: number[] = [];
    await scheduleHourly(client, hours, { missed: "all", next: () => null }).runDue(hour(1));
    assert.equal(hours, [1]);
  }));

test("the last time before another one is found from the next times alone", () => {
  const times = [START_MS - 8 * 366 * 24 * HOUR_MS, hour(1), hour(1) + 1, hour(2), hour(40), hour(1_000)];
  const next = (afterMs: number): number | null => times.find((timeMs) => timeMs > afterMs) ?? null;
  for (const [i, timeMs] of times.entries()) {
    assert.is(findLatest(next, timeMs), timeMs);
    assert.is(findLatest(next, timeMs - 1), times[i - 1] ?? null);
  }
  assert.is(
    findLatest(() => null, standardClock.timeMs()),
    null,
  );
});

test.run();
