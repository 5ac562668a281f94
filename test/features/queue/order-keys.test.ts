/** The option `orderKey`, which orders some jobs of a group. */

import * as assert from "uvu/assert";
import { DEFAULT_LIMITS } from "../../../src/base/limits.ts";
import type { AssignedJob } from "../../../src/features/queue/protocol.ts";
import type { PushOptions } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { startRelease } from "../one-node.ts";
import { TestQueues, VISIBILITY_TIMEOUT_MS } from "./test-queues.ts";

const test = virtualSuite("queue: order keys");

/** The first letter of an id is the group of its job, and the second is its key. "-" stands for none. */
class Keys extends TestQueues {
  add(ids: string, options: Parameters<TestQueues["pushWith"]>[1] = {}): void {
    for (const id of ids.split(" ")) {
      this.pushWith(id, {
        ...(id[0] !== "-" && { group: id[0] }),
        ...(id[1] !== "-" && { orderKey: id[1] }),
        ...options,
      });
    }
  }
}

const idsOf = (jobs: readonly AssignedJob[]): string =>
  jobs
    .map(({ id }) => id)
    .sort()
    .join(" ");

const messageOf = (call: Promise<unknown>): Promise<unknown> => call.catch(({ code, message }) => `${code} ${message}`);

test("each key of each group is a sequence of its own, and so are the ordered jobs of a group", () => {
  const machine = new Keys();
  machine.add("a-1 a-2", { ordered: true });
  machine.add("ax1 ax2 ay1 ay2 bx1 bx2 -x1 -x2 a-3");
  const first = machine.takeAll();
  assert.is(idsOf(first), "-x1 a-1 a-3 ax1 ay1 bx1");
  assert.is(machine.job("ax2")?.waitingFor, "earlier-job");
  for (const job of first) machine.ack(job);
  assert.is(idsOf(machine.takeAll()), "-x2 a-2 ax2 ay2 bx2");
});

test("a key waits through a delay, a back-off, a stall and a restart, and holds up no other key", async () => {
  const machine = new Keys();
  machine.add("ax1", { delayMs: 100, attempts: 3 });
  machine.add("ax2 ay1");
  assert.equal(machine.runAll(), ["ay1"]);
  machine.advance(101);
  machine.nack(machine.takeReady("first"), 100);
  machine.add("ay2");
  await machine.restart();
  assert.equal(machine.runAll(), ["ay2"]);
  machine.advance(101);
  assert.is(idsOf(machine.takeAll()), "ax1");
  machine.advance(VISIBILITY_TIMEOUT_MS);
  const third = machine.takeAll();
  assert.is(idsOf(third), "ax1");
  machine.nack(third[0] as AssignedJob);
  const second = machine.takeReady("second");
  assert.ok(machine.retry("ax1"));
  assert.equal([second.id, machine.takeAll()], ["ax2", []]);
  machine.ack(second);
  assert.equal(machine.runAll(), ["ax1"]);
});

test("the keys of a group share its turn, its limits and its pause", () => {
  const machine = new Keys();
  machine.add("ax1 ay1 az1 bx1 bx2");
  assert.is(machine.runAll().join(" "), "ax1 bx1 ay1 bx2 az1");
  machine.command("setLimits", { queue: "q", limits: { group: { concurrency: 2 } } });
  machine.command("pause", { queue: "q", group: "b" });
  machine.add("ax2 ay2 az2 bx3 by3");
  assert.is(idsOf(machine.takeAll()), "ax2 ay2");
});

test("a replaced job keeps its key", () => {
  const machine = new Keys();
  const deduplication = { id: "d", replace: true };
  machine.add("ax1");
  machine.add("ax2 ay3", { deduplication });
  assert.equal([idsOf(machine.takeAll()), machine.job("ax2")?.orderKey], ["ax1", "x"]);
});

test("getJob, getJobs and the worker's job show the key", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("hooks", { defaultJobOptions: { priority: 3 } });
  const keys = [7, "7", "b", null];
  const [id = ""] = await queue.pushBulk(keys.map((orderKey) => ({ data: 0, group: "acme", orderKey })));
  const listed = await queue.getJobs({ state: "waiting" });
  assert.equal(
    listed.map(({ orderKey, priority, waitingFor }) => `${orderKey} ${priority} ${waitingFor}`),
    ["7 0 worker", "b 0 worker", "null 3 worker", "7 0 earlier-job"],
  );
  const job = await queue.take();
  await job.ack();
  assert.equal([job.orderKey, (await queue.getJob(id))?.orderKey], ["7", "7"]);
});

test("a key is rejected wherever it would be ignored or contradicted", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const queue = client.queue("hooks");
  const key: object = { orderKey: "k" };
  const push = (options: PushOptions) => queue.push(0, { ...key, ...options });
  const calls = [
    push({ ordered: true }),
    push({ priority: 1 }),
    push({ orderKey: "" }),
    push({ orderKey: "k".repeat(513) }),
    push({ children: [{ data: 0, ...key }] }),
    client.queue("hooks", { defaultJobOptions: { ordered: true } }).push(0, key),
    Promise.try(() => client.queue("hooks", { defaultJobOptions: key })),
    queue.schedule("s", 0, { everyMs: 1_000, ...key }),
  ];
  for (const message of await Promise.all(calls.map(messageOf)))
    assert.match(`${message}`, /^INVALID_ARGUMENT .*orderKey/);
  assert.is((await queue.getJobCounts()).waiting, 0);
  assert.match(`${await messageOf(queue.changePriority(await push({}), 1))}`, /^INVALID_ARGUMENT .*orderKey/);
});

test(
  "cluster version 1 stores no job with a key, and accepts the other jobs in their order",
  async () => {
    const old = await startRelease(1);
    const queue = old.client.queue("hooks");
    const calls = [queue.push(1), queue.push(2, { orderKey: "k" }), queue.pushBulk([{ data: 3, orderKey: "k" }])];
    const [, ...rejected] = await Promise.all([...calls.map(messageOf)]);
    for (const message of rejected) assert.match(`${message}`, /^NOT_SUPPORTED `orderKey` needs cluster version 2/);
    await queue.push(4);
    await old.close();

    await using node = await startRelease();
    const upgraded = node.client.queue("hooks");
    assert.is(await codeOf(upgraded.push(5, { orderKey: "k" })), "NOT_SUPPORTED");
    await sleep(DEFAULT_LIMITS.activationDelayMs + 60_000);
    await upgraded.push(6, { orderKey: "k" });
    const jobs = await upgraded.getJobs({ state: "waiting" });
    assert.equal(
      jobs.map(({ data, orderKey }) => `${data} ${orderKey}`),
      ["1 null", "4 null", "6 k"],
    );
  },
  { timeoutMs: 3_600_000 },
);

test("the machine of cluster version 1 rejects a key, as release 0.1.0 does", () => {
  const machine = new Keys();
  machine.version = 1;
  assert.throws(() => machine.add("ax1"), /INVALID_ARGUMENT/);
});

test.run();
