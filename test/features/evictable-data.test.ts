/** Caches, rate limiters and failed jobs share the free memory, and shrink only when other data needs it. */

// @slow

import * as assert from "uvu/assert";
import { keyvStore } from "../../src/adapters/keyv.ts";
import { hasCode } from "../../src/base/errors.ts";
import type { Client, Job, NodeEvent, Queue } from "../../src/index.ts";
import { describeWarning, type MachineWarning } from "../../src/machine/warnings.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("evictable data");

const MiB = 2 ** 20;
const RATE = { limit: 2, windowMs: 100_000 };
/** Longer than the period in which the leader sums its warnings. */
const PERIOD_MS = 61_000;

async function startCluster(config: { readonly diskQuotaBytes?: number } = {}) {
  const warnings: MachineWarning[] = [];
  const onEvent = (_id: string, event: NodeEvent): void => {
    if (event.type === "cache-full" || event.type === "rate-limiter-full" || event.type === "failed-jobs-evicted") {
      warnings.push(event);
    }
  };
  const cluster = await testCluster({ nodes: 1, config: { quotaBytes: 4 * MiB, ...config }, onEvent });
  const getTypes = (): string[] => [...new Set(warnings.map(({ type }) => type))];
  return { cluster, client: cluster.client, warnings, getTypes, [Symbol.asyncDispose]: () => cluster.close() };
}

const times = <T>(length: number, run: (i: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length }, (_, i) => run(i)));
const countFailed = async (queue: Queue<unknown>): Promise<number> => (await queue.getJobCounts()).failed;

/** Each job takes about 20 KB: of memory by its progress, or of the disk by its data. */
async function failJobs(queue: Queue<unknown>, count: number, quota: "memory" | "disk" = "memory"): Promise<void> {
  const fail = async (job: Job<unknown>): Promise<never> => {
    if (quota === "memory") await job.progress("x".repeat(20_000));
    throw new Error("down");
  };
  const worker = queue.work(fail, { onError() {} });
  await queue.pushBulk(Array(count).fill({ data: quota === "disk" ? "x".repeat(20_000) : null, attempts: 1 }));
  while ((await queue.getJobCounts()).waiting > 0) await sleep(100);
  await worker.close();
}

const floodCache = (client: Client, count: number): Promise<unknown> =>
  times(count, (i) => keyvStore(client).set(`${i}`, "x".repeat(20_000)));

/** Takes each key to its limit. A key takes about 600 bytes. */
async function floodLimiter(client: Client, name: string, count: number): Promise<void> {
  const limiter = client.rateLimiter(name, RATE);
  for (let first = 0; first < count; first += 100) await times(200, (i) => limiter.take(first + (i >> 1)));
}

/** Returns how many items fit. */
async function fill(add: (i: number) => Promise<unknown>): Promise<number> {
  for (let count = 0; ; count++) {
    try {
      await add(count);
    } catch (error) {
      if (hasCode(error, "QUOTA_EXCEEDED")) return count;
      throw error;
    }
  }
}

test("floods of keys delete no failed job, spare small caches and limiters, and warn with their names", async () => {
  await using started = await startCluster();
  const { client, warnings } = started;
  const [mails, sessions] = [client.queue("mails"), keyvStore(client, { space: "sessions" })];
  await failJobs(mails, 100);
  await sessions.set("ann", "logged in");
  await floodLimiter(client, "small", 100);
  assert.equal(warnings, []);

  await floodCache(client, 200);
  await floodLimiter(client, "logins", 1_500);
  assert.equal([await countFailed(mails), await sessions.get("ann")], [100, "logged in"]);
  assert.ok((await client.rateLimiter("small", RATE).take("new")).allowed);
  assert.not((await client.rateLimiter("logins", RATE).take(0)).allowed, "an evicted key keeps its count");
  const [ofCache = "", ofLimiter = "", ...others] = warnings.map(describeWarning);
  assert.match(ofCache, /^The cache "keyv" has begun to evict/);
  assert.match(ofLimiter, /^The rate limiter "logins" is no longer exact/);
  assert.equal(others, []);

  await sleep(2 * PERIOD_MS);
  await floodCache(client, 200);
  assert.is(warnings.filter(({ type }) => type === "cache-full").length, 1);
});

test("failed jobs shrink last, in the largest queue, and leave memory for a session and for a limiter", async () => {
  await using started = await startCluster();
  const { client, warnings, getTypes } = started;
  const [mails, invoices] = [client.queue("mails"), client.queue("invoices")];
  await failJobs(invoices, 10);
  await keyvStore(client, { space: "sessions" }).set("ann", "logged in");
  await floodCache(client, 50);
  await floodLimiter(client, "logins", 500);
  await failJobs(mails, 200);
  assert.equal(getTypes(), ["cache-full", "rate-limiter-full", "failed-jobs-evicted"]);
  await sleep(PERIOD_MS);
  const counts = warnings.map(({ type, count }) => (type === "failed-jobs-evicted" ? count : 0));
  const kept = await countFailed(mails);
  assert.equal([await countFailed(invoices), counts.reduce((a, b) => a + b)], [10, 200 - kept]);
  assert.ok(kept > 130, `${kept} jobs`);
  assert.is(await keyvStore(client, { space: "sessions" }).get("ann"), "logged in");

  await sleep(RATE.windowMs);
  const limiter = client.rateLimiter("logins", RATE);
  assert.equal(await times(3, async () => (await limiter.take("guesser")).allowed), [true, true, false]);
  assert.ok((await times(200, (i) => limiter.take(i))).every(({ allowed }) => allowed));
});

for (const [data, quota, add] of [
  ["keys", "memory", (client, i) => client.put(`${i}`, "x".repeat(20_000))],
  ["jobs", "memory", (client) => client.queue("mails").pushBulk(Array(100).fill({ data: "x".repeat(200) }))],
  ["payloads", "disk", (client) => client.queue("news").push("x".repeat(20_000))],
] satisfies [string, "memory" | "disk", (client: Client, i: number) => Promise<unknown>][]) {
  test(`about as many ${data} fit beside failed jobs that have filled the ${quota} as into an empty cluster`, async () => {
    const config = quota === "disk" ? { diskQuotaBytes: 4 * MiB } : {};
    await using empty = await startCluster(config);
    await using full = await startCluster(config);
    const mails = full.client.queue("mails");
    await failJobs(mails, 140, quota);
    assert.equal([await countFailed(mails), full.warnings], [140, []]);
    const expected = await fill((i) => add(empty.client, i));
    const count = await fill((i) => add(full.client, i));
    assert.ok(count > 0.9 * expected, `${count} of ${expected}`);
    const kept = await countFailed(mails);
    assert.ok(kept > 25 && kept < 50, `${kept} jobs`);
    assert.equal(full.getTypes(), ["failed-jobs-evicted"]);
  });
}

test.run();
