/** Races between the calls of a job, and the calls that are still open when its function ends. */

// @heavy

import * as assert from "uvu/assert";
import type { Job } from "../../../src/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { DAY, decline, failureOf, withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: races of steps");

test("parallel steps run at the same time, are stored before the job suspends, and a race has one winner in all runs", () =>
  withWorkflow(async ({ queue, ran, step, start }) => {
    const winners: unknown[] = [];
    await start(async (job) => {
      const slow = () => step(job, "first", 10).then(() => step(job, "second", 3_000));
      winners.push(await Promise.race([step(job, "slow", 2_000), slow(), step(job, "fast", 1_000)]));
      await job.sleep("nap", 10_000);
      return Promise.all([step(job, "x", 20), step(job, "y", 10)]);
    });
    assert.equal(await queue.result("a"), ["x", "y"]);
    assert.equal(
      [winners, ran],
      [
        ["fast", "fast"],
        ["slow", "first", "fast", "second", "x", "y"],
      ],
    );
  }));

test("a receive that has lost a race takes nothing, whatever has won", () =>
  withWorkflow(async ({ queue, warnings, step, start }) => {
    await start(async (job) => {
      const receive = async () => await job.receive("m", { index: 0 });
      await Promise.race([receive(), job.sleep("timeout", 100)]);
      await Promise.race([receive(), (async () => await step(job, "work"))()]);
      await job.step("send", () => queue.send("a", "m", "later"));
      await job.sleep("nap", 1_000);
      return receive();
    });
    assert.equal([await queue.result("a"), warnings], ["later", []]);
  }));

test("a subscription that races each month against its cancellation gets no charge after it", () =>
  withWorkflow(async ({ cluster, queue, warnings, start, waitsIn }) => {
    let charges = 0;
    await start(async (job) => {
      const cancelled = job.receive("cancel");
      while (!(await Promise.race([cancelled, job.sleep("month", 30 * DAY)]))) {
        await job.step("charge", () => ++charges === 2 && queue.send("a", "cancel", true));
        await job.step("receipt", () => {});
      }
    });
    await waitsIn("month");
    await cluster.advanceTime(60.5 * DAY);
    assert.equal([(await queue.getJob("a"))?.state, charges, warnings], ["completed", 2, []]);
  }));

test("messages win races in the order of their arrival, even if all have come before the job runs", () =>
  withWorkflow(async ({ queue }) => {
    await queue.push(null, { id: "a" });
    for (const item of [1, 2, 3]) await queue.send("a", "item", item);
    await queue.send("a", "done", "done");
    queue.work(async (job) => {
      const [items, done]: [unknown[], Promise<unknown>] = [[], job.receive("done")];
      while (items.at(-1) !== "done")
        items.push(await Promise.race([job.receive("item", { index: items.length }), done]));
      return items;
    });
    assert.equal(await queue.result("a"), [1, 2, 3, "done"]);
  }));

test("a message and a sleep win races against steps that run, and the job then waits for these steps", () =>
  withWorkflow(async ({ queue, start, timeline }) => {
    await start(async (job) => {
      const slow = () => job.step("slow", () => sleep(20_000));
      return [
        await Promise.race([slow(), job.sleep("timeout", 5_000)]),
        await Promise.race([slow(), job.receive("stop")]),
      ];
    });
    await sleep(10_000);
    assert.equal((await timeline()).sort(), ["slow running", "slow running", "stop unfinished", "timeout completed"]);
    await queue.send("a", "stop", "now");
    assert.equal(await queue.result("a"), [undefined, "now"]);
    assert.ok((await timeline()).every((step) => step.endsWith("completed")));
  }));

test("a step gets no further attempt after the function has returned, and its failure causes a warning", () =>
  withWorkflow(async ({ queue, ran, warnings, step, start }) => {
    await start(async (job) => {
      void job.step("mail", () => ran.push("mail") && decline());
      await step(job, "other", 100);
      await job.step("handled", decline, { attempts: 1 }).catch(() => {});
    });
    assert.equal([await failureOf(queue), ran.filter((name) => name === "mail").length], ["completed", 1]);
    assert.match(warnings.join("\n"), /although job.step\("mail"\) has failed.* declined$/m);
  }));

test("a race of steps that have finished before it has the same winner in all runs", () =>
  withWorkflow(async ({ queue, step, start }) => {
    const winners: string[] = [];
    await start(async (job) => {
      const steps = [step(job, "slow", 2_000), step(job, "fast")];
      await step(job, "between", 1_000);
      winners.push(await Promise.race(steps));
      await job.sleep("nap", 10_000);
    });
    await queue.result("a");
    assert.equal(winners, ["fast", "fast"]);
  }));

test("a sleep that is not awaited causes a warning", () =>
  withWorkflow(async ({ queue, warnings, start }) => {
    await start((job) => void job.sleep("nap", DAY));
    await queue.result("a");
    assert.match(warnings.join(), /job.sleep\("nap"\) has not ended. Put `await`/);
  }));

test("a step that has lost a race against a deadline is not tried again", () =>
  withWorkflow(async ({ cluster, queue, ran, start }) => {
    const book = (job: Job<unknown>) => job.step("book", () => ran.push("book") && decline(), { attempts: 30 });
    await start((job) => Promise.race([book(job), job.sleep("deadline", 90_000).then(() => "gave up")]), {
      backoff: 60_000,
    });
    await cluster.advanceTime(130_000);
    assert.equal([(await queue.getJob("a"))?.result, ran.length], ["gave up", 2]);
  }));

test("a step that was interrupted does not run again after it has lost a race", () =>
  withWorkflow(async ({ queue, ran, warnings, step, start }) => {
    const run = (job: Job<unknown>) => Promise.race([step(job, "book", DAY), job.sleep("deadline", 10_000)]);
    const worker = await start(run);
    await sleep(5_000);
    await worker.close({ timeoutMs: 0 });
    await sleep(10_000);
    queue.work(run);
    await queue.result("a", { timeoutMs: 5_000 });
    assert.equal(ran, ["book"]);
    assert.match(warnings.join(), /job.step\("book"\) has not ended.* harmless/);
  }));

test("failed steps that the function has awaited beside others cause no warning", () =>
  withWorkflow(async ({ queue, warnings, step, start }) => {
    await start(async (job) => {
      const mail = () => job.step("mail", decline, { attempts: 1 });
      const outcomes = await Promise.allSettled([mail(), mail(), step(job, "other", 100)]);
      await job.sleep("nap", 1_000);
      return [outcomes.map(({ status }) => status), await Promise.any([mail(), step(job, "fallback", 100)])];
    });
    assert.equal([await queue.result("a"), warnings], [[["rejected", "rejected", "fulfilled"], "fallback"], []]);
  }));

test("a failed step and a cancelled child that the function has never awaited cause a warning", () =>
  withWorkflow(async ({ queue, warnings, step, start }) => {
    await start(async (job) => {
      void job.step("mail", decline, { attempts: 1 });
      void job.child("report", { queue: "idle", data: null });
      const later = job.step("later", decline, { attempts: 1 });
      await step(job, "other", 100);
      await later.catch(() => {});
    });
    await queue.result("a");
    assert.is(warnings.length, 2);
    assert.match(warnings.join(), /job.step\("mail"\) has failed.*job.child\("report"\) has not ended/);
  }));

test("a step that fails for good after the function has returned causes a warning", () =>
  withWorkflow(async ({ queue, warnings, start }) => {
    await start((job) => void job.step("mail", decline, { attempts: 1 }));
    await queue.result("a");
    assert.match(warnings.join(), /job.step\("mail"\) has failed.* declined$/);
  }));

test("a deadline ends the retries of a step, also if a wrapper reports the function's end only after the step has failed", () =>
  withWorkflow(async ({ cluster, queue, ran, start }) => {
    const book = (job: Job<unknown>) => job.step("book", () => ran.push("book") && decline(), { attempts: 30 });
    const run = (job: Job<unknown>) => Promise.race([book(job), job.sleep("deadline", 90_000).then(() => "gave up")]);
    await start((job) => run(job).then((result) => sleep(500).then(() => result)), { backoff: 60_000 });
    await cluster.advanceTime(130_000);
    assert.equal([await queue.result("a", { timeoutMs: 5_000 }), ran.length], ["gave up", 3]);
  }));

test("a wrapper's timer that rejects during the back-off of a step changes nothing", () =>
  withWorkflow(async ({ queue, step, start }) => {
    const errors: unknown[] = [];
    const flaky = (job: Job<unknown>) => job.step("flaky", ({ attempt }) => attempt > 1 || decline());
    const limit = () => sleep(1_000).then(() => Promise.reject(new Error("timeout")));
    await start((job) => Promise.race([Promise.all([step(job, "other"), flaky(job)]), limit()]), {
      backoff: 60_000,
      onError: (error) => errors.push((error as Error).message),
    });
    assert.equal([await queue.result("a"), errors], [["other", true], ["declined"]]);
  }));

test("a branch that has lost a race can't end the attempt after the function has returned", () =>
  withWorkflow(async ({ queue, warnings, step, start }) => {
    await start((job) => {
      const check = step(job, "check", 5_000).then(() => job.nack({ unrecoverable: true }));
      return Promise.race([check, job.sleep("limit", 1_000).then(() => "shipped")]);
    });
    assert.is(await queue.result("a"), "shipped");
    assert.match(warnings.join(), "job.nack was called after the function had returned");
  }));

test.run();
