/** An application of NestJS with BullMQ, whose processes are killed and stopped. */

// @full-tier @node-only @alone @other-packages

import * as assert from "uvu/assert";
import { connect } from "../../../src/index.ts";
import { suite } from "../../support/suite.ts";
import { leaderOf, withCluster } from "../cluster.ts";
import type { Program } from "../program.ts";
import { errorsOf, openQueue, withShops } from "./shop.ts";

const test = suite("end-to-end: NestJS with BullMQ");

const ROUNDS = 6;
/** BullMQ reports these errors if a lock has expired, which a long election or a busy host can cause. */
const LOST_LOCK = /^(Missing lock|Lock mismatch|could not renew lock) for job/;

const idsOf = (shop: Program, type: string): string[] => shop.events(type).map(({ id }) => String(id));

/** Waits until the application has received another result, and the scheduler has added a job that has completed. */
async function untilProgress(shop: Program): Promise<void> {
  const [from, nowMs] = [shop.lines.length, Date.now()];
  const timeOf = (id: unknown): number => Number(/^repeat:subscription:(\d+)$/.exec(String(id))?.[1]);
  await shop.event("finished", from);
  await shop.line(({ type, id }) => type === "completed" && timeOf(id) > nowMs, from);
}

test.slow(
  "on three nodes, each acknowledged job completes and a scheduler continues, although leaders and workers are killed",
  () =>
    withCluster(3, (cluster) =>
      withShops(async (start) => {
        const client = await cluster.client();
        const startBuying = async (): Promise<Program> => {
          const shop = await start({ nodes: [...cluster.urls.values()] });
          await shop.call("schedule", 500);
          await shop.call("startBuying");
          return shop;
        };
        const survivor = await startBuying();
        const shops = [survivor];
        for (let round = 0; round < ROUNDS; round++) {
          const victim = await startBuying();
          shops.push(victim);
          await untilProgress(victim);
          const leader = await leaderOf(client);
          await victim.event("active", victim.lines.length);
          // The worker dies together with the leader, or after it has worked with the next leader.
          const killed = cluster.node(leader).kill("SIGKILL");
          if (round % 2 === 1) await killed.then(() => untilProgress(victim));
          await Promise.all([killed, victim.kill("SIGKILL")]);
          await untilProgress(survivor);
          await cluster.startNode(leader);
        }
        await survivor.call("stopBuying");

        const queue = openQueue(client, "orders");
        const results = new Map(survivor.events("finished").map(({ id, result }) => [id, result]));
        for (const { id, price } of survivor.events("acknowledged")) assert.is(results.get(id), price, `job ${id}`);
        const acknowledged = shops.flatMap((shop) => shop.events("acknowledged"));
        const checks = acknowledged.map(async ({ id, price }) => {
          assert.ok(await queue.getJob(String(id)), `job ${id} is lost`);
          await survivor.line((line) => ["completed", "failed"].includes(line.type) && line["id"] === id);
          assert.is((await queue.getJob(String(id)))?.returnvalue, price, `job ${id}`);
        });
        await Promise.all(checks);
        const completed = idsOf(survivor, "completed");
        assert.is(new Set(completed).size, completed.length, "a job has completed twice");
        assert.is(new Set(acknowledged.map(({ id }) => id)).size, acknowledged.length, "two jobs have the same id");
        assert.is(await queue.getFailedCount(), 0);
        assert.is(await queue.getJobSchedulersCount(), 1);
        assert.ok(survivor.events("stalled").length > 0, "no worker was killed during a job");
        const errors = shops.flatMap(errorsOf).filter((message) => !LOST_LOCK.test(message));
        assert.equal(errors, []);

        await survivor.call("close");
        assert.equal(await survivor.exited, { code: 0, signal: null });
      }),
    ),
  { timeoutMs: 600_000 },
);

for (const [how, stop, end] of [
  ["`close`", (shop: Program) => shop.call("close"), { code: 0, signal: null }],
  ["SIGTERM", (shop: Program) => shop.kill("SIGTERM"), { code: null, signal: "SIGTERM" }],
] as const) {
  test.slow(
    `after ${how}, an application with its own node finishes its running job, and ends without an error`,
    () =>
      withShops(async (start, dataDir) => {
        const shop = await start();
        await shop.call("schedule", 60_000);
        const id = await shop.call<string>("add", { price: 7, durationMs: 1_000 });
        await shop.line((line) => line.type === "active" && line["id"] === id);
        await stop(shop);
        assert.equal(await shop.exited, end);
        assert.equal(errorsOf(shop), []);

        await start();
        await using client = await connect({ dataDir });
        const job = await openQueue(client, "orders").getJob(id);
        assert.equal([job?.returnvalue, job?.attemptsStarted], [7, 1]);
      }),
    { timeoutMs: 120_000 },
  );
}

test.run();
