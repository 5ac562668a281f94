/** Workers whose jobs run in threads. They run in real time, because a thread has no other. */

// @long

import { readFileSync } from "node:fs";
import * as assert from "uvu/assert";
import { type Client, hasCode, type Job, type Queue } from "../../../../src/client.ts";
import { join } from "../../../../src/index.ts";
import { realEnvironment } from "../../../../src/os/real-environment.ts";
import { testCluster } from "../../../../src/tools/testing/index.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { eventually } from "../../../support/network.ts";
import { suite } from "../../../support/suite.ts";
import { freePort } from "../../../support/systems.ts";
import { collectWarnings } from "../../../support/warnings.ts";
import runFunction from "./job.ts";

const test = suite("queue: threads");

const MODULE = new URL("./job.ts", import.meta.url);

interface Tools {
  readonly client: Client;
  readonly queue: Queue<unknown>;
  /** The errors that `onError` has received. */
  readonly errors: unknown[];
  onError(error: unknown, job: Job<unknown> | null): void;
}

async function withQueue(body: (tools: Tools) => Promise<void>): Promise<void> {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const errors: unknown[] = [];
  const queue = client.queue<unknown>("pdf", { defaultJobOptions: { attempts: 2 } });
  await body({ client, queue, errors, onError: (error) => void errors.push(error) });
}

const run = async (queue: Queue<unknown>, name: string, data: unknown = null) => {
  const id = await queue.push(data, { name });
  await queue.result(id).catch(() => {});
  return queue.getJob(id);
};

const hasStarted = (queue: Queue<unknown>, id: string): Promise<unknown> =>
  eventually("the start of the job", async () => (await queue.getJob(id))?.progress === "started");

test("a job has steps, sleeps and messages in a thread", () =>
  withQueue(async ({ queue, errors, onError }) => {
    await using _worker = queue.work(MODULE, { backoff: 0, onError });
    const id = await queue.push(null, { name: "workflow" });
    await hasStarted(queue, id);
    await queue.send(id, "approval", "yes");
    assert.equal(await queue.result(id), [new Date(5), "CARD", 1n, true, "yes", 1]);
    assert.equal([await queue.getJobLogs(id), errors.length], [["charge 1", "charge 2", "ship 1", "ship 2"], 2]);
  }));

test("a step in a thread has its own `backoff` within `maxBackoffMs`, and unlimited attempts", () =>
  withQueue(async ({ queue, errors, onError }) => {
    await using _worker = queue.work(MODULE, { backoff: 86_400_000, maxBackoffMs: 1, onError });
    const id = await queue.push(null, { name: "retries" });
    await eventually("more attempts than the job has", () => errors.length > 2);
    assert.ok(await queue.cancel(id));
  }));

test("a job streams from a thread", () =>
  withQueue(async ({ queue }) => {
    await using _worker = queue.work(MODULE);
    const id = await queue.push(null, { name: "stream" });
    const streamed = (await Array.fromAsync(queue.readStreams(id))).flatMap(({ items }) => items);
    assert.equal([streamed.length, streamed], [3, await queue.result(id)]);
  }));

test("a replay in a thread sees the data of the first run, and repeats no write", () =>
  withQueue(async ({ queue }) => {
    await using _worker = queue.work(MODULE);
    const [updates, progress]: [unknown[], number[]] = [[], []];
    await queue.subscribe((event) => {
      if (event.type === "updated") updates.push(event);
      if (event.type === "progress") progress.push(Number(event.progress));
    });
    const id = await queue.push(0, { name: "count" });
    assert.equal(await queue.result(id), [0, 1, 2]);
    assert.equal([updates.length, progress], [3, progress.toSorted()]);
  }));

test("a job has only its documented members, in a thread and from `take`", () =>
  withQueue(async ({ queue }) => {
    const source = readFileSync(new URL("../../../../src/features/queue/worker/job.ts", import.meta.url), "utf8");
    const declarations = source.slice(source.indexOf("interface Job<")).matchAll(/^ {2}(?:readonly )?(\w+)/gm);
    const documented = [...Array.from(declarations, ([, name]) => name), "constructor"].sort();
    await queue.push(null, { name: "members" });
    await using taken = await queue.take();
    assert.equal(runFunction(taken), documented);
    assert.is({ ...taken }.signal, taken.signal);
    await taken.ack();
    await using _worker = queue.work(MODULE);
    assert.equal(await queue.result(await queue.push(null, { name: "members" })), documented);
  }));

test("misuse in a thread blocks a job, also after its suspension, and `cancel` undoes the job", () =>
  withQueue(async ({ queue, errors, onError }) => {
    await using _worker = queue.work(MODULE, { onError });
    for (const delayMs of [0, 100]) {
      const id = await queue.push(delayMs, { name: "misuse" });
      await eventually("the block", () => errors.splice(0).some((error) => hasCode(error, "JOB_BLOCKED")));
      await queue.cancel(id);
      await queue.result(id).catch(() => {});
      assert.equal(await queue.getJobLogs(id), ["undo 7"]);
    }
  }));

test.full("a job in a thread runs the most steps that it can have at the same time", () =>
  withQueue(async ({ queue, errors, onError }) => {
    await using _worker = queue.work(MODULE, { backoff: 0, onError });
    assert.equal([(await run(queue, "manySteps"))?.state, errors], ["completed", []]);
  }),
);

test("a job has the same data, progress, result and errors in a thread, and one thread runs all of them", () =>
  withQueue(async ({ queue, errors, onError }) => {
    await using _worker = queue.work(MODULE, { backoff: 0, onError });
    const thread = (await run(queue, "thread"))?.result;
    const data = { at: new Date(5), sizes: new Map([["a", 1n]]), bytes: Uint8Array.of(1), file: Buffer.alloc(300) };
    const echo = await run(queue, "echo", data);
    assert.equal(echo?.result, { id: echo?.id, name: "echo", data, attempt: 1, url: "http://localhost/" });
    assert.is(echo?.progress, 2_000);
    const cyclic = await run(queue, "cycle");
    assert.match(`${cyclic?.state}: ${cyclic?.resultError}`, /^completed: .*cycle/);
    const failed = await run(queue, "throw");
    assert.equal([failed?.failedReason, failed?.attemptsMade], ["no paper", 2]);
    assert.match(failed?.stacktrace[0] ?? "", /RangeError: no paper \(E_PAPER\)\n.*job\.ts/);
    const { name, code, stack } = errors[0] as Error & { code: string };
    assert.equal([name, code, stack?.includes("job.ts")], ["RangeError", "E_PAPER", true]);
    assert.is((await run(queue, "unrecoverable"))?.attemptsMade, 1);
    const id = await queue.push(null, { name: "postpone" });
    assert.is((await run(queue, "thread"))?.result, thread);
    const postponed = await queue.getJob(id);
    assert.equal([postponed?.state, postponed?.attemptsMade], ["delayed", 0]);
  }));

test("a parent in a thread has its group, and the results of its children", () =>
  withQueue(async ({ queue, onError }) => {
    await using _worker = queue.work(MODULE, { onError });
    const children = [
      { name: "echo", data: 1n },
      { name: "unrecoverable", data: null, optional: true },
    ];
    const id = await queue.push(null, { name: "children", group: "g", children });
    assert.equal(await queue.result(id), { group: "g", data: [1n, undefined], states: ["completed", "failed"] });
  }));

test("a job in a thread logs, and adds children whose data is stored as without a thread", () =>
  withQueue(async ({ queue, errors, onError }) => {
    await using _worker = queue.work(MODULE, { onError });
    const job = await run(queue, "grow");
    assert.equal([job?.result, job?.attemptsMade, errors], [[new Map([[1n, Buffer.from("a")]]), 2], 1, []]);
    assert.equal(await queue.getJobLogs(job?.id ?? ""), ["TOO_LARGE", "INVALID_ARGUMENT", "not awaited"]);
  }));

test("a thread that crashes or exits fails only its attempt, and is replaced", () =>
  withQueue(async ({ client, onError }) => {
    const queue = client.queue("pdf", { defaultJobOptions: { attempts: 1 } });
    await using _worker = queue.work(MODULE, { onError });
    assert.match((await run(queue, "crash"))?.failedReason ?? "", /crashed: .*in a timer/);
    assert.match((await run(queue, "exit"))?.failedReason ?? "", "exited");
    assert.is((await run(queue, "thread"))?.state, "completed");
  }));

test("a module that can't be loaded stops the worker with an error, and uses no attempt", () =>
  withQueue(async ({ queue, errors, onError }) => {
    const id = await queue.push(null);
    await using _worker = queue.work(new URL("./missing.ts", import.meta.url), { concurrency: 3, onError });
    await eventually("the error", () => errors.length > 0);
    assert.ok(hasCode(errors[0], "INVALID_ARGUMENT"));
    assert.match(String(errors[0]), /missing\.ts of a worker can't be loaded/);
    const job = await queue.getJob(id);
    assert.equal([errors.length, job?.state, job?.attemptsMade], [1, "waiting", 0]);
  }));

test("`close` with a timeout aborts the signals of threads that compute, and ends those that ignore them", () =>
  withQueue(async ({ queue, errors, onError }) => {
    const worker = queue.work(MODULE, { concurrency: 2, onError });
    await hasStarted(queue, await queue.push(3_600_000, { name: "ignore", attempts: 1 }));
    await hasStarted(queue, await queue.push(3_600_000, { name: "follow" }));
    await worker.close({ timeoutMs: 0 });
    await eventually("the end of both functions", () => errors.length === 2);
    assert.ok(errors.some((error) => /was stopped/.test(String(error))));
    const { waiting, failed } = await queue.getJobCounts();
    assert.equal([waiting, failed], [1, 1]);
  }));

test("in a thread, a job that has ended keeps its signal, and each failure has a reason and one report", () =>
  withQueue(async ({ client, errors, onError }) => {
    const queue = client.queue<unknown>("pdf", { defaultJobOptions: { attempts: 1 } });
    const worker = queue.work(MODULE, { onError });
    const reasons: unknown[] = [];
    for (const end of ["return", "throw", "ack", "nack", "dispose", "return"]) {
      const job = await run(queue, "end", end);
      assert.is(job?.progress, false, `the signal before ${end}`);
      if (job?.state === "failed") reasons.push(job.failedReason);
    }
    reasons.push((await run(queue, "getter"))?.failedReason);
    const updated = await run(queue, "update");
    assert.equal([updated?.data, updated?.result], ["updated", ["updated", updated?.createdAt, 1]]);
    await worker.close();
    assert.equal(reasons, [
      "an object was thrown (status: 503)",
      "`nack` was called without a reason",
      "the job was disposed without a call of `ack`",
      "RangeError",
    ]);
    assert.equal(
      errors.map((error) => (error as Error).message),
      reasons,
    );
  }));

test("`maxRunMs` and `cancel` abort the signal of a thread that computes, and a thread that ignores it is replaced", () =>
  withQueue(async ({ client, errors, onError }) => {
    const warnings = collectWarnings("stopped");
    const queue = client.queue<unknown>("stopped", { defaultJobOptions: { attempts: 1 } });
    await using _worker = queue.work(MODULE, { onError });
    const ids = await queue.pushBulk([
      { name: "stop", data: null, maxRunMs: 50 },
      { name: "ignore", data: 3_600_000, maxRunMs: 50 },
      { name: "stop", data: null, id: "cancelled" },
    ]);
    await hasStarted(queue, "cancelled");
    await queue.cancel("cancelled");
    await queue.result("cancelled").catch(() => {});
    const jobs = await Promise.all(ids.map((id) => queue.getJob(id)));
    assert.equal(
      jobs.map((job) => `${job?.failureCause} ${job?.progress}`),
      ["timeout TIMEOUT", "timeout started", "cancelled ABORTED"],
    );
    assert.equal([errors.length, errors.every((error) => hasCode(error, "TIMEOUT"))], [2, true]);
    assert.match(warnings.join(), "Its thread is stopped.");
  }));

test.slow("a worker starts more threads for a higher concurrency, and keeps one after it is lowered", () =>
  withQueue(async ({ queue }) => {
    await using worker = queue.work(MODULE);
    worker.setConcurrency(2);
    const ids = await queue.pushBulk([1, 2].map((data) => ({ name: "stop", data })));
    for (const id of ids) await hasStarted(queue, id);
    worker.setConcurrency(1);
    for (const id of ids) await queue.cancel(id);
    const later = await queue.pushBulk([1, 2, 3].map((data) => ({ name: "thread", data })));
    assert.is(new Set(await Promise.all(later.map((id) => queue.result(id)))).size, 1);
  }),
);

test.slow("a job is kept while its thread computes for longer than `visibilityTimeoutMs`", () =>
  withQueue(async ({ client }) => {
    const queue = client.queue("pdf");
    await using _worker = queue.work(MODULE, { visibilityTimeoutMs: 3_000 });
    const job = await run(queue, "ignore", 4_000);
    assert.equal([job?.state, job?.attemptsMade], ["completed", 1]);
  }),
);

if (!("Bun" in globalThis || "Deno" in globalThis)) {
  test("a job keeps its attempt if work that an earlier job has left behind ends its thread", () =>
    withQueue(async ({ queue, errors, onError }) => {
      await using _worker = queue.work(MODULE, { onError });
      await run(queue, "leaveCrash");
      const job = await run(queue, "meetCrash");
      assert.equal([job?.state, job?.attemptsMade, errors], ["completed", 1, []]);
    }));
}

test.slow(
  "a job that ends in time in its thread is completed, although the main thread is blocked beyond `maxRunMs`",
  () =>
    withQueue(async ({ queue, onError }) => {
      await using _worker = queue.work(MODULE, { maxRunMs: 3_000, onError });
      const id = await queue.push("blocked", { name: "untilBlocked", attempts: 1 });
      await hasStarted(queue, id);
      const channel = new BroadcastChannel("blocked");
      channel.postMessage(null);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3_000);
      channel.close();
      await queue.result(id);
    }),
);

test("`onError` can close the worker that has stopped", () =>
  withQueue(async ({ queue }) => {
    collectWarnings("pdf");
    const { promise, resolve } = Promise.withResolvers<void>();
    const worker = queue.work(new URL("./missing.ts", import.meta.url), {
      onError: () => worker.close().then(resolve),
    });
    await promise;
  }));

test.slow("a push with `from` waits in a thread too, until the worker closes", async () => {
  const url = `ws://127.0.0.1:${await freePort()}`;
  const environment = { ...realEnvironment, disk: new MemoryDisk() };
  await using node = await join({ id: "a", peers: { a: url }, dataDir: "data", environment, thread: false });
  const [queue, mails] = [node.client.queue("pdf"), node.client.queue("mails")];
  const worker = queue.work(MODULE, { onError() {} });
  const id = await queue.push(url, { name: "fanOut", attempts: 1 });
  await (await mails.take()).ack();
  const second = await mails.take();
  assert.is(second.data, 2);
  await worker.close();
  await second.ack();
  assert.match((await queue.getJob(id))?.failedReason ?? "", 'no capacity for more jobs in the queue "mails"');
});

test.run();
