/** The overview that `conclave ui` gives to the live page, and the problem that it names for the headline. */

// @heavy

import * as assert from "uvu/assert";
import { standardClock } from "../../../src/base/async/clock.ts";
import type { Client } from "../../../src/client.ts";
import { readOverview } from "../../../src/tools/cli/page/overview.ts";
import { joinLine } from "../../../src/tools/cli/repl/command.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { ESCAPES, withRepl } from "./repl/with-repl.ts";

const test = virtualSuite("cli: overview");

const read = (client: Client) => {
  const { signal } = new AbortController();
  return readOverview({ client, clock: standardClock, disk: new MemoryDisk(), nodes: [], signal, print() {} });
};
const titleOf = async (client: Client) => (await read(client)).trouble?.title.replace("\u00a0", " ");

test(
  "the headline names failed attempts and failed jobs for five minutes, but no cancelled jobs",
  () =>
    withRepl(async ({ client }) => {
      const mails = client.queue("mails", { defaultJobOptions: { attempts: 2 } });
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
        [trouble, period, failedCount, queues[0]?.failures?.reasons[0]?.reason.text],
        [null, "15 minutes", 2, "no mailbox"],
      );
    }),
  { timeoutMs: 600_000 },
);

test("the overview shows the three most frequent reasons, and the link of each selects exactly its jobs", () =>
  withRepl(async ({ client, run }) => {
    const mails = client.queue("mails", { defaultJobOptions: { attempts: 1 } });
    const long = `${ESCAPES}${"x".repeat(900)}`;
    for (const reason of [long, long, "down", "down", "down", "down 1", "down 2", "down 3", "down 4", "rare"]) {
      await mails.push(null);
      await (await mails.take()).nack({ reason });
    }
    const reasons = (await read(client)).queues[0]?.failures?.reasons ?? [];
    assert.equal(
      reasons.map(({ count, reason }) => `${count} ${reason.text.replace(/x{100,}/, "xx")}`),
      ["4 down *", "3 down", "2 ]*;x * xx…"],
    );
    for (const { count, reason } of reasons.toReversed()) {
      const line = joinLine(["retry-jobs", "mails", ...(reason.link?.slice(-2) ?? [])]);
      assert.match((await run(line))[0] ?? "", `retried ${count} jobs`);
    }
  }));

test("the headline names a queue whose jobs have waited long for a worker, unless it is paused", () =>
  withRepl(async ({ client }) => {
    const mails = client.queue("mails");
    await mails.push(null);
    assert.is(await titleOf(client), undefined);
    await sleep(31_000);
    assert.is(await titleOf(client), "No worker takes the jobs of mails.");
    await mails.pause();
    assert.is(await titleOf(client), undefined);
  }));

test("the overview shows idle workers, and both it and the metrics show a queue whose worker has gone", () =>
  withRepl(async ({ client }) => {
    const mails = client.queue("mails");
    const untilStatus = (text: string) =>
      eventually(text, async () => (await read(client)).queues[0]?.status.text === text);
    const worker = mails.work(() => {});
    await untilStatus("1 idle worker");
    await mails.setLimits({ concurrency: 0 });
    await mails.push(null);
    await untilStatus("1 idle worker");
    await worker.close();
    await mails.setLimits({ concurrency: null });
    await untilStatus("no worker");
    const metrics = await client.cluster.metrics();
    assert.match(metrics, 'conclave_queue_jobs{queue="mails",state="waiting"} 1');
    assert.match(metrics, 'conclave_queue_oldest_waiting_job_timestamp_seconds{queue="mails"}');
  }));

test("of many queues, the overview has twelve, and first a failing queue that has no statistics of its own", () =>
  withRepl(async ({ client }) => {
    await Promise.all(Array.from({ length: 120 }, (_, i) => client.queue(`tenant ${i}`).push(null)));
    const last = client.queue("zoo", { defaultJobOptions: { attempts: 1 } });
    await last.push(null);
    await (await last.take()).nack();
    const { queues, queueCount, others } = await read(client);
    assert.equal([queues.length, queueCount, queues[0]?.name.text, queues[0]?.chart], [12, 121, "zoo", null]);
    assert.ok(others?.some(([, failed]) => failed === 1));
    assert.is(await titleOf(client), "100 % of the jobs in the queues without a chart have failed.");
  }));

/** Adds a job to a queue, and returns its id when the job is blocked. */
async function block(client: Client, name: string): Promise<string> {
  const queue = client.queue(name);
  await using _worker = queue.work(
    async (job) => {
      await job.step("charge", () => {});
      throw new TypeError("a bug");
    },
    { onError() {} },
  );
  const id = await queue.push(null);
  await eventually("the job is blocked", async () => (await queue.getJob(id))?.waitingFor === "blocked");
  return id;
}

test("the headline and the metrics name blocked jobs until they end, and the headline prefers them to failures", () =>
  withRepl(async ({ client }) => {
    const mails = client.queue("mails", { defaultJobOptions: { attempts: 1 } });
    await mails.push(null);
    await (await mails.take()).nack();
    const id = await block(client, "orders");
    const { trouble, queues } = await read(client);
    assert.equal(
      [trouble?.title, trouble?.link.command],
      ["1 job in orders is blocked.", ["jobs", "orders", "--blocked"]],
    );
    assert.equal([queues[0]?.name.text, queues[0]?.status.text], ["orders", "1 blocked job"]);
    assert.match(await client.cluster.metrics(), 'conclave_queue_blocked_jobs{queue="orders"} 1');
    await client.queue("orders").remove(id);
    assert.is(await titleOf(client), "100 % of the jobs in mails have failed.");
    assert.not.match(await client.cluster.metrics(), /^conclave_queue_blocked_jobs\S+ [^0]/m);
  }));

test("the headline counts the blocked jobs of the queues that the overview leaves out", () =>
  withRepl(async ({ client }) => {
    await Promise.all(Array.from({ length: 100 }, (_, i) => client.queue(`idle ${i}`).push(null)));
    await Promise.all(Array.from({ length: 14 }, (_, i) => block(client, `orders ${i}`)));
    const { trouble, queues } = await read(client);
    assert.equal(
      [trouble?.title, trouble?.link.command],
      ["14 jobs in 14 queues are blocked.", ["jobs", "orders 0", "--blocked"]],
    );
    assert.is(queues.filter(({ name }) => name.text.startsWith("orders")).length, 12);
    assert.match(await client.cluster.metrics(), 'conclave_queue_blocked_jobs{queue="(other)"} 14');
  }));

test("the live page, status, queues, jobs and job name a held-back queue, with the remedy", () =>
  withRepl(
    async ({ client, run }) => {
      const orders = client.queue("orders");
      await orders.pushBulk(["begun", "new"].map((id) => ({ id, data: 0 })));
      const from = await orders.take();
      for (let i = 0; i < 3; i++) await orders.push("x".repeat(800_000), { from, delayMs: 1e9 });
      const remedy = /the queue "orders" has begun needs the rest of the disk quota.* a higher `?diskQuotaBytes/;
      const { trouble, queues } = await read(client);
      assert.equal([trouble?.title, queues[0]?.status.text], ["The queue orders is held back.", "held back"]);
      assert.match(trouble?.details ?? "", remedy);
      for (const line of ["status", "jobs orders", "job orders new"]) assert.match((await run(line)).join(" "), remedy);
      assert.match((await run("queues")).join(), /KiB \| 2.3 MiB \| by the disk quota/);
    },
    { diskQuotaBytes: 4 * 2 ** 20 },
  ));

test.run();
