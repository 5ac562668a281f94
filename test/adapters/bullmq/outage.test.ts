/** Calls of BullMQ wait for a cluster that is away, as they wait for Redis. */

// @node-only @other-packages

import { Queue } from "bullmq";
import * as assert from "uvu/assert";
import { createBackend } from "../../../src/adapters/bullmq.ts";
import { standardClock } from "../../../src/base/async/clock.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../os/code-of.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("BullMQ: outages");

async function openAndKill(cluster: TestCluster): Promise<Queue> {
  const mails = new Queue("mails", { connection: {} }, createBackend(cluster.client));
  await mails.add("before", {});
  cluster.kill("n1");
  return mails;
}

test("add succeeds if the cluster returns after 20 s", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const mails = await openAndKill(cluster);
  const added = codeOf(mails.add("during", {}));
  await sleep(20_000);
  await cluster.restart("n1");
  assert.equal([await added, await mails.count()], ["resolved", 2]);
  await mails.close();
});

test("the timeouts of calls that follow each other do not add up", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const mails = await openAndKill(cluster);
  const waits: Promise<number>[] = [];
  for (let i = 0; i < 10; i++, await sleep(100)) {
    const startMs = standardClock.nowMs();
    const call = i % 2 === 0 ? mails.add("during", {}, { jobId: `j${i}` }) : mails.addBulk([{ name: "a", data: {} }]);
    waits.push(codeOf(call).then(() => Math.round((standardClock.nowMs() - startMs) / 1_000)));
  }
  assert.equal([...new Set(await Promise.all(waits))], [30]);
  await mails.close();
});

for (const delayMs of [0, 12_000]) {
  test(`close waits at most 5 s for an add that has begun ${delayMs} ms before`, async () => {
    await using cluster = await testCluster({ nodes: 1 });
    const mails = await openAndKill(cluster);
    const added = codeOf(mails.add("during", {}));
    await sleep(delayMs);
    const startMs = standardClock.nowMs();
    await mails.close();
    assert.ok(standardClock.nowMs() - startMs <= 5_100);
    assert.is.not(await added, "resolved");
  });
}

test.run();
