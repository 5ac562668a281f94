/** Calls that share their requests for jobs, and the commits that a job costs. */

import * as assert from "uvu/assert";
import type { Queue } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { countEntries, isolate, withClients } from "../clients.ts";

const test = virtualSuite("queue: consumers");

const untilIdle = (queue: Queue<unknown>, count: number): Promise<unknown> =>
  eventually(`${count} idle workers`, async () => (await queue.status()).idleWorkers === count);

const untilCompleted = (queue: Queue<unknown>, count: number): Promise<unknown> =>
  eventually(`${count} completed jobs`, async () => (await queue.getJobCounts()).completed === count);

const numbers = (length: number) => Array.from({ length }, (_, data) => ({ data }));

test("a job that waits costs one commit beside its push, which the jobs that end together share", () =>
  withClients({ nodes: 1 }, async ([a], cluster) => {
    for (const concurrency of [1, 10]) {
      const queue = a.queue(`${concurrency}`);
      await queue.pushBulk(numbers(20));
      const entries = await countEntries(cluster, () => {
        queue.work(() => {}, { concurrency });
        return untilCompleted(queue, 20);
      });
      assert.is(entries, 1 + 20 / concurrency);
    }
  }));

test("a job for an idle worker costs three commits, and so do jobs that are added together", () =>
  withClients({ nodes: 1 }, async ([a, b], cluster) => {
    await a.put("opens", "the session");
    for (const [concurrency, count] of [
      [1, 1],
      [20, 1],
      [20, 20],
    ] as const) {
      const queue = a.queue(`${concurrency} ${count}`);
      b.queue(`${concurrency} ${count}`).work(() => {}, { concurrency });
      await untilIdle(queue, 1);
      for (const round of [1, 2]) {
        const run = () =>
          Promise.all([...numbers(count).map((job) => queue.push(job)), untilCompleted(queue, round * count)]);
        assert.is(await countEntries(cluster, run), 3);
      }
    }
  }));

test("idle workers get equal shares of a burst, up to their capacity", () =>
  withClients({ nodes: 1 }, async (clients) => {
    const queue = clients[0].queue("q");
    const started = clients.map(() => 0);
    for (const [i, concurrency] of [2, 50, 50].entries()) {
      const run = (): Promise<void> => new Promise(() => started.splice(i, 1, (started[i] ?? 0) + 1));
      clients[i]?.queue("q").work(run, { concurrency });
      await untilIdle(queue, i + 1);
    }
    await queue.pushBulk(numbers(22));
    await eventually("all jobs", () => started.reduce((sum, count) => sum + count) === 22);
    assert.equal(started, [2, 10, 10]);
  }));

test("jobs that were taken for aborted calls return in their order, and the other calls get theirs", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const queue = a.queue<number>("q");
    await queue.pushBulk(numbers(4));
    const end = new AbortController();
    const aborted = [1, 2].map(() => codeOf(queue.take({ signal: end.signal })));
    const kept = queue.take();
    for (let i = 0; i < 10; i++) await null; // The request is sent.
    end.abort();
    assert.equal([await Promise.all(aborted), (await kept).data], [["ABORTED", "ABORTED"], 0]);
    await sleep(0);
    const others = await Promise.all([queue.take(), queue.take(), queue.take()]);
    assert.equal(
      others.map(({ data, attempt }) => [data, attempt]),
      [
        [1, 1],
        [2, 1],
        [3, 1],
      ],
    );
  }));

test("jobs that end together each get their result and their event, also beside a large result", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const queue = a.queue<number>("q");
    const results = ["a", "b", "c".repeat(10_000)];
    const events = new Map<string, unknown>();
    await queue.subscribe((event) => event.type === "completed" && events.set(event.id, event.result));
    let count = 0;
    const once = await queue.subscribe(() => void (++count && once.close()));
    const ids = await queue.pushBulk(numbers(3));
    await using _worker = b.queue<number>("q").work(({ data }) => results[data], { concurrency: 3 });
    assert.equal(await Promise.all(ids.map((id) => queue.result(id))), results);
    await eventually("all events", () => events.size === 3);
    assert.is(count, 1);
    assert.equal(
      ids.map((id) => events.get(id)),
      results,
    );
  }));

test.virtual.slow("jobs that end together are completed if their shared command gets no response", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const queue = a.queue("q");
    await queue.pushBulk(numbers(2));
    const isolated = Promise.withResolvers<void>();
    const run = (): void => {
      isolate(cluster, "n1");
      isolated.resolve();
    };
    await using _worker = cluster.node("n1").client.queue("q").work(run, { concurrency: 2 });
    await isolated.promise;
    await sleep(10_000); // Longer than the timeout of the command.
    cluster.heal();
    await untilCompleted(queue, 2);
    assert.equal(
      (await queue.getJobs({ state: "completed" })).map(({ attemptsMade }) => attemptsMade),
      [1, 1],
    );
  }),
);

test("jobs that end together get their events if these exceed the limit for one message", async () => {
  await using cluster = await testCluster({ nodes: 1, config: { limits: { maxValueBytes: 4_096 } } });
  const queue = cluster.client.queue("q");
  const ids: string[] = [];
  await queue.subscribe(({ type, id }) => type === "completed" && ids.push(id));
  const pushed = await queue.pushBulk(numbers(5));
  await using _worker = queue.work(() => "x".repeat(1_000), { concurrency: 5 });
  await eventually("all events", () => ids.length === 5);
  assert.equal(ids, pushed);
});

test.run();
