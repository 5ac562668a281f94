/**
 * Some of BullMQ's own tests can't run on Conclave, because they read or change keys in Redis. These check the same
 * behaviour through BullMQ's API, on both backends. See `scripts/bullmq-tests/known-failures.json`.
 */

// @slow @node-only

import { type DeduplicationOptions, Job, type Processor, Queue, Worker } from "bullmq";
import { nanoid } from "nanoid";
import * as assert from "uvu/assert";
import { eventually } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { type Backends, startBackends } from "./comparison/backends.ts";

const test = suite("BullMQ: its tests that need Redis's client");

const HOUR_MS = 3_600_000;
let backends: Promise<Backends> | undefined;
test.after(async () => (await backends)?.close());

interface Objects {
  readonly queue: Queue;
  work(processor: Processor | null, options?: object): Worker;
}

function onBoth(name: string, body: (objects: Objects) => Promise<void>): void {
  for (const backend of ["Redis", "Conclave"]) {
    test.slow(`${backend}: ${name}`, async () => {
      backends ??= startBackends();
      const { redis, conclave } = await backends;
      const { connection, factory } = backend === "Redis" ? { connection: redis, factory: undefined } : conclave;
      await using opened = new AsyncDisposableStack();
      const open = <T extends { close(): Promise<void> }>(object: T): T => opened.adopt(object, () => object.close());
      const queue = open(new Queue(nanoid(), { connection }, factory as never));
      const work: Objects["work"] = (processor, options) =>
        open(new Worker(queue.name, processor, { connection, ...options }, factory as never));
      await body({ queue, work });
    });
  }
}

/** Checks the millisecond in which the only delayed job is due. */
async function assertDueAt(queue: Queue, dueAt: number): Promise<void> {
  assert.equal([await queue.getDelayedCount(dueAt), await queue.getDelayedCount(dueAt + 1)], [0, 1]);
}

const take = async (worker: Worker): Promise<Job | undefined> => worker.getNextJob("token", { block: false });

for (const options of [{}, { ttl: HOUR_MS }, { ttl: HOUR_MS, extend: true }, { ttl: 1, keepLastIfActive: true }]) {
  onBoth(`\`reschedule\` moves a job in both directions, with ${JSON.stringify(options)}`, async ({ queue }) => {
    const timestamp = Date.now() + HOUR_MS;
    const deduplication: DeduplicationOptions = { id: "x", ...options };
    await queue.add("first", 1, { jobId: "a", timestamp, delay: 10_000, priority: 2, deduplication });
    await assertDueAt(queue, timestamp + 10_000);
    for (const delay of [2_000, 20_000]) {
      const later = { timestamp: timestamp + 1_000, delay, deduplication: { ...deduplication, reschedule: true } };
      assert.is((await queue.add("second", 2, { jobId: "b", priority: 1, ...later })).id, "a");
      const job = await queue.getJob("a");
      assert.equal(
        [job?.name, job?.data, job?.priority, job?.timestamp, job?.delay],
        ["first", 1, 2, timestamp, delay],
      );
      await assertDueAt(queue, later.timestamp + delay);
    }
  });
}

onBoth("`reschedule` restarts the `ttl` only with `extend`", async ({ queue }) => {
  for (const id of ["kept", "extended"]) {
    await queue.add("first", 1, { jobId: id, delay: HOUR_MS, deduplication: { id, ttl: HOUR_MS } });
    const deduplication = { id, ttl: 1, extend: id === "extended", reschedule: true };
    await queue.add("second", 2, { delay: HOUR_MS, deduplication });
  }
  await eventually("the end of the ttl", async () => (await queue.getDeduplicationJobId("extended")) === null);
  assert.is(await queue.getDeduplicationJobId("kept"), "kept");
});

onBoth("`reschedule` without a delay makes the job due", async ({ queue, work }) => {
  const worker = work(null);
  for (const [id, options] of Object.entries({ a: {}, b: { delay: 0 } })) {
    await queue.add("first", 1, { jobId: id, delay: HOUR_MS, deduplication: { id } });
    await queue.add("second", 2, { ...options, deduplication: { id, reschedule: true } });
    await eventually("the job", async () => (await take(worker))?.id === id);
  }
});

onBoth("a job that is gone frees its id, unless its `ttl` still runs", async ({ queue, work }) => {
  const worker = work(null);
  const kinds = { plain: {}, replace: { replace: true }, last: { ttl: HOUR_MS, keepLastIfActive: true } };
  for (const [id, options] of Object.entries({ ...kinds, ttl: { ttl: HOUR_MS } })) {
    await queue.add("first", 1, { jobId: `${id}-1`, removeOnComplete: true, deduplication: { id, ...options } });
    await (await take(worker))?.moveToCompleted(null, "token", false);
    const next = await queue.add("second", 2, { jobId: `${id}-2`, delay: HOUR_MS, deduplication: { id } });
    assert.is(next.id, id === "ttl" ? "ttl-1" : `${id}-2`);
  }
});

for (const position of [0, 2, 3]) {
  onBoth(`\`keepLastIfActive\` for job ${position} of four, of which three are active`, async ({ queue, work }) => {
    const worker = work(null);
    const deduplication = { id: "x", keepLastIfActive: true };
    for (let i = 0; i < 4; i++) await queue.add("job", i, i === position ? { jobId: "a", deduplication } : {});
    const active = [await take(worker), await take(worker), await take(worker)];
    for (const data of ["older", "newest"]) assert.is((await queue.add("job", data, { deduplication })).id, "a");
    for (const job of active) await job?.moveToCompleted(null, "token", false);
    const later = [await take(worker), await take(worker), await take(worker)].map((job) => job?.data);
    assert.equal(later, [3, position < 3 ? "newest" : undefined, undefined]);
  });
}

onBoth("the lock of a job's second run is renewed after its first run has ended", async ({ queue, work }) => {
  const [secondRun, firstEnd] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  let runs = 0;
  const worker = work(
    async (job, token) => {
      if (++runs === 1) {
        await job.moveToWait(token); // It loses its lock, and continues.
        return secondRun.promise;
      }
      secondRun.resolve();
      await firstEnd.promise;
      for (let i = 0; i < 2; i++) await new Promise((resolve) => worker.once("locksRenewed", resolve));
      return "second";
    },
    { concurrency: 2, lockRenewTime: 100 },
  );
  worker.on("error", () => firstEnd.resolve());
  const completed = Promise.withResolvers();
  worker.on("completed", (_, result) => completed.resolve(result));
  await queue.add("job", 0);
  assert.equal([await completed.promise, runs], ["second", 2]);
});

onBoth("`addBulk` reports only the jobs that it has stored", async ({ queue }) => {
  const reported: string[] = [];
  const orphan = { name: "orphan", data: 0, opts: { parent: { id: "missing", queue: queue.qualifiedName } } };
  const jobs = [orphan, { name: "stored", data: 0 }];
  // Redis resolves with an error code as the id of the orphan. Conclave rejects.
  await Job.createBulk(queue as never, jobs, ({ name }) => reported.push(name)).catch(() => {});
  assert.equal([reported, (await queue.getWaiting()).map(({ name }) => name)], [["stored"], ["stored"]]);
});

test.run();
