/** The cap of a worker's back-off, and the back-off of steps. */

import * as assert from "uvu/assert";
import type { Job, JobOptions, StepOptions, WorkOptions } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { decline, withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: back-off");

const HOUR = 3_600_000;
const doubling = (delayMs: number) => ({ type: "exponential", delayMs }) as const;

/** Returns the seconds between the attempts of a job. The clock skips them. */
async function delaysOf(run: (job: Job<unknown>) => unknown, work: WorkOptions<unknown>, options: JobOptions = {}) {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("q");
  const startsMs: number[] = [];
  await using _worker = queue.work((job) => startsMs.push(cluster.now()) && run(job), { onError() {}, ...work });
  const id = await queue.push(null, options);
  await cluster.advanceTime(100 * HOUR);
  await queue.result(id).catch(() => {});
  return startsMs.slice(1).map((ms, i) => Math.round((ms - Number(startsMs[i])) / 1_000));
}

const failUntil = (job: Job<unknown>, name: string, last: number, options: StepOptions<unknown>) =>
  job.step(name, ({ attempt }) => attempt < last && decline(), options);

test("36 attempts with a `maxBackoffMs` of an hour take a day", async () => {
  const delays = await delaysOf(decline, { maxBackoffMs: HOUR }, { attempts: 36 });
  assert.equal(delays, [...Array.from({ length: 12 }, (_, i) => 2 ** i), ...Array(23).fill(3_600)]);
  assert.is((delays.reduce((sum, seconds) => sum + seconds) / 3_600).toFixed(1), "24.1");
});

test("`maxBackoffMs` caps each delay of an exponential back-off, and neither a fixed delay nor a computed one", async () => {
  const capped = { maxBackoffMs: 5_000 };
  assert.equal(await delaysOf(decline, capped, { attempts: 3, backoff: doubling(9_000) }), [5, 5]);
  assert.equal(await delaysOf(decline, capped, { attempts: 2, backoff: 9_000 }), [9]);
  assert.equal(await delaysOf(decline, { ...capped, backoff: () => 9_000 }, { attempts: 2 }), [9]);
});

test("a back-off stops doubling at a day, unless `maxBackoffMs` is higher", async () => {
  const options = { attempts: 3, backoff: doubling(20 * HOUR) };
  assert.equal(await delaysOf(decline, {}, options), [20 * 3_600, 24 * 3_600]);
  assert.equal(await delaysOf(decline, { maxBackoffMs: 30 * HOUR }, options), [20 * 3_600, 30 * 3_600]);
});

test("the `backoff` of a step replaces that of its job for this step, within `maxBackoffMs`", async () => {
  const run = async (job: Job<unknown>) => {
    await failUntil(job, "own", 4, { backoff: doubling(2_000) });
    await failUntil(job, "usual", 2, {});
  };
  assert.equal(await delaysOf(run, { maxBackoffMs: 6_000 }, { backoff: 60_000 }), [2, 4, 6, 60]);
});

test("a job whose parallel steps fail waits for the longest of their delays", async () => {
  const run = (job: Job<unknown>) =>
    Promise.all([
      failUntil(job, "fixed", 6, { attempts: 9, backoff: 7_000 }),
      failUntil(job, "usual", 2, {}),
      failUntil(job, "doubling", 5, { attempts: 9, backoff: doubling(2_000) }),
    ]);
  assert.equal(await delaysOf(run, {}, { backoff: 10_000 }), [10, 7, 8, 16, 7]);
});

test("a step with unlimited attempts outlasts the attempts of its job", async () => {
  const run = (job: Job<unknown>) => failUntil(job, "pay", 20, { attempts: Number.POSITIVE_INFINITY, backoff: 3_000 });
  assert.equal(await delaysOf(run, {}, { attempts: 2 }), Array(19).fill(3));
});

test("an invalid `maxBackoffMs` or `backoff` of a step is rejected", () =>
  withWorkflow(async ({ queue, start }) => {
    assert.throws(() => queue.work(decline, { maxBackoffMs: -1 }), /maxBackoffMs must be 0 or more/);
    assert.throws(() => queue.workBatch(decline, { maxBackoffMs: Number.NaN }), /maxBackoffMs/);
    await start((job) => failUntil(job, "pay", 1, { backoff: { type: "linear", delayMs: 1 } as never }));
    assert.match(await queue.result("a").catch(String), 'The backoff of job.step("pay") needs the type');
  }));

test.run();
