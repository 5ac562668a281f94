/** Tests the backend for BullMQ where Redis has no counterpart. `comparison.test.ts` covers the rest. */

// @slow @node-only

import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import {
  FlowProducer,
  type Job,
  type Processor,
  Queue,
  QueueEvents,
  WaitingChildrenError,
  Worker,
  type WorkerOptions,
} from "bullmq";
import * as assert from "uvu/assert";
import { type BackendOptions, createBackend } from "../../../src/adapters/bullmq.ts";
import { ConclaveError } from "../../../src/base/errors.ts";
import { type FixedHostsOptions, join } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { eventually } from "../../support/network.ts";
import { failReads } from "../../support/read-errors.ts";
import { afterTest, suite } from "../../support/suite.ts";
import { freePort } from "../../support/systems.ts";
import { replace } from "../../support/virtual-time.ts";
import { collectWarnings, collectWarningsStartingWith } from "../../support/warnings.ts";

const test = suite("BullMQ: the backend");

const OPTIONS = { connection: {} };
const codeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    () => "succeeds",
    ({ code }) => code,
  );

/** A promise that also resolves when its test fails, because `close` waits for the calls that it holds up. */
function createGate() {
  const { promise, resolve } = Promise.withResolvers<void>();
  return { promise, resolve, [Symbol.dispose]: () => resolve() };
}

type Hook = (send: () => Promise<unknown>) => Promise<unknown>;

/**
 * Starts a node, with a queue "work" of BullMQ. `calls` has the names of the calls that its client has made for queues.
 */
async function start({
  fakeTimers,
  ...options
}: Pick<FixedHostsOptions, "quotaBytes" | "diskQuotaBytes"> & BackendOptions = {}) {
  const environment = { ...realEnvironment, disk: new MemoryDisk() };
  const peers = { a: `ws://127.0.0.1:${await freePort()}` };
  const node = await join({ id: "a", peers, dataDir: "data", environment, thread: false, ...options });
  const { client } = node;
  const calls: string[] = [];
  const queues = client["queueContext"];
  const hooks = new Map<string, Hook>();
  const methods = Object.entries({ ...queues.machine(), wait: queues.waits.wait.bind(queues.waits) }).map(
    ([name, call]) => [
      name,
      (...args: never[]) => {
        const [hook, send] = [hooks.get(name), () => (call as (...args: never[]) => Promise<unknown>)(...args)];
        calls.push(name);
        return hook === undefined ? send() : hook(send);
      },
    ],
  );
  queues.machine = () => Object.fromEntries(methods);
  queues.waits.wait = Object.fromEntries(methods).wait;
  const backend = createBackend(client, { fakeTimers });
  const opened: { close(force: boolean): Promise<void> }[] = [];
  const open = <T extends (typeof opened)[number]>(one: T): T => opened[opened.push(one) - 1] as T;
  return {
    [Symbol.asyncDispose]: () => Promise.all(opened.map((one) => one.close(true))).then(() => node.close()),
    client,
    disk: environment.disk,
    calls,
    /** Replaces the calls with a name. */
    hooks,
    queue: open(new Queue<Job["data"]>("work", OPTIONS, backend)),
    flows: open(new FlowProducer(OPTIONS, backend)),
    listen: (lastEventId = "$") => open(new QueueEvents("work", { ...OPTIONS, lastEventId }, backend)),
    work: (run: Processor | string | null, more: Partial<WorkerOptions> = {}) =>
      open(new Worker("work", run, { ...OPTIONS, ...more }, backend)),
  };
}

test("an idle worker sends no commands, and is notified of the next job", async () => {
  await using system = await start();
  const { queue, work, calls } = system;
  const worker = work(async () => {}, { drainDelay: 0.001, stalledInterval: 1 });
  const backend = worker.getBackend();
  const waitForJob = backend.waitForJob.bind(backend);
  const waited = Promise.withResolvers<void>();
  let waits = 0;
  backend.waitForJob = (seconds) => {
    if (calls.includes("wait") && ++waits === 20) waited.resolve();
    return waitForJob(seconds);
  };
  await waited.promise;
  assert.equal(calls, ["take", "wait"]);
  await Promise.all([once(worker, "completed"), queue.add("a", {})]);
});

test("close of the client lets the running jobs of a worker and their listeners finish, and starts no further job", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const client = await cluster.connect();
  const warnings = collectWarningsStartingWith("close()");
  using gate = createGate();
  const [events, queue] = [[] as string[], new Queue("work", OPTIONS, createBackend(cluster.client))];
  await queue.addBulk(["a", "b"].map((name) => ({ name, data: {} })));
  const run = (): Promise<void> => {
    events.push("started");
    return gate.promise;
  };
  const worker = new Worker("work", run, { ...OPTIONS, concurrency: 3 }, createBackend(client));
  const reports = new Queue("reports", OPTIONS, createBackend(client));
  // A large job takes longer than the check whether the worker's jobs have ended.
  const report = () => reports.addBulk(Array(500).fill({ name: "a", data: "x".repeat(1_000) }));
  worker.on("completed", () => report().then(() => events.push("completed"))).on("error", () => {});
  afterTest(() => worker.close(true));
  await eventually("both jobs", () => events.length === 2);
  const closing = client.close().then(() => events.push("closed"));
  await queue.add("c", {});
  gate.resolve();
  await closing;
  assert.equal([events.slice(2), warnings], [["completed", "completed", "closed"], []]);
  assert.equal(await queue.getJobCounts("completed", "waiting"), { completed: 2, waiting: 1 });
});

test("a read error of a job's data or of its child's result costs no attempt, and holds up no other job", async () => {
  await using system = await start();
  const { client, disk, queue, flows, work } = system;
  const large = "x".repeat(1_000);
  await flows.add({ name: "parent", queueName: "work", children: [{ name: "child", queueName: "parts" }] });
  await (await client.queue("parts").take()).ack({ result: large });
  await queue.addBulk([
    { name: "large", data: large },
    { name: "small", data: "" },
  ]);
  for await (const _ of client.cluster.backup()); // Writes the payload file.
  const heal = failReads(disk);
  const run = async (job: Job) => (job.name === "parent" ? Object.values(await job.getChildrenValues())[0] : job.data);
  const results: unknown[] = [];
  work(run, { maxStartedAttempts: 1 }).on("completed", (_, result) => [results.push(result), heal()]);
  await eventually("all jobs", () => results.length === 3);
  assert.equal(results, ["", large, large]);
});

test("a worker emits drained only when no job waits, also if another worker leaves its share of a burst", async () => {
  await using system = await start();
  const { client, queue, work, calls } = system;
  let started = 0;
  const worker = work(async () => {}, { concurrency: Number.MAX_VALUE }).on("active", () => started++);
  await eventually("the wait", () => calls.includes("wait"));
  void client["queueContext"].waits.wait(
    { queue: "work", consumer: "frozen", count: 10 },
    new AbortController().signal,
  );
  await client.get("follows the waits");
  const drained = new Promise((resolve) => worker.once("drained", () => resolve(started)));
  await queue.addBulk(Array.from({ length: 10 }, () => ({ name: "a", data: {} })));
  assert.is(await drained, 10);
});

test("a worker that has stopped waiting does not keep the other workers of its process from being notified", async () => {
  await using system = await start();
  const { queue, work, calls } = system;
  const waiting = (count: number) =>
    eventually("the wait", () => calls.filter((name) => name === "wait").length === count);
  const manual = work(null, { drainDelay: 0.001 });
  for (const token of ["finds none", "waits in vain"]) await manual.getNextJob(token);
  await waiting(1);
  const worker = work(async () => {});
  await waiting(2);
  await Promise.all([once(worker, "completed"), queue.add("a", {})]);
});

for (const [ending, options, expected] of [
  ["is retried at once", { attempts: 2 }, ["failed", "completed"]],
  ["has a back-off", { attempts: 2, backoff: 1 }, ["failed", "completed"]],
  ["is removed", { removeOnFail: true }, ["failed"]],
] as const) {
  test(`a failure counts once if its response is lost, and the job ${ending}`, async () => {
    await using system = await start();
    const { queue, work, hooks, calls } = system;
    const { id = "" } = await queue.add("a", {}, options);
    const isDue = eventually("the end of the back-off", async () => {
      return (await queue.getJob(id))?.attemptsMade !== 0 && (await queue.getDelayedCount()) === 0;
    });
    hooks.set("take", async (send) => {
      hooks.set("take", (next) => isDue.then(next));
      return send();
    });
    hooks.set("nack", async (send) => {
      hooks.delete("nack");
      await Promise.all([send(), isDue]);
      throw new ConclaveError("UNKNOWN_OUTCOME", "The response was lost.");
    });
    const events: string[] = [];
    const worker = work(async ({ attemptsMade }) => assert.is(attemptsMade, 1));
    for (const event of ["failed", "completed", "error"] as const) worker.on(event, () => events.push(event));
    await eventually("the events", () => events.length >= expected.length);
    assert.equal([events, calls.filter((name) => name === "nack").length], [expected, 2]);
  });
}

test("a worker does not report a lost lock if its renewal arrives after the end of the job", async () => {
  await using system = await start();
  const { queue, work, hooks } = system;
  const manual = work(null);
  await queue.add("a", {});
  const job = await manual.getNextJob("token");
  hooks.set("extend", (send) =>
    Promise.resolve()
      .then(() => job.moveToCompleted(1, "token", false))
      .then(send),
  );
  assert.equal(await manual.extendJobLocks(["1"], ["token"], 30_000), []);
});

test("getJobs reads a bounded number of jobs at once, and fails as a whole if the cluster does not respond", async () => {
  await using system = await start();
  const { queue, hooks, calls } = system;
  const jobs = await queue.addBulk(Array.from({ length: 200 }, () => ({ name: "a", data: {} })));
  hooks.set("record", () => Promise.reject(new ConclaveError("TIMEOUT", "The cluster did not respond.")));
  const codes = await Promise.all(jobs.map(({ id = "" }) => codeOf(queue.getJob(id))));
  assert.equal([[...new Set(codes)], calls.filter((name) => name === "record").length], [["TIMEOUT"], 64]);
  hooks.clear();
  assert.is((await queue.getJobs()).length, 200);
});

test("deduplication does not replace a job that is suspended between its steps", async () => {
  await using system = await start();
  const own = system.client.queue("work");
  await using _worker = own.work((job) => job.receive("go"));
  const add = () => system.queue.add("a", {}, { deduplication: { id: "key", replace: true } });
  const { id = "" } = await add();
  await eventually("the suspension", async () => (await own.getJob(id))?.waitingFor === "message");
  assert.is((await add()).id, id);
});

test("as in Redis, an id can be a number, a number can be text, and null stands for a missing option", async () => {
  await using system = await start();
  const { queue, work } = system;
  const [one, seven, minute, none] = [1, 7, "60000", null] as never[] as [never, never, never, never];
  const deduplication = { id: seven, keepLastIfActive: none };
  await queue.add("a", {}, { deduplication, removeOnComplete: { age: none, count: none } });
  await queue.updateJobProgress(one, 50);
  await queue.addJobLog(one, "line", "5" as never);
  assert.equal([(await queue.getJobLogs(one)).logs, await queue.getDeduplicationJobId(seven)], [["line"], "1"]);
  assert.is(await queue.removeDeduplicationKey(seven), 1);
  await queue.upsertJobScheduler(seven, { every: minute });
  work(async () => {}, { name: seven, limiter: none });
  await eventually("both jobs", async () => (await queue.getCompletedCount()) === 2);
  const { next = Number.NaN } = (await queue.getJobScheduler(seven)) ?? {};
  assert.ok(next <= Date.now() + 60_000);
  assert.is(await queue.removeJobScheduler(seven), true);
  await queue.rateLimit(minute);
  assert.ok((await queue.getRateLimitTtl()) > 0);
});

test("a listener that can't be listed because its queue has too many does not try again", async () => {
  await using system = await start();
  const { client, listen } = system;
  client.presence = () => Promise.reject(new ConclaveError("BUSY", "The topic has 1,000 members."));
  const [[warning]] = await Promise.all([once(process, "warning"), listen().waitUntilReady()]);
  assert.match(warning.message, "getQueueEvents miss this process");
});

test("a worker pauses after a wait that fails for good, instead of reporting the error ten times a second", async () => {
  await using system = await start();
  const { work, hooks } = system;
  const backend = work(null).getBackend();
  const refusal = Promise.withResolvers<void>();
  hooks.set("wait", async () => {
    refusal.resolve();
    throw new ConclaveError("FORBIDDEN", "The secret was revoked.");
  });
  const waiting = codeOf(backend.waitForJob(60));
  await refusal.promise;
  assert.is(await Promise.race([waiting, new Promise((resolve) => setImmediate(resolve, "pauses"))]), "pauses");
  await backend.close();
  assert.is(await waiting, "FORBIDDEN");
});

test("a worker fills its slots with one command, and gives back the jobs for slots that it no longer has", async () => {
  await using system = await start();
  const { queue, work, calls } = system;
  await queue.addBulk(Array.from({ length: 30 }, () => ({ name: "a", data: {} })));
  const tokens = new Map<string, string>();
  const hang: Processor = ({ id = "" }, token = "") => new Promise(() => tokens.set(id, token));
  work(hang, { concurrency: 10 });
  await eventually("ten jobs", () => tokens.size === 10);
  assert.is(calls.filter((name) => name === "take").length, 1);
  await (await queue.getJob("10"))?.moveToCompleted(null, tokens.get("10") ?? "", false);

  work(hang, { concurrency: 10 }).concurrency = 2;
  await eventually("two more jobs", async () => tokens.size === 12 && (await queue.getActiveCount()) === 11);
  const [next] = await queue.getWaiting();
  assert.equal([next?.id, next?.attemptsStarted], ["13", 0]);
});

test("add resolves before its job starts, even if the worker's request shares its commit", async () => {
  await using system = await start();
  const { queue, work } = system;
  const worker = work(null);
  const order: string[] = [];
  worker.on("active", () => order.push("started"));
  await queue.resume(); // Opens the session.
  // The worker's request leaves in the same turn of the event loop, just after the job.
  const added = new Promise((resolve) => setImmediate(resolve)).then(
    async () => (await queue.add("a", {})) && order.push("added"),
  );
  await Promise.all([added, worker.getNextJob("token", { block: false })]);
  assert.equal(order, ["added", "started"]);
});

test("calls of add share a command, and an invalid job fails alone", async () => {
  await using system = await start();
  const { queue, calls } = system;
  const added = await Promise.all(["a", "b", "c"].map((name) => queue.add(name, {})));
  assert.equal([added.map(({ id }) => id), calls], [["1", "2", "3"], ["push"]]);
  const outcomes = await Promise.all(["d", "x".repeat(600), "e"].map((name) => codeOf(queue.add(name, {}))));
  assert.equal(outcomes, ["succeeds", "INVALID_ARGUMENT", "succeeds"]);
  assert.equal((await queue.getWaiting()).map(({ name }) => name).join(""), "abcde");
});

test("calls that are not awaited keep their order", async () => {
  await using system = await start();
  const { queue } = system;
  const bulk = Array.from({ length: 1_200 }, () => ({ name: "bulk", data: {} }));
  void queue.add("first", {});
  void queue.addBulk(bulk);
  void queue.drain();
  const last = await queue.add("last", {});
  assert.equal([last.id, await queue.getWaitingCount()], ["1202", 1]);
});

test("upserts of job schedulers hold up only the calls that depend on them", async () => {
  await using system = await start();
  const { queue, hooks, calls, listen } = system;
  using gate = createGate();
  hooks.set("addSchedulerJob", (send) => gate.promise.then(send));
  const upserts = Array.from({ length: 70 }, (_, i) => queue.upsertJobScheduler(`s${i}`, { every: 60_000 }));
  const countSent = (): number => calls.filter((name) => name === "addSchedulerJob").length;
  await eventually("the first upserts", () => countSent() >= 64);
  const dependent = Promise.all([queue.removeJobScheduler("s69"), queue.getJobSchedulersCount()]);
  await listen().waitUntilReady();
  await queue.add("a", {}, { jobId: "own" });
  const [job, ...others] = await Promise.all([queue.getJob("own"), queue.isPaused(), queue.getJobScheduler("other")]);
  assert.equal([job?.name, ...others, countSent()], ["a", false, undefined, 64]);
  gate.resolve();
  await Promise.all(upserts);
  assert.equal(await dependent, [true, 69]);
});

test("clean, drain and retryJobs hold up an add only if it can be a duplicate", async () => {
  await using system = await start();
  const { queue, hooks } = system;
  const cleanBoth = () => Promise.all([queue.clean(0, 0, "completed"), queue.clean(0, 0, "failed")]);
  for (const sweep of [cleanBoth, () => queue.drain(), () => queue.retryJobs()]) {
    using gate = createGate();
    hooks.set("sweep", async (send) => {
      const result = await send();
      await gate.promise;
      return result;
    });
    const order: string[] = [];
    const add = (name: string, options = {}) => queue.add(name, {}, options).then(() => order.push(name));
    const all = [sweep(), add("plain"), add("with id", { jobId: "own" }), add("later")];
    await eventually("the first job", () => order.length > 0);
    await system.client.put("follows the jobs", "");
    assert.equal(order, ["plain"]);
    gate.resolve();
    await Promise.all(all);
    assert.equal(order, ["plain", "with id", "later"]);
  }
});

test("each API runs the jobs of the other", async () => {
  await using system = await start();
  const { client, queue, work, listen } = system;
  const own = client.queue<{ n: number }>("work");
  const job = await queue.add("double", { n: 2 }, { attempts: 2 });
  assert.equal((await own.getJob("1"))?.data, { n: 2 });
  await (await own.take()).nack({ delayMs: 0 });
  await (await own.take()).ack({ result: 4 });
  assert.is(await job.waitUntilFinished(listen()), 4);

  work(async ({ data }) => data.n * 2);
  assert.is(await own.result(await own.push({ n: 3 })), 6);
  await own.schedule("often", { n: 1 }, { everyMs: 10, limit: 2 });
  await eventually("the scheduled jobs", async () => (await queue.getCompletedCount()) === 4);
});

test("a worker of Conclave warns that it stops a job scheduler", async () => {
  await using system = await start();
  const warnings = collectWarnings("work");
  const own = system.client.queue("work");
  await using _worker = own.work(() => {});
  await own.result(await own.push(1, { id: "repeat:the order" }));
  assert.equal(warnings, []);
  const { id = "" } = await system.queue.upsertJobScheduler("hourly", { every: 3_600_000 });
  await own.result(id);
  assert.is(await system.queue.getDelayedCount(), 0);
  assert.match(warnings.join(), 'The job scheduler "hourly" of BullMQ stops');
});

test("a worker of BullMQ warns that it ignores maxRunMs", async () => {
  await using system = await start();
  const warnings = collectWarnings("work");
  const own = system.client.queue("work");
  system.work(async () => {});
  await own.result(await own.push(1));
  assert.equal(warnings, []);
  await own.result(await own.push(2, { maxRunMs: 60_000 }));
  assert.match(warnings.join(), "ignores `maxRunMs`");
});

test("cancel does not stop a job scheduler", async () => {
  await using system = await start();
  const { client, queue } = system;
  const { id = "" } = await queue.upsertJobScheduler("yearly", { pattern: "0 0 1 1 *" });
  assert.is(await codeOf(client.queue("work").cancel(id)), "INVALID_ARGUMENT");
});

test("a job scheduler can be upserted after its next job was promoted and has run", async () => {
  await using system = await start();
  const { queue, work } = system;
  const upsert = (data: number) => queue.upsertJobScheduler("yearly", { pattern: "0 0 1 1 *" }, { data });
  await Promise.all([
    once(
      work(async () => {}),
      "completed",
    ),
    (await upsert(1)).promote(),
  ]);
  await upsert(2);
  assert.equal(
    (await queue.getDelayed()).map(({ data }) => data),
    [2],
  );
  const [next] = await queue.getDelayed();
  assert.is(next?.id, `repeat:yearly:${next?.opts.prevMillis}`, "the worker computes the next time from prevMillis");
});

test("a job whose result is too large completes without it, unless it has a parent", async () => {
  await using system = await start();
  const { queue, flows, work } = system;
  const worker = work(async () => "x".repeat(2_000_000));
  const [[error], job] = await Promise.all([once(worker, "error"), queue.add("a", {}, { attempts: 3 })]);
  assert.equal([error.code, await job.getState()], ["RESULT_NOT_STORED", "completed"]);

  worker.on("error", () => {});
  const failed = new Promise<Job | undefined>((resolve) => worker.once("failed", resolve));
  await flows.add({ queueName: "work", name: "parent", children: [{ queueName: "work", name: "child" }] });
  assert.match((await failed)?.failedReason ?? "", "The result has");
});

test.slow("when the quota is used up, add fails, and workers finish every job", async () => {
  await using system = await start({ quotaBytes: 4 * 1024 * 1024 });
  const { queue, work } = system;
  const jobs = Array.from({ length: 50 }, () => ({ name: "a", data: "x".repeat(200) }));
  let code: unknown;
  do code = await codeOf(queue.addBulk(jobs));
  while (code === "succeeds");
  assert.is(code, "QUOTA_EXCEEDED");
  const count = await queue.getWaitingCount();
  const run = async ({ id }: Job) => (Number(id) % 2 === 0 ? "y".repeat(200) : Promise.reject(new Error("no")));
  work(run, { concurrency: 16 }).on("error", () => {});
  await eventually("all jobs", async () => (await queue.getJobCountByTypes("completed", "failed")) === count);
  assert.is(await queue.getCompletedCount(), count / 2);
  await queue.clean(0, 0);
  await queue.add("again", {});
});

test.slow("without capacity, a result and a scheduler wait, and a job that adds a job fails", async () => {
  await using system = await start({ diskQuotaBytes: 4 * 2 ** 20 });
  const { queue, work, client } = system;
  const large = "x".repeat(10_000);
  await queue.upsertJobScheduler("hourly", { every: 3_600_000 }, { name: "tick", data: large });
  const [, returning] = await queue.addBulk(["add", "return"].map((name) => ({ name, data: {} })));
  for (let i = 0; i < 5; i++) await client.put(`filler/${i}`, new Uint8Array(900_000));
  const [runs, errors, failures]: [string[], string[], unknown[]] = [[], [], []];
  const run = async ({ name }: Job) =>
    runs.push(name) && (name === "add" ? (await queue.add("next", large)).id : large);
  work(run, { concurrency: 2, lockDuration: 1_000 })
    .on("error", ({ message }) => errors.push(message))
    .on("failed", (job, error) => failures.push([job?.name, Object(error).code]));
  await eventually("three waits", () => errors.filter((text) => text.includes("repeatable job")).length >= 3);
  await client.deletePrefix("filler/");
  await eventually("all jobs", async () => (await queue.getCompletedCount()) === 2);
  assert.equal([failures, runs.sort()], [[["add", "QUOTA_EXCEEDED"]], ["add", "return", "tick"]]);
  for (const job of await queue.getCompleted()) assert.equal([job.attemptsMade, job.stalledCounter], [1, 0]);
  assert.equal([(await queue.getJob(returning?.id ?? ""))?.returnvalue, await queue.getDelayedCount()], [large, 1]);
});

test.slow("a worker that closes gives back a job whose result waits, without a failure", async () => {
  await using system = await start({ diskQuotaBytes: 4 * 2 ** 20 });
  const { queue, work, client, calls } = system;
  const { id = "" } = await queue.add("a", {});
  for (let i = 0; i < 5; i++) await client.put(`filler/${i}`, new Uint8Array(900_000));
  const worker = work(async () => "x".repeat(10_000));
  await eventually("the wait", () => calls.includes("extend"));
  await worker.close();
  const job = await queue.getJob(id);
  assert.equal([await job?.getState(), job?.attemptsMade, job?.attemptsStarted], ["waiting", 0, 1]);
});

test.slow("a full queue drains if each job adds its next step to it", async () => {
  await using system = await start({ diskQuotaBytes: 4 * 2 ** 20 });
  const { queue, work } = system;
  const add = (name: string) => queue.add(name, "x".repeat(100_000), { removeOnComplete: true });
  const worker = work(async ({ name }) => void (name === "first" ? await add("second") : done++), { autorun: false });
  let [added, done] = [0, 0];
  while ((await codeOf(add("first"))) === "succeeds") added++;
  void worker.run();
  await eventually("all jobs", () => done === added);
});

test.slow("parents whose children do not fit start later, and none of them fails", async () => {
  await using system = await start({ diskQuotaBytes: 4 * 2 ** 20 });
  const { queue, work, client } = system;
  const warnings = collectWarnings("work");
  const parents = await queue.addBulk(Array.from({ length: 50 }, () => ({ name: "parent", data: {} })));
  let delay = 1e9;
  work(async (job, token = "") => {
    if (job.name === "child" || job.attemptsStarted > 1) return;
    const parent = { id: `${job.id}`, queue: queue.qualifiedName };
    await queue.add("child", "x".repeat(100_000), { parent, delay, removeOnComplete: true });
    if (await job.moveToWaitingChildren(token)) throw new WaitingChildrenError();
  });
  await eventually("the warning", () => warnings.some((text) => text.includes("held back")));
  assert.is((await client.queue("work").getJob(`${parents.at(-1)?.id}`))?.waitingFor, "capacity");
  delay = 0;
  await queue.promoteJobs();
  await eventually("all parents", async () => (await queue.getCompletedCount()) === parents.length);
});

test.slow("a job with a parent has capacity in a full queue", async () => {
  await using system = await start({ diskQuotaBytes: 4 * 2 ** 20 });
  const { queue } = system;
  const [{ id = "" }, large] = [await queue.add("parent", {}), "x".repeat(100_000)];
  while ((await codeOf(queue.add("a", large))) === "succeeds");
  await queue.add("child", large, { parent: { id, queue: queue.qualifiedName } });
});

for (const [quota, bytes] of [
  ["quotaBytes", 4 * 2 ** 20],
  ["diskQuotaBytes", 8 * 2 ** 20],
] as const) {
  test.slow(`the remedy of the error at ${quota} frees capacity, and removes no unfinished job`, async () => {
    await using system = await start({ [quota]: bytes });
    const { queue, work } = system;
    await queue.add("reminder", {}, { delay: 3_600_000 });
    const worker = work(async () => {});
    // The data of a job is on the disk, and its progress is in memory.
    const add = () => queue.add("a", "x".repeat(quota === "quotaBytes" ? 1 : 200_000));
    const fill = async (): Promise<never> => {
      for (;;) {
        const [job] = await Promise.all([add(), once(worker, "completed")]);
        await job.updateProgress("x".repeat(15_000));
      }
    };
    assert.match(await fill().catch(({ message }) => message), 'With BullMQ, `queue.clean(0, 0, "completed")`');
    assert.is(await codeOf(queue.drain({ states: ["completed"] } as never)), "INVALID_ARGUMENT");
    await queue.clean(0, 0, "completed");
    assert.equal(await queue.getJobCounts("completed", "delayed"), { completed: 0, delayed: 1 });
    await add();
  });
}

test.slow("a running job completes although its progress does not fit", async () => {
  await using system = await start({ quotaBytes: 4 * 2 ** 20 });
  const jobs = await system.queue.addBulk(Array.from({ length: 80 }, () => ({ name: "a", data: {} })));
  system.work((job) => job.updateProgress("x".repeat(60_000)));
  await eventually("all jobs", async () => (await system.queue.getCompletedCount()) === jobs.length);
});

test.slow("obliterate works when finished jobs have used up the quota", async () => {
  await using system = await start({ quotaBytes: 4 * 2 ** 20 });
  const { queue, work } = system;
  const jobs = await queue.addBulk(Array.from({ length: 400 }, () => ({ name: "a", data: {} })));
  const worker = work(async () => {}, { concurrency: 50 });
  await eventually("all jobs", async () => (await queue.getCompletedCount()) === jobs.length);
  await worker.close();
  for (const length of [15_000, 1_000, 50]) {
    while ((await codeOf((jobs.pop() as Job).updateProgress("x".repeat(length)))) === "succeeds");
  }
  await queue.obliterate();
  await queue.add("again", {});
});

test.slow("a call that fails after its first command says how many jobs it has changed", async () => {
  await using system = await start({ quotaBytes: 4 * 2 ** 20 });
  const { queue, hooks } = system;
  const jobs = Array.from({ length: 20_000 }, () => ({ name: "a", data: {}, opts: { delay: 3_600_000 } }));
  const ofBulk = await queue.addBulk(jobs).catch((error) => error);
  assert.equal([ofBulk.code, ofBulk.details.ids?.length], ["QUOTA_EXCEEDED", await queue.count()]);
  assert.not.match(ofBulk.message, "Nothing was changed");

  hooks.set("continueOperation", () => Promise.reject(new ConclaveError("BUSY", "Busy. Nothing was changed.")));
  const { message } = await queue.clean(0, 0, "delayed").catch((error) => error);
  assert.is(message, `Busy. The call has already changed ${ofBulk.details.ids.length - (await queue.count())} jobs.`);
});

test.slow("a listener that has missed events still gets the recent ones", async () => {
  await using system = await start({ quotaBytes: 4 * 2 ** 20 });
  const { queue, work, listen } = system;
  const [[, lastEventId]] = await Promise.all([once(listen(), "added"), queue.add("a", {})]);
  const worker = work(async (job) => {
    for (let i = 0; i < 60; i++) await job.updateProgress("x".repeat(20_000));
  });
  await once(worker, "completed");
  const seen: string[] = [];
  listen(lastEventId)
    .on("error", (error) => seen.push((error as ConclaveError).code))
    .on("completed", () => seen.push("completed"))
    .on("paused", () => seen.push("paused"));
  await eventually("the gap", async () => seen.length > 0);
  await queue.pause();
  await eventually("the pause", async () => seen.includes("paused"));
  assert.equal(seen, ["COMPACTED", "completed", "paused"]);
});

test.slow("calls for a job keep their order, even if its large flow takes several commands", async () => {
  await using system = await start();
  const { queue, flows, client } = system;
  const [own, opts] = [client.queue("work"), { jobId: "root" }];
  const children = Array.from({ length: 2_100 }, () => ({ queueName: "rows", name: "row" }));
  const addFlow = () => flows.add({ queueName: "work", name: "old", opts, children });
  for (const add of [
    () => queue.add("new", {}, opts),
    () => queue.addBulk([{ name: "new", data: {}, opts }]),
    () => flows.add({ queueName: "work", name: "new", opts }),
    () => own.push({}, { id: "root", name: "new" }),
  ]) {
    await addFlow();
    await Promise.all([queue.remove("root"), add()]);
    assert.is((await queue.getJob("root"))?.name, "new");
    await queue.remove("root");
  }

  await own.push({}, { id: "root", children: [1, 2, 3].map((data) => ({ data })) });
  const leaves = Array.from({ length: 700 }, () => ({ queue: "rows", data: 0 }));
  for (let i = 0; i < 3; i++) await (await own.take()).waitForChildren(leaves);
  assert.equal(await Promise.all([own.cancel("root"), own.retry("root"), own.cancel("root")]), [true, true, true]);
  assert.is((await client.queue("rows").getJobCounts()).failed, 2_100);
});

test("a worker that has lost its lock can't end the next attempt, and a job that stalls too often fails", async () => {
  await using system = await start();
  const { queue, work, listen } = system;
  const [events, manual] = [listen(), work(null, { maxStalledCount: 1 })];
  await queue.add("a", {}, { attempts: 5 });
  const stall = (job: Job, token: string) => Promise.all([once(events, "stalled"), job.extendLock(token, 10)]);
  const first = await manual.getNextJob("one");
  await stall(first, "one");
  const second = await manual.getNextJob("two");
  assert.is.not(await codeOf(first.moveToCompleted("late", "one")), "succeeds");
  await stall(second, "two");
  const [job] = await once(
    work(async () => assert.unreachable()),
    "failed",
  );
  assert.equal([job.failedReason, job.stalledCounter], ["job stalled more than allowable limit", 2]);
});

test("jobs with equal timestamps and delays run in their order", async () => {
  await using system = await start();
  const { queue, work } = system;
  const [ids, timestamp] = [[] as unknown[], Date.now()];
  for (let i = 0; i < 20; i++) await queue.add("a", {}, { timestamp, delay: 300 });
  work(async ({ id }) => ids.push(Number(id)));
  await eventually("all jobs", () => ids.length === 20);
  assert.equal(
    ids,
    Array.from({ length: 20 }, (_, i) => i + 1),
  );
});

test("a replaced Date ends delays only with the option fakeTimers", async () => {
  for (const fakeTimers of [undefined, true]) {
    await using system = await start({ fakeTimers });
    await system.queue.add("a", {}, { delay: 3_600_000 });
    const later = Date.now() + 7_200_000;
    const restore = replace(Date, { now: () => later });
    const job = await system.work(null).getNextJob("token", { block: false }).finally(restore);
    assert.is(job?.name, fakeTimers && "a");
  }
});

test("a listener continues after lastEventId, and reports an id of Redis", async () => {
  await using system = await start();
  const { queue, listen } = system;
  const [[, id]] = await Promise.all([
    once(listen(), "added"),
    queue.addBulk(["a", "b"].map((name) => ({ name, data: {} }))),
  ]);
  assert.is((await once(listen(id), "added"))[0].name, "b");
  assert.is((await once(listen("0"), "added"))[0].name, "a");
  assert.is((await once(listen("1700000000000-0"), "error"))[0].code, "INVALID_ARGUMENT");
});

test("waitUntilFinished returns the large result of a removed job while its event is still on the way", async () => {
  await using system = await start();
  const { queue, work, listen, hooks } = system;
  const events = listen();
  hooks.set("job", () => new Promise(() => {}));
  const worker = work(async () => "x".repeat(5_000));
  const [, job] = await Promise.all([once(worker, "completed"), queue.add("a", {}, { removeOnComplete: true })]);
  assert.is((await job.waitUntilFinished(events)).length, 5_000);
});

test("an event has a result that is too large for the cluster's changes", async () => {
  await using system = await start();
  const { queue, work, listen } = system;
  const completed = once(listen(), "completed");
  work(async () => "x".repeat(5_000), { removeOnComplete: { count: 0 } });
  await queue.add("a", {});
  assert.is((await completed)[0].returnvalue.length, 5_000);
});

test("an event has the large result of a job that was removed or cleaned before the listener read it", async () => {
  await using system = await start();
  const { queue, work, listen } = system;
  const manual = work(null);
  for (const remove of [(job: Job) => job.remove(), () => queue.clean(0, 0, "completed")]) {
    await queue.add("a", {});
    const job = await manual.getNextJob("token");
    await job.moveToCompleted("x".repeat(5_000), "token", false);
    await remove(job);
    assert.is(await queue.getJob(`${job.id}`), undefined);
  }
  const lengths: unknown[] = [];
  listen("0")
    .on("completed", ({ returnvalue }) => lengths.push(returnvalue?.length))
    .on("error", () => {});
  await eventually("both events", () => lengths.length === 2);
  assert.equal(lengths, [5_000, 5_000]);
});

test("a late listener gets the own values of a job that was retried and replaced, and learns of a missing one", async () => {
  await using system = await start();
  const { queue, work, listen } = system;
  const manual = work(null);
  const run = async (text: string): Promise<Job> => {
    const job = await manual.getNextJob(text);
    await job.updateProgress(text.repeat(65_000));
    await job.moveToCompleted(text.repeat(5_000), text, false);
    return job;
  };
  await queue.add("a", {}, { jobId: "same" });
  await (await run("a")).retry("completed");
  await (await run("b")).remove();
  await queue.remove("same"); // Deletes the result that the first removal has kept for the event.
  await queue.add("a", {}, { jobId: "same" });
  await run("c");
  const seen: unknown[] = [];
  listen("0")
    .on("error", (error) => seen.push((error as ConclaveError).code))
    .on("progress", ({ data }) => seen.push(String(data)[0]))
    .on("completed", (event) => seen.push("valueError" in event ? "missing" : event.returnvalue?.[0]));
  await eventually("the events", () => seen.length >= 7);
  assert.equal(seen, ["a", "a", "b", "JOB_NOT_FOUND", "missing", "c", "c"]);
});

test("what is not supported fails with an alternative", async () => {
  await using system = await start();
  const { queue } = system;
  const reading = queue.getBackend().client.then((redis) => redis.get("key"));
  assert.equal([await codeOf(queue.trimEvents(10)), await codeOf(reading)], ["NOT_SUPPORTED", "NOT_SUPPORTED"]);
  assert.throws(() => createBackend({} as never), /needs a client/);
});

test.slow("a sandboxed processor reports progress and logs, in a process and in a thread", async () => {
  await using system = await start();
  const { queue, work } = system;
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-sandbox-"));
  afterTest(() => rmSync(folder, { recursive: true }));
  const file = path.join(folder, "run.cjs");
  writeFileSync(
    file,
    "module.exports = async (job) => { await job.updateProgress(50); await job.log('half'); return 1; };",
  );
  for (const useWorkerThreads of [false, true]) {
    const worker = work(file, { useWorkerThreads });
    const [, { id = "" }] = await Promise.all([once(worker, "completed"), queue.add("a", {})]);
    await worker.close();
    assert.equal([(await queue.getJob(id))?.progress, (await queue.getJobLogs(id)).logs], [50, ["half"]]);
  }
});

test("the stack of a call that the cluster rejects names the function that has awaited it", async () => {
  await using system = await start();
  const { queue, flows, hooks } = system;
  const job = await queue.add("a", {});
  const failLater = () =>
    new Promise((_, reject) => setImmediate(() => reject(new ConclaveError("FORBIDDEN", "Not allowed."))));
  hooks.get = () => failLater;
  async function checkOut(call: Promise<unknown>): Promise<void> {
    await call;
  }
  const calls = {
    add: () => queue.add("b", {}),
    addBulk: () => queue.addBulk([{ name: "b", data: {} }]),
    flow: () => flows.add({ queueName: "work", name: "b" }),
    getJobCounts: () => queue.getJobCounts(),
    upsertJobScheduler: () => queue.upsertJobScheduler("a", { every: 1_000 }),
    updateData: () => job.updateData({}),
    extendLock: () => job.extendLock("token", 1_000),
  };
  for (const [name, call] of Object.entries(calls)) {
    assert.match(await checkOut(call()).catch(({ stack }) => stack), /Not allowed.*checkOut/s, name);
  }
});

test.slow("one call adds a flow of at most 10,000 jobs, and later calls add more children", async () => {
  await using system = await start();
  const { queue, flows, work } = system;
  const children = Array.from({ length: 9_999 }, (_, data) => ({ queueName: "work", name: "child", data }));
  const { job } = await flows.add({ queueName: "work", name: "parent", children });
  const parent = { id: job.id ?? "", queue: queue.qualifiedName };
  children.push({ queueName: "work", name: "child", data: 9_999 });
  assert.is(await codeOf(flows.add({ queueName: "work", name: "parent", children })), "TOO_LARGE");
  await queue.add("child", 9_999, { parent });
  assert.equal(await job.getDependenciesCount({ unprocessed: true }), { unprocessed: 10_000 });
  const values = await new Promise<object>((resolve) => {
    work(async (one) => (one.name === "child" ? one.data : resolve(await one.getChildrenValues())), {
      concurrency: 64,
    });
  });
  assert.equal(
    Object.values(values),
    children.map(({ data }) => data),
  );
});

test.run();
