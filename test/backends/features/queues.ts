/** Work queues, with workers, delays, groups, flows and schedules. */

import * as assert from "uvu/assert";
import type { Job, Queue, QueueEvent, StreamChunk } from "../../../src/index.ts";
import { UNSTARTED } from "../../support/job-states.ts";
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

/** Takes jobs one after the other, completes them, and returns their data. */
async function completeJobs(queue: Queue<string>, count: number): Promise<string[]> {
  const taken: string[] = [];
  while (taken.length < count) {
    const job = await queue.take();
    taken.push(job.data);
    await job.ack({ result: job.data.toUpperCase() });
  }
  return taken;
}

const waitingFor = async (queue: Queue<string>, id: string) => (await queue.getJob(id))?.waitingFor;

/** Returns a job for `pushBulk`. Its group is the first letter of its id. */
const inGroup = (id: string) => ({ id, data: id, group: id.slice(0, 1) });

const HOUR_MS = 3_600_000;
const NO_JOBS = { waiting: 0, delayed: 0, "waiting-children": 0, active: 0, completed: 0, failed: 0 };

export const queues: Feature = {
  title: "[`queue`](run-jobs.md), with workers and delays",
  ifMissing: notSupported((client) => client.queue("work")),
  addTests(test) {
    test("each job is done once, also after a change of leader", async (clients, { killLeader }) => {
      const [first] = clients;
      const done: number[] = [];
      const end = new AbortController();
      const workers = clients.map(async (client) => {
        for (;;) {
          const job = await client.queue<{ n: number }>("work").take({ signal: end.signal });
          done.push(job.data.n);
          await job.ack();
          if (done.length === 30) end.abort();
        }
      });
      // The workers can end before the last `push` has returned.
      const ends = Promise.all(workers.map((worker) => codeOf(worker)));
      const queue = first.queue<{ n: number }>("work");
      await whenWaiting(queue, 3);
      for (let n = 0; n < 30; n++) {
        assert.ok(await queue.push({ n }, { id: `${n}` }));
        if (n === 10) await killLeader();
      }
      assert.equal(await ends, ["ABORTED", "ABORTED", "ABORTED"]);
      assert.equal(
        done.toSorted((a, b) => a - b),
        Array.from({ length: 30 }, (_, n) => n),
      );
      assert.equal(await queue.getJobCounts(), { ...NO_JOBS, completed: 30 });
    });

    test("a job that fails too often is kept, and can be retried or removed", async ([a, b]) => {
      const queue = a.queue<string>("work", { defaultJobOptions: { attempts: 2 } });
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
          ["2", "worse", 2, "the job was disposed without a call of `ack`"],
          ["1", "bad", 2, "failure 2"],
        ],
      );
      assert.ok(await queue.remove("1"));
      assert.not(await queue.retry("1"));
      assert.ok(await queue.retry("2"));
      const job = await queue.take();
      assert.equal([job.data, job.attempt], ["worse", 1]);
      await job.nack({ delayMs: HOUR_MS });
      assert.is((await queue.getJobCounts()).delayed, 1);
      assert.ok(await queue.changeDelay("2", { delayMs: 0 }));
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

    test("a client that is closed waits for its jobs, and stops waiting for others", async ([a, b, c]) => {
      const queue = c.queue("work");
      await queue.push("data");
      const job = await a.queue("work").take({ visibilityTimeoutMs: 60_000 });
      const closed = codeOf(a.queue("work").take());
      await whenWaiting(queue, 1);
      const waiting = b.queue("work").take();
      await whenWaiting(queue, 2);
      const closing = a.close();
      await job.extend();
      await Promise.all([job.moveToDelayed({ delayMs: 0 }), closing]);
      assert.is(await closed, "CLOSED");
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
      const late = await a.queue("work").take({ visibilityTimeoutMs: 200 });
      const job = await b.queue("work").take();
      assert.ok(late.signal.aborted);
      assert.equal([job.attempt, job.fencingToken > late.fencingToken], [2, true]);
      assert.is(await codeOf(late.ack()), "LOST");
    });

    test("a job that fails is tried again after a delay that doubles, and then is kept with the reason", async ([
      a,
    ]) => {
      const queue = a.queue<string>("work", { defaultJobOptions: { attempts: 3 } });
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
        { backoff: { type: "exponential", delayMs: 40 }, onError },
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
      const queue = a.queue<string>("work", { defaultJobOptions: { attempts: 1 } });
      await pushAll(queue, "sum", "bad", "log");
      const waiting = queue.result("sum");
      const failing = queue.result("bad").catch((reason: unknown) => reason); // It may settle first.
      while ((await c.queue("work").getJobCounts()).waiting < 3) await sleep(10);
      await killLeader();
      await using _worker = b.queue<string>("work", { defaultJobOptions: { attempts: 1 } }).work(({ data }) => {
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

    test("a wait for a result ends after timeoutMs, and the job goes on", async ([a, b]) => {
      const queue = a.queue<string>("work");
      const id = await queue.push("data");
      assert.is(await codeOf(queue.result(id, { timeoutMs: 50 })), "TIMEOUT");
      await (await b.queue("work").take()).ack({ result: 7 });
      assert.is(await queue.result(id, { timeoutMs: HOUR_MS }), 7);
    });

    test("drain removes the waiting and the delayed jobs of a group or of the queue, and no active job", async ([
      a,
      b,
    ]) => {
      const queue = a.queue<string>("work");
      await queue.push("active");
      const active = await b.queue("work").take();
      await queue.pushBulk([
        { data: "waiting", group: "a" },
        { data: "delayed", group: "a", delayMs: HOUR_MS },
        { data: "other", group: "b" },
        { data: "parent", children: [{ data: "child", queue: "other" }] },
      ]);
      assert.is(await queue.drain({ group: "a", states: UNSTARTED }), 2);
      assert.is(await queue.drain({ states: UNSTARTED }), 3);
      assert.equal(await queue.getJobCounts(), { ...NO_JOBS, active: 1 });
      assert.equal(await a.queue("other").getJobCounts(), NO_JOBS);
      await active.ack();
    });

    test("a subscriber gets each step in the life of a job", async ([a, b]) => {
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
          await job.extend(); // Waits for the cluster. Otherwise the end of the attempt might repeat the progress.
          if (job.attempt === 1) throw new Error("busy");
        },
        { backoff: 1 },
      );
      await pushAll(a.queue<string>("work"), "data");
      await last;
      assert.equal(
        events.map(({ id, name, at, previousState, ...event }) => Object.values(event).join(" ")),
        [
          "added waiting 0",
          "started active 1",
          "progress active 1 50",
          "attempt-failed delayed 1 busy error",
          "due waiting 1",
          "started active 2",
          "progress active 2 50",
          "completed completed 2  true",
        ],
      );
    });

    test("a subscriber gets every end of a job once and in order, also across a change of leader", async ([a, b], {
      killLeader,
    }) => {
      const ends: string[] = [];
      const onEvent = (event: QueueEvent): void => {
        if (event.type === "failed") ends.push(`${event.id} ${event.failureCause}`);
        if (event.type === "removed") ends.push(`${event.id} removed`);
      };
      await using _subscription = await a.queue("work").subscribe(onEvent, { onGap: () => ends.push("gap") });
      const queue = b.queue<string>("work", { defaultJobOptions: { attempts: 1 } });
      await queue.push("", { id: "parent", children: [{ id: "child", data: "" }] });
      await (await queue.take()).nack();
      await pushAll(queue, "cancelled", "removed", "silent");
      await killLeader();
      await Promise.all([queue.cancel("cancelled"), queue.remove("removed")]);
      await b.queue("work", { defaultJobOptions: { attempts: 1 } }).take({ visibilityTimeoutMs: 1_500 });
      while (ends.length < 5) await sleep(10);
      assert.equal(ends, ["child error", "parent child", "cancelled cancelled", "removed removed", "silent stalled"]);
    });

    test("retryAll retries more jobs than a page of getJobs has, with their corrected data, but no cancelled job", async ([
      a,
      b,
    ]) => {
      const queue = a.queue<number>("work", { defaultJobOptions: { attempts: 1, removeOnFail: false } });
      const ids = await queue.pushBulk(Array.from({ length: 120 }, (_, data) => ({ data, name: `${data % 2}` })));
      const [cancelled = "", corrected = ""] = ids;
      await queue.cancel(cancelled);
      const worker = queue.work(() => Promise.reject(new Error("down")), { concurrency: 60, onError() {} });
      await Promise.allSettled(ids.map((id) => queue.result(id)));
      await worker.close();
      const { createdAt } = (await queue.getJob(corrected)) ?? {};
      assert.equal([await queue.updateData(corrected, -1), await queue.updateData("unknown", 0)], [true, false]);
      assert.equal([await b.queue("work").retryAll({ name: "1" }), await queue.retryAll()], [60, 59]);
      assert.equal(await queue.getJobCounts(), { ...NO_JOBS, waiting: 119, failed: 1 });
      const job = await queue.getJob(corrected);
      assert.equal([job?.data, job?.createdAt, job?.maxAttempts], [-1, createdAt, 1]);
    });

    test("a debounced job starts only when the job for the older data has ended", async ([a, b]) => {
      const queue = a.queue<string>("work");
      const push = (data: string) => queue.push(data, { deduplication: { id: "document", replace: true } });
      await push("old");
      const old = await b.queue<string>("work").take();
      const [id] = [await push("newer"), await push("newest")];
      assert.is(await waitingFor(queue, id), "earlier-job");
      const next = queue.take();
      await old.ack();
      assert.is((await next).data, "newest");
    });
  },
};

export const queueGroups: Feature = {
  title: "[groups and limits of a queue](share-a-queue-between-tenants.md)",
  ifMissing: notSupported((client) => client.queue("work").setLimits({ concurrency: 1 })),
  addTests(test) {
    test("groups take turns, and keep their places when the leader is killed", async ([a, b], { killLeader }) => {
      await a.queue<string>("work").pushBulk(["a1", "a2", "a3", "a4", "b1", "b2", "c1"].map(inGroup));
      const queue = b.queue<string>("work");
      assert.equal(await completeJobs(queue, 2), ["a1", "b1"]);
      await killLeader();
      assert.equal(await completeJobs(queue, 5), ["c1", "a2", "b2", "a3", "a4"]);
      const groups = (await queue.getGroups()).map(({ id, counts }) => `${id} ${counts.waiting + counts.active}`);
      assert.equal(groups, ["a 0", "b 0", "c 0"]);
    });

    test("the concurrency of a group and of the queue holds for all clients, also after a change of leader", async ([
      a,
      b,
      c,
    ], { killLeader }) => {
      const queue = a.queue<string>("work");
      await queue.setLimits({ concurrency: 3, group: { concurrency: 1 } });
      await queue.setGroupLimits("b", { concurrency: 5 });
      await queue.pushBulk(["a1", "a2", "b1", "b2", "b3"].map(inGroup));
      const active = [await queue.take(), await b.queue("work").take(), await c.queue("work").take()];
      assert.equal(
        active.map(({ id }) => id),
        ["a1", "b1", "b2"],
      );
      await killLeader();
      assert.equal(await queue.getLimits(), { concurrency: 3, group: { concurrency: 1 } });
      const next = c.queue("work").take();
      await whenWaiting(queue, 1);
      assert.is(await waitingFor(queue, "a2"), "group-concurrency");
      assert.is(await waitingFor(queue, "b3"), "queue-concurrency");
      await active[1]?.ack();
      assert.equal([(await next).id, (await next).attempt], ["b3", 1]);
    });

    test("a group that has reached its rate limit holds up no other, and stays limited under a new leader", async ([
      a,
      b,
    ], { killLeader }) => {
      const queue = a.queue<string>("work");
      await queue.setGroupLimits("a", { rateLimit: { limit: 2, windowMs: HOUR_MS } });
      await queue.pushBulk(["a1", "a2", "a3"].map(inGroup));
      assert.equal(await completeJobs(queue, 2), ["a1", "a2"]);
      await killLeader();
      await queue.pushBulk(["b1", "b2"].map(inGroup));
      assert.equal(await completeJobs(queue, 2), ["b1", "b2"]);
      const next = b.queue("work").take();
      await whenWaiting(queue, 1);
      assert.is(await waitingFor(queue, "a3"), "group-rate-limit");
      await queue.setGroupLimits("a", null);
      assert.equal([(await next).id, (await next).attempt], ["a3", 1]);
    });

    test("a group that is paused for a time holds up no other, and resumes by itself under a new leader", async ([
      a,
      b,
    ], { killLeader }) => {
      const queue = a.queue<string>("work");
      await queue.pause({ group: "a", durationMs: 1_000 });
      await queue.pause({ group: "c" });
      await queue.pushBulk(["a1", "b1", "c1"].map(inGroup));
      await killLeader();
      assert.equal((await completeJobs(b.queue("work"), 2)).sort(), ["a1", "b1"]);
      assert.is(await waitingFor(queue, "c1"), "resume");
      await queue.resume({ group: "c" });
      assert.equal(await completeJobs(queue, 1), ["c1"]);
    });

    test("a worker that waits gets a job when the rate limit of the queue allows it again", async ([a, b]) => {
      const queue = a.queue<string>("work");
      await queue.setLimits({ rateLimit: { limit: 2, windowMs: 200 } });
      await queue.pushBulk(["a1", "b1", "c1"].map(inGroup));
      const startMs = performance.now();
      assert.equal(await completeJobs(b.queue("work"), 3), ["a1", "b1", "c1"]);
      assert.ok(performance.now() - startMs >= 199);
    });

    test("ordered jobs keep their order through a retry, a stall and a change of leader, and go on after a failure", async ([
      a,
      b,
    ], { killLeader }) => {
      const queue = a.queue<string>("work", { defaultJobOptions: { ordered: true } });
      await queue.pushBulk(["a1", "a2", "a3"].map(inGroup));
      await (await queue.take()).nack({ delayMs: 50 });
      assert.is(await waitingFor(queue, "a2"), "earlier-job");
      assert.is((await b.queue("work").take({ visibilityTimeoutMs: 1_000 })).id, "a1");
      await killLeader();
      const last = await queue.take();
      assert.equal([last.id, last.attempt], ["a1", 3]);
      await last.nack({ unrecoverable: true });
      assert.ok(await queue.retry("a1"));
      assert.equal(await completeJobs(queue, 3), ["a2", "a3", "a1"]);
    });

    test("a key keeps its order through a change of leader, and a purge erases only its group", async ([a, b], {
      killLeader,
    }) => {
      const queue = a.queue<string>("work");
      await queue.pushBulk(["ax1", "ax2", "ay1", "bx1"].map((id) => ({ ...inGroup(id), orderKey: id.slice(1, 2) })));
      await queue.schedule("a", "report", { everyMs: HOUR_MS, startAt: Date.now() + HOUR_MS, group: "a" });
      await (await queue.take()).nack({ delayMs: HOUR_MS });
      await killLeader();
      assert.equal(await completeJobs(b.queue("work"), 2), ["bx1", "ay1"]);
      assert.is(await waitingFor(queue, "ax2"), "earlier-job");
      assert.is(await queue.purge({ group: "a" }), 3);
      assert.equal([await queue.getJobCounts(), await queue.getSchedules()], [{ ...NO_JOBS, completed: 1 }, []]);
    });
  },
};

export const queueFlows: Feature = {
  title: "[flows of jobs](run-jobs-after-other-jobs.md)",
  ifMissing: notSupported((client) => client.queue("work").push("parent", { children: [{ data: "child" }] })),
  addTests(test) {
    test("a parent gets the results of children that are not kept, also after a change of leader", async ([a, b, c], {
      killLeader,
    }) => {
      const [albums, photos] = [a.queue<string>("albums"), b.queue<string>("photos")];
      const children = ["beach", "hotel"].map((data) => ({ data, queue: "photos", removeOnComplete: true }));
      const id = await albums.push("holiday", { children });
      await using _worker = c.queue("albums").work((job) => job.getChildrenValues());
      await completeJobs(photos, 1);
      await killLeader();
      assert.is(await waitingFor(albums, id), "children");
      await completeJobs(photos, 1);
      assert.equal(await albums.result(id), ["BEACH", "HOTEL"]);
    });

    test("a job keeps its log and the children that it has added through a change of leader", async ([a, b], {
      killLeader,
    }) => {
      const queue = a.queue<string>("work");
      const id = await queue.push("root");
      const job = await queue.take();
      await Promise.all([job.log("split"), job.waitForChildren([{ data: "part" }])]);
      await killLeader();
      await completeJobs(queue, 1);
      const again = await b.queue("work").take();
      assert.equal([await again.getChildrenValues(), await queue.getJobLogs(id)], [["PART"], ["split"]]);
    });

    test("a stream continues through a change of leader, for its worker and its reader", async ([a, b], {
      killLeader,
    }) => {
      const id = await a.queue("work").push(null, { removeOnComplete: true });
      const reader = b.queue("work").readStreams(id);
      const job = await a.queue("work").take();
      const chunks: StreamChunk[] = [];
      async function* source() {
        yield "before";
        while (!chunks.at(-1)?.items.length) chunks.push((await reader.next()).value);
        await killLeader();
        yield "after";
        chunks.push((await reader.next()).value);
      }
      await job.stream("answer", source());
      await job.ack();
      chunks.push(...(await Array.fromAsync(reader)));
      const resets = chunks.filter(({ reset }) => reset).length;
      assert.equal([chunks.flatMap(({ items }) => items), resets, chunks.at(-1)?.done], [["before", "after"], 1, true]);
    });

    test("a child that fails makes its ancestors fail, and a retry resumes the flow", async ([a, b], {
      killLeader,
    }) => {
      const queue = a.queue<string>("work");
      const leaves = ["good", "bad"].map((id) => ({ id, data: id }));
      await queue.push("root", { id: "root", children: [{ id: "middle", data: "middle", children: leaves }] });
      await completeJobs(queue, 1);
      await (await queue.take()).nack({ reason: "out of paper", unrecoverable: true });
      assert.is(await codeOf(queue.result("root")), "JOB_FAILED");
      await killLeader();
      const flow = await b.queue("work").getFlow("root");
      assert.match(flow?.failedReason ?? "", /"bad".*out of paper/);
      assert.equal(
        flow?.children[0]?.children.map(({ state }) => state),
        ["completed", "failed"],
      );
      assert.ok(await queue.retry("root"));
      assert.equal(await completeJobs(queue, 3), ["bad", "middle", "root"]);
    });

    test("a child that is removed fails its parent, unless it is optional", async ([a]) => {
      const queue = a.queue<string>("work");
      await queue.push("strict", { id: "strict", children: [{ id: "needed", data: "" }] });
      await queue.push("lenient", { children: [{ id: "optional", data: "", optional: true }] });
      for (const id of ["needed", "optional"]) assert.ok(await queue.remove(id));
      assert.is(await codeOf(queue.result("strict")), "JOB_FAILED");
      assert.is(await codeOf(queue.retry("strict")), "JOB_NOT_FOUND");
      const job = await queue.take();
      assert.equal([job.data, (await job.getChildren())[0]?.state], ["lenient", "failed"]);
    });

    test("a flow whose last child is rejected adds no job", async ([a]) => {
      const [queue, other] = [a.queue<string>("work"), a.queue<string>("other")];
      await pushAll(other, "taken");
      const children = [{ data: "first" }, { data: "second", queue: other }, { data: "", queue: other, id: "taken" }];
      assert.is(await codeOf(queue.push("root", { children })), "INVALID_ARGUMENT");
      assert.equal([await queue.getJobCounts(), await other.getJobCounts()], [NO_JOBS, { ...NO_JOBS, waiting: 1 }]);
    });
  },
};

export const queueSchedules: Feature = {
  title: "[schedules of a queue](add-jobs-on-a-schedule.md)",
  ifMissing: notSupported((client) => client.queue("work").schedule("tick", "data", { cron: "@daily" })),
  addTests(test) {
    test("a schedule begins at startAt, goes on after a cancelled job, and ends at its limit", async ([a]) => {
      const queue = a.queue<string>("work");
      const startAt = new Date(Date.now() + 300);
      await queue.schedule("twice", "", { everyMs: 70, startAt, limit: 2, missed: "all" });
      while ((await queue.getJobCounts()).waiting === 0) await sleep(10);
      assert.ok(await queue.cancel(`schedule:twice:${startAt.getTime()}`));
      const job = await queue.take();
      await job.ack();
      assert.equal(
        [job.id, (await queue.getSchedules())[0]?.hasEnded],
        [`schedule:twice:${startAt.getTime() + 70}`, true],
      );
    });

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
      const [schedule, ...others] = await queue.getSchedules();
      assert.equal([schedule?.id, schedule?.timeZone, others], ["tick", "Asia/Tokyo", []]);
      assert.ok(await queue.unschedule("tick"));
      assert.is(await codeOf(queue.schedule("tick", "data", { cron: "often" })), "INVALID_ARGUMENT");
    });
  },
};
