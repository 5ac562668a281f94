/** The overview that `conclave ui` gives to the live page, and the problem that it names for the headline. */

import * as assert from "uvu/assert";
import type { Client } from "../../../src/client.ts";
import { standardClock } from "../../../src/platform/runtime/clock.ts";
import { MemoryDisk } from "../../../src/platform/runtime/disk/memory-disk.ts";
import { readOverview } from "../../../src/tools/cli/page/overview.ts";
import { eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { withPrompt } from "./console/prompt.ts";

const test = virtualSuite("cli: overview");

const read = (client: Client) => {
  const { signal } = new AbortController();
  return readOverview({ client, clock: standardClock, disk: new MemoryDisk(), nodes: [], signal, print() {} });
};
const titleOf = async (client: Client) => (await read(client)).trouble?.title.replace("\u00a0", " ");

test(
  "the headline names failed attempts and failed jobs for five minutes, but no cancelled jobs",
  () =>
    withPrompt(async ({ client }) => {
      const mails = client.queue("mails", { maxAttempts: 2 });
      await mails.cancel(await mails.push(null));
      assert.is(await titleOf(client), undefined);
      await mails.pushBulk([{ data: 1 }, { data: 2 }]);
      await (await mails.take()).ack();
      await (await mails.take()).nack({ delayMs: 0 });
      assert.is(await titleOf(client), "50 % of the attempts in mails have failed.");
      await (await mails.take()).nack({ reason: "no mailbox" });
      assert.is(await titleOf(client), "50 % of the jobs in mails have failed.");
      assert.is((await read(client)).period, "5 minutes");
      await sleep(300_000);
      const { trouble, period, failedCount, queues } = await read(client);
      assert.equal(
        [trouble, period, failedCount, queues[0]?.lastFailure?.reason.text],
        [null, "15 minutes", 2, "no mailbox"],
      );
    }),
  { timeoutMs: 600_000 },
);

test("the headline names a queue whose jobs have waited long for a worker, unless it is paused", () =>
  withPrompt(async ({ client }) => {
    const mails = client.queue("mails");
    await mails.push(null);
    assert.is(await titleOf(client), undefined);
    await sleep(31_000);
    assert.is(await titleOf(client), "No worker takes the jobs of mails.");
    await mails.pause();
    assert.is(await titleOf(client), undefined);
  }));

test("the overview shows idle workers, and both it and the metrics show a queue whose worker has gone", () =>
  withPrompt(async ({ client }) => {
    const mails = client.queue("mails");
    const untilStatus = (text: string) =>
      eventually(text, async () => (await read(client)).queues[0]?.status.text === text);
    const worker = mails.work(() => {});
    await untilStatus("1 idle worker");
    await mails.setLimits({ concurrency: 0 });
    await mails.push(null);
    await untilStatus("1 idle worker");
    await worker.close();
    await untilStatus("no worker");
    const metrics = await client.cluster.metrics();
    assert.match(metrics, 'conclave_queue_jobs{queue="mails",state="waiting"} 1');
    assert.match(metrics, 'conclave_queue_oldest_waiting_job_timestamp_seconds{queue="mails"}');
  }));

test("of many queues, the overview has twelve, and first a failing queue that has no statistics of its own", () =>
  withPrompt(async ({ client }) => {
    await Promise.all(Array.from({ length: 120 }, (_, i) => client.queue(`tenant ${i}`).push(null)));
    const last = client.queue("zoo", { maxAttempts: 1 });
    await last.push(null);
    await (await last.take()).nack();
    const { queues, queueCount, others } = await read(client);
    assert.equal([queues.length, queueCount, queues[0]?.name.text, queues[0]?.chart], [12, 121, "zoo", null]);
    assert.ok(others?.some(([, failed]) => failed === 1));
    assert.is(await titleOf(client), "100 % of the jobs in the queues without a chart have failed.");
  }));

test.run();
