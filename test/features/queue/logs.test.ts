/** The logs of jobs, as programs use them. */

// @heavy

import * as assert from "uvu/assert";
import type { Job, Queue } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";
import { whenAborted } from "../clients.ts";

const test = virtualSuite("queue: logs");

async function withQueue(
  name: string,
  body: (queue: Queue<unknown>, warnings: string[], cluster: TestCluster) => Promise<void>,
): Promise<void> {
  await using cluster = await testCluster({ nodes: 1, config: { quotaBytes: 4 * 2 ** 20 } });
  const queue = (await cluster.connect()).queue(name);
  await body(queue, collectWarnings(name), cluster);
}

test("a log stays through attempts, a restart and `retry`, and has the lines that were not awaited", () =>
  withQueue("stays", async (queue, warnings, cluster) => {
    await queue.push(null, { id: "a", attempts: 2 });
    assert.equal(await queue.getJobLogs("a"), []);
    const run = (job: Job<unknown>): void => {
      void job.log(`attempt ${job.attempt}`);
      if (job.data === null) throw new Error("no data");
    };
    await using _worker = queue.work(run, { onError() {} });
    assert.is(await codeOf(queue.result("a")), "JOB_FAILED");
    cluster.kill("n1");
    await cluster.restart("n1");
    await queue.updateData("a", 1);
    await queue.retry("a");
    await queue.result("a");
    assert.equal([await queue.getJobLogs("a"), warnings], [["attempt 1", "attempt 2", "attempt 1"], []]);
  }));

test("a log is deleted with its job, and a new job with the same id has an empty log", () =>
  withQueue("deleted", async (queue) => {
    for (const removeOnComplete of [true, false]) {
      await queue.push(null, { id: "a", removeOnComplete });
      const job = await queue.take();
      await job.log("text");
      await job.ack();
      assert.equal(await queue.getJobLogs("a"), removeOnComplete ? null : ["text"]);
    }
    await queue.push(null, { id: "a" });
    assert.equal(await queue.getJobLogs("a"), []);
    await queue.remove("a");
    assert.equal([await queue.getJobLogs("a"), await queue.getJobLogs("\0")], [null, null]);
  }));

test("a job logs while it cleans up after an abort, and an attempt that has ended adds no line", () =>
  withQueue("ended", async (queue, warnings) => {
    await queue.push(null, { id: "a" });
    const lost = await queue.take();
    const moved = await queue.take();
    await Promise.all([lost.log("lost"), moved.log("before"), moved.moveToDelayed({ delayMs: 0 }), moved.log("after")]);
    const cancelled = await queue.take();
    await queue.cancel("a");
    await whenAborted(cancelled.signal);
    await cancelled.log("cleaning up");
    assert.equal([await queue.getJobLogs("a"), warnings], [["before", "cleaning up"], []]);
  }));

test("a long line is cut, any value becomes text, and a full log keeps its newest lines and warns once", () =>
  withQueue("long", async (queue, warnings) => {
    await queue.push(null, { id: "a" });
    const job = await queue.take();
    for (const line of ["😀".repeat(1e5), "\ud800", 7, Object.create(null)]) await job.log(line);
    const [long = "", ...others] = (await queue.getJobLogs("a")) ?? [];
    assert.equal([long.length, long.at(-1), others.length, others[1], warnings], [16_384, "…", 3, "7", []]);
    for (let i = 0; i < 30; i++) await job.log(`${i}`.padEnd(16_000));
    const kept = (await queue.getJobLogs("a"))?.map(Number);
    assert.equal([kept?.length, kept?.at(-1), warnings.length], [16, 29, 1]);
    assert.match(warnings[0] ?? "", '"a" has filled its log');
  }));

test("a flood of lines that are not awaited is dropped with a warning, and the job completes", () =>
  withQueue("flood", async (queue, warnings) => {
    await using _worker = queue.work((job) => {
      for (let i = 0; i < 5_000; i++) void job.log("x");
    });
    await queue.result(await queue.push(null, { id: "a" }));
    assert.equal([(await queue.getJobLogs("a"))?.length, warnings.length], [1_000, 1]);
    assert.match(warnings[0] ?? "", "Await `job.log`");
  }));

test("in a full queue, lines are dropped with a warning, and leave the remaining capacity to results", () =>
  withQueue("full", async (queue, warnings) => {
    const name = (i: number): string => `${i}`.padEnd(500);
    const fill = async (): Promise<never> => {
      for (let i = 0; ;) await queue.pushBulk(Array.from({ length: 10 }, () => ({ data: 0, name: name(i++) })));
    };
    assert.is(await codeOf(fill()), "QUOTA_EXCEEDED");
    const job = await queue.take();
    for (let i = 0; i < 15; i++) await job.log("x".repeat(16_000));
    assert.ok(((await queue.getJobLogs(job.id)) as string[]).length <= 1);
    assert.is(warnings.length, 1);
    assert.match(warnings[0] ?? "", "might not be stored");
    await job.ack();
  }));

test("without a cluster, `log` resolves soon, and warns when its line has timed out", () =>
  withQueue("outage", async (queue, warnings, cluster) => {
    await queue.push(null, { id: "a" });
    const job = await queue.take({ visibilityTimeoutMs: 60_000 });
    cluster.partition(cluster.ids, ["client"]);
    assert.is(await Promise.race([job.log("dropped"), sleep(900).then(() => "waits")]), undefined);
    await sleep(35_000);
    cluster.heal();
    await job.ack();
    assert.match(warnings.join(), "might not be stored");
  }));

test.run();
