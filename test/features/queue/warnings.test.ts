/** The events with which the leader reports failures that no worker sees. */

import * as assert from "uvu/assert";
import type { LogEvent, Queue } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("queue: warnings");
const MINUTE_MS = 60_000;

type Warning = Extract<LogEvent, { readonly queue: string }>;

async function startCluster(nodes: number) {
  const warnings: Warning[] = [];
  const onEvent = (_id: string, event: LogEvent): void => void ("queue" in event && warnings.push(event));
  return { cluster: await testCluster({ nodes, config: { quotaBytes: 4 * 2 ** 20 }, onEvent }), warnings };
}

/** Lets a parent fail, by removing its child. */
async function failParent(queue: Queue<unknown>, id: string): Promise<void> {
  await queue.push(null, { id, children: [{ id: `child of ${id}`, data: null }] });
  await queue.remove(`child of ${id}`);
}

const totalOf = (warnings: readonly Warning[]): number => warnings.reduce((sum, { count }) => sum + count, 0);

test("the cluster reports a stalled job and a failed parent once, and not again when nodes replay the log", async () => {
  const { cluster, warnings } = await startCluster(3);
  await using _cluster = cluster;
  const queue = cluster.client.queue("payments", { defaultJobOptions: { attempts: 1 } });
  await queue.pushBulk(["declined", "killed", "cancelled"].map((id) => ({ id, data: null })));
  await (await queue.take()).nack({ reason: "a worker reports this" });
  await queue.take({ visibilityTimeoutMs: 1_000 });
  await queue.cancel("cancelled");
  await queue.result("killed").catch(() => {});
  await failParent(queue, "parent");
  for (const id of cluster.ids) cluster.kill(id);
  await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  await failParent(queue, "later");
  await sleep(100);
  assert.equal(
    warnings.map(({ message }) => message),
    [
      'Job "killed" of the queue "payments" has failed for good: its worker has died, or was silent for `visibilityTimeoutMs`',
      ...["parent", "later"].map(
        (id) =>
          `Job "${id}" of the queue "payments" has failed for good: the child job "child of ${id}" in the queue "payments" has failed: it was removed`,
      ),
    ],
  );
});

test("many failures cause few events, whose counts include every job, also if the node stops", async () => {
  const { cluster, warnings } = await startCluster(1);
  await using _cluster = cluster;
  const failAll = () =>
    Promise.all(Array.from({ length: 60 }, (_, i) => failParent(cluster.client.queue(`q${i % 30}`), `${i}`)));
  await failAll();
  assert.is(warnings.length, 10);
  await sleep(MINUTE_MS + 1_000);
  assert.equal([warnings.length, totalOf(warnings), warnings.at(-1)?.queue], [21, 60, ""]);
  await failAll();
  await cluster.close();
  assert.equal([warnings.length, totalOf(warnings)], [32, 120]);
});

test.virtual.slow(
  "failed jobs that another queue evicts are reported with their number, and kept jobs with the quota",
  async () => {
    const { cluster, warnings } = await startCluster(1);
    await using _cluster = cluster;
    const invoices = cluster.client.queue("invoices");
    for (let i = 0; i < 20; i++) {
      await invoices.push(null, { attempts: 1 });
      const job = await invoices.take();
      await job.progress("x".repeat(60_000)); // Unlike large data, the progress stays in memory.
      await job.nack();
    }
    assert.equal(warnings, []);
    let error: unknown;
    while (error === undefined)
      await cluster.client
        .queue("news")
        .pushBulk(Array.from({ length: 40 }, () => ({ data: "x".repeat(250) })))
        .catch((cause) => (error = cause));
    assert.match(String(error), /"news".*count too.*`client.queue\(name\).drain\(\{ states/);
    assert.match(
      warnings.map(({ message }) => message).join(),
      /^\d+ failed jobs? of the queue "invoices" (was|were) deleted early.*`removeOnFail: false`\.$/,
    );
    await sleep(MINUTE_MS + 1_000);
    assert.equal([warnings.length, totalOf(warnings)], [2, 20 - (await invoices.getJobCounts()).failed]);
  },
);

test.run();
