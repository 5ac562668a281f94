/** The options, the progress and the results of jobs, as programs use them. */

import * as assert from "uvu/assert";
import { type ConclaveError, type JobInfo, type Queue, UnrecoverableError } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";
import { countEntries } from "../clients.ts";

const test = virtualSuite("queue: jobs");

async function withQueue(body: (queue: Queue<unknown>) => Promise<void>): Promise<void> {
  await using cluster = await testCluster({ nodes: 1 });
  await body(cluster.client.queue("work"));
}

test("a job can be read and watched, with its state, progress, result and times", () =>
  withQueue(async (queue) => {
    const id = await queue.push({ n: 1 }, { name: "resize", delayMs: 1_000 });
    const { createdAt = 0, dueAt } = (await queue.getJob(id)) ?? {};
    assert.is(dueAt, createdAt + 1_000);
    await using _worker = queue.work(async (job) => {
      await sleep(100);
      await job.progress({ percent: 50 });
      await sleep(100);
      return job.name;
    });
    const seen: JobInfo<unknown>[] = await Array.fromAsync(queue.watchJob(id));
    assert.equal(
      seen
        .filter(({ state }) => state !== "waiting")
        .map(({ state, progress }) => `${state} ${JSON.stringify(progress)}`),
      ["delayed undefined", "active undefined", 'active {"percent":50}', 'completed {"percent":50}'],
    );
    const job = await queue.getJob(id);
    assert.equal(job, seen.at(-1));
    assert.equal([job?.data, job?.result, job?.attemptsMade, job?.failedReason], [{ n: 1 }, "resize", 1, null]);
    assert.ok(Number(job?.processedAt) >= Number(dueAt) && Number(job?.finishedAt) >= Number(job?.processedAt) + 199);
    assert.equal(await Promise.all(["unknown", "", "a\0b"].map((other) => queue.getJob(other))), [null, null, null]);
  }));

test("options are accepted as BullMQ programs give them, and a duplicate is reported", () =>
  withQueue(async (queue) => {
    const duplicates: string[] = [];
    const options = { id: 7, delayMs: -5.5, attempts: 0, onDuplicate: (id: string) => void duplicates.push(id) };
    assert.equal([await queue.push(1, options), await queue.push(2, options), duplicates], ["7", "7", ["7"]]);
    const late = await queue.push(3, { delayMs: 1e13 + 0.5, priority: 2 ** 21, attempts: Number.POSITIVE_INFINITY });
    await (await queue.take()).nack();
    assert.equal([(await queue.getJob(7))?.state, (await queue.getJob(late))?.state], ["failed", "delayed"]);
    assert.ok(await queue.changeDelay(late, { delayMs: 0 }));
    assert.is((await queue.take()).data, 3);
    assert.not(await queue.changeDelay(late, { delayMs: 5 }), "it is active");
    assert.is(await codeOf(queue.push(4, { removeOnFail: { age: 5 } as never })), "INVALID_ARGUMENT");
    assert.is(await codeOf(queue.push(4, { id: "a", deduplication: { id: "d", replace: true } })), "INVALID_ARGUMENT");
  }));

test("a job has its own attempts and back-off, can be postponed, and can fail without a retry", () =>
  withQueue(async (queue) => {
    const starts: string[] = [];
    const startMs = performance.now();
    await queue.pushBulk([
      { data: "fixed", id: "a", attempts: 3, backoff: 2_000 },
      { data: "doubling", id: "b", attempts: 3, backoff: { type: "exponential", delayMs: 5_000 } },
      { data: "unrecoverable", id: "c", delayMs: 20_000 },
      { data: "postponed", id: "d", attempts: 1, delayMs: 21_000 },
    ]);
    await using _worker = queue.work((job) => {
      const seconds = Math.round((performance.now() - startMs) / 1_000);
      starts.push(`${job.id}${job.attempt} ${seconds}`);
      if (job.data === "postponed" && seconds < 22) return job.moveToDelayed({ delayMs: 3_000 });
      throw job.data === "unrecoverable" ? new UnrecoverableError("no") : new Error("again");
    });
    assert.is(await codeOf(queue.result("d")), "JOB_FAILED");
    assert.is(starts.join(), "a1 0,b1 0,a2 2,a3 4,b2 5,b3 15,c1 20,d1 21,d1 24");
    assert.is((await queue.getJobCounts()).failed, 4);
  }));

test("a job that is removed when it is completed has a result for a minute, and then an error says so", () =>
  withQueue(async (queue) => {
    await queue.push(1, { id: "a", removeOnComplete: true });
    const first = queue.result("a");
    const job = await queue.take();
    await Promise.all([job.ack({ result: "first" }), queue.push(2, { id: "a", removeOnComplete: true })]);
    await (await queue.take()).ack({ result: "second" });
    assert.equal([await first, await queue.result("a"), await queue.getJob("a")], ["first", "second", null]);
    await sleep(61_000);
    assert.match(await queue.result<string>("a").catch(String), /no longer kept/);
  }));

test("a job whose result can't be stored is completed once, and only the callers that ask for the result get an error", () =>
  withQueue(async (queue) => {
    const reports: unknown[] = [];
    const cycle: unknown[] = [];
    cycle.push(cycle);
    const ids = await queue.pushBulk([{ data: 0 }, { data: 1 }]);
    const text = "x".repeat(2 ** 20);
    const worker = queue.work(({ data }) => (data === 0 ? cycle : text), {
      onError: (error) => void reports.push(error),
      onCompleted: ({ data }, result) => void reports.push(result === (data === 0 ? cycle : text)),
    });
    for (const id of ids) assert.is(await codeOf(queue.result(id)), "RESULT_NOT_STORED");
    await worker.close();
    const [large, cyclic] = await queue.getJobs({ state: "completed" });
    assert.match(`${large?.resultError} ${cyclic?.resultError}`, /The limit is .* a cycle/);
    assert.equal([reports, large?.attemptsMade], [[true, true], 1]);
  }));

test("a worker that returns the response of `fetch` causes no warning", () =>
  withQueue(async (queue) => {
    const warnings = collectWarnings("work");
    const worker = queue.work(async () => new Response());
    assert.is(await codeOf(queue.result(await queue.push(null))), "RESULT_NOT_STORED");
    await worker.close();
    assert.equal(warnings, []);
  }));

test("a worker goes on whatever its function and its onError throw", () =>
  withQueue(async (queue) => {
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    const thrown = [null, proxy, Object.create(null), Symbol("a")];
    const bugs = [() => Promise.reject(new Error("bug")), () => new Promise(() => {})];
    const onError = (): unknown => (bugs.pop() ?? assert.unreachable)();
    await queue.pushBulk(thrown.map((_, data) => ({ data, attempts: 1 })));
    const { emitWarning } = process;
    process.emitWarning = () => {};
    try {
      const run = ({ data }: { data: unknown }) => (data === "last" ? "done" : Promise.reject(thrown[data as number]));
      await using _worker = queue.work(run, { onError });
      assert.is(await queue.result(await queue.push("last")), "done");
    } finally {
      process.emitWarning = emitWarning;
    }
    assert.is((await queue.getJobCounts()).failed, thrown.length);
  }));

test("frequent progress costs few entries, and neither rejects nor stalls while the cluster has no leader", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = (await cluster.connect()).queue("work");
  const id = await queue.push(1);
  const job = await queue.take({ visibilityTimeoutMs: 60_000 });
  const report = async (from: number, stepMs: number): Promise<void> => {
    for (let i = from; i < from + 500; i++) await job.progress(i).then(() => sleep(stepMs));
  };
  assert.ok((await countEntries(cluster, () => report(0, 1))) <= 4);
  await sleep(300);
  assert.is((await queue.getJob(id))?.progress, 499);
  cluster.kill("n1");
  const startMs = performance.now();
  await report(500, 20);
  assert.ok(performance.now() - startMs < 1.3 * 500 * 20);
  await cluster.restart("n1");
  while ((await queue.getJob(id))?.progress !== 999) await sleep(100);
  for (const last of [1_000, 1_001]) void job.progress(last);
  await job.ack();
  assert.is((await queue.getJob(id))?.progress, 1_001);
});

test("many jobs are added in order and in atomic batches, or not at all if one is invalid", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue<number>("work", { maxJobs: 600 });
  const jobs = Array.from({ length: 700 }, (_, data) => ({ data }));
  assert.match(String(await queue.pushBulk([...jobs, { data: 0, priority: -1 }]).catch(String)), /jobs\[700\]/);
  const error = (await queue.pushBulk(jobs).catch((reason) => reason)) as ConclaveError;
  assert.is(error.code, "BUSY");
  const first = await queue.getJobs({ state: "waiting", limit: 100 });
  const rest = await queue.getJobs({ state: "waiting", after: first.at(-1)?.cursor ?? "", limit: Infinity });
  assert.equal(
    [...first, ...rest].map(({ id, data }) => [id, data]),
    (error.details["ids"] as string[]).map((id, data) => [id, data]),
  );
  assert.equal([first.length, rest.length], [100, 400]);
});

test("a schedule with an interval adds jobs with its options, and a repeated call does not move it", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("work", { defaultJobOptions: { removeOnComplete: 1 } });
  const timesMs: number[] = [];
  for (let i = 0; i < 3; i++) {
    await queue.schedule("tick", null, { everyMs: 1_500, name: "poll" });
    const job = await queue.take();
    timesMs.push(Number(job.id.split(":")[2]));
    assert.is(job.name, "poll");
    await job.ack();
  }
  const [firstMs = 0] = timesMs;
  assert.equal(timesMs, [firstMs, firstMs + 1_500, firstMs + 3_000]);
  assert.equal(await queue.getSchedules(), [
    { id: "tick", everyMs: 1_500, count: 3, hasEnded: false, nextAt: firstMs + 4_500 },
  ]);
  assert.is((await queue.getJobCounts()).completed, 1);
  assert.is(await codeOf(queue.schedule("tick", null, { everyMs: 5, cron: "@daily" })), "INVALID_ARGUMENT");
});

test("NaN and Infinity are rejected as ids, groups and keys of rate limiters", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("work");
  for (const id of [Number.NaN, Number.POSITIVE_INFINITY]) {
    for (const call of [
      () => queue.push(0, { id }),
      () => queue.pushBulk([{ data: 0, group: id }]),
      () => queue.push(0, { children: [{ data: 0, id }] }),
      () => queue.send("a", "message", true, { id }),
      () => queue.cancel(id),
      () => queue.drain({ group: id, states: ["waiting"] }),
      () => queue.setGroupLimits(id, null),
      () => queue.removeDeduplicationId(id as never),
      () => cluster.client.rateLimiter("api", { limit: 1, windowMs: 1 }).take(id),
    ]) {
      assert.match(await call().then(String, String), `t be ${id}`);
    }
  }
});

test("an option of a job that can't take effect is rejected, but a default priority is not", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("work", { defaultJobOptions: { priority: 1 } });
  assert.match(await queue.push(0, { ordered: true, priority: 2 }).catch(String), /has no `priority`/);
  assert.match(await queue.push(0, { deduplication: { id: "a", extend: true } }).catch(String), /Add `ttlMs`/);
  assert.is(await queue.push(0, { id: "a", ordered: true }), "a");
});

test.run();
