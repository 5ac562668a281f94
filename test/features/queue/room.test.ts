/** Jobs in a cluster that has no room: they wait, and lose neither an attempt nor their result. */

// @full-tier

import * as assert from "uvu/assert";
import { type Job, type JobOptions, type Queue, UnrecoverableError } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { outcomeOf } from "../../support/secure-cluster.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";

const test = virtualSuite("queue: room");

const QUOTA_BYTES = 4 * 1024 * 1024;
const LARGE = "x".repeat(100_000);
const ONE_ATTEMPT = { visibilityTimeoutMs: 1_000, defaultJobOptions: { attempts: 1 } };
const LONG_MS = 3 * ONE_ATTEMPT.visibilityTimeoutMs;

const start = () => testCluster({ nodes: 1, config: { diskQuotaBytes: QUOTA_BYTES }, onEvent: () => {} });

/** Adds jobs until the queue rejects one, and returns their ids. */
async function fill(queue: Queue<unknown>, data: unknown = LARGE, options: JobOptions = {}): Promise<string[]> {
  const ids: string[] = [];
  while ((await outcomeOf(queue.push(data, options).then((id) => ids.push(id)))) === "done");
  return ids;
}

/** Leaves no room for `LARGE` in any queue. Returns a function that makes room again. */
async function fillCluster({ client }: Awaited<ReturnType<typeof start>>): Promise<() => Promise<unknown>> {
  for (let i = 0; i < 5; i++) await client.put(`filler/${i}`, new Uint8Array(QUOTA_BYTES / 5));
  return () => client.deletePrefix("filler/");
}

test.virtual.slow(
  "a full queue drains if each job adds children and grandchildren, and no job has to wait",
  async () => {
    await using cluster = await start();
    const warnings = collectWarnings("tree");
    const queue = cluster.client.queue("tree", ONE_ATTEMPT);
    const ids = await fill(queue, LARGE.repeat(2), { name: "0" });
    let roots = 0;
    await using _worker = queue.work(async (job) => {
      if (job.name === "2" || (await job.getChildren()).length > 0) roots += Number(job.name === "0");
      else await job.waitForChildren([{ data: LARGE, name: `${Number(job.name) + 1}` }]);
    });
    await eventually("all jobs", () => roots === ids.length);
    assert.equal(warnings, []);
  },
);

for (const name of ["parents", "children"]) {
  test.virtual.slow(
    `a full queue "parents" drains if its children in "${name}" have larger results than data`,
    async () => {
      await using cluster = await start();
      collectWarnings(name);
      const parents = cluster.client.queue("parents");
      const ids = await fill(parents, "x".repeat(40_000), { name: "parent" });
      const children = Array.from({ length: 8 }, () => ({ queue: name, data: "x".repeat(2_000) }));
      let done = 0;
      const run = async (job: Job<unknown>) => {
        if (job.name !== "parent") return sleep(10).then(() => "x".repeat(10_000));
        return (await job.getChildren()).length > 0 ? done++ : job.waitForChildren(children);
      };
      await using _parents = parents.work(run, { concurrency: 3 });
      await using _children = cluster.client.queue("children").work(run, { concurrency: 3 });
      while (done < ids.length) await sleep(1_000);
    },
  );
}

test("a full queue drains if each job pushes another job into it, while other callers are still rejected", async () => {
  await using cluster = await start();
  collectWarnings("chain");
  const queue = cluster.client.queue("chain", ONE_ATTEMPT);
  const ids = await fill(queue);
  const [pushed, checked] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  let followUps = 0;
  await using _worker = queue.work(async ({ name }) => {
    if (name === "next") return void followUps++;
    await queue.pushBulk([{ data: LARGE, name: "next" }]);
    pushed.resolve();
    await checked.promise;
  });
  await pushed.promise;
  assert.is(await codeOf(queue.push(LARGE)).finally(checked.resolve), "QUOTA_EXCEEDED");
  await eventually("all jobs", () => followUps === ids.length);
});

test("a job that adds more jobs than another queue holds waits for that queue, and does not add them again and again", async () => {
  await using cluster = await start();
  collectWarnings("campaigns");
  const [campaigns, mails] = [
    cluster.client.queue("campaigns", ONE_ATTEMPT),
    cluster.client.queue("mails", { maxItems: 2 }),
  ];
  const sent: unknown[] = [];
  await using _mails = mails.work(({ data }) => sleep(100).then(() => sent.push(data)));
  await using _campaigns = campaigns.work(async () => {
    for (let i = 0; i < 5; i++) await mails.push(i);
  });
  await campaigns.result(await campaigns.push(0));
  await eventually("the last mail", () => sent.includes(4));
  assert.equal(sent, [0, 1, 0, 1, 2, 3, 4]);
});

test("results wait for room with a warning, and their jobs run once", async () => {
  await using cluster = await start();
  const warnings = collectWarnings("results");
  const [queue, parents] = [cluster.client.queue("results", ONE_ATTEMPT), cluster.client.queue("parents")];
  const ids = await queue.pushBulk(["return", "ack"].map((id) => ({ id, data: 0, removeOnComplete: false })));
  await parents.push(0, { children: [{ queue, id: "child", data: 0 }] });
  const makeRoom = await fillCluster(cluster);
  const runs: string[] = [];
  const run = (job: Job<unknown>) => runs.push(job.id) && (job.id === "ack" ? job.ack({ result: LARGE }) : LARGE);
  await using _worker = queue.work(run, { concurrency: 3 });
  await sleep(LONG_MS);
  assert.is((await queue.getJobCounts()).active, 3);
  assert.match(warnings[0] ?? "", /wait for room to store their results.*raise `diskQuotaBytes`/);
  await makeRoom();
  for (const id of ids) assert.ok((await queue.result(id)) === LARGE);
  assert.ok((await (await parents.take()).getChildrenValues())[0] === LARGE);
  assert.equal(runs, ["return", "ack", "child"]);
});

test("a job keeps its attempt if its result has no room when its worker closes, or when it is disposed", async () => {
  await using cluster = await start();
  const warnings = collectWarnings("closed");
  const queue = cluster.client.queue("closed", ONE_ATTEMPT);
  await queue.push(0, { removeOnComplete: false });
  await fillCluster(cluster);
  const worker = queue.work(() => LARGE);
  await eventually("the wait", () => warnings.length > 0);
  await worker.close();
  {
    await using job = await queue.take();
    assert.is(await codeOf(job.ack({ result: LARGE })), "QUOTA_EXCEEDED");
  }
  assert.is((await queue.take()).attempt, 1);
});

test("a job whose function fails for a lack of room runs again, unless the program forbids that", async () => {
  await using cluster = await start();
  const { client } = cluster;
  const warnings = collectWarnings("waiting");
  const [queue, once] = [client.queue("waiting", ONE_ATTEMPT), client.queue("once", { maxAttempts: 1 })];
  const [other, bounded] = [client.queue("other"), client.queue("bounded", { maxItems: 1 })];
  const functions: Record<string, (job: Job<unknown>) => Promise<unknown>> = {
    push: () => other.push(LARGE),
    wrapped: () => other.push(LARGE).catch((cause) => Promise.reject(new Error("not added", { cause }))),
    update: (job) => job.updateData(LARGE),
    bounded: () => bounded.push(0),
    final: () => other.push(LARGE).catch((cause) => Promise.reject(new UnrecoverableError("no", { cause }))),
  };
  const ids = await queue.pushBulk(Object.keys(functions).map((id) => ({ id, data: 0 })));
  await Promise.all([bounded.push(0), once.push(0, { id: "push" })]);
  const makeRoom = await fillCluster(cluster);
  const run = (job: Job<unknown>) => functions[job.id]?.(job);
  await using _worker = queue.work(run, { onError() {} });
  await using _once = once.work(run, { onError() {} });
  await sleep(LONG_MS);
  await Promise.all([makeRoom(), bounded.drain()]);
  const outcomes = await Promise.all([...ids.map((id) => queue.result(id)), once.result("push")].map(outcomeOf));
  assert.equal(outcomes, [...Array(4).fill("done"), "JOB_FAILED", "JOB_FAILED"]);
  assert.match(warnings.join(), /without losing an attempt.*raise `diskQuotaBytes`.*raise `maxItems`/);
});

test("without any room, jobs fail with shorter errors, are retried, and complete", async () => {
  await using cluster = await start();
  collectWarnings("errors");
  const queue = cluster.client.queue("errors");
  const id = await queue.push(0, { attempts: 2, removeOnFail: false });
  await fillCluster(cluster);
  const worker = queue.work(() => Promise.reject(new Error("x".repeat(500))));
  assert.is(await codeOf(queue.result(id)), "JOB_FAILED");
  await worker.close();
  const job = await queue.getJob(id);
  assert.equal([job?.attemptsMade, job?.failedReason?.length, job?.stacktrace], [2, 80, []]);
  assert.is(await queue.retryAll(), 1);
  await (await queue.take()).ack({ result: "x".repeat(10_000) });
  assert.is(await queue.result(id), "x".repeat(10_000));
});

test.virtual.slow("a fast queue begins only the flows that a slow queue has room to finish", async () => {
  await using cluster = await start();
  const options = { visibilityTimeoutMs: 5_000, defaultJobOptions: { attempts: 1 } };
  const open = (name: string) => cluster.client.queue(name, options);
  const [parents, fast, slow] = [open("parents"), open("fast"), open("slow")];
  const children = [fast, fast, slow].map((queue) => ({ queue, data: null, attempts: 1 }));
  const ids = await parents.pushBulk(Array.from({ length: 30 }, () => ({ data: null, children })));
  const result = "x".repeat(QUOTA_BYTES / 40);
  collectWarnings("fast");
  const returned = Promise.withResolvers<void>();
  await fast.subscribe(({ type }) => type === "returned" && returned.resolve());
  await using _fast = fast.work(() => result, { concurrency: 4 });
  await returned.promise;
  await using _slow = slow.work(() => result);
  await using _parents = parents.work(async (job) => (await job.getChildrenValues()).length);
  assert.equal(await Promise.all(ids.map((id) => parents.result(id))), Array(30).fill(3));
});

test.run();
