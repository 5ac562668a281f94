/** Workers of `workBatch`. */

// @heavy

import { tracingChannel } from "node:diagnostics_channel";
import * as assert from "uvu/assert";
import type { BatchJob, Client, JobOptions, Queue } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { range } from "../../server/payload-hosts.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { outcomeOf, SECRET } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep, type VirtualHost } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";
import { whenAborted } from "../clients.ts";
import { startRelease } from "../one-node.ts";
import { decline, withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: batches");

const QUIET = { backoff: 0, onError() {} };
const VISIBILITY = { visibilityTimeoutMs: 1_000 };
const MINUTE = 60_000;

interface Tools {
  readonly queue: Queue<number>;
  /** The warnings of all clients. */
  readonly warnings: string[];
  /** The data of each batch that was passed to `record`. */
  readonly batches: number[][];
  record(jobs: readonly BatchJob<number>[]): number[];
  /** Connects a process that the test can cut off. */
  connectAs(process: string): Promise<Client>;
}

const withQueue = (host: VirtualHost, body: (tools: Tools) => Promise<void>): Promise<void> =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    await start("n1");
    const [warnings, batches]: [string[], number[][]] = [[], []];
    const warn = (_: string, text: string): void => void warnings.push(text);
    const connectAs = (process: string) =>
      connect({ secret: SECRET, environment: { ...realEnvironment, network: host.network.at(process), warn } });
    const record = (jobs: readonly BatchJob<number>[]) => batches[batches.push(jobs.map(({ data }) => data)) - 1] ?? [];
    await body({ queue: (await connectAs("main")).queue("q"), warnings, batches, record, connectAs });
  });

/** Adds jobs whose ids and data are the numbers from 0 on. */
const push = (queue: Queue<number>, count: number, optionsOf = (_: number): JobOptions => ({})) =>
  queue.pushBulk(range(count).map((data) => ({ id: data, data, ...optionsOf(data) })));

/** Returns the result or the `failureCause` of each job. */
const endsOf = (queue: Queue<number>, ids: readonly string[]) =>
  Promise.all(ids.map((id) => queue.result(id).catch(async () => (await queue.getJob(id))?.failureCause)));

const failedOf = async (queue: Queue<number>, ids: readonly string[]) =>
  (await endsOf(queue, ids)).flatMap((end, data) => (end === undefined ? [] : `${data} ${end}`));

const sizesOf = (batches: readonly number[][]) => batches.map(({ length }) => length);

test("a batch starts when it is full, or `waitMs` after its first job, and has its jobs in order", (host) =>
  withQueue(host, async ({ queue, batches, record, warnings }) => {
    const ids = await push(queue, 520);
    await using _worker = queue.workBatch(record, { size: 250, waitMs: MINUTE, ...VISIBILITY });
    await sleep(MINUTE - 1_000);
    assert.equal(sizesOf(batches), [250, 250]);
    assert.equal([await failedOf(queue, ids), batches.flat(), sizesOf(batches)], [[], range(520), [250, 250, 20]]);
    assert.equal([(await queue.getJob(519))?.attemptsMade, warnings], [1, []]);
  }));

test("by default a job does not wait, and the jobs that come during a batch form the next one", (host) =>
  withQueue(host, async ({ queue, batches, record }) => {
    await using _worker = queue.workBatch((jobs) => record(jobs) && sleep(10_000));
    await queue.push(0);
    await sleep(1_000);
    await queue.push(1);
    await queue.result(await queue.push(2));
    assert.equal(batches, [[0], [1, 2]]);
  }));

test("each job can have its own outcome, which the end of the function does not change", (host) =>
  withQueue(host, async ({ queue, batches, record, warnings }) => {
    const ids = await push(queue, 5);
    const reports: string[] = [];
    const run = async (jobs: BatchJob<number>[]) => {
      if (record(jobs).length < 5) return "ignored";
      const [done, invalid, later, again] = jobs;
      await Promise.all([
        done?.ack({ result: "own" }),
        invalid?.nack({ reason: "invalid", unrecoverable: true }),
        later?.moveToDelayed({ delayMs: MINUTE }),
        again?.nack({ delayMs: 2 * MINUTE }),
      ]);
      return decline();
    };
    const worker = queue.workBatch(run, {
      onError: (error, job) => reports.push(`${job?.id} ${(error as Error).message}`),
      onCompleted: ({ id, attempt }, result) => reports.push(`${id} ${result} in ${attempt}`),
    });
    assert.equal(await endsOf(queue, ids), ["own", "error", undefined, undefined, undefined]);
    await worker.close();
    assert.equal([batches.slice(1), warnings], [[[4], [2], [3]], []]);
    const expected = [
      "0 own in 1",
      "1 invalid",
      "2 undefined in 1",
      "3 undefined in 2",
      "4 declined",
      "4 undefined in 2",
    ];
    assert.equal(reports.toSorted(), expected);
  }));

test("an error is reported once if the function has already ended all attempts", (host) =>
  withQueue(host, async ({ queue, warnings }) => {
    await push(queue, 3);
    const worker = queue.workBatch((jobs) => Promise.all(jobs.map((job) => job.ack())).then(decline));
    await queue.result(2);
    await worker.close();
    assert.equal([warnings.length, (await queue.getJobCounts()).completed], [1, 3]);
    assert.match(warnings.join(), "after its attempt had ended: declined");
  }));

for (const [attempts, sizes] of [
  [2, [100, 1]],
  [3, [100, 10, 1]],
  [5, [100, 10, 1, 1, 1]],
] as const) {
  test(`one job among 100 that makes its batch throw fails alone, with ${attempts} attempts`, (host) =>
    withQueue(host, async ({ queue, batches, record }) => {
      const ids = await push(queue, 100, () => ({ attempts }));
      await using _worker = queue.workBatch((jobs) => record(jobs).includes(42) && decline(), { onError() {} });
      assert.equal(await failedOf(queue, ids), ["42 error"]);
      assert.equal(sizesOf(batches.filter((batch) => batch.includes(42))), sizes);
    }));
}

test("an `UnrecoverableError` ends the attempts only of a job that is alone in its batch", (host) =>
  withQueue(host, async ({ queue, record }) => {
    const ids = await push(queue, 10);
    const error = Object.assign(new Error("invalid"), { name: "UnrecoverableError" });
    await using _worker = queue.workBatch((jobs) => record(jobs).includes(3) && Promise.reject(error), {
      size: 10,
      ...QUIET,
    });
    assert.equal([await failedOf(queue, ids), (await queue.getJob(3))?.attemptsMade], [["3 error"], 2]);
  }));

// In the last case, jobs wait for their batches for longer than it takes until a worker extends them.
for (const [attempts, concurrency, runMs] of [
  [2, 2, 10],
  [3, 4, 10],
  [2, 1, 200],
] as const) {
  test.virtual.slow(
    `a job that crashes its process fails alone, with ${attempts} attempts and ${concurrency} batches of ${runMs} ms`,
    (host) =>
      withQueue(host, async ({ queue, connectAs, warnings }) => {
        const ids = await push(queue, 60, () => ({ attempts }));
        for (const process of range(attempts + 1)) {
          const run = async (jobs: BatchJob<number>[]) => {
            const isPoisoned = jobs.some(({ data }) => data === 7);
            await sleep(isPoisoned ? runMs / 2 : runMs);
            if (isPoisoned) host.network.cut(`${process}`, "host");
          };
          const options = { size: 50, concurrency, visibilityTimeoutMs: 3_000 };
          (await connectAs(`${process}`)).queue<number>("q").workBatch(run, options);
          await sleep(8_000);
        }
        assert.equal(await failedOf(queue, ids), ["7 stalled"]);
        assert.match(warnings.join(), 'Job "7" gets its last attempt');
      }),
  );
}

test("a job that makes its batch hang fails alone at `maxRunMs`, which does not count the wait for the batch", (host) =>
  withQueue(host, async ({ queue, record, warnings }) => {
    const ids = await push(queue, 20, () => ({ attempts: 3 }));
    const signals: AbortSignal[] = [];
    await using _worker = queue.workBatch(
      (jobs, { signal }) => (record(jobs).includes(7) ? new Promise(() => signals.push(signal)) : sleep(400)),
      { size: 50, waitMs: 5_000, maxRunMs: 500, ...QUIET },
    );
    assert.equal(await failedOf(queue, ids), ["7 timeout"]);
    assert.equal([signals.map(({ reason }) => reason.code), warnings.length], [Array(3).fill("TIMEOUT"), 3]);
    assert.match(warnings.join(), "Pass the `signal` of the batch");
  }));

test("jobs with different `maxRunMs` run in different batches", (host) =>
  withQueue(host, async ({ queue, batches, record, warnings }) => {
    const ids = await push(queue, 4, (i) => ({ attempts: 1, maxRunMs: i % 2 === 0 ? 100 : MINUTE }));
    await using _worker = queue.workBatch(
      (jobs, { signal }) => record(jobs) && Promise.race([sleep(5_000), whenAborted(signal)]),
      QUIET,
    );
    assert.equal(
      [await failedOf(queue, ids), batches.join(" "), warnings],
      [["0 timeout", "2 timeout"], "0,2 1,3", []],
    );
  }));

test("a cancelled job stays with its batch, which continues, and the next job of its ordered group waits", (host) =>
  withQueue(host, async ({ queue, batches, record, warnings }) => {
    const ids = await push(queue, 3, (i) => (i === 1 ? {} : { group: "g", ordered: true }));
    const aborted: boolean[] = [];
    const run = async (jobs: BatchJob<number>[], { signal }: { signal: AbortSignal }) => {
      if (!record(jobs).includes(0)) return;
      await queue.cancel(0);
      await sleep(5_000);
      aborted.push(signal.aborted, ...jobs.map((job) => (job.data === 0) === job.signal.aborted), batches.length === 1);
    };
    await using _worker = queue.workBatch(run, { concurrency: 2 });
    assert.equal([await failedOf(queue, ids), aborted, warnings], [["0 cancelled"], [false, true, true, true], []]);
  }));

test("a job that is cancelled while its batch waits never starts, and cancelling all jobs aborts a batch", (host) =>
  withQueue(host, async ({ queue, batches, record, warnings }) => {
    const ids = await push(queue, 3);
    const aborted = Promise.withResolvers<unknown>();
    const run = (jobs: BatchJob<number>[], { signal }: { signal: AbortSignal }) =>
      record(jobs) && whenAborted(signal).then(aborted.resolve);
    await using _worker = queue.workBatch(run, { waitMs: MINUTE });
    await sleep(1_000);
    await queue.cancel(1);
    assert.equal([await endsOf(queue, ["1"]), batches], [["cancelled"], []]);
    await sleep(MINUTE);
    await Promise.all([queue.cancel(0), queue.cancel(2)]);
    assert.is(await codeOf(aborted.promise.then((reason) => Promise.reject(reason))), "ABORTED");
    assert.equal([await endsOf(queue, ids), batches, warnings], [Array(3).fill("cancelled"), [[0, 2]], []]);
  }));

test("one lost job aborts its batch, and a return after that completes no job", (host) =>
  withQueue(host, async ({ queue, batches, record }) => {
    const seen: unknown[] = [];
    const run = (jobs: BatchJob<number>[], { signal }: { signal: AbortSignal }) => {
      if (record(jobs).length === 1) return;
      host.block(800);
      seen.push(signal.aborted && signal.reason.code, ...jobs.map((job) => job.signal.aborted));
    };
    await using _worker = queue.workBatch(run, { size: 2, waitMs: MINUTE, ...VISIBILITY, ...QUIET });
    await queue.push(0, { id: 0 });
    await sleep(250);
    await queue.push(1, { id: 1 });
    assert.equal(await failedOf(queue, ["0", "1"]), []);
    assert.equal(
      [seen, batches.slice(1).flat().toSorted()],
      [
        ["LOST", true, false],
        [0, 1],
      ],
    );
  }));

for (const stop of ["pause", "close"] as const) {
  test(`\`${stop}\` gives the waiting jobs back immediately, and waits for the running batch`, (host) =>
    withQueue(host, async ({ queue, batches, record }) => {
      await push(queue, 5, () => ({ attempts: 1 }));
      const options = { size: 3, waitMs: MINUTE, concurrency: 2 };
      const worker = queue.workBatch((jobs) => record(jobs) && sleep(10_000), options);
      await sleep(1_000);
      const stopped = worker[stop]();
      const returned = [await queue.take(), await queue.take()].map(({ data, attempt }) => `${data} in ${attempt}`);
      assert.equal([returned, (await queue.getJobCounts()).completed], [["3 in 1", "4 in 1"], 0]);
      await stopped;
      assert.equal([batches, (await queue.getJobCounts()).completed], [[[0, 1, 2]], 3]);
      worker.resume();
      await push(queue, 3);
      await sleep(1_000);
      assert.is(batches.length, stop === "pause" ? 2 : 1);
    }));
}

test("`close` with a timeout aborts a batch, whose jobs keep their attempts", (host) =>
  withQueue(host, async ({ queue, warnings }) => {
    await push(queue, 2);
    const started = Promise.withResolvers<AbortSignal>();
    const worker = queue.workBatch((_, { signal }) => new Promise(() => started.resolve(signal)));
    const signal = await started.promise;
    await worker.close({ timeoutMs: 100 });
    await worker.close();
    const attempts = [await queue.take(), await queue.take()].map(({ attempt }) => attempt);
    assert.equal([signal.reason.code, attempts, warnings], ["RELEASED", [1, 1], []]);
  }));

test("`concurrency` counts batches, also retries, and `setConcurrency` changes it", (host) =>
  withQueue(host, async ({ queue }) => {
    const ids = await push(queue, 200);
    let [running, most] = [0, 0];
    const run = async (jobs: BatchJob<number>[]) => {
      most = Math.max(most, ++running);
      await sleep(1_000);
      running--;
      if (jobs.some(({ data, attempt }) => data % 20 === 0 && attempt === 1)) decline();
    };
    await using worker = queue.workBatch(run, { size: 10, concurrency: 2, ...QUIET });
    const mosts: number[] = [];
    for (const concurrency of [2, 4, 1]) {
      worker.setConcurrency(concurrency);
      await sleep(1_500);
      most = 0;
      await sleep(3_000);
      mosts.push(most);
    }
    assert.equal([mosts, worker.concurrency, await failedOf(queue, ids)], [[2, 4, 1], 1, []]);
  }));

test("the limits of a queue and the order of a group make batches smaller", (host) =>
  withQueue(host, async ({ queue, batches, record }) => {
    await using _worker = queue.workBatch(record, { waitMs: 100 });
    const sizesWith = async (ids: string[]) => (await endsOf(queue, ids)) && sizesOf(batches.splice(0));
    assert.equal(await sizesWith(await push(queue, 6, (i) => ({ group: i % 2, ordered: true }))), [2, 2, 2]);
    await queue.setLimits({ concurrency: 3 });
    assert.equal(await sizesWith(await push(queue, 7)), [3, 3, 1]);
    await queue.setLimits({ concurrency: null });
    await queue.setGroupLimits("g", { rateLimit: { limit: 4, windowMs: 5_000 } });
    assert.equal(await sizesWith(await push(queue, 9, () => ({ group: "g" }))), [4, 4, 1]);
  }));

test("a job that has steps is blocked until a worker of `work` starts, and a job of a batch can't begin a step", () =>
  withWorkflow(async ({ queue, start, step, ran, waitsIn, blocked, deploy }) => {
    const workflow: Parameters<typeof start>[0] = (job) => step(job, "one").then(() => job.receive("go"));
    const first = await start(workflow);
    await waitsIn("go");
    await first.close();
    const worker = queue.workBatch(([job]) => (job as Parameters<typeof step>[0]).sleep("nap", 1), QUIET);
    await queue.send("a", "go", "sent");
    assert.match(await blocked(), "A job with steps can't run in a batch");
    assert.match(await queue.result(await queue.push(null)).catch(String), "Steps work only");
    await worker.close();
    await deploy(workflow);
    assert.equal([await queue.result("a"), ran], ["sent", ["one"]]);
  }));

test("a job of a batch has progress, a log, a stream, children and a span of its own", (host) =>
  withQueue(host, async ({ queue }) => {
    const spans: string[] = [];
    const { asyncEnd } = tracingChannel("conclave.job");
    const onEnd = (span: unknown) => spans.push(`${Reflect.get(span as object, "outcome")}`);
    asyncEnd.subscribe(onEnd);
    using _unsubscribe = { [Symbol.dispose]: () => asyncEnd.unsubscribe(onEnd) };
    const runOne = async (job: BatchJob<number>) => {
      if (job.data > 0) return job.ack({ result: (await job.stream("echo", [job.data]))[0] });
      const values = await job.getChildrenValues();
      await Promise.all([job.log(`${values.length}`), job.progress(values.length)]);
      return values.length > 0 ? job.ack({ result: values }) : job.waitForChildren([{ data: 1 }, { data: 2 }]);
    };
    const worker = queue.workBatch((jobs) => Promise.all(jobs.map(runOne)));
    await push(queue, 1);
    assert.equal(await queue.result(0), [1, 2]);
    await worker.close();
    assert.equal([await queue.getJobLogs(0), (await queue.getJob(0))?.progress], [["0", "2"], 2]);
    assert.equal(spans, ["returned", "completed", "completed", "completed"]);
  }));

test("batches drain a full queue of large jobs, with retries and results", async () => {
  await using cluster = await testCluster({ nodes: 1, config: { diskQuotaBytes: 4 * 2 ** 20 }, onEvent() {} });
  const [queue, warnings] = [cluster.client.queue<string>("full"), collectWarnings("full")];
  let count = 0;
  while ((await outcomeOf(queue.push("x".repeat(100_000)))) === "done") count++;
  const sizes: number[] = [];
  const run = (jobs: BatchJob<string>[]) =>
    sizes.push(jobs.length) === 1 ? decline() : Promise.all(jobs.map((job) => job.ack({ result: job.data })));
  let completed = 0;
  await using _worker = queue.workBatch(run, { size: 20, waitMs: 1_000, onCompleted: () => completed++, ...QUIET });
  await eventually("all jobs", () => completed === count);
  assert.equal([sizes[0], count > 20, warnings], [20, true, []]);
});

test("batches work while cluster version 1 is active", async () => {
  await using node = await startRelease(1);
  const queue = node.client.queue<number>("q");
  const ids = await push(queue, 30, () => ({ attempts: 3 }));
  const run = (jobs: BatchJob<number>[]) => jobs.some(({ data }) => data === 7) && decline();
  await using _worker = queue.workBatch(run, { maxBackoffMs: 10, onError() {} });
  assert.equal([await failedOf(queue, ids), node.status().clusterVersion], [["7 error"], 1]);
});

test("invalid arguments are rejected with their limits", (host) =>
  withQueue(host, async ({ queue, record }) => {
    assert.throws(() => queue.workBatch(new URL("file:///job.js") as never), /Only `queue.work` can run a module/);
    for (const size of [0, 1.5, 1_001]) assert.throws(() => queue.workBatch(record, { size }), /from 1 to 1000/);
    for (const waitMs of [-1, Number.POSITIVE_INFINITY])
      assert.throws(() => queue.workBatch(record, { waitMs }), /waitMs/);
    assert.throws(() => queue.workBatch(record, { size: 500, concurrency: 3 }), /from 1 to 2, not 3.*`size` is 500/);
    await using worker = queue.workBatch(record);
    assert.throws(() => worker.setConcurrency(11), /from 1 to 10, not 11/);
  }));

test.run();
