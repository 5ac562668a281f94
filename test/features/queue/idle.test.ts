/** Workers that wait for a job, beside others that have died or do not respond. */

// @heavy

import * as assert from "uvu/assert";
import { MAX_RESPONSE_MS } from "../../../src/features/queue/waits/leader.ts";
import type { Client } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { countEntries, isolate, withClients } from "../clients.ts";

const test = virtualSuite("queue: idle workers");

const untilIdle = (client: Client, count: number): Promise<unknown> =>
  eventually(`${count} idle workers`, async () => (await client.queue("q").status()).idleWorkers === count);

const waitsOf = (client: Client) => client["queueContext"].waits;

/** Waits for a job without taking it. Resolves when the leader notifies this consumer, or the client closes. */
const waitSilently = (client: Client, consumer: string): Promise<unknown> =>
  waitsOf(client)
    .wait({ queue: "q", consumer, count: 1 }, new AbortController().signal)
    .catch(() => {});

/** Connects clients that do not respond, each with two waits. */
async function addSilent(cluster: TestCluster, count: number): Promise<void> {
  for (let i = 0; i < count; i++) {
    const client = await cluster.connect();
    for (const consumer of ["a", "b"]) void waitSilently(client, `${consumer} ${i}`);
  }
}

/** Adds jobs, and returns the time until all are completed. */
async function runJobs(client: Client, count: number): Promise<number> {
  const queue = client.queue("q");
  const startMs = performance.now();
  const ids = await queue.pushBulk(Array.from({ length: count }, () => ({ data: null })));
  await Promise.all(ids.map((id) => queue.result(id)));
  return performance.now() - startMs;
}

for (const fault of ["killed", "cut off"]) {
  test(`an idle worker that was ${fault} delays the first jobs by one timeout, later ones not at all, and keeps its lock`, () =>
    withClients({ nodes: 3 }, async ([client], cluster) => {
      const { id: leader } = await cluster.leader();
      const other = cluster.node(cluster.ids.find((id) => id !== leader) ?? "");
      await other.client.lock("door");
      other.client.queue("q").work(() => {}, { concurrency: 50, onError() {} });
      await untilIdle(client, 1);
      const attempts = new Set<number>();
      await using _worker = client.queue("q").work(({ attempt }) => void attempts.add(attempt), { concurrency: 50 });
      await untilIdle(client, 2);
      if (fault === "killed") cluster.kill(other.id);
      else isolate(cluster, other.id);
      assert.ok((await runJobs(client, 20)) < 2 * MAX_RESPONSE_MS);
      assert.ok((await runJobs(client, 20)) < MAX_RESPONSE_MS);
      assert.equal([...attempts], [1]);
      assert.is(await client.tryLock("door"), null);
      cluster.heal();
    }));
}

test("30 clients that do not respond delay a job by a few timeouts, also after a change of leader", () =>
  withClients({ nodes: 3 }, async ([client], cluster) => {
    await addSilent(cluster, 30);
    cluster.kill((await cluster.leader()).id);
    await untilIdle(client, 30);
    await using _worker = client.queue("q").work(() => {});
    await untilIdle(client, 31);
    assert.ok((await runJobs(client, 1)) < 7 * MAX_RESPONSE_MS);
  }));

test("a client that does not respond delays only one job, however many of its workers wait", () =>
  withClients({ nodes: 1 }, async ([client, frozen]) => {
    for (let i = 0; i < 20; i++) void waitSilently(frozen, `${i}`);
    await untilIdle(client, 1);
    await using _worker = client.queue("q").work(() => {});
    await untilIdle(client, 2);
    assert.ok((await runJobs(client, 1)) < 2 * MAX_RESPONSE_MS);
    for (let i = 0; i < 3; i++) assert.ok((await runJobs(client, 1)) < MAX_RESPONSE_MS / 2);
  }));

for (const [what, leave] of [
  ["declines", (client: Client) => waitsOf(client).decline("t")],
  ["closes its client", (client: Client) => client.close()],
] as const) {
  test(`if a notified worker ${what}, the next worker is notified at once`, () =>
    withClients({ nodes: 1 }, async ([client, other]) => {
      void waitSilently(other, "t").then(() => leave(other));
      await untilIdle(client, 1);
      await using _worker = client.queue("q").work(() => {});
      await untilIdle(client, 2);
      assert.ok((await runJobs(client, 1)) < MAX_RESPONSE_MS / 2);
    }));
}

test("a worker that is busy with its job does not delay the next job", () =>
  withClients({ nodes: 1 }, async ([client, busy]) => {
    const taken = busy.queue("q").take();
    await untilIdle(client, 1);
    await using _worker = client.queue("q").work(() => {});
    await untilIdle(client, 2);
    await Promise.all([client.queue("q").push(null), taken]);
    assert.ok((await runJobs(client, 1)) < MAX_RESPONSE_MS / 2);
  }));

test("idle clients get jobs in turn, however many workers each has, and each job wakes only one of them", () =>
  withClients({ nodes: 1 }, async (clients, cluster) => {
    const order: number[] = [];
    for (const [i, client] of clients.entries()) {
      // Workers with different options do not share their waits.
      for (let n = i; n < 3; n++)
        client.queue("q", { defaultJobOptions: { attempts: 2 + n } }).work(() => void order.push(i));
      await untilIdle(client, i + 1);
    }
    for (let i = 0; i < 9; i++) assert.is(await countEntries(cluster, () => runJobs(clients[0], 1)), 3);
    assert.equal(order, [0, 1, 2, 0, 1, 2, 0, 1, 2]);
  }));

test("a worker whose request waits for its commit is not replaced", () =>
  withClients({ nodes: 3 }, async ([client, slow, next], cluster) => {
    await slow.queue("q").resume(); // Opens the session.
    const { id: leader } = await cluster.leader();
    const taken = waitSilently(slow, "t").then(() => {
      cluster.partition(
        [leader, "client"],
        cluster.ids.filter((id) => id !== leader),
      );
      return slow["queueContext"]
        .machine()
        .take({ queue: "q", consumer: "t", first: 0, count: 1, defaultAttempts: 5, visibilityTimeoutMs: 60_000 });
    });
    await untilIdle(client, 1);
    const replaced = waitSilently(next, "next").then(() => "replaced");
    await untilIdle(client, 2);
    await client.queue("q").push(null);
    assert.is(await Promise.race([replaced, sleep(MAX_RESPONSE_MS + 20)]), undefined);
    cluster.heal();
    assert.is((await taken)?.jobs.length, 1);
  }));

for (const fault of ["is killed", "is cut off", "steps down"]) {
  test(`an idle worker moves to the next leader without a delay if its leader ${fault}`, () =>
    withClients({ nodes: 3 }, async ([client, other], cluster) => {
      await using _worker = other.queue("q").work(() => {});
      await untilIdle(client, 1);
      const { id } = await cluster.leader();
      if (fault === "is killed") cluster.kill(id);
      else if (fault === "is cut off") isolate(cluster, id);
      else await client.cluster.transferLeadership();
      await client.put("the next leader", "responds");
      assert.ok((await runJobs(client, 1)) < MAX_RESPONSE_MS);
      cluster.heal();
    }));
}

test("workers still get their jobs if the leader has no capacity for their waits", async () => {
  await using cluster = await testCluster({ nodes: 1, config: { limits: { maxWatches: 4 } } });
  const queues = Array.from({ length: 8 }, (_, i) => cluster.client.queue(`${i}`));
  const taken = queues.map((queue) => queue.take());
  await sleep(100);
  assert.is((await queues[7]?.status())?.idleWorkers, 0);
  await queues[7]?.push("last");
  assert.is((await Promise.race(taken)).data, "last");
});

test.run();
