/** Workers that wait for a job, beside others that have died or do not answer. */

import * as assert from "uvu/assert";
import { MAX_ANSWER_MS } from "../../../src/features/queue/machine/idle.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import { joinNames } from "../../../src/features/shared/checks.ts";
import type { Client } from "../../../src/index.ts";
import { eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { isolate, withClients } from "../clients.ts";

const test = virtualSuite("queue: idle takers");

const untilIdle = (client: Client, count: number): Promise<unknown> =>
  eventually(`${count} idle workers`, async () => (await client.queue("q").status()).idleWorkers === count);

/** Adds takers that do not answer. Returns a function that asks for a job with one of them. */
async function addSilent(client: Client, clients: number, takersPerClient: number) {
  const lease = await client.lease({ ttlMs: 3_600_000 });
  const take = (i: number) => {
    const request = {
      queue: "q",
      taker: `${i}`,
      client: `${i % clients}`,
      visibilityTimeoutMs: 60_000,
      maxAttempts: 1,
    };
    return client.machine(queues).take({ ...request, wait: true }, { lease });
  };
  await Promise.all(Array.from({ length: clients * takersPerClient }, (_, i) => take(i)));
  return take;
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
    withClients(async ([client], cluster) => {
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
      assert.ok((await runJobs(client, 20)) < 2 * MAX_ANSWER_MS);
      assert.ok((await runJobs(client, 20)) < MAX_ANSWER_MS);
      assert.equal([...attempts], [1]);
      assert.is(await client.tryLock("door"), null);
      cluster.heal();
    }));
}

test("30 clients that do not answer delay a job by a few timeouts, also after a change of leader", () =>
  withClients(async ([client], cluster) => {
    await addSilent(client, 30, 2);
    await using _worker = client.queue("q").work(() => {});
    await untilIdle(client, 31);
    cluster.kill((await cluster.leader()).id);
    await client.put("the next leader", "answers");
    assert.ok((await runJobs(client, 1)) < 7 * MAX_ANSWER_MS);
  }));

test("a taker that answers late still gets the job, and the other takers of its client are notified again", () =>
  withClients(async ([client]) => {
    const take = await addSilent(client, 1, 2);
    const { revision } = await take(1);
    await client.queue("q").push("first");
    await sleep(2 * MAX_ANSWER_MS);
    await client.queue("q").push("second");
    assert.is((await take(0)).jobs[0]?.attempt, 1);
    for await (const _ of client.machine(queues).changes({ topic: joinNames("q", "1"), fromRevision: revision + 1 })) {
      break;
    }
    assert.is((await take(1)).jobs[0]?.attempt, 1);
  }));

test.run();
