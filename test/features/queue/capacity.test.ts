/** Jobs in a cluster that has no capacity: they wait in place or fail, and their functions never start again for free. */

// @heavy @full-tier

import * as assert from "uvu/assert";
import type { Job, JobOptions, PushOptions, Queue } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { outcomeOf } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";
import { WITHOUT_LIMITS } from "./test-queues.ts";

const test = virtualSuite("queue: capacity");

const QUOTA_BYTES = 4 * 1024 * 1024;
const LARGE = "x".repeat(100_000);
const ONE_ATTEMPT = { defaultJobOptions: { attempts: 1 } };
const VISIBILITY = { visibilityTimeoutMs: 1_000 };
const LONG_MS = 3 * VISIBILITY.visibilityTimeoutMs;

const start = () => testCluster({ nodes: 1, config: { diskQuotaBytes: QUOTA_BYTES }, onEvent: () => {} });

/** Adds jobs until the queue rejects one, and returns their ids. */
async function fill(queue: Queue<unknown>, data: unknown = LARGE, options: JobOptions = {}): Promise<string[]> {
  const ids: string[] = [];
  while ((await outcomeOf(queue.push(data, options).then((id) => ids.push(id)))) === "done");
  return ids;
}

/** Fills the cluster until `LARGE` fits into no queue. Returns a function that frees the space again. */
async function fillCluster({ client }: Awaited<ReturnType<typeof start>>): Promise<() => Promise<unknown>> {
  for (let i = 0; i < 5; i++) await client.put(`filler/${i}`, new Uint8Array(QUOTA_BYTES / 5));
  return () => client.deletePrefix("filler/");
}

test.virtual.slow(
  "a full queue drains if each job adds children and grandchildren, and no active job has to wait",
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
    assert.not.match(warnings.join(), "Active jobs wait");
  },
);

const WORKFLOW_BACKLOGS: Record<string, (i: number) => JobOptions & Pick<PushOptions, "group">> = {
  "one group": () => ({}),
  "a group for each job": (i) => ({ group: i }),
  "priorities that put later jobs first": (i) => ({ priority: 1_000 - i, delayMs: 10 * i }),
};

for (const [name, optionsOf] of Object.entries(WORKFLOW_BACKLOGS)) {
  test.virtual.slow(`a full queue drains if its jobs store steps and then sleep, with ${name}`, async () => {
    await using cluster = await start();
    const warnings = collectWarnings(name);
    const queue = cluster.client.queue(name, ONE_ATTEMPT);
    let [count, done] = [0, 0];
    while ((await outcomeOf(queue.push("x".repeat(20_000), optionsOf(count)))) === "done") count++;
    const run = async (job: Job<unknown>) => {
      await job.step("before", () => "x".repeat(20_000));
      await job.sleep("pause", 2_000);
      await job.step("after", () => "x".repeat(20_000));
      done++;
    };
    await using _worker = queue.work(run, { ...VISIBILITY, concurrency: 3 });
    while (done < count) await sleep(1_000);
    assert.match(warnings.join(), "New jobs are held back");
  });
}

test.virtual.slow("the journal of a parent does not keep its children from starting in a full queue", async () => {
  await using cluster = await start();
  const queue = cluster.client.queue("parent");
  await using _worker = queue.work(async (job) => {
    if (job.id !== "parent") return;
    for (let i = 0; i < 25; i++) await job.step("grow", () => LARGE);
    await job.child("child", { data: null });
  });
  await queue.result(await queue.push(null, { id: "parent" }));
});

for (const name of ["parents", "children"]) {
  test.virtual.slow(
    `a full queue "parents" drains if its jobs store a step and then call a child in "${name}"`,
    async () => {
      await using cluster = await start();
      for (const queue of ["parents", "children"]) collectWarnings(queue);
      const parents = cluster.client.queue("parents", ONE_ATTEMPT);
      let [count, done] = [0, 0];
      while ((await outcomeOf(parents.push("x".repeat(20_000), { name: "parent" }))) === "done") count++;
      const run = async (job: Job<unknown>) => {
        if (job.name !== "parent") return "x".repeat(20_000);
        await job.step("before", () => "x".repeat(20_000));
        await job.child("child", { queue: name, data: "x".repeat(2_000) });
        return void done++;
      };
      await using _parents = parents.work(run, { ...VISIBILITY, concurrency: 3 });
      await using _children = cluster.client.queue("children").work(run, { concurrency: 3 });
      while (done < count) await sleep(1_000);
    },
  );
}

for (const name of ["parents", "children"]) {
  test.virtual.slow(
    `a full queue "parents" drains if each job calls eight children in "${name}" with large results`,
    async () => {
      await using cluster = await start();
      for (const queue of ["parents", "children"]) collectWarnings(queue);
      const parents = cluster.client.queue("parents", ONE_ATTEMPT);
      const { length: count } = await fill(parents, "x".repeat(40_000), { name: "parent" });
      let done = 0;
      const run = async (job: Job<unknown>) => {
        if (job.name !== "parent") return sleep(10).then(() => "x".repeat(10_000));
        await Promise.all(Array.from({ length: 8 }, () => job.child("part", { queue: name, data: "x".repeat(2_000) })));
        return void done++;
      };
      await using _parents = parents.work(run, { ...VISIBILITY, concurrency: 3 });
      await using _children = cluster.client.queue("children").work(run, { concurrency: 3 });
      while (done < count) await sleep(1_000);
    },
  );
}

test.virtual.slow(
  "jobs whose steps are packed leave memory for the child that each calls after its sleep",
  async () => {
    await using cluster = await testCluster({ nodes: 1, config: { quotaBytes: QUOTA_BYTES }, onEvent: () => {} });
    const warnings = collectWarnings("sleepers");
    const queue = cluster.client.queue("sleepers", { defaultJobOptions: { removeOnComplete: true } });
    for (let i = 0; i < 3; i++) await cluster.client.put(`filler/${i}`, new Uint8Array(1_000_000));
    const ids = await queue.pushBulk(Array.from({ length: 700 }, () => ({ data: 0 })));
    let done = 0;
    const run = async (job: Job<unknown>) => {
      await Promise.all([1, 2, 3, 4, 5].map((i) => job.step("step", () => i)));
      await job.sleep("pause", 5_000);
      await job.child("child", { queue: "children", data: 0 });
      done++;
    };
    await using _parents = queue.work(run, { concurrency: 10 });
    await using _children = cluster.client.queue("children").work(() => sleep(50).then(() => 1), { concurrency: 5 });
    while (done < ids.length && warnings.length < 2) await sleep(1_000);
    assert.not.match(warnings.join(), "Active jobs wait");
  },
);

test("a parent adds children to other queues although its own queue has used up its share", async () => {
  await using cluster = await start();
  collectWarnings("crowded");
  const queue = cluster.client.queue("crowded");
  await queue.push(0);
  const from = await queue.take();
  while ((await outcomeOf(queue.push(LARGE, { from }))) === "done");
  const children = ["first", "second"].map((name) => ({ queue: name, data: LARGE }));
  assert.is(await outcomeOf(from.waitForChildren(children)), "done");
});

test.virtual.slow(
  "a child of job.child does not enter a full queue together with a child of an empty queue",
  async () => {
    await using cluster = await start();
    const [queue, full, warnings] = [
      cluster.client.queue("calls"),
      cluster.client.queue("full"),
      collectWarnings("calls"),
    ];
    const data = "x".repeat(20_000); // Both children fit into one command.
    await fill(full);
    const from = await full.take();
    while ((await outcomeOf(full.push(data, { from }))) === "done");
    const id = await queue.push(0);
    await using _worker = queue.work((job) =>
      Promise.all(["full", "empty"].map((name) => job.child(name, { queue: name, data }))),
    );
    await eventually("the call", async () => warnings.length > 0 || (await queue.getJob(id))?.state === "delayed");
    assert.match(warnings.join(), "Active jobs wait for capacity");
  },
);

const BACKLOGS = [
  { name: "parents", groups: 1, limits: {} },
  { name: "parents", groups: 50, limits: {} },
  { name: "children", groups: 1, limits: { concurrency: 3 } },
  { name: "children", groups: 20, limits: { group: { concurrency: 1 } } },
];

for (const { name, groups, limits } of BACKLOGS) {
  test.virtual.slow(
    `a full queue "parents" with ${groups} groups drains if its children in "${name}" have larger results than data`,
    async () => {
      await using cluster = await start();
      for (const queue of ["parents", "children"]) collectWarnings(queue);
      const parents = cluster.client.queue("parents", ONE_ATTEMPT);
      await parents.setLimits({ ...WITHOUT_LIMITS, ...limits });
      const push = (i: number) => parents.push("x".repeat(40_000), { name: "parent", group: i % groups });
      let [count, starts, done] = [0, 0, 0];
      while ((await outcomeOf(push(count))) === "done") count++;
      const children = Array.from({ length: 8 }, () => ({ queue: name, data: "x".repeat(2_000) }));
      const run = async (job: Job<unknown>) => {
        if (job.name !== "parent") return sleep(10).then(() => "x".repeat(10_000));
        starts++;
        return (await job.getChildren()).length > 0 ? done++ : job.waitForChildren(children);
      };
      await using _parents = parents.work(run, { ...VISIBILITY, concurrency: 3 });
      await sleep(LONG_MS);
      await using _children = cluster.client.queue("children").work(run, { concurrency: 3 });
      while (done < count) await sleep(1_000);
      assert.is(starts, 2 * count);
    },
  );
}

test.virtual.slow("small parents leave capacity for the results of children that would fill the quota", async () => {
  await using cluster = await start();
  for (const queue of ["parents", "children"]) collectWarnings(queue);
  const [parents, queue] = [cluster.client.queue("parents", ONE_ATTEMPT), cluster.client.queue("children")];
  const ids = await parents.pushBulk(Array.from({ length: 60 }, () => ({ data: 0 })));
  const children = Array.from({ length: 4 }, () => ({ queue, data: "x".repeat(20_000) }));
  await using _parents = parents.work(
    async (job) => (await job.getChildren()).length || job.waitForChildren(children),
    VISIBILITY,
  );
  await sleep(LONG_MS);
  await using _children = queue.work(() => LARGE);
  for (const id of ids) assert.is(await parents.result(id), 4);
});

test.virtual.slow("children do not wait for delayed children, nor for a queue that waits for their own", async () => {
  await using cluster = await start();
  const [a, b] = [cluster.client.queue("a", ONE_ATTEMPT), cluster.client.queue("b", ONE_ATTEMPT)];
  collectWarnings("a");
  const delayed = Array.from({ length: 9 }, () => ({ queue: b, data: LARGE, delayMs: 1e9 }));
  await cluster.client.queue("later").push(0, { children: delayed });
  const ids = await a.pushBulk(Array.from({ length: 20 }, () => ({ data: 0, name: "0" })));
  const run = async (job: Job<unknown>) => {
    if (job.name === "2" || (await job.getChildren()).length > 0) return;
    await job.waitForChildren([{ queue: job.name === "0" ? b : a, data: LARGE, name: `${Number(job.name) + 1}` }]);
  };
  await using _a = a.work(run, VISIBILITY);
  await using _b = b.work((job) => sleep(100).then(() => run(job)), VISIBILITY);
  for (const id of ids) await a.result(id);
});

test("a full queue drains if each job pushes another job into it, while other callers are still rejected", async () => {
  await using cluster = await start();
  collectWarnings("chain");
  const queue = cluster.client.queue("chain", ONE_ATTEMPT);
  const ids = await fill(queue);
  const [pushed, checked] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  let followUps = 0;
  await using _worker = queue.work(async (job) => {
    if (job.name === "next") return void followUps++;
    await queue.pushBulk([{ data: LARGE, name: "next" }], { from: job });
    pushed.resolve();
    await checked.promise;
  });
  await pushed.promise;
  const error = await queue
    .push(LARGE)
    .catch((error) => error)
    .finally(checked.resolve);
  assert.is(error.code, "QUOTA_EXCEEDED");
  assert.match(error.message, "pass it as `from`");
  await eventually("all jobs", () => followUps === ids.length);
});

type FanOut = (mails: Queue<unknown>, all: readonly unknown[], options: PushOptions) => Promise<unknown>;
const FAN_OUTS: Readonly<Record<string, FanOut>> = {
  "one push after the other": async (mails, all, options) => {
    for (const data of all) await mails.push(data, options);
  },
  "concurrent pushes": (mails, all, options) => Promise.all(all.map((data) => mails.push(data, options))),
  pushBulk: (mails, all, options) =>
    mails.pushBulk(
      all.map((data) => ({ data })),
      options,
    ),
};

for (const [name, fanOut] of Object.entries(FAN_OUTS)) {
  test(`a fan-out with \`from\` and ${name} runs once, although it exceeds the quota or maxJobs`, async () => {
    await using cluster = await start();
    collectWarnings("campaigns");
    const campaigns = cluster.client.queue("campaigns", ONE_ATTEMPT);
    for (const [options, text] of [
      [{}, LARGE],
      [{ maxJobs: 2 }, ""],
    ] as const) {
      const mails = cluster.client.queue<unknown>("mails", {
        ...options,
        defaultJobOptions: { removeOnComplete: true },
      });
      const readers = Array.from({ length: 90 }, (_, i) => i);
      const sent: unknown[] = [];
      await using _mails = mails.work(({ data }) => sleep(50).then(() => sent.push((data as unknown[])[0])));
      await using _campaigns = campaigns.work((from) =>
        fanOut(
          mails,
          readers.map((i) => [i, text]),
          { from },
        ),
      );
      await campaigns.result(await campaigns.push(0));
      await eventually("the last mail", () => sent.length >= readers.length);
      assert.equal(sent, readers);
    }
  });
}

test("a wait for capacity ends at maxRunMs, cancel, close, timeoutMs and a signal, and uses the attempt", async () => {
  await using cluster = await start();
  collectWarnings("waiting");
  const [queue, other] = [cluster.client.queue("waiting", ONE_ATTEMPT), cluster.client.queue("other")];
  const calls: Record<string, (from: Job<unknown>) => Promise<unknown>> = {
    push: (from) => other.push(LARGE, { from }),
    children: (job) => job.waitForChildren([{ queue: other, data: LARGE }]),
    timeout: (from) => other.push(LARGE, { from, timeoutMs: 500 }),
    signal: (from) => other.push(LARGE, { from, signal: AbortSignal.timeout(500) }),
  };
  const ids = ["push", "children"].flatMap((name) => ["maxRunMs", "cancel", "close"].map((end) => `${name} ${end}`));
  const toJob = (id: string) => ({ id, data: 0, ...(id.endsWith("maxRunMs") && { maxRunMs: 500 }) });
  await queue.pushBulk([...ids, "timeout", "signal"].map(toJob));
  await fillCluster(cluster);
  const codes: string[] = [];
  const run = async (job: Job<unknown>) => {
    const call = calls[job.id.split(" ")[0] ?? ""]?.(job);
    await call?.catch(({ code }) => codes.push(`${job.id}: ${code}`)).then(() => call);
  };
  const worker = queue.work(run, { ...VISIBILITY, concurrency: 10, onError() {} });
  await sleep(LONG_MS);
  assert.equal(codes.splice(0).sort(), [
    "children maxRunMs: TIMEOUT",
    "push maxRunMs: TIMEOUT",
    "signal: ABORTED",
    "timeout: TIMEOUT",
  ]);
  await Promise.all(["push cancel", "children cancel"].map((id) => queue.cancel(id)));
  await eventually("the cancellations", () => codes.length === 2);
  assert.equal(codes.splice(0).sort(), ["children cancel: ABORTED", "push cancel: ABORTED"]);
  await worker.close();
  assert.equal(codes.sort(), ["children close: QUOTA_EXCEEDED", "push close: QUOTA_EXCEEDED"]);
  assert.is((await queue.getJobCounts()).failed, 8);
});

test("a cancelled job adds none of the jobs that wait for their turn, although capacity becomes free", async () => {
  await using cluster = await start();
  collectWarnings("turns");
  const [queue, other] = [cluster.client.queue("turns"), cluster.client.queue("other", { maxJobs: 1 })];
  const calls: Promise<unknown>[] = [];
  await using _worker = queue.work((from) => {
    calls.push(...[1, 2, 3, 4].map((data) => outcomeOf(other.push(data, { from }))));
    return Promise.all(calls);
  });
  const id = await queue.push(0);
  await sleep(LONG_MS);
  await Promise.all([queue.cancel(id), other.drain({ states: ["waiting"] })]);
  assert.equal(await Promise.all(calls), ["done", "ABORTED", "ABORTED", "ABORTED"]);
});

test("follow-up work that could never fit into its queue fails at once", async () => {
  await using cluster = await start();
  const [queue, small] = [cluster.client.queue("jobs"), cluster.client.queue("small", { maxJobs: 1, maxBytes: 99 })];
  const children = [0, 1].map((data) => ({ queue: small, data }));
  await using _worker = queue.work(async (job) => [
    await codeOf(small.push(LARGE, { from: job })),
    await codeOf(job.waitForChildren(children)),
  ]);
  assert.equal(await queue.result(await queue.push(0)), ["TOO_LARGE", "TOO_LARGE"]);
});

test("while a pushBulk waits for capacity, the same client can still read and drain that queue", async () => {
  await using cluster = await start();
  const warnings = collectWarnings("waiting");
  const [queue, other] = [cluster.client.queue("waiting"), cluster.client.queue("other", { maxJobs: 1 })];
  await using _worker = queue.work((from) =>
    other.pushBulk(
      ["a", "b"].map((id) => ({ id, data: 0 })),
      { from },
    ),
  );
  const id = await queue.push(0);
  await eventually("the wait", () => warnings.length > 0);
  assert.equal([(await other.getJob("a"))?.state, await other.drain({ states: ["waiting"] })], ["waiting", 1]);
  assert.equal(await queue.result(id), ["a", "b"]);
});

test("results wait for capacity with a warning, and their jobs run once", async () => {
  await using cluster = await start();
  const warnings = collectWarnings("results");
  const [queue, parents] = [cluster.client.queue("results", ONE_ATTEMPT), cluster.client.queue("parents")];
  const ids = await queue.pushBulk(["return", "ack"].map((id) => ({ id, data: 0, removeOnComplete: false })));
  await parents.push(0, { children: [{ queue, id: "child", data: 0 }] });
  const freeSpace = await fillCluster(cluster);
  const runs: string[] = [];
  const run = (job: Job<unknown>) => runs.push(job.id) && (job.id === "ack" ? job.ack({ result: LARGE }) : LARGE);
  await using _worker = queue.work(run, { ...VISIBILITY, concurrency: 3 });
  await sleep(LONG_MS);
  assert.is((await queue.getJobCounts()).active, 3);
  assert.match(warnings[0] ?? "", /wait for capacity to store their results.*raise `diskQuotaBytes`/);
  await freeSpace();
  for (const id of ids) assert.ok((await queue.result(id)) === LARGE);
  assert.ok((await (await parents.take()).getChildrenValues())[0] === LARGE);
  assert.equal(runs, ["return", "ack", "child"]);
});

test("a worker that closes gives back a job whose result waits, and a job of take never waits", async () => {
  await using cluster = await start();
  const warnings = collectWarnings("closed");
  const [queue, other] = [cluster.client.queue("closed", ONE_ATTEMPT), cluster.client.queue("other")];
  const id = await queue.push(0, { attempts: 2, removeOnComplete: false });
  await fillCluster(cluster);
  const worker = queue.work(() => LARGE, VISIBILITY);
  await eventually("the wait", () => warnings.length > 0);
  await worker.close();
  {
    await using job = await queue.take();
    const calls = [() => job.ack({ result: LARGE }), () => other.push(LARGE, { from: job })];
    for (const call of calls) assert.equal([job.attempt, await codeOf(call())], [1, "QUOTA_EXCEEDED"]);
  }
  assert.is((await queue.getJob(id))?.attemptsMade, 1);
});

test("a function that throws for a lack of capacity has used an attempt, and onError gets the error", async () => {
  await using cluster = await start();
  const { client } = cluster;
  const queue = client.queue("failing", { defaultJobOptions: { attempts: 2 } });
  const [other, bounded] = [client.queue("other"), client.queue("bounded", { maxJobs: 1 })];
  const functions: Record<string, (job: Job<unknown>) => Promise<unknown>> = {
    "without from": () => other.push(LARGE),
    "own queue": (from) => queue.push(LARGE, { from }),
    "child in own queue": (from) => other.push(0, { from, children: [{ queue, data: LARGE }] }),
    "own children": (job) => job.waitForChildren([{ data: LARGE }, { queue: other, data: 0 }]),
    update: (job) => job.updateData(LARGE),
    bounded: () => bounded.push(0),
  };
  const ids = await queue.pushBulk(Object.keys(functions).map((id) => ({ id, data: 0 })));
  await bounded.push(0);
  await fillCluster(cluster);
  const errors: string[] = [];
  const onError = (error: unknown, job: Job<unknown> | null) => errors.push(`${job?.id}: ${Object(error).code}`);
  await using _worker = queue.work((job) => functions[job.id]?.(job), { onError });
  for (const id of ids) assert.is(await codeOf(queue.result(id)), "JOB_FAILED");
  await sleep(LONG_MS);
  const expected = ids.map((id) => `${id}: ${id === "bounded" ? "BUSY" : "QUOTA_EXCEEDED"}`);
  assert.equal(errors, [...expected, ...expected]);
  assert.is(
    await codeOf(other.push(0, { from: { id: "a", fencingToken: 1, signal: AbortSignal.abort() } })),
    "INVALID_ARGUMENT",
  );
});

test("with no free capacity, jobs fail with shorter errors, are retried, and complete", async () => {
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

for (const name of ["parents", "fast"]) {
  test.virtual.slow(
    `a fast queue begins only the flows that a slow queue can finish, with parents in "${name}"`,
    async () => {
      await using cluster = await start();
      const open = (name: string) => cluster.client.queue(name, ONE_ATTEMPT);
      const [parents, fast, slow] = [open(name), open("fast"), open("slow")];
      const children = [fast, fast, slow].map((queue) => ({ queue, data: null, attempts: 1 }));
      const ids = await parents.pushBulk(Array.from({ length: 60 }, () => ({ name: "parent", data: null, children })));
      collectWarnings("fast");
      let starts = 0;
      const run = async (job: Job<unknown>) =>
        ++starts && (job.name === "parent" ? (await job.getChildrenValues()).length : "x".repeat(QUOTA_BYTES / 40));
      await using _fast = fast.work(run, { ...VISIBILITY, concurrency: 4 });
      await sleep(10 * LONG_MS);
      assert.equal([(await fast.getJobCounts()).active, (await fast.status()).heldBackBy?.queue], [0, name]);
      await using _slow = slow.work((job) => sleep(500).then(() => run(job)), VISIBILITY);
      await using _parents = open("parents").work(run, VISIBILITY);
      assert.equal(await Promise.all(ids.map((id) => parents.result(id))), Array(60).fill(3));
      assert.is(starts, 4 * ids.length);
    },
  );
}

test.run();
