/** Jobs that are interrupted: by `maxRunMs`, by `cancel`, or because they are lost. */

// @heavy

import * as assert from "uvu/assert";
import type { Client, Job } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";
import { isolate, whenAborted, withClients } from "../clients.ts";

const test = virtualSuite("queue: interruptions");

const hang = (): Promise<never> => new Promise(() => {});
const codeIn = (error: unknown): unknown => (error as { code?: string } | undefined)?.code;

async function withClient(body: (client: Client, cluster: TestCluster) => Promise<void>): Promise<void> {
  await using cluster = await testCluster({ nodes: 1 });
  await body(cluster.client, cluster);
}

test("the next ordered job waits while a function cleans up after its timeout, and the function's result is ignored", () =>
  withClient(async (client) => {
    const warnings = collectWarnings("cleans");
    const queue = client.queue("cleans", { defaultJobOptions: { ordered: true, attempts: 1 } });
    const log: unknown[] = [];
    const run = async ({ id, signal }: Job<unknown>): Promise<void> => {
      if (id === "slow") await whenAborted(signal).then(() => sleep(900));
      log.push(id);
    };
    await using _worker = queue.work(run, { concurrency: 2, maxRunMs: 100 });
    await queue.push(null, { id: "slow" });
    await queue.result(await queue.push(null, { id: "next" }));
    assert.equal([log, (await queue.getJob("slow"))?.failureCause], [["slow", "next"], "timeout"]);
    assert.is(warnings.length, 1);
    assert.match(warnings[0] ?? "", /"slow" has failed in attempt 1: .* after 100 ms/);
  }));

test("a function that ignores its timeout is abandoned with a warning, and its later calls have no effect", () =>
  withClient(async (client) => {
    const warnings = collectWarnings("ignores");
    const queue = client.queue<string>("ignores");
    const errors: unknown[] = [];
    const late = Promise.withResolvers<void>();
    const run = async (job: Job<string>): Promise<void> => {
      if (job.id !== "hung") return;
      await late.promise;
      void [job.progress(1), job.updateData("late"), job.ack(), job.nack(), job.moveToDelayed({ delayMs: 1 })];
      throw new Error("late");
    };
    const worker = queue.work(run, { maxRunMs: 3_600_000, backoff: 60_000, onError: (error) => errors.push(error) });
    await queue.push("first", { id: "hung", maxRunMs: 100 });
    await queue.result(await queue.push("next"));
    await worker.close();
    const before = await queue.getJob("hung");
    late.resolve();
    await sleep(1_000);
    assert.equal(await queue.getJob("hung"), before);
    assert.equal([before?.state, before?.failureCause, errors.map(codeIn)], ["delayed", "timeout", ["TIMEOUT"]]);
    assert.is(warnings.length, 1);
    assert.match(warnings[0] ?? "", 'job "hung" is still running');
  }));

test("a function that blocks the event loop beyond `maxRunMs` fails, and the jobs that waited for it do not", ({
  block,
}) =>
  withClient(async (client) => {
    const queue = client.queue<number>("q", { defaultJobOptions: { attempts: 1 } });
    const ids = await queue.pushBulk([{ data: 500 }, { data: 0 }]);
    await using _worker = queue.work(({ data }) => block(data), { concurrency: 2, maxRunMs: 100, onError() {} });
    const ends = ids.map((id) => queue.result(id).then(() => "completed", codeIn));
    assert.equal(await Promise.all(ends), ["JOB_FAILED", "completed"]);
  }));

test("a huge `maxRunMs` stops no job, and no limit aborts the signal of a job that has ended", () =>
  withClient(async (client) => {
    const queue = client.queue("q");
    const signals: AbortSignal[] = [];
    await using _worker = queue.work(({ signal }) => signals.push(signal) && sleep(50), {
      visibilityTimeoutMs: 500,
      maxRunMs: 100,
    });
    for (const maxRunMs of [100, 2 ** 31, Number.POSITIVE_INFINITY])
      await queue.result(await queue.push(0, { maxRunMs }));
    await sleep(2_000);
    assert.equal(
      signals.map(({ aborted }) => aborted),
      [false, false, false],
    );
    assert.throws(() => queue.work(() => {}, { maxRunMs: 0 }), /maxRunMs must be more than 0/);
  }));

test("a job of `take` fails at `maxRunMs`, whether the program acknowledges it late or forgets it", () =>
  withClient(async (client) => {
    const warnings = collectWarnings("taken");
    const queue = client.queue("taken");
    const id = await queue.push(null, { maxRunMs: 100, attempts: 2 });
    const late = await queue.take();
    await whenAborted(late.signal);
    assert.is(await codeOf(late.ack()), "TIMEOUT");
    assert.is((await queue.take()).attempt, 2);
    await eventually("the warning", () => warnings.length === 1);
    const job = await queue.getJob(id);
    assert.equal([job?.state, job?.failureCause], ["failed", "timeout"]);
  }));

test("`advanceTime` no longer waits for a function that was abandoned", () =>
  withClient(async (client, cluster) => {
    collectWarnings("advanced");
    const queue = client.queue("advanced", { defaultJobOptions: { attempts: 1 } });
    await using _worker = queue.work(hang, { maxRunMs: 100 });
    await codeOf(queue.result(await queue.push(null)));
    const startMs = performance.now();
    await cluster.advanceTime(3_600_000);
    assert.ok(performance.now() - startMs < 1_000, "in virtual time, it has not waited for `maxWaitMs`");
  }));

test("a function that ignores the loss of its job frees its slot, and does not block `close`", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const warnings = collectWarnings("lost");
    const errors: unknown[] = [];
    const run = (): Promise<never> => {
      isolate(cluster, "n2");
      return hang();
    };
    await a.queue("lost").push(null);
    const queue = cluster.node("n2").client.queue("lost");
    const worker = queue.work(run, { visibilityTimeoutMs: 1_000, onError: (error) => errors.push(error) });
    await eventually("the error", () => errors.length > 0);
    await worker.close();
    assert.equal(errors.map(codeIn), ["LOST"]);
    assert.match(warnings.join(), "is still running");
  }));

test("cancelled jobs cause no `onError`, and a warning only if a function ignores its signal", () =>
  withClient(async (client) => {
    const warnings = collectWarnings("cancelled");
    const queue = client.queue("cancelled");
    const ends: Record<string, (job: Job<unknown>) => unknown> = {
      returns: () => "partial",
      throws: () => Promise.reject(new Error("the socket was closed")),
      nacks: (job) => job.nack(),
      ignores: hang,
      acks: (job) => job.ack(),
    };
    const ids = await queue.pushBulk(Object.keys(ends).map((id) => ({ id, data: null })));
    const errors: unknown[] = [];
    const run = (job: Job<unknown>) => whenAborted(job.signal).then(() => ends[job.id]?.(job));
    const worker = queue.work(run, {
      visibilityTimeoutMs: 3_600_000,
      concurrency: 5,
      onError: (error) => errors.push(error),
    });
    await eventually("all jobs", async () => (await queue.getJobCounts()).active === 5);
    for (const id of ids) await queue.cancel(id);
    await worker.close();
    const jobs = await Promise.all(ids.map((id) => queue.getJob(id)));
    assert.equal(
      jobs.map((job) => job?.failureCause ?? job?.state),
      ["cancelled", "cancelled", "cancelled", "cancelled", "completed"],
    );
    assert.equal([errors, warnings.length], [[], 1]);
    assert.match(warnings[0] ?? "", 'job "ignores" is still running');
  }));

test("a job that is cancelled while its start is being confirmed does not start, and causes no warning", () =>
  withClient(async (client) => {
    const warnings = collectWarnings("confirmed");
    const queue = client.queue("confirmed", { defaultJobOptions: { attempts: 1 } });
    await (await client.lease({ ttlMs: 5_000 })).release(); // Opens the lease of the worker.
    await queue.pushBulk(["cancelled", "other"].map((id) => ({ id, data: null })));
    const started: string[] = [];
    await using _worker = queue.work(({ id }) => started.push(id), { concurrency: 2 });
    for (let i = 0; i < 50; i++) await null; // The request for jobs is sent.
    await queue.cancel("cancelled");
    await queue.result("other");
    await codeOf(queue.result("cancelled"));
    const job = await queue.getJob("cancelled");
    assert.ok(job?.processedAt, "the worker had taken the job");
    assert.equal([job.failureCause, started, warnings], ["cancelled", ["other"], []]);
  }));

test("`extend` of a cancelled job fails with `ABORTED`, and aborts its signal", () =>
  withClient(async (client) => {
    const queue = client.queue("q");
    const id = await queue.push(null);
    const job = await queue.take();
    await queue.cancel(id);
    assert.equal([await codeOf(job.extend()), codeIn(job.signal.reason)], ["ABORTED", "ABORTED"]);
  }));

test("unknown options named `timeout` suggest `maxRunMs` wherever that option exists", () =>
  withClient(async (client) => {
    const queue = client.queue("q");
    const bull = { timeout: 1 } as object;
    for (const call of [
      () => queue.push(null, bull),
      () => queue.pushBulk([{ data: null, ...bull }]),
      () => queue.push(null, { children: [{ data: null, ...bull }] }),
      () => queue.schedule("s", null, { everyMs: 1_000, ...bull }),
      () => queue.work(() => {}, bull),
      () => client.queue("q", { defaultJobOptions: bull }),
    ]) {
      assert.match(await (async () => call())().then(String, String), 'Did you mean "maxRunMs"?', String(call));
    }
    assert.match(await queue.result("1", bull).then(String, String), 'Did you mean "timeoutMs"?');
  }));

test("a function that hangs after its own `ack` frees its slot at `maxRunMs`, and its signal is not aborted", () =>
  withClient(async (client) => {
    const warnings = collectWarnings("acks");
    const queue = client.queue("acks");
    const jobs: Job<unknown>[] = [];
    await using _worker = queue.work((job) => (jobs.push(job) === 1 ? job.ack().then(hang) : null), {
      maxRunMs: 100,
    });
    await queue.push(null);
    await queue.result(await queue.push(null));
    const [hung] = jobs as [Job<unknown>];
    assert.not(hung.signal.aborted);
    assert.equal([await codeOf(hung.ack()), await codeOf(hung.moveToDelayed({ delayMs: 1 }))], ["LOST", "LOST"]);
    assert.match(warnings.join(), "has ended its attempt, but is still running");
  }));

test("`nack` and `moveToDelayed` with an aborted signal leave the job with its worker", () =>
  withClient(async (client) => {
    const queue = client.queue("keeps", { defaultJobOptions: { attempts: 1 } });
    const options = { delayMs: 0, signal: AbortSignal.abort() };
    await using _worker = queue.work(async (job) => [
      await codeOf(job.nack(options)),
      await codeOf(job.moveToDelayed(options)),
    ]);
    assert.equal(await queue.result(await queue.push(null)), ["ABORTED", "ABORTED"]);
  }));

test("`onCompleted` reports a job that is acknowledged after its cancellation, or while its worker closes", () =>
  withClient(async (client) => {
    const queue = client.queue<string>("completes");
    const seen: unknown[] = [];
    const run = async (job: Job<string>): Promise<unknown> => {
      if (job.data === "close") {
        void worker.close({ timeoutMs: 0 });
        return "closed";
      }
      await Promise.all([queue.cancel(job.id), whenAborted(job.signal)]);
      return job.ack({ result: "paid" });
    };
    const worker = queue.work(run, {
      onCompleted: (_, result) => seen.push(result),
      onError: (error) => seen.push(codeIn(error)),
    });
    for (const data of ["cancel", "close"]) await queue.result(await queue.push(data));
    await worker.close();
    assert.equal(seen, ["paid", "closed"]);
  }));

test.run();
