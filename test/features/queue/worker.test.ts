/** Workers of a queue: concurrency, retries, and an orderly end. */

import * as assert from "uvu/assert";
import { eventTopic } from "../../../src/features/queue/job.ts";
import { queues } from "../../../src/features/queue/machine.ts";
import type { Job, Queue, QueueEvent } from "../../../src/index.ts";
import { encodeValue } from "../../../src/platform/codec/value-codec.ts";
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
  for (const item of items) await queue.push(item, { id: item });
};

test("a worker runs a limited number of jobs at once, and waits for them when it is closed", () =>
  withClients(async ([a, b]) => {
    const queue = a.queue<string>("work");
    await pushAll(queue, "1", "2", "3", "4");
    const calls = new Calls();
    const worker = b.queue<string>("work").work(calls.run, { concurrency: 2 });
    await calls.when(2);
    assert.equal([(await queue.status()).taken, (await queue.status()).ready], [2, 2]);
    calls.endAll();
    await calls.when(4);
    await pushAll(queue, "5");
    let isClosed = false;
    const closed = worker.close().then(() => {
      isClosed = true;
    });
    assert.is((await queue.status()).taken, 2);
    assert.not(isClosed);
    assert.not(calls.jobs.at(-1)?.signal.aborted);
    calls.endAll();
    await closed;
    const { taken, ready, waiting } = await queue.status();
    assert.equal([taken, ready, waiting], [0, 1, 0]);
    assert.equal(calls.jobs.map(({ item }) => item).toSorted(), ["1", "2", "3", "4"]);
  }));

test("a job that fails is tried again after a delay that doubles, and then becomes a dead letter with the reason", () =>
  withClients(async ([a]) => {
    const queue = a.queue<string>("work", { attemptsMax: 3 });
    const startsMs: number[] = [];
    const errors: unknown[] = [];
    let onError = (_: unknown): void => {};
    const failed = new Promise<void>((resolve) => {
      onError = (error) => {
        if (errors.push(error) === 3) resolve();
      };
    });
    await using _worker = queue.work(
      ({ attempt }) => {
        startsMs.push(performance.now());
        throw new Error(`attempt ${attempt}`);
      },
      { backoffMs: 40, onError },
    );
    await queue.push("item");
    await failed;
    while ((await queue.status()).dead === 0) await sleep(10);
    const [first = 0, second = 0, third = 0, ...others] = startsMs;
    assert.ok(second - first >= 39, `${second - first} ms`);
    assert.ok(third - second >= 79, `${third - second} ms`);
    assert.equal(others, []);
    for await (const { attempts, reason } of queue.dead()) assert.equal([attempts, reason], [3, "attempt 3"]);
    assert.equal(errors.map(String), ["Error: attempt 1", "Error: attempt 2", "Error: attempt 3"]);
  }));

test("a worker keeps a job that takes longer than `visibleMs`, and another one gets it when its process is cut off", () =>
  withClients(async ([a, b], cluster) => {
    const options = { visibleMs: 1_000 };
    const calls = new Calls();
    await pushAll(a.queue<string>("work"), "long");
    const cutOff = cluster
      .node("n1")
      .client.queue<string>("work", options)
      .work(calls.run, { onError: () => {} });
    await calls.when(1);
    const other = b.queue<string>("work", options).work(calls.run);
    await a.queue("clock").push("more than `visibleMs` has passed", { delayMs: 1_500 });
    await a.queue("clock").take();
    assert.is(calls.jobs.length, 1);
    isolate(cluster, "n1");
    await calls.when(2);
    const [first, second] = calls.jobs;
    assert.ok(first?.signal.aborted, "aborted before the other worker gets it");
    assert.ok((second?.attempt ?? 0) >= 2); // More if it takes long to find the next leader.
    calls.endAll();
    await other.close();
    assert.is((await a.queue("work").status()).taken, 0);
    cluster.heal();
    await cutOff.close();
  }));

test("a worker that is closed with a time limit returns the jobs that still run, and the attempts do not count", () =>
  withClients(async ([a, b]) => {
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

test("a schedule adds one job for each time, although all processes create it, and the leader is killed", () =>
  withClients(async (clients, cluster) => {
    const ids: string[] = [];
    let onJob = (): void => {};
    const whenRun = async (count: number): Promise<void> => {
      while (ids.length < count) {
        await new Promise<void>((resolve) => {
          onJob = resolve;
        });
      }
    };
    const run = ({ id, item }: Job<string>): void => {
      ids.push(`${item} ${id}`);
      onJob();
    };
    const workers = await Promise.all(
      clients.map(async (client) => {
        const queue = client.queue<string>("work");
        await queue.schedule("tick", "item", { cron: "* * * * * *", timeZone: "Asia/Tokyo" });
        return queue.work(run, { concurrency: 2 });
      }),
    );
    await whenRun(1);
    cluster.kill((await cluster.leader()).id);
    await whenRun(3);
    await Promise.all(workers.map((worker) => worker.close()));
    const timesMs = ids.map((id) => Number(/^item schedule:tick:(\d+)$/.exec(id)?.[1]));
    assert.equal(timesMs, [...new Set(timesMs)].sort(), "each time has one job");
    assert.ok(timesMs.every((ms) => ms % 1_000 === 0));
    const queue = clients[0].queue("work");
    const [schedule, ...others] = await queue.schedules();
    assert.equal([schedule?.id, schedule?.timeZone, others], ["tick", "Asia/Tokyo", []]);
    assert.ok(await queue.unschedule("tick"));
    assert.is(await codeOf(queue.schedule("tick", "item", { cron: "often" })), "INVALID_ARGUMENT");
  }));

test("a worker that starts long after the time of a schedule runs its job only if missed runs are not skipped", () =>
  withClients(async ([client]) => {
    const queue = client.queue<string>("work");
    const dueMs = (Math.floor(Date.now() / 60_000) + 1) * 60_000;
    const cron = `${new Date(dueMs).getUTCMinutes()} * * * *`;
    await queue.schedule("a", "skipped", { cron, missed: "skip" });
    await queue.schedule("b", "late", { cron, priority: 1 });
    await sleep(dueMs - Date.now() + 61_000);
    assert.is((await queue.take()).item, "late");
    assert.equal(
      (await queue.schedules()).map(({ nextMs }) => nextMs),
      [dueMs + 3_600_000, dueMs + 3_600_000],
    );
    assert.is((await queue.status()).ready, 0);
  }));

test("a client can wait for the result of a job, also if the leader is killed, and learns why it has failed", () =>
  withClients(async ([a, b, c], cluster) => {
    const queue = a.queue<string>("work", { attemptsMax: 1 });
    await pushAll(queue, "sum", "bad", "log");
    const waiting = queue.result("sum");
    const failing = queue.result("bad");
    while ((await c.queue("work").status()).ready < 3) await sleep(10);
    cluster.kill((await cluster.leader()).id);
    await using _worker = b.queue<string>("work", { attemptsMax: 1 }).work(({ item }) => {
      if (item === "bad") throw new Error("out of paper");
      return item === "sum" ? { sum: 7 } : () => "a function can't be stored";
    });
    assert.equal(await waiting, { sum: 7 });
    const error = (await failing.catch((reason: unknown) => reason)) as Error;
    assert.match(error.message, /out of paper/);
    assert.is(await codeOf(Promise.reject(error)), "JOB_FAILED");
    assert.is(await c.queue("work").result("log"), undefined);
    assert.equal(await c.queue("work").result("sum"), { sum: 7 }, "also after the job has ended");
    assert.is(await codeOf(c.queue("work").result("unknown")), "JOB_FAILED");
  }));

test("subscribers of a queue get the progress of its jobs, and how each attempt has ended", () =>
  withClients(async ([a, b]) => {
    const events: QueueEvent[] = [];
    let onLast = (): void => {};
    const last = new Promise<void>((resolve) => {
      onLast = resolve;
    });
    await using _subscription = await a.queue("work").subscribe((event) => {
      events.push(event);
      if (event.type === "done") onLast();
    });
    await using _worker = b.queue<string>("work").work(
      async (job) => {
        await job.progress(50);
        if (job.attempt === 1) throw new Error("busy");
      },
      { backoffMs: 1 },
    );
    await pushAll(a.queue<string>("work"), "item");
    await last;
    assert.equal(events, [
      { type: "progress", id: "item", attempt: 1, progress: 50 },
      { type: "failed", id: "item", attempt: 1, reason: "busy", isDead: false },
      { type: "progress", id: "item", attempt: 2, progress: 50 },
      { type: "done", id: "item", attempt: 2 },
    ]);
  }));

test("a worker ends quietly with its client, and reports why it can't take jobs", () =>
  withClients(async ([a, b]) => {
    const calls = new Calls();
    const worker = a.queue<string>("work").work(calls.run);
    await pushAll(b.queue<string>("work"), "item");
    await calls.when(1);
    await a.close();
    calls.endAll();
    await worker.close();
    assert.is((await b.queue("work").take()).attempt, 1);
    const error = await new Promise((resolve) => {
      b.queue("work", { visibleMs: 1 }).work(() => {}, {
        concurrency: 3,
        onError: (reason, job) => resolve(job === null && reason),
      });
    });
    assert.is(await codeOf(Promise.reject(error)), "INVALID_ARGUMENT");
    assert.throws(() => b.queue("work").work(() => {}, { concurrency: 0 }), /concurrency/);
  }));

test("a worker returns a job with too many numeric keys undecoded, and runs the next one", () =>
  withClients(async ([a, b]) => {
    const item = encodeValue(new Set(Array.from({ length: 20_000 }, (_, i) => i)));
    await a.machine(queues).push({ queue: "work", id: "costly", item, delayMs: 0, itemsMax: 10, bytesMax: 1e6 });
    await pushAll(a.queue<string>("work"), "next");
    const calls = new Calls();
    const worker = b.queue<string>("work").work(calls.run);
    await calls.when(1);
    assert.is(calls.jobs[0]?.id, "next");
    calls.endAll();
    await worker.close();
  }));

test("subscribers of a queue get only messages that are events", () =>
  withClients(async ([a, b]) => {
    const event = { type: "done", id: "1", attempt: 1 };
    const first = await new Promise((resolve) => {
      void b
        .queue("work")
        .subscribe(resolve)
        .then(() => Promise.all([null, { type: "failed" }, event].map((one) => a.publish(eventTopic("work"), one))));
    });
    assert.equal(first, event);
  }));

test.run();
