/** Priorities that change after a job was added. */

import * as assert from "uvu/assert";
import type { Queue } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("queue: priorities");

async function withQueue(body: (queue: Queue<unknown>) => Promise<void>): Promise<void> {
  await using cluster = await testCluster({ nodes: 1 });
  await body(cluster.client.queue("q", { defaultJobOptions: { priority: 5, attempts: 1 } }));
}

const jobsOf = (ids: string, group: string | null = null) => [...ids].map((id) => ({ id, data: 0, group }));

/** Completes jobs as long as any waits. Returns their ids. */
async function runAll(queue: Queue<unknown>): Promise<string> {
  if ((await queue.getJobCounts()).waiting === 0) return "";
  const job = await queue.take();
  await job.ack();
  return job.id + (await runAll(queue));
}

test("a waiting job goes behind the jobs with its new priority, and its group keeps its turn", () =>
  withQueue(async (queue) => {
    void queue.pushBulk([...jobsOf("abcd", "g"), ...jobsOf("xy", "h")]);
    const changes = [
      ["c", 0],
      ["b", 0],
      ["a", 5],
      ["y", 0],
      ["unknown", 0],
    ] as const;
    const responses = await Promise.all(changes.map(([id, priority]) => queue.changePriority(id, priority)));
    assert.equal([responses, await runAll(queue)], [[true, true, true, true, false], "cybxda"]);
  }));

test("a delayed, an active and a failed job keep their states, and have the new priority when they wait again", () =>
  withQueue(async (queue) => {
    await queue.pushBulk([...jobsOf("faw"), { id: "d", data: 0, delayMs: 1e9 }]);
    await (await queue.take()).nack();
    const active = await queue.take();
    for (const [priority, id] of [..."dfa"].entries()) await queue.changePriority(id, priority);
    const { failed, delayed, waiting } = await queue.getJobCounts();
    assert.equal([failed, delayed, waiting], [1, 1, 1]);
    await Promise.all([active.moveToDelayed({ delayMs: 0 }), queue.retry("f"), queue.changeDelay("d", { delayMs: 0 })]);
    assert.is(await runAll(queue), "dfaw");
  }));

test("a parent with a new priority still waits for its children, which keep their priorities", () =>
  withQueue(async (queue) => {
    await queue.pushBulk([...jobsOf("x"), { id: "p", data: 0, children: jobsOf("ab") }]);
    await queue.changePriority("p", 0);
    await queue.changePriority("b", 1);
    assert.is(await runAll(queue), "bxap");
  }));

test("a list continues after its cursor, although the job of the cursor has moved", () =>
  withQueue(async (queue) => {
    await queue.pushBulk(jobsOf("abcd"));
    const [, last] = await queue.getJobs({ state: "waiting", limit: 2 });
    await queue.changePriority("b", 0);
    const rest = await queue.getJobs({ state: "waiting", after: last?.cursor ?? "" });
    assert.is(rest.map(({ id }) => id).join(""), "cd");
  }));

test("an ordered job and an invalid priority are rejected", () =>
  withQueue(async (queue) => {
    await queue.pushBulk([...jobsOf("a"), { id: "o", data: 0, ordered: true }]);
    const calls = [queue.changePriority("o", 1), ...[-1, 0.5, 2 ** 22].map((to) => queue.changePriority("a", to))];
    assert.equal(await Promise.all(calls.map(codeOf)), Array(4).fill("INVALID_ARGUMENT"));
  }));

test.run();
