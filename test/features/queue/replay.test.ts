/** A replay repeats the stored calls exactly: beside logging, after a deployment, and with `job.patched`. */

// @heavy

import { subscribe, unsubscribe } from "node:diagnostics_channel";
import * as assert from "uvu/assert";
import { type Job, UnrecoverableError } from "../../../src/index.ts";
import { eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { DAY, decline, failureOf, withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: replay");

type Run = (job: Job<unknown>) => unknown;

test("a change that reorders calls with the same name blocks the job", () =>
  withWorkflow(async ({ queue, step, start, deploy, blocked, waitsIn }) => {
    const toRun =
      (looksUp: boolean): Run =>
      async (job) => {
        const bill = (name: string) => job.step("bill", () => name);
        await Promise.all([looksUp ? step(job, "look up").then(() => bill("ann")) : bill("ann"), bill("bob")]);
        await job.receive("go");
      };
    await start(toRun(true));
    await waitsIn("go");
    await deploy(toRun(false));
    await queue.send("a", "go", true);
    assert.match(await blocked(), 'job.step("bill") at another place');
  }));

/** Each name is a step, except that "go" and "start" are receives, and "a+b" runs steps at the same time. */
const DEPLOYMENTS: readonly (readonly [before: string, after: string, blockedAt: string | null])[] = [
  ["a b go", "a b go new", null],
  ["a b go", "b go", "a"],
  ["a b go", "b go new", "a"],
  ["a b go", "a b new go", "go"],
  ["a b go", "new a b go", "a"],
  ["a b go", "a new go", "b"],
  ["a b go", "a go", "b"],
  ["a b go", "a b b go", "go"],
  ["a b go", "a b start", "go"],
  ["a b go", "", "a"],
  ["a+b go", "new+b go", "a"],
  ["a a b go", "a b go", "a"],
];

for (const [before, after, blockedAt] of DEPLOYMENTS) {
  test(`after "${before}", the code "${after}" ${blockedAt ? "starts nothing until a rollback" : "continues"}`, () =>
    withWorkflow(async ({ queue, ran, step, start, deploy, blocked, waitsIn }) => {
      const toRun = (code: string) => async (job: Job<unknown>) => {
        for (const names of code.split(" ").filter(Boolean)) {
          if (["go", "start"].includes(names)) await job.receive(names);
          else await Promise.all(names.split("+").map((name) => step(job, name)));
        }
      };
      await start(toRun(before));
      await waitsIn("go");
      const earlier = [...ran];
      await deploy(toRun(after));
      await queue.send("a", "go", true);
      if (blockedAt !== null) {
        assert.match(await blocked(), /where an earlier run has called job.*job.patched/);
        await deploy(toRun(before));
      }
      await queue.result("a");
      assert.equal(ran, blockedAt === null && after.includes("new") ? [...earlier, "new"] : earlier);
    }));
}

test("a function that throws or acknowledges before it has replayed its steps is blocked", () =>
  withWorkflow(async ({ queue, step, start, deploy, blocked, waitsIn }) => {
    await start((job) => step(job, "charge").then(() => job.receive("go")));
    await waitsIn("go");
    await deploy(() => Promise.reject(new UnrecoverableError("no key")));
    await queue.send("a", "go", true);
    assert.match(await blocked(), 'The function throws "no key" where');
    await deploy((job) => job.ack());
    await eventually("the second block", async () => (await blocked()).includes("calls job.ack"));
  }));

test("`patched` with the round in its name is false in the rounds that a loop has passed, and its guard can be deleted", () =>
  withWorkflow(async ({ cluster, queue, ran, step, start, deploy, waitsIn }) => {
    const toRun = (charge: (job: Job<unknown>, round: number) => unknown) => async (job: Job<unknown>) => {
      const stop = job.receive("stop");
      for (let round = 0; !(await Promise.race([stop, charge(job, round)])); round++)
        await job.sleep("month", 30 * DAY);
    };
    await start(toRun((job) => step(job, "charge").then(() => false)));
    await waitsIn("month");
    await cluster.advanceTime(45 * DAY);
    await deploy(toRun(async (job, round) => void (await step(job, job.patched(`card ${round}`) ? "card" : "charge"))));
    await cluster.advanceTime(60 * DAY);
    assert.equal(ran, ["charge", "charge", "card", "card"]);
    await deploy(toRun((job, round) => step(job, round < 2 ? "charge" : "card").then(() => false)));
    await cluster.advanceTime(30 * DAY);
    assert.equal([ran.length, (await queue.getJob("a"))?.failedReason], [5, null]);
  }));

test("`patched` is false before the wait in which a job is, and true for a new job", () =>
  withWorkflow(async ({ queue, start, deploy, waitsIn }) => {
    await start((job) => job.receive("old"));
    await waitsIn("old");
    await deploy(async (job) => job.receive(job.patched("rename") ? "new" : "old"));
    await queue.push(null, { id: "b" });
    await Promise.all([queue.send("a", "old", 1), queue.send("b", "new", 2)]);
    assert.equal([await queue.result("a"), await queue.result("b")], [1, 2]);
  }));

test("an old worker blocks a job that has stored a call of a new branch, and a new worker continues it", () =>
  withWorkflow(async ({ queue, ran, step, start, deploy, blocked, waitsIn }) => {
    const toRun = (isNew: boolean) => async (job: Job<unknown>) => {
      if (isNew && job.patched("check")) await step(job, "check");
      await step(job, "charge");
      await job.receive("go");
      await step(job, isNew ? "ship" : "ship unchecked");
    };
    await start(toRun(true));
    await waitsIn("go");
    await deploy(toRun(false));
    await queue.send("a", "go", true);
    assert.match(await blocked(), 'job.step("check")');
    await deploy(toRun(true));
    await queue.result("a");
    assert.equal(ran, ["check", "charge", "ship"]);
  }));

test("a closing worker stores no answer of `patched`, so that old and new workers can take turns after it", () =>
  withWorkflow(async ({ queue, ran, step, start, deploy, waitsIn }) => {
    const toRun = (isNew: boolean) => async (job: Job<unknown>) => {
      await step(job, "pack", 1_000);
      await step(job, isNew && job.patched("card") ? "card" : "charge");
      await job.receive("go");
    };
    await start(toRun(true));
    await eventually("the first step", () => ran.length > 0);
    await deploy(toRun(false));
    await waitsIn("go");
    await deploy(toRun(true));
    await queue.send("a", "go", true);
    await queue.result("a");
    assert.equal(ran, ["pack", "charge"]);
  }));

for (const method of ["log", "progress"] as const) {
  test(`job.${method} in parallel branches does not change the order of outcomes`, () =>
    withWorkflow(async ({ queue, start }) => {
      const orders: string[][] = [];
      await start(async (job) => {
        const [customers, order]: [number[], string[]] = [[...Array(60).keys()], []];
        async function bill(): Promise<void> {
          for (let customer = customers.pop(); customer !== undefined; customer = customers.pop()) {
            order.push(await job.step("invoice", () => sleep(customer % 7).then(() => `invoice ${customer}`)));
            await job[method](`invoiced ${customer}`);
            order.push(
              await job.step("charge", () => sleep(customer % 5).then(() => `charge ${customer}`), { undo() {} }),
            );
          }
        }
        await Promise.all([bill(), bill(), bill(), bill()]);
        orders.push(order);
        await job.sleep("pause", 100);
      });
      await queue.result("a", { timeoutMs: 60_000 });
      assert.equal(orders, [orders[0], orders[0]]);
    }));
}

test("a replay stores no line of the log again, and a step stores its lines in each attempt", () =>
  withWorkflow(async ({ queue, start }) => {
    await start(async (job) => {
      for (const round of [1, 2]) await job.log(`round ${round}`).then(() => job.sleep("nap", 1_000));
      await Promise.all([1, 2, 3].map((i) => job.sleep("branch", i * 1_000).then(() => job.log(`branch ${i}`))));
      await job.step("flaky", ({ attempt }) => job.log("try").then(() => attempt > 1 || decline()));
      await job.log("done");
    });
    await queue.result("a");
    assert.is((await queue.getJobLogs("a"))?.join(), "round 1,round 2,branch 1,branch 2,branch 3,try,try,done");
  }));

test("corrected code stores the lines that it logs after the last stored call", () =>
  withWorkflow(async ({ queue, step, start, deploy, blocked }) => {
    await start((job) => step(job, "charge").then(() => JSON.parse("{")));
    await blocked();
    await deploy((job) => step(job, "charge").then(() => job.log("charged")));
    await queue.result("a");
    assert.equal(await queue.getJobLogs("a"), ["charged"]);
  }));

test("`patched` has one answer for a name in a job, so that it can guard a step that moves", () =>
  withWorkflow(async ({ queue, ran, step, start, deploy, waitsIn }) => {
    await start((job) => step(job, "charge early").then(() => job.receive("shipped")));
    await waitsIn("shipped");
    await deploy(async (job) => {
      if (!job.patched("charge on shipping")) await step(job, "charge early");
      await job.receive("shipped");
      if (job.patched("charge on shipping")) await step(job, "charge late");
    });
    await queue.push(null, { id: "b" });
    for (const id of ["a", "b"]) await queue.send(id, "shipped", true).then(() => queue.result(id));
    assert.equal(ran, ["charge early", "charge late"]);
  }));

test("a run that is interrupted while it reads the journal does not call its function", () =>
  withWorkflow(async ({ cluster, queue, warnings, start, waitsIn }) => {
    const old = await start((job) => job.receive("go"));
    await waitsIn("go");
    await old.close();
    await queue.send("a", "go", true);
    const events: string[] = [];
    const interrupted = queue.work(() => events.push("called"));
    const closeAfterStart = (context: unknown) =>
      Object.assign(context as object, {
        around(run: () => unknown) {
          const running = run();
          void interrupted.close({ timeoutMs: 0 }).then(() => events.push("closed"));
          return running;
        },
      });
    subscribe("tracing:conclave.job:start", closeAfterStart);
    await eventually("the close", () => events.includes("closed"));
    unsubscribe("tracing:conclave.job:start", closeAfterStart);
    await cluster.advanceTime(DAY);
    assert.equal([events, warnings, (await queue.getJob("a"))?.state], [["closed"], [], "waiting"]);
  }));

test("a replay that hangs behind a shared limiter blocks the job, until the limiter is inside the step", () =>
  withWorkflow(async ({ queue, start, deploy, blocked }) => {
    let last: Promise<unknown> = Promise.resolve();
    const run: Run = (job) => {
      last = last.then(() => job.step("call", decline));
      return last;
    };
    await start(run, { maxRunMs: 1_000 });
    assert.match(await blocked(), /waits where an earlier run has called job.step\("call"\).* limiter/);
    await deploy((job) => job.step("call", () => "called"));
    assert.is(await queue.result("a"), "called");
  }));

test("branches whose steps finish after the function has thrown log their lines once, and start nothing", () =>
  withWorkflow(async ({ queue, ran, warnings, step, start }) => {
    let isSoldOut = true;
    await start((job) => {
      const bill = (name: string) => step(job, name, 100).then(() => job.log(name).then(() => step(job, "next")));
      return Promise.all([job.step("ship", () => isSoldOut && decline(), { attempts: 1 }), bill("ann"), bill("bob")]);
    });
    assert.equal([await failureOf(queue), ran], ['Job "a" has failed: declined', ["ann", "bob"]]);
    isSoldOut = false;
    await queue.retry("a").then(() => queue.result("a"));
    assert.equal([await queue.getJobLogs("a"), warnings], [["ann", "bob"], []]);
  }));

test("a replay does not report its progress again", () =>
  withWorkflow(async ({ queue, start }) => {
    const seen: unknown[] = [];
    await queue.subscribe((event) => event.type === "progress" && seen.push(event.progress));
    await start(async (job) => {
      for (const batch of [1, 2, 3]) {
        await job.step("batch", ({ attempt }) => sleep(300).then(() => batch < 3 || attempt > 1 || decline()));
        await job.progress(batch);
      }
    });
    await queue.result("a");
    assert.equal(seen, [1, 2, 3]);
  }));

test("a replay sees the data of the first run, and does not update it again", () =>
  withWorkflow(async ({ queue, start }) => {
    const [runs, updates]: [unknown[][], unknown[]] = [[], []];
    await queue.subscribe(({ type }) => type === "updated" && updates.push(type));
    await start(async (job) => {
      const seen: unknown[] = [];
      runs.push(seen);
      for (let round = 0; round < 3; round++) {
        seen.push(job.data);
        await job.updateData(Number(job.data) + 1);
        await job.sleep("nap", 1_000);
      }
      return job.data;
    });
    assert.is(await queue.result("a"), 3);
    assert.equal(runs, [[null], [null, 1], [null, 1, 2], [null, 1, 2]]);
    assert.equal([updates.length, (await queue.getJob("a"))?.data], [3, 3]);
    assert.equal(
      (await queue.getJobSteps("a"))?.map(({ name }) => name),
      ["nap", "nap", "nap"],
    );
  }));

test("a step continues at its checkpoint, and each run sees that checkpoint only after the step", () =>
  withWorkflow(async ({ queue, start }) => {
    const runs: unknown[][] = [];
    await start(async (job) => {
      const seen = [job.data];
      runs.push(seen);
      await job.step("import", () => job.updateData(Number(job.data) + 1).then(() => job.data === 2 || decline()));
      seen.push(job.data);
      await job.updateData("imported").then(() => job.sleep("nap", 1_000));
      seen.push(job.data);
    });
    await queue.result("a");
    assert.equal(runs, [[null], [null, 2], [null, 2, "imported"]]);
  }));

test("an update that a run has not reached is stored by the next run, although another branch waits", () =>
  withWorkflow(async ({ queue, start, deploy, blocked, waitsIn }) => {
    const toRun = (hasBug: boolean) => (job: Job<unknown>) =>
      Promise.all([
        job.receive("go"),
        job.step("a", () => {}).then(() => (hasBug ? decline() : job.updateData("done"))),
      ]);
    await start(toRun(true));
    await blocked();
    await deploy(toRun(false));
    await waitsIn("go");
    assert.is((await queue.getJob("a"))?.data, "done");
  }));

test("a replay does not overwrite newer data with an update that no stored call follows", () =>
  withWorkflow(async ({ queue, start, waitsIn }) => {
    await start(async (job) => {
      const approval = job.receive("go");
      await job.step("ask", () => {}).then(() => job.updateData("asked"));
      await approval;
      return job.step("ship", () => job.data);
    });
    await waitsIn("go");
    await queue.updateData("a", "corrected").then(() => queue.send("a", "go", true));
    assert.is(await queue.result("a"), "corrected");
  }));

for (const isFirst of [true, false]) {
  test(`a step that gives its job back keeps its checkpoint after an update ${isFirst ? "at the start" : "between steps"}`, () =>
    withWorkflow(async ({ queue, start }) => {
      const pages: unknown[] = [];
      await start(async (job) => {
        if (!isFirst) await job.step("prepare", () => {});
        await job.updateData(0);
        await job.step("import", async () => {
          await job.updateData(Number(job.data) + 1);
          if (pages.push(job.data) < 3) await job.moveToDelayed({ delayMs: 1_000 });
        });
      });
      await queue.result("a");
      assert.equal(pages, [1, 2, 3]);
    }));
}

test("after `retry`, an update is stored although the failed run has made one at the same place", () =>
  withWorkflow(async ({ queue, start }) => {
    let isDown = true;
    await start(async (job) => {
      await job.updateData("unpaid");
      try {
        await job.step("charge", () => isDown && decline(), { attempts: 1 });
      } finally {
        await job.updateData(isDown ? "unpaid" : "charged");
      }
    });
    await failureOf(queue);
    isDown = false;
    await queue.retry("a").then(() => queue.result("a"));
    assert.is((await queue.getJob("a"))?.data, "charged");
  }));

test("an update that is not stored blocks the job, even if the function catches its error", () =>
  withWorkflow(async ({ ran, step, start, blocked }) => {
    await start(async (job) => {
      await step(job, "before");
      await job.updateData("too late", { signal: AbortSignal.abort() }).catch(() => step(job, "after"));
    });
    assert.match(await blocked(), "aborted");
    assert.equal(ran, ["before"]);
  }));

test("`queue.updateData` reaches the whole function of a job that has never updated its own data", () =>
  withWorkflow(async ({ queue, start, waitsIn }) => {
    await start(({ data, receive }) => receive("go").then(() => data));
    await waitsIn("go");
    await queue.updateData("a", "corrected").then(() => queue.send("a", "go", true));
    assert.is(await queue.result("a"), "corrected");
  }));

for (const isInStep of [false, true]) {
  test(`\`moveToDelayed\` ${isInStep ? "inside a step repeats that step" : "after a stored step is reported"}`, () =>
    withWorkflow(async ({ cluster, queue, warnings, start }) => {
      const statuses = [429, 429, 200];
      await start(async (job) => {
        await job.step("prepare", () => {});
        const handle = (status: unknown) => (status === 429 ? job.moveToDelayed({ delayMs: DAY }) : status);
        if (isInStep) return job.step("call", () => handle(statuses.shift()));
        return handle(await job.step("call", () => statuses.shift()));
      });
      await cluster.advanceTime(DAY / 2);
      assert.equal(warnings, []);
      await cluster.advanceTime(2 * DAY);
      if (isInStep) assert.equal([await queue.result("a"), warnings], [200, []]);
      else assert.match(warnings[0] ?? "", /only replayed its stored steps.* inside that step/);
    }));
}

test.run();
