/** Work queues, with several clients and changing leaders. */

import * as assert from "uvu/assert";
import { DEFAULT_TTL_MS } from "../../../src/client/leases.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { Queue } from "../../../src/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { countEntries, isolate, whenAborted, withClients } from "../clients.ts";

const test = virtualSuite("queue: client");

const abortCodeOf = async (signal: AbortSignal): Promise<string> =>
  ((await whenAborted(signal)) as { code: string }).code;

/** Waits until this many clients wait for a job. */
async function whenWaiting(queue: Queue<unknown>, count: number): Promise<void> {
  while ((await queue.status()).idleWorkers < count) await sleep(10);
}

test("waiting clients get jobs in the order of their requests", () =>
  withClients({ nodes: 1 }, async ([a, b, c]) => {
    const queue = a.queue<string>("work");
    const first = b.queue<string>("work").take();
    await whenWaiting(queue, 1);
    const second = c.queue<string>("work").take();
    await whenWaiting(queue, 2);
    await queue.push("one");
    await queue.push("two");
    assert.is((await first).data, "one");
    assert.is((await second).data, "two");
    assert.ok((await second).fencingToken > (await first).fencingToken);
  }));

test("the job of a disconnected client is given to another one, after the signal of the job was aborted", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const options = { visibilityTimeoutMs: 400 };
    await a.queue("work").push("data");
    const lost = await cluster.node("n1").client.queue("work").take(options);
    isolate(cluster, "n1");
    const job = await a.queue("work").take(options);
    assert.ok(lost.signal.aborted);
    assert.is(await abortCodeOf(lost.signal), "LOST");
    assert.is(job.attempt, 2);
    assert.ok(job.fencingToken > lost.fencingToken);
    cluster.heal();
    assert.is(await codeOf(lost.ack({ timeoutMs: 20_000 })), "LOST");
    assert.is(await codeOf(lost.extend()), "LOST");
    await lost.nack();
    await job.extend();
    await job.ack();
    await job.ack();
    assert.not(job.signal.aborted);
    assert.is((await a.queue("work").getJobCounts()).active, 0);
  }));

test.virtual.slow("a job can be extended several times, also after a change of leader", () =>
  withClients({ nodes: 3 }, async ([a, b], cluster) => {
    await a.queue("work").push("data");
    const job = await a.queue("work").take({ visibilityTimeoutMs: 2_000 });
    const other = b.queue("work").take();
    cluster.kill((await cluster.leader()).id);
    await b.put("key", "value"); // Waits for the new leader.
    for (let i = 0; i < 3; i++) {
      // Waits until a job of another queue expires, to let time pass.
      await b.queue("clock").push("tick");
      await b.queue("clock", { defaultJobOptions: { attempts: 1 } }).take({ visibilityTimeoutMs: 1_000 });
      while ((await b.queue("clock").getJobCounts()).failed === i) await sleep(10);
      await job.extend();
    }
    await job.nack();
    assert.is((await other).attempt, 2);
  }),
);

test("a job whose data can't be read fails, and stops no worker", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const queue = a.queue<string>("work", { defaultJobOptions: { attempts: 1 } });
    const request = { queue: "work", jobs: [{ id: "broken", data: Uint8Array.of(255, 0), delayMs: 0, priority: 0 }] };
    assert.ok(await a.machine(queues).push({ ...request, maxJobs: 10, maxBytes: 1_000 }));
    await queue.push("good", { id: "good" });
    const job = await b.queue<string>("work", { defaultJobOptions: { attempts: 1 } }).take();
    assert.is(job.data, "good");
    const failed = await queue.getJobs({ state: "failed" });
    assert.equal(
      failed.map(({ id, data }) => [id, data]),
      [["broken", undefined]],
    );
    assert.match(failed[0]?.failedReason ?? "", 'The data of job "broken" is invalid');
    const tooMany = new Set(Array.from({ length: 20_000 }, (_, i) => i));
    assert.is(await codeOf(a.queue("work").push(tooMany)), "INVALID_ARGUMENT");
  }));

test("a queue rejects jobs above its limits, and invalid arguments", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const queue = a.queue("work", { maxJobs: 2, maxBytes: 10_000 });
    await queue.push("1");
    assert.is(await codeOf(queue.push("x".repeat(10_000))), "BUSY");
    await queue.push("2");
    assert.is(await codeOf(queue.push("3")), "BUSY");
    assert.is(await codeOf(a.queue("work").push("x".repeat(1024 * 1024))), "TOO_LARGE");
    assert.is(await codeOf(queue.push(() => {})), "INVALID_ARGUMENT");
    assert.is(await codeOf(queue.push("3", { delayMs: Number.NaN })), "INVALID_ARGUMENT");
    assert.is(await codeOf(a.queue("work").take({ visibilityTimeoutMs: 1 })), "INVALID_ARGUMENT");
  }));

test("a disconnected client loses its position with its lease, and waits again when it is back", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const queue = a.queue<string>("work");
    const disconnected = cluster.node("n1").client.queue<string>("work").take();
    await whenWaiting(queue, 1);
    isolate(cluster, "n1");
    await queue.push("first");
    const job = await queue.take({ signal: AbortSignal.timeout(DEFAULT_TTL_MS + 1_000) });
    assert.equal([job.data, job.attempt], ["first", 1]);
    cluster.heal();
    await queue.push("second");
    assert.is((await disconnected).data, "second");
  }));

test("a job that is ready costs one entry to take, and is returned if its client no longer waits for the response", () =>
  withClients({ nodes: 1 }, async ([a, b], cluster) => {
    const queue = a.queue<string>("work");
    for (const data of ["a", "b", "c", "d"]) await queue.push(data);
    await (await queue.take()).ack();
    assert.is(await countEntries(cluster, async () => (await queue.take()).ack()), 2);
    const end = new AbortController();
    const ended = [codeOf(queue.take({ signal: end.signal })), codeOf(b.queue("work").take())];
    await sleep(0); // The request is sent.
    end.abort();
    await b.close();
    assert.equal(await Promise.all(ended), ["ABORTED", "CLOSED"]);
    const jobs = [await queue.take(), await queue.take()];
    assert.equal(
      jobs.map(({ attempt }) => attempt),
      [1, 1],
    );
  }));

test("a call that gets a job in place of its id is rejected", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const queue = a.queue("work");
    const job = (await queue.getJob(await queue.push("data"))) as never;
    const calls = [queue.cancel(job), queue.retry(job), queue.remove(job), queue.getJob(undefined as never)];
    assert.equal(await Promise.all(calls.map(codeOf)), Array(4).fill("INVALID_ARGUMENT"));
  }));

test("a client can stop waiting for a job", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const queue = a.queue("work");
    const end = new AbortController();
    const waiting = codeOf(queue.take({ signal: end.signal }));
    await whenWaiting(queue, 1);
    end.abort();
    assert.is(await waiting, "ABORTED");
    while ((await queue.status()).idleWorkers > 0) await sleep(10);
    await queue.push("data");
    assert.is((await queue.getJobCounts()).waiting, 1);
  }));

test.run();
