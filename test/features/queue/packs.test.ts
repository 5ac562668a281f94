/** The finished steps of a suspended job are on the disk. */

import * as assert from "uvu/assert";
import { type Job, UnrecoverableError } from "../../../src/index.ts";
import { diskOf, filesOf, fill, range, start as startNodes } from "../../server/payload-hosts.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { failureOf, withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: packed steps");

const fail = (): never => {
  throw new UnrecoverableError("declined");
};

test("a sleeping job with 20 steps takes less than 2 kB of memory, and gets its results back", () =>
  withWorkflow(async ({ queue, start, step, ran, waitsIn, timeline }) => {
    const names = range(20).map((i) => `step ${i}`);
    await queue.push(null, { delayMs: 1e9 });
    const before = await queue.status();
    await start(async (job) => [await Promise.all(names.map((name) => step(job, name))), await job.receive("go")]);
    await waitsIn("go");
    const { bytes, diskBytes } = await queue.status();
    assert.ok(bytes - before.bytes < 2_000 && diskBytes > bytes, `${bytes - before.bytes} bytes`);
    assert.equal(await timeline(), [...names.map((name) => `${name} completed`), "go waiting"]);
    await queue.send("a", "go", 1);
    assert.equal([await queue.result("a"), ran], [[names, 1], names]);
  }));

test.virtual.slow("steps are packed beyond a failed step and large results, and are read in several pages", () =>
  withWorkflow(async ({ queue, start, ran, waitsIn }) => {
    const results = range(300).map((i) => `${i}`.padEnd(i % 25 === 0 ? 900_000 : 0));
    await start(async (job) => {
      await job.step("fails", fail).catch(() => {});
      const got = await Promise.all(results.map((result) => job.step("step", () => ran.push("step") && result)));
      await job.receive("go");
      return got.every((result, i) => result === results[i]);
    });
    await waitsIn("go");
    assert.ok((await queue.status()).bytes < 15_000);
    await queue.send("a", "go", 1);
    assert.equal([await queue.result("a"), ran.length], [true, results.length]);
  }),
);

test.virtual.slow("a job that sleeps 100 times takes less memory than a pack for each sleep would", () =>
  withWorkflow(async ({ queue, start, waitsIn }) => {
    await start(async (job) => {
      for (const _ of range(100)) await job.sleep("pause", 30);
      await job.receive("go");
    });
    await waitsIn("go");
    assert.ok((await queue.status()).bytes < 15_000);
  }),
);

test("a failed undo names its packed step, and retry repeats only that undo", () =>
  withWorkflow(async ({ queue, start, ran }) => {
    await start(async (job) => {
      await job.step("charge", () => 1, { undo: () => ran.push("refund") === 2 && fail() });
      await job.step("reserve", () => 2, { undo: () => ran.push("release") });
      await job.sleep("pause", 1_000);
      fail();
    });
    assert.match(await failureOf(queue), 'Not undone: "charge".');
    await queue.retry("a");
    assert.not.match(await failureOf(queue), "Not undone");
    assert.equal(ran, ["release", "refund", "refund"]);
  }));

test("retry repeats a step that has failed before a suspension", () =>
  withWorkflow(async ({ queue, start, ran }) => {
    await start(async (job) => {
      const charge = job.step("charge", () => ran.push("charge") === 1 && fail());
      await job.sleep("pause", 1_000);
      await charge;
    });
    assert.match(await failureOf(queue), "declined");
    await queue.retry("a");
    assert.is(await failureOf(queue), "completed");
  }));

test("retry does not repeat a failed step for which a packed step has compensated", () =>
  withWorkflow(async ({ queue, start, step, ran, waitsIn }) => {
    await start(async (job) => {
      const message = job.receive("go");
      await job.step("charge", () => ran.push("charge") && fail()).catch(() => step(job, "apologize"));
      return message;
    });
    await waitsIn("go");
    await queue.cancel("a");
    await queue.retry("a");
    await queue.send("a", "go", 1);
    assert.equal([await queue.result("a"), ran], [1, ["charge", "apologize"]]);
  }));

test.virtual.slow(
  "packed steps survive a restart. If they are damaged, only their job fails, and repeats no step",
  () =>
    withNodes({}, async (hosts) => {
      collectWarningsStartingWith("");
      await startNodes(hosts, ["n1"]);
      const client = await hosts.connectTo("n1");
      const [queue, ran] = [client.queue("packs"), [] as string[]];
      const run = async (job: Job<unknown>) => [
        await job.step("s", () => ran.push(job.id) && `of ${job.id}`),
        await job.receive("go"),
      ];
      await using _worker = queue.work(run);
      const ids = await queue.pushBulk(["a", "intact"].map((id) => ({ id, data: 0 })));
      await eventually("the waits", async () => (await queue.getJobCounts()).delayed === 2);
      await fill(client);
      await hosts.stop("n1");
      const disk = diskOf(hosts, "n1");
      for (const path of filesOf(disk)) {
        const offset = Buffer.from(disk.bytesOf(path)).indexOf("of a");
        if (offset >= 0) disk.flipBit(path, 8 * offset);
      }
      await hosts.restart("n1");
      for (const id of ids) await queue.send(id, "go", 1);
      assert.match(await failureOf(queue), 'The journal of job "a" was damaged on the disk');
      assert.equal(
        [await queue.result("intact"), await codeOf(queue.getJobSteps("a")), ran],
        [["of intact", 1], "DATA_CORRUPT", ids],
      );
    }),
);

test.run();
