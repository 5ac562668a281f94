/** Work queues, with workers, delays and schedules. */

import * as assert from "uvu/assert";
import type { Job, Queue, QueueEvent } from "../../../src/index.ts";
import { codeOf } from "../../support/network.ts";
import { sleep } from "../../support/virtual-time.ts";
import { type Feature, notSupported } from "../feature.ts";

/** Waits until this many clients wait for a job. */
async function whenWaiting(queue: Queue<unknown>, count: number): Promise<void> {
  while ((await queue.status()).idleWorkers < count) await sleep(10);
}

const pushAll = async (queue: Queue<string>, ...items: readonly string[]): Promise<void> => {
  for (const data of items) await queue.push(data, { id: data });
};

export const queues: Feature = {
  title: "[`queue`](queue), with workers and delays",
  ifMissing: notSupported((client) => client.queue("work")),
  addTests(test) {
    test("each job is done once, also after a change of leader", async (clients, { killLeader }) => {
      const [first] = clients;
      const done: number[] = [];
      const end = new AbortController();
      const workers = clients.map(async (client) => {
        for await (const job of client.queue<{ n: number }>("work").jobs({ signal: end.signal })) {
          done.push(job.data.n);
          await job.ack();
          if (done.length === 30) end.abort();
        }
      });
      const queue = first.queue<{ n: number }>("work");
      await whenWaiting(queue, 3);
      for (let n = 0; n < 30; n++) {
        assert.ok(await queue.push({ n }, { id: `${n}` }));
        if (n === 10) await killLeader();
      }
      assert.equal(await Promise.all(workers.map((worker) => codeOf(worker))), ["ABORTED", "ABORTED", "ABORTED"]);
      assert.equal(
        done.toSorted((a, b) => a - b),
        Array.from({ length: 30 }, (_, n) => n),
      );
      assert.equal(await queue.getJobCounts(), {
        waiting: 0,
        delayed: 0,
        "waiting-children": 0,
        active: 0,
        completed: 30,
        failed: 0,
      });
    });

    test("a job that fails too often is kept, and can be retried or removed", async ([a, b]) => {
      const queue = a.queue<string>("work", { maxAttempts: 2 });
      const attempt = async (fail: (job: Job<string>) => Promise<void>): Promise<void> => fail(await queue.take());
      await queue.push("bad", { id: "1" });
      await queue.push("worse", { id: "2" });
      for (let i = 0; i < 2; i++) {
        await attempt((job) => job.nack({ reason: `failure ${job.attempt}` }));
        await attempt(async (job) => {
          await using _failing = job;
        });
      }
      const failed = await b.queue<string>("work").getJobs({ state: "failed" });
      assert.equal(
        failed.map(({ id, data, attemptsMade, failedReason }) => [id, data, attemptsMade, failedReason]),
        [
          ["2", "worse", 2, null],
          ["1", "bad", 2, "failure 2"],
        ],
      );
      assert.ok(await queue.remove("1"));
      assert.not(await queue.retry("1"));
      assert.ok(await queue.retry("2"));
      const job = await queue.take();
      assert.equal([job.data, job.attempt], ["worse", 1]);
      await job.nack({ delayMs: 50 });
      assert.is((await queue.getJobCounts()).delayed, 1);
      await (await queue.take()).ack();
    });

    test("urgent jobs are taken first, and none while the queue is paused", async ([a, b]) => {
      const queue = a.queue<string>("work");
      await queue.pause();
      await queue.push("later", { priority: 10 });
      await queue.push("never", { id: "cancelled" });
      await queue.push("now");
      assert.ok(await queue.remove("cancelled"));
      const first = b.queue<string>("work").take();
      await whenWaiting(queue, 1);
      assert.equal([(await queue.getJobCounts()).waiting, (await queue.status()).isPaused], [2, true]);
      await queue.resume();
      assert.is((await first).data, "now");
      assert.is((await queue.take()).data, "later");
      assert.not((await queue.status()).isPaused);
    });

    test("a client that is closed returns its jobs, and stops waiting for others", async ([a, b, c]) => {
      const queue = c.queue("work", { visibilityTimeoutMs: 60_000 });
      await queue.push("data");
      const job = await a.queue("work", { visibilityTimeoutMs: 60_000 }).take();
      const closed = codeOf(a.queue("work").take());
      await whenWaiting(queue, 1);
      const waiting = b.queue("work").take();
      await whenWaiting(queue, 2);
      await a.close();
      assert.is(await closed, "CLOSED");
      assert.ok(job.signal.aborted);
      const next = await waiting;
      assert.equal([next.data, next.attempt], ["data", 1]);
    });

    test("a delayed job is taken after its time, also after a change of leader", async ([a, b], { killLeader }) => {
      const startMs = performance.now();
      await a.queue("work").push("data", { delayMs: 500 });
      await killLeader();
      assert.is((await b.queue("work").take()).data, "data");
      // After a restart, the time of day counts, in whole milliseconds.
      assert.ok(performance.now() - startMs >= 498);
    });

    test("a job that is not acknowledged in time goes to another client, after its signal was aborted", async ([
      a,
      b,
    ]) => {
      await a.queue("work").push("data");
      const late = await a.queue("work", { visibilityTimeoutMs: 200 }).take();
      const job = await b.queue("work").take();
      assert.ok(late.signal.aborted);
      assert.equal([job.attempt, job.fencingToken > late.fencingToken], [2, true]);
      assert.is(await codeOf(late.ack()), "LOST");
    });

    test("a job that fails is tried again after a delay that doubles, and then is kept with the reason", async ([
      a,
    ]) => {
      const queue = a.queue<string>("work", { maxAttempts: 3 });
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
      await queue.push("data");
      await failed;
      while ((await queue.getJobCounts()).failed === 0) await sleep(10);
      const [first = 0, second = 0, third = 0, ...others] = startsMs;
      assert.ok(second - first >= 39, `${second - first} ms`);
      assert.ok(third - second >= 79, `${third - second} ms`);
      assert.equal(others, []);
      const [job] = await queue.getJobs({ state: "failed" });
      assert.equal([job?.attemptsMade, job?.failedReason], [3, "attempt 3"]);
      assert.equal(errors.map(String), ["Error: attempt 1", "Error: attempt 2", "Error: attempt 3"]);
    });

    test("a client can wait for the result of a job, also if the leader is killed, and learns why it has failed", async ([
      a,
      b,
      c,
    ], { killLeader }) => {
      const queue = a.queue<string>("work", { maxAttempts: 1 });
      await pushAll(queue, "sum", "bad", "log");
      const waiting = queue.result("sum");
      const failing = queue.result("bad").catch((reason: unknown) => reason); // It may settle first.
      while ((await c.queue("work").getJobCounts()).waiting < 3) await sleep(10);
      await killLeader();
      await using _worker = b.queue<string>("work", { maxAttempts: 1 }).work(({ data }) => {
        if (data === "bad") throw new Error("out of paper");
        return data === "sum" ? { sum: 7 } : undefined;
      });
      assert.equal(await waiting, { sum: 7 });
      const error = (await failing) as Error;
      assert.match(error.message, /out of paper/);
      assert.is(await codeOf(Promise.reject(error)), "JOB_FAILED");
      assert.is(await c.queue("work").result("log"), undefined);
      assert.equal(await c.queue("work").result("sum"), { sum: 7 }, "also after the job has ended");
      assert.is(await codeOf(c.queue("work").result("unknown")), "JOB_NOT_FOUND");
    });

    test("subscribers of a queue get the progress of its jobs, and how each attempt has ended", async ([a, b]) => {
      const events: QueueEvent[] = [];
      let onLast = (): void => {};
      const last = new Promise<void>((resolve) => {
        onLast = resolve;
      });
      await using _subscription = await a.queue("work").subscribe((event) => {
        events.push(event);
        if (event.type === "completed") onLast();
      });
      await using _worker = b.queue<string>("work").work(
        async (job) => {
          await job.progress(50);
          if (job.attempt === 1) throw new Error("busy");
        },
        { backoffMs: 1 },
      );
      await pushAll(a.queue<string>("work"), "data");
      await last;
      assert.equal(events, [
        { type: "progress", id: "data", attempt: 1, progress: 50 },
        { type: "failed", id: "data", attempt: 1, failedReason: "busy", willRetry: true },
        { type: "progress", id: "data", attempt: 2, progress: 50 },
        { type: "completed", id: "data", attempt: 2, result: undefined, hasResult: true },
      ]);
    });
  },
};

export const queueSchedules: Feature = {
  title: "[schedules of a queue](queue/schedules.md)",
  ifMissing: notSupported((client) => client.queue("work").schedule("tick", "data", { cron: "@daily" })),
  addTests(test) {
    test("a schedule adds one job for each time, although all processes create it, and the leader is killed", async (clients, {
      killLeader,
    }) => {
      const ids: string[] = [];
      let onJob = (): void => {};
      const whenRun = async (count: number): Promise<void> => {
        while (ids.length < count) {
          await new Promise<void>((resolve) => {
            onJob = resolve;
          });
        }
      };
      const run = ({ id, data }: Job<string>): void => {
        ids.push(`${data} ${id}`);
        onJob();
      };
      const workers = await Promise.all(
        clients.map(async (client) => {
          const queue = client.queue<string>("work");
          await queue.schedule("tick", "data", { cron: "* * * * * *", timeZone: "Asia/Tokyo" });
          return queue.work(run, { concurrency: 2 });
        }),
      );
      await whenRun(1);
      await killLeader();
      await whenRun(3);
      await Promise.all(workers.map((worker) => worker.close()));
      const timesMs = ids.map((id) => Number(/^data schedule:tick:(\d+)$/.exec(id)?.[1]));
      assert.equal(timesMs, [...new Set(timesMs)].sort(), "each time has one job");
      assert.ok(timesMs.every((ms) => ms % 1_000 === 0));
      const queue = clients[0].queue("work");
      const [schedule, ...others] = await queue.schedules();
      assert.equal([schedule?.id, schedule?.timeZone, others], ["tick", "Asia/Tokyo", []]);
      assert.ok(await queue.unschedule("tick"));
      assert.is(await codeOf(queue.schedule("tick", "data", { cron: "often" })), "INVALID_ARGUMENT");
    });
  },
};
