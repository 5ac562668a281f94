/** Functions that continue after a wait, and the cases in which they are replayed instead. */

import { tracingChannel } from "node:diagnostics_channel";
import * as assert from "uvu/assert";
import type { Job, Queue, WorkOptions } from "../../../src/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { afterTest, virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { startRelease } from "../one-node.ts";
import { decline, failureOf, withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: suspended runs");

/** Adds the job "a", and starts a worker. Returns the worker, and the number of calls of the function so far. */
async function start(queue: Queue<unknown>, run: (job: Job<unknown>) => unknown, options?: WorkOptions<unknown>) {
  let count = 0;
  const counted = (job: Job<unknown>): unknown => {
    count++;
    return run(job);
  };
  await queue.push(null, { id: "a" });
  return { worker: queue.work(counted, options), countRuns: () => count };
}

/** After these waits, the worker keeps the function, which waits for the message "go". */
async function waitTwice(job: Job<unknown>): Promise<unknown> {
  await job.sleep("first", 100);
  return job.receive("go");
}

test("a loop of sleeps, messages and children is replayed once, and its job is delayed during each wait", () =>
  withWorkflow(async ({ cluster, queue, warnings, waitsIn }) => {
    cluster.client.queue<number>("children").work(({ data }) => 2 * data);
    const { countRuns } = await start(queue, async (job) => {
      const results: unknown[] = [];
      for (let index = 0; index < 5; index++) {
        await job.sleep("nap", 20);
        const data = await job.receive(`question ${index}`);
        results.push(await job.child("double", { queue: "children", data }));
      }
      return results;
    });
    for (let index = 0; index < 5; index++) {
      await waitsIn(`question ${index}`);
      assert.is((await queue.getJob("a"))?.state, "delayed");
      await queue.send("a", `question ${index}`, index);
    }
    assert.equal([await queue.result("a"), countRuns(), warnings], [[0, 2, 4, 6, 8], 2, []]);
  }));

for (const napMs of [50, 900, 10_000])
  test(`a timeout of 2 s from the start of a function never ends a step of a loop with sleeps of ${napMs} ms`, () =>
    withWorkflow(async ({ queue }) => {
      await start(queue, async (job) => {
        const timeout = new AbortController();
        void sleep(2_000).then(() => timeout.abort());
        for (let i = 0; i < 20; i++) {
          await job.sleep("nap", napMs);
          await job.step("poll", () => sleep(500).then(() => timeout.signal.throwIfAborted()), { attempts: 1 });
        }
        return "done";
      });
      assert.is(await queue.result("a", { timeoutMs: 250_000 }), "done");
    }));

test("a replay gets the results of all steps, whether this worker has read them before, or another one has run them", () =>
  withWorkflow(async ({ queue, warnings }) => {
    const work = () =>
      queue.work(async (job) => {
        const results: number[] = [];
        for (let i = 0; i < 30; i++) {
          const bytes = await job.step("poll", () => new Uint8Array(i % 3 === 0 ? 5_000 : 1).fill(i));
          results.push(bytes[0] as number);
          bytes.fill(255);
          await job.sleep("nap", 2_000);
        }
        return results;
      });
    const workers = [work(), work()];
    await queue.push(null, { id: "a", attempts: 1 });
    for (let i = 0; i < 12; i++) {
      workers[i % 2]?.resume();
      await workers[(i + 1) % 2]?.pause();
      await sleep(5_000);
    }
    assert.equal([await queue.result("a"), warnings], [Array.from({ length: 30 }, (_, i) => i), []]);
  }));

test("a cancellation aborts the signal that the function has got before its wait", () =>
  withWorkflow(async ({ queue, waitsIn }) => {
    const [started, aborted] = [Promise.withResolvers<void>(), Promise.withResolvers<unknown>()];
    const { countRuns } = await start(queue, async (job) => {
      const { signal } = job;
      await waitTwice(job);
      await job.step("work", () => {
        signal.addEventListener("abort", () => aborted.resolve(signal.reason.code));
        started.resolve();
        return aborted.promise;
      });
    });
    await waitsIn("go");
    await queue.send("a", "go", true);
    await started.promise;
    await queue.cancel("a");
    assert.equal([await aborted.promise, countRuns()], ["ABORTED", 2]);
  }));

for (const place of ["inside its first step", "at its start"])
  test(`a function that keeps the fencing token that it has read ${place} has a larger token after each wait`, () =>
    withWorkflow(async ({ queue }) => {
      await start(queue, async (job) => {
        let token = place === "at its start" ? { ...job }.fencingToken : undefined;
        const tokens: number[] = [];
        for (let i = 0; i < 4; i++) {
          await job.sleep("nap", 100);
          tokens.push(await job.step("write", () => (token ??= job.fencingToken)));
        }
        return new Set(tokens).size;
      });
      assert.is(await queue.result("a"), 4);
    }));

const WRAPPERS = { "new Proxy(job)": (job) => new Proxy(job, {}), "Object.create(job)": Object.create };
for (const [name, wrap] of Object.entries(WRAPPERS)) {
  test(`${name} has the token and the signal of the current attempt`, () =>
    withWorkflow(async ({ queue }) => {
      await start(queue, async (job) => {
        const wrapped = wrap(job);
        for (let i = 0; i < 3; i++) await wrapped.sleep("nap", 100);
        return [wrapped.fencingToken === job.fencingToken, wrapped.signal === job.signal];
      });
      assert.equal(await queue.result("a"), [true, true]);
    }));
}

test("a function that continues can log, stream, update its data, and push from its job", () =>
  withWorkflow(async ({ cluster, queue, warnings }) => {
    const others = cluster.client.queue("others");
    const { countRuns } = await start(queue, async (job) => {
      for (let i = 0; i < 3; i++) {
        await job.sleep("nap", 100);
        await job.step("write", async () => {
          await job.stream(`stream ${i}`, [i]);
          await others.push(i, { from: job });
        });
        await job.log(`turn ${i}`);
        await job.updateData(i);
        await job.progress(i);
      }
    });
    await queue.result("a");
    const { data, progress } = (await queue.getJob("a")) ?? {};
    assert.equal([data, progress, await queue.getJobLogs("a")], [2, 2, ["turn 0", "turn 1", "turn 2"]]);
    assert.equal([(await others.getJobCounts()).waiting, countRuns(), warnings], [3, 2, []]);
  }));

test("a function gets the data that a client has changed during its wait", () =>
  withWorkflow(async ({ queue, waitsIn }) => {
    await start(queue, (job) => waitTwice(job).then(() => job.data));
    await waitsIn("go");
    await queue.updateData("a", "changed");
    await queue.send("a", "go", true);
    assert.is(await queue.result("a"), "changed");
  }));

test("a worker does not repeat the step that another worker has run during its wait", () =>
  withWorkflow(async ({ queue, ran, step, waitsIn }) => {
    const run = async (job: Job<unknown>): Promise<void> => {
      await waitTwice(job);
      await step(job, "once");
      await job.receive("last");
    };
    const { worker } = await start(queue, run);
    await waitsIn("go");
    await worker.pause();
    const other = queue.work(run);
    await queue.send("a", "go", true);
    await waitsIn("last");
    await other.close();
    worker.resume();
    await queue.send("a", "last", true);
    await queue.result("a");
    assert.equal(ran, ["once"]);
  }));

test("a job that is cancelled during a later wait undoes its steps", () =>
  withWorkflow(async ({ queue, ran, waitsIn }) => {
    await start(queue, async (job) => {
      await job.step("book", () => {}, { undo: () => void ran.push("undo") });
      await waitTwice(job);
    });
    await waitsIn("go");
    await queue.cancel("a");
    assert.match(await failureOf(queue), "cancel");
    assert.equal(ran, ["undo"]);
  }));

test("a job that is cancelled and retried during a wait runs its failed step again", () =>
  withWorkflow(async ({ queue, waitsIn, timeline }) => {
    let isDeclined = true;
    await start(queue, async (job) => {
      await job.sleep("first", 100);
      const charge = job.step("charge", () => (isDeclined ? decline() : "charged"), { attempts: 1 });
      return Promise.all([charge.catch(() => "declined"), job.receive("go")]);
    });
    await waitsIn("go");
    await eventually("the suspension", async () => (await queue.getJob("a"))?.state === "delayed");
    assert.ok((await timeline()).includes("charge failed"));
    await queue.cancel("a");
    isDeclined = false;
    await queue.retry("a");
    await queue.send("a", "go", 1);
    assert.equal(await queue.result("a"), ["charged", 1]);
  }));

test("a step that has timed out can't change the job after the next wait", () =>
  withWorkflow(async ({ queue }) => {
    const late = Promise.withResolvers<unknown>();
    await start(queue, async (job) => {
      await job.sleep("first", 100);
      const hang = () => sleep(500).then(() => late.resolve(codeOf(job.updateData("late"))));
      await job.step("hang", hang, { maxRunMs: 10, attempts: 1 }).catch(() => {});
      await job.sleep("second", 100);
      await job.step("wait for the first step", () => late.promise.then(() => {}));
    });
    assert.equal([await late.promise, (await queue.getJob("a"))?.data], ["ABORTED", null]);
  }));

test("`maxRunMs` starts again after each wait, and still limits a function that continues", () =>
  withWorkflow(async ({ queue, ran, step }) => {
    const run = async (job: Job<unknown>): Promise<void> => {
      for (const delayMs of [60, 60, 60, 120]) {
        await job.sleep("nap", 100);
        await step(job, `${delayMs} ms`, delayMs);
      }
    };
    await start(queue, run, { maxRunMs: 100, backoff: 0, onError() {} });
    assert.match(await failureOf(queue), "aborted after 100 ms");
    assert.equal(ran.slice(0, 4), ["60 ms", "60 ms", "60 ms", "120 ms"]);
  }));

for (const limitMs of [450, 550])
  test(`the timer of a wrapper, of ${limitMs} ms, neither ends nor blocks a loop of shorter waits`, () =>
    withWorkflow(async ({ queue, ran, warnings, step }) => {
      const loop = async (job: Job<unknown>): Promise<string> => {
        for (let i = 0; i < 20; i++) {
          await Promise.all([job.sleep("nap", 100), job.sleep("nap", 100)]);
          await step(job, "poll", 100);
        }
        return "done";
      };
      await start(queue, (job) => Promise.race([loop(job), sleep(limitMs).then(() => "timed out")]));
      assert.equal([await queue.result("a"), ran.length, warnings], ["done", 20, []]);
    }));

/** Polls for 4 s. No run of it takes longer than 200 ms, unless it continues. */
async function poll(job: Job<unknown>): Promise<string> {
  for (let i = 0; i < 20; i++) {
    await job.sleep("nap", 100);
    await job.step("poll", () => sleep(100));
  }
  return "done";
}

for (const limitMs of [450, 550])
  for (const call of ["nack", "step"])
    test(`a wrapper that calls \`job.${call}\` after ${limitMs} ms does not disturb a loop of shorter waits`, () =>
      withWorkflow(async ({ queue, warnings, ran, step }) => {
        const errors: unknown[] = [];
        const run = async (job: Job<unknown>): Promise<unknown> =>
          (await Promise.race([poll(job), sleep(limitMs)])) ??
          (call === "nack" ? job.nack({ unrecoverable: true }) : step(job, "alert"));
        await start(queue, run, { onError: (error) => void errors.push(error) });
        assert.equal([await queue.result("a"), ran, errors, warnings], ["done", [], [], []]);
      }));

test("the timer of a wrapper does not end a function that continues while it awaits `job.progress`", () =>
  withWorkflow(async ({ queue }) => {
    await start(queue, (job) => {
      const [startMs, timeout] = [performance.now(), Promise.withResolvers<string>()];
      const loop = async (): Promise<string> => {
        for (let i = 0; i < 3; i++) await job.sleep("nap", 300);
        if (performance.now() > startMs + 500) void sleep(0).then(() => timeout.resolve("timed out"));
        await job.progress(1);
        await job.step("last", () => {});
        return "done";
      };
      return Promise.race([loop(), timeout.promise]);
    });
    assert.is(await queue.result("a"), "done");
  }));

test("the timer of a wrapper does not shorten the back-off of a function that has continued", () =>
  withWorkflow(async ({ queue }) => {
    const startsMs: number[] = [];
    const charge = (): unknown => startsMs.push(performance.now()) === 1 && decline();
    const run = async (job: Job<unknown>): Promise<void> => {
      for (let i = 0; i < 2; i++) await job.sleep("nap", 100);
      await job.step("charge", charge);
    };
    await start(queue, (job) => Promise.race([run(job), sleep(900)]), { backoff: () => 5_000, onError() {} });
    await queue.result("a");
    const [firstMs = 0, secondMs = 0] = startsMs;
    assert.ok(secondMs - firstMs >= 5_000, `the back-off took ${secondMs - firstMs} ms`);
  }));

test("a traced function starts again after each wait, so that each attempt has its own span", () =>
  withWorkflow(async ({ queue }) => {
    const [channel, listener] = [tracingChannel("conclave.job").start, () => {}];
    channel.subscribe(listener);
    afterTest(() => channel.unsubscribe(listener));
    const { countRuns } = await start(queue, async (job) => {
      for (let i = 0; i < 3; i++) await job.sleep("nap", 100);
    });
    await queue.result("a");
    assert.is(countRuns(), 4);
  }));

test("in cluster version 1, a job is suspended by a command of its own, and is replayed after each wait", async () => {
  await using node = await startRelease(1);
  const queue = node.client.queue("q");
  const { worker, countRuns } = await start(queue, async (job) => {
    await job.progress("begun");
    return waitTwice(job);
  });
  await eventually("the wait", async () => (await queue.getJob("a"))?.waitingFor === "message");
  await queue.send("a", "go", "done");
  assert.equal([await queue.result("a"), countRuns(), node.status().clusterVersion], ["done", 3, 1]);
  await worker.close();
});

test("a function that ends while its last wait is being stored completes its job", () =>
  withWorkflow(async ({ queue, warnings }) => {
    await start(queue, async (job) => {
      const nap = job.sleep("nap", 100);
      await Promise.race([nap, nap.then(() => job.sleep("a day", 86_400_000)), job.receive("never")]);
      await sleep(0); // The flush of a wrapper.
      return "done";
    });
    assert.equal([await queue.result("a", { timeoutMs: 60_000 }), warnings], ["done", []]);
  }));

test("a worker drops its oldest functions once their journals have 32 MiB", () =>
  withWorkflow(async ({ queue }) => {
    const ids = ["a", "b", "c"];
    const runs: string[] = [];
    queue.work(async (job) => {
      runs.push(job.id);
      await job.sleep("first", 100);
      for (let i = 0; i < 12; i++) await job.step("load", () => new Uint8Array(1_000_000));
      await job.receive("go");
    });
    for (const id of ids) {
      await queue.push(null, { id });
      await eventually("the wait", async () => (await queue.getJob(id))?.waitingFor === "message");
    }
    runs.length = 0;
    for (const id of ids) await queue.send(id, "go", true);
    await Promise.all(ids.map((id) => queue.result(id)));
    assert.equal(runs, ["a"]);
  }));

test.run();
