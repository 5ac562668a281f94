/** Schedules that each process declares at each start, and the warnings about them. */

// @heavy

import * as assert from "uvu/assert";
import type { NodeEvent } from "../../../src/index.ts";
import { describeWarning } from "../../../src/machine/warnings.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { collectWarnings } from "../../support/warnings.ts";

const test = virtualSuite("queue: declared schedules");
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

async function start() {
  const blocked: string[] = [];
  const onEvent = (_id: string, event: NodeEvent): void => {
    if (event.type === "schedule-blocked") blocked.push(`${event.schedule} ${event.state}`);
  };
  const cluster = await testCluster({ nodes: 1, onEvent });
  const queue = cluster.client.queue("reports");
  const times: (number | null)[] = [];
  const work = () => queue.work(({ scheduledAt }) => void times.push(scheduledAt));
  const close = () => cluster[Symbol.asyncDispose]();
  return { cluster, queue, times, work, blocked, warnings: collectWarnings("reports"), [Symbol.asyncDispose]: close };
}

test("a schedule keeps its first startAt and its count, and warns with remedies that work", async () => {
  await using scene = await start();
  const { cluster, queue, times, warnings } = scene;
  const firstMs = Math.ceil(cluster.now()) + 5_000;
  const declare = (startAt: number) => queue.schedule("weekly", null, { everyMs: 7 * DAY_MS, limit: 2, startAt });
  scene.work();
  for (let day = 0; day < 16; day++) {
    await declare(firstMs + day * DAY_MS);
    await cluster.advanceTime(DAY_MS);
  }
  assert.equal(times, [firstMs, firstMs + 7 * DAY_MS]);
  const [, suggested = ""] = /`startAt: (\d+)`.*`unschedule`/.exec(warnings.splice(0)[0] ?? "") ?? [];
  assert.is(Number(suggested), firstMs);
  await queue.unschedule("weekly");
  await declare(firstMs + 17 * DAY_MS);
  await cluster.advanceTime(2 * DAY_MS);
  assert.equal([times.slice(2), warnings, scene.blocked], [[firstMs + 17 * DAY_MS], [], []]);
});

test("another startAt causes a warning only if it would move the schedule", async () => {
  await using scene = await start();
  const { cluster, queue, warnings } = scene;
  const firstMs = Math.ceil(cluster.now()) + HOUR_MS;
  scene.work();
  for (let day = 0; day < 3; day++) {
    await queue.schedule("next", null, { everyMs: DAY_MS, startAt: firstMs + day * DAY_MS });
    await queue.schedule("cron", null, { cron: "0 9 * * *", timeZone: "Europe/Berlin", startAt: cluster.now() });
    await cluster.advanceTime(DAY_MS);
  }
  assert.equal([scene.times.length, warnings, scene.blocked], [6, [], []]);
  await queue.schedule("next", "new data", { everyMs: DAY_MS });
  assert.is(warnings.length, 1);
  await cluster.advanceTime(DAY_MS);
  assert.is((await queue.getJob(`schedule:next:${firstMs + 3 * DAY_MS}`))?.data, "new data");
});

test("a schedule whose limit is raised adds no jobs for the times at which it had ended", async () => {
  await using scene = await start();
  const { cluster, queue, times } = scene;
  const startAt = Math.ceil(cluster.now()) + HOUR_MS;
  scene.work();
  for (const limit of [1, 2]) {
    await queue.schedule("trial", null, { everyMs: DAY_MS, startAt, limit, missed: "all" });
    await cluster.advanceTime(5 * DAY_MS);
  }
  assert.equal(times, [startAt, startAt + 5 * DAY_MS]);
});

test('with missed: "all", the missed times get their jobs although releases change the times in turns', async () => {
  await using scene = await start();
  const { cluster, queue, times } = scene;
  const midnightMs = Math.ceil(cluster.now() / DAY_MS) * DAY_MS;
  const releases = [{ cron: "0 2 * * *" }, { cron: "0 9 * * *", timeZone: "Asia/Kolkata" }, { everyMs: 20 * HOUR_MS }];
  await cluster.advanceTime(midnightMs - cluster.now());
  for (const [release, days] of [
    [0, 2],
    [1, 0],
    [0, 0],
    [1, 2],
    [2, 0],
    [0, 1],
  ] as const) {
    await queue.schedule("nightly", null, { ...releases[release], missed: "all" });
    await cluster.advanceTime(days * DAY_MS);
    assert.is(await queue.drain({ states: ["waiting"] }), 0);
  }
  scene.work();
  await cluster.advanceTime(DAY_MS);
  assert.equal(
    times.map((timeMs) => (Number(timeMs) - midnightMs) / HOUR_MS),
    [2, 24 + 2, 48 + 3.5, 72 + 3.5, 96 + 2, 120 + 2],
  );
});

test('the warning of a blocked schedule recommends missed: "all" only to a schedule without it', async () => {
  const texts: string[] = [];
  const onEvent = (_id: string, event: NodeEvent): void => {
    if (event.type === "schedule-blocked") texts.push(describeWarning(event));
  };
  await using cluster = await testCluster({ nodes: 1, onEvent });
  for (const missed of ["all", "last"] as const)
    await cluster.client.queue(missed).schedule(missed, null, { everyMs: HOUR_MS, missed });
  await cluster.advanceTime(3 * HOUR_MS);
  assert.equal(
    texts.sort().map((text) => text.includes('`missed: "all"`')),
    [false, true],
  );
});

test("a schedule warns once if no worker takes its job, and not while the late jobs catch up", async () => {
  await using scene = await start();
  const { cluster, queue, times, blocked } = scene;
  const startAt = Math.ceil(cluster.now()) + 1_000;
  await queue.schedule("hourly", null, { everyMs: HOUR_MS, startAt, missed: "all" });
  await queue.schedule("once", null, { everyMs: HOUR_MS, startAt, limit: 1 });
  await queue.push(null);
  await cluster.advanceTime(HOUR_MS / 2);
  assert.equal(blocked, []);
  await cluster.advanceTime(2 * HOUR_MS);
  scene.work();
  await cluster.advanceTime(HOUR_MS);
  assert.equal(blocked, ["hourly waiting"]);
  assert.equal(times, [null, ...[0, 0, 1, 2, 3].map((hours) => startAt + hours * HOUR_MS)]);
});

test("a schedule does not warn while its queue or its group is paused", async () => {
  await using scene = await start();
  const { cluster, queue, blocked } = scene;
  const options = { everyMs: HOUR_MS, startAt: cluster.now() + 1_000 };
  const paused = cluster.client.queue("paused");
  await Promise.all([paused.pause(), queue.pause({ group: "ann" })]);
  await paused.schedule("queue", null, options);
  for (const group of ["ann", "bob"]) await queue.schedule(group, null, { ...options, group });
  await cluster.advanceTime(3 * HOUR_MS);
  assert.equal(blocked, ["bob waiting"]);
});

test("a schedule warns if its previous job is between two attempts, unless its jobs may overlap", async () => {
  await using scene = await start();
  const { cluster, queue, blocked } = scene;
  const options = { everyMs: HOUR_MS, startAt: cluster.now() + 1_000, backoff: DAY_MS };
  await queue.schedule("single", null, options);
  await queue.schedule("overlapping", null, { ...options, mayOverlap: true });
  queue.work(() => Promise.reject(new Error("no database")));
  await cluster.advanceTime(3 * HOUR_MS);
  assert.equal(blocked, ["single delayed"]);
});

test.run();
