/** Workers of a queue: concurrency, retries, and an orderly end. */

import * as assert from "uvu/assert";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { Job, Queue, QueueEvent } from "../../../src/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { isolate, whenAborted, withClients } from "../clients.ts";

const test = virtualSuite("queue: worker");

/** A function for workers whose calls end when the test says so. */
class Calls {
  readonly jobs: Job<string>[] = [];
  readonly #ends: (() => void)[] = [];
  #onCall: () => void = () => {};

  readonly run = (job: Job<string>): Promise<void> => {
    this.jobs.push(job);
    this.#onCall();
    return new Promise((resolve) => this.#ends.push(resolve));
  };

  endAll(): void {
    for (const end of this.#ends.splice(0)) end();
  }

  async when(count: number): Promise<void> {
    while (this.jobs.length < count) {
      await new Promise<void>((resolve) => {
        this.#onCall = resolve;
      });
    }
  }
}

const pushAll = async (queue: Queue<string>, ...items: readonly string[]): Promise<void> => {
  for (const data of items) await queue.push(data, { id: data });
};

test.virtual.slow("jobs that were taken together, and each block the event loop, run once", ({ block }) =>
  withClients({ nodes: 1 }, async ([a]) => {
    const queue = a.queue<number>("work");
    const ids = await queue.pushBulk(Array.from({ length: 20 }, (_, data) => ({ data })));
    let runs = 0;
    const compute = (): void => {
      runs++;
      block(2_000);
    };
    await using _worker = queue.work(compute, { concurrency: 20 });
    for (const id of ids) await queue.result(id);
    assert.is(runs, 20);
  }),
);

test("a worker runs a limited number of jobs at once, and waits for them when it is closed", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const queue = a.queue<string>("work");
    await pushAll(queue, "1", "2", "3", "4");
    const calls = new Calls();
    const worker = b.queue<string>("work").work(calls.run, { concurrency: 2 });
    await calls.when(2);
    assert.equal([(await queue.getJobCounts()).active, (await queue.getJobCounts()).waiting], [2, 2]);
    calls.endAll();
    await calls.when(4);
    await pushAll(queue, "5");
    let isClosed = false;
    const closed = worker.close().then(() => {
      isClosed = true;
    });
    assert.is((await queue.getJobCounts()).active, 2);
    assert.not(isClosed);
    assert.not(calls.jobs.at(-1)?.signal.aborted);
    calls.endAll();
    await closed;
    const { active, waiting } = await queue.getJobCounts();
    assert.equal([active, waiting, (await queue.status()).idleWorkers], [0, 1, 0]);
    assert.equal(calls.jobs.map(({ data }) => data).toSorted(), ["1", "2", "3", "4"]);
  }));

test("a worker keeps a job that takes longer than `visibilityTimeoutMs`, and another one gets it when its process is cut off", () =>
  withClients({ nodes: 3 }, async ([a, b], cluster) => {
    const options = { visibilityTimeoutMs: 1_000 };
    const calls = new Calls();
    await pushAll(a.queue<string>("work"), "long");
    const cutOff = cluster
      .node("n1")
      .client.queue<string>("work")
      .work(calls.run, { ...options, onError: () => {} });
    await calls.when(1);
    const other = b.queue<string>("work").work(calls.run, options);
    await a.queue("clock").push("more than `visibilityTimeoutMs` has passed", { delayMs: 1_500 });
    await a.queue("clock").take();
    assert.is(calls.jobs.length, 1);
    isolate(cluster, "n1");
    await calls.when(2);
    const [first, second] = calls.jobs;
    assert.ok(first?.signal.aborted, "aborted before the other worker gets it");
    assert.ok((second?.attempt ?? 0) >= 2); // More if it takes long to find the next leader.
    calls.endAll();
    await other.close();
    assert.is((await a.queue("work").getJobCounts()).active, 0);
    cluster.heal();
    await cutOff.close();
  }));

test("a worker that is closed with a time limit returns the jobs that still run, and the attempts do not count", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const calls = new Calls();
    const worker = a.queue<string>("work").work(calls.run);
    await pushAll(b.queue<string>("work"), "long");
    await calls.when(1);
    await worker.close({ timeoutMs: 10 });
    const [job] = calls.jobs;
    assert.ok(job?.signal.aborted);
    assert.is(((await whenAborted(job.signal)) as { code: string }).code, "RELEASED");
    assert.is((await b.queue("work").take()).attempt, 1);
    calls.endAll();
  }));

test("a worker that starts long after the time of a schedule runs its job only if missed runs are not skipped", () =>
  withClients({ nodes: 1 }, async ([client]) => {
    const queue = client.queue<string>("work");
    const dueMs = (Math.floor(Date.now() / 60_000) + 1) * 60_000;
    const cron = `${new Date(dueMs).getUTCMinutes()} * * * *`;
    await queue.schedule("a", "skipped", { cron, missed: "skip" });
    await queue.schedule("b", "late", { cron, priority: 1 });
    await sleep(dueMs - Date.now() + 61_000);
    assert.is((await queue.take()).data, "late");
    assert.equal(
      (await queue.getSchedules()).map(({ nextAt }) => nextAt),
      [dueMs + 3_600_000, dueMs + 3_600_000],
    );
    assert.is((await queue.getJobCounts()).waiting, 0);
  }));

test("a worker ends quietly with its client, and reports why it can't take jobs", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const calls = new Calls();
    const worker = a.queue<string>("work").work(calls.run);
    await pushAll(b.queue<string>("work"), "data");
    await calls.when(1);
    await a.close();
    calls.endAll();
    await worker.close();
    assert.is((await b.queue("work").take()).attempt, 1);
    const error = await new Promise((resolve) => {
      b.queue("work").work(() => {}, {
        visibilityTimeoutMs: 1,
        concurrency: 3,
        onError: (reason, job) => resolve(job === null && reason),
      });
    });
    assert.is(await codeOf(Promise.reject(error)), "INVALID_ARGUMENT");
    assert.throws(() => b.queue("work").work(() => {}, { concurrency: 0 }), /concurrency/);
  }));

test("a worker returns a job with too many numeric keys undecoded, and runs the next one", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const data = encodeValue([JSON.stringify(["\0Set", ...Array.from({ length: 20_000 }, (_, i) => i)])]);
    await a
      .machine(queues)
      .push({ queue: "work", jobs: [{ id: "costly", data, delayMs: 0 }], maxJobs: 10, maxBytes: 1e6 });
    await pushAll(a.queue<string>("work"), "next");
    const calls = new Calls();
    const worker = b.queue<string>("work").work(calls.run);
    await calls.when(1);
    assert.is(calls.jobs[0]?.id, "next");
    calls.endAll();
    await worker.close();
  }));

test("subscribers of a queue get only its events, and no message that a client publishes", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const { promise: first, resolve } = Promise.withResolvers<QueueEvent>();
    await b.queue("work").subscribe(resolve);
    await a.publish("work", { type: "failed", id: "forged" });
    await a.queue("other").push(null);
    await pushAll(a.queue("work"), "1");
    const { type, id } = await first;
    assert.equal([type, id], ["added", "1"]);
  }));

test("a worker keeps its job through two interruptions, of which the first has delayed an extension", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const { client } = cluster.node("n2");
    const calls = new Calls();
    await using _worker = client.queue<string>("work").work(calls.run, { visibilityTimeoutMs: 30_000 });
    await pushAll(a.queue("work"), "1");
    await calls.when(1);
    const interrupt = async (afterMs: number, forMs: number): Promise<void> => {
      await sleep(afterMs);
      isolate(cluster, "n2");
      await sleep(forMs);
      cluster.heal();
    };
    await interrupt(9_000, 15_000);
    await interrupt(8_000, 9_000);
    const isLost = calls.jobs[0]?.signal.aborted;
    calls.endAll();
    assert.not(isLost);
  }));

test("`onError` gets `LOST` for a job whose function has ended too late", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const { client } = cluster.node("n2");
    const { promise: reported, resolve: onError } = Promise.withResolvers<unknown>();
    const run = async ({ signal }: Job<string>): Promise<void> => {
      isolate(cluster, "n2");
      await whenAborted(signal);
    };
    await pushAll(a.queue("work"), "1");
    await using _worker = client.queue<string>("work").work(run, { visibilityTimeoutMs: 1_000, onError });
    assert.is(await codeOf(reported.then((error) => Promise.reject(error))), "LOST");
  }));

test("a job can pause its worker: running jobs continue, and the promise resolves after them or on `resume`", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const queue = a.queue<string>("work");
    await pushAll(queue, "1", "2", "3");
    const calls = new Calls();
    let paused: Promise<void> | undefined;
    const run = (job: Job<string>): Promise<void> => {
      paused ??= worker.pause();
      return calls.run(job);
    };
    await using worker = queue.work(run, { concurrency: 2 });
    await calls.when(1);
    assert.is(await Promise.race([paused, sleep(100).then(() => "waits")]), "waits");
    calls.endAll();
    await paused;
    const { completed, waiting } = await queue.getJobCounts();
    assert.equal([calls.jobs.length, completed, waiting], [1, 1, 2]);
    worker.resume();
    await calls.when(3);
    paused = worker.pause();
    worker.resume();
    await paused;
    assert.ok(calls.jobs.every(({ attempt, signal }) => attempt === 1 && !signal.aborted));
    calls.endAll();
  }));

test("the concurrency of a worker goes up and down while it runs, and while it is idle", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const queue = a.queue<string>("work");
    const calls = new Calls();
    await using worker = queue.work(calls.run, { concurrency: 5 });
    const countActive = () => sleep(100).then(async () => (await queue.getJobCounts()).active);
    assert.is(await countActive(), 0);
    worker.setConcurrency(2);
    await pushAll(queue, ..."1234567");
    assert.is(await countActive(), 2);
    worker.setConcurrency(4);
    assert.is(await countActive(), 4);
    worker.setConcurrency(1);
    assert.is(await countActive(), 4);
    calls.endAll();
    assert.equal([await countActive(), calls.jobs.length], [1, 5]);
    assert.throws(() => worker.setConcurrency(0), /concurrency/);
    assert.is(worker.concurrency, 1);
    void worker.pause();
    calls.endAll();
  }));

test.run();
