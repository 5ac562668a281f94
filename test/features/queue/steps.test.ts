/** Jobs with steps, sleeps and messages, as programs use them. */

import * as assert from "uvu/assert";
import { MAX_STEPS } from "../../../src/features/queue/bounds.ts";
import { type Job, type Queue, UnrecoverableError, type WorkOptions } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";
import { whenAborted } from "../clients.ts";

const test = virtualSuite("queue: steps");

const DAY = 86_400_000;

interface Tools {
  readonly cluster: TestCluster;
  readonly queue: Queue<unknown>;
  /** Has the name of each step that `step` has really run. */
  readonly ran: string[];
  readonly warnings: string[];
  /** Runs a step that returns its name, after an optional delay. */
  step(job: Job<unknown>, name: string, delayMs?: number): Promise<string>;
  /** Adds the job "a", and starts a worker without back-off. */
  start(
    run: (job: Job<unknown>) => unknown,
    options?: WorkOptions<unknown>,
  ): Promise<ReturnType<Queue<unknown>["work"]>>;
  /** Resolves when the job "a" is suspended in a wait with this name. */
  waitsIn(name: string): Promise<unknown>;
  /** Returns each step of the job "a" as its name and state. */
  timeline(): Promise<string[]>;
}

let queueCount = 0;

async function withWorkflow(body: (tools: Tools) => Promise<void>, quotaBytes = 16 * 2 ** 20): Promise<void> {
  await using cluster = await testCluster({ nodes: 1, config: { quotaBytes } });
  const name = `workflow ${++queueCount};`;
  const queue = cluster.client.queue(name, { maxAttempts: 3 });
  const ran: string[] = [];
  const readSteps = async () => ((await queue.getJobSteps("a")) ?? []).filter(({ type }) => type !== "message");
  const timeline = async () => (await readSteps()).map(({ name, state }) => `${name} ${state}`);
  await body({
    ...{ cluster, queue, ran, timeline, warnings: collectWarnings(name) },
    step: (job, name, delayMs) =>
      job.step(name, async () => {
        ran.push(name);
        if (delayMs !== undefined) await sleep(delayMs);
        return name;
      }),
    async start(run, options) {
      await queue.push(null, { id: "a" });
      return queue.work(run, { backoff: 0, onError() {}, ...options });
    },
    waitsIn: (name) => eventually(`the wait "${name}"`, async () => (await timeline()).includes(`${name} waiting`)),
  });
}

const failureOf = (queue: Queue<unknown>): Promise<string> =>
  queue.result("a").then(
    () => "completed",
    (error) => error.message,
  );

const decline = (): never => {
  throw Object.assign(new RangeError("declined"), { code: "CARD", status: 402, password: "secret" });
};

test("a workflow of a month runs each step once, uses no attempt to wake up, and continues after a restart", () =>
  withWorkflow(async ({ cluster, queue, ran, warnings, step, start, waitsIn, timeline }) => {
    const attempts: number[] = [];
    await start(async (job) => {
      attempts.push(job.attempt);
      try {
        await step(job, "charge");
        const approval = await job.receive("approval", { timeoutMs: 3 * DAY });
        for (let week = 0; week < 4; week++) await job.sleep("week", 7 * DAY);
        return [approval, await job.receive("review", { timeoutMs: DAY }), await step(job, "survey")];
      } catch {
        return "caught";
      }
    });
    await waitsIn("approval");
    const { state, waitingFor } = (await queue.getJob("a")) ?? {};
    assert.equal(
      [state, waitingFor, await timeline()],
      ["delayed", "message", ["charge completed", "approval waiting"]],
    );
    cluster.kill("n1");
    await cluster.restart("n1");
    assert.is(await queue.send("a", "approval", { by: "ann" }), true);
    await waitsIn("week");
    await cluster.advanceTime(27 * DAY);
    assert.is((await queue.getJob("a"))?.waitingFor, "sleep");
    await cluster.advanceTime(3 * DAY);
    assert.equal((await queue.getJob("a"))?.result, [{ by: "ann" }, null, "survey"]);
    assert.equal([ran, attempts, warnings], [["charge", "survey"], Array(7).fill(1), []]);
    assert.is((await queue.getJobSteps("a"))?.find(({ name }) => name === "review")?.hasTimedOut, true);
  }));

test("the first run and a replay get equal results and errors, and each step has a key of its own", () =>
  withWorkflow(async ({ queue, start }) => {
    const [runs, keys]: [unknown[], string[]] = [[], []];
    const value = { at: new Date(5), sizes: new Map([["a", 1n]]), text: "x".repeat(1_000) };
    await start(async (job) => {
      const result = await job.step("same", ({ idempotencyKey }) => keys.push(idempotencyKey) && value);
      const error = await job
        .step("same", ({ idempotencyKey }) => keys.push(idempotencyKey) && decline())
        .catch((e) => e);
      runs.push([result, result === value, await job.step("empty", () => {}), error.message, { ...error }]);
      await job.sleep("nap", 1_000);
    });
    await queue.result("a");
    const run = [
      value,
      false,
      undefined,
      "declined",
      { name: "RangeError", code: "CARD", status: 402, stack: undefined },
    ];
    for (const one of runs) Object.assign((one as object[])[4] as object, { stack: undefined });
    assert.equal(runs, [run, run]);
    assert.equal([keys.length, new Set(keys).size], [4, 2]);
  }));

test("a message is received once, whether it comes before the job starts, while it runs, or while it is suspended", () =>
  withWorkflow(async ({ queue, step, waitsIn }) => {
    await queue.push(null, { id: "a" });
    assert.equal([await queue.send("a", "m", 1, { id: 7 }), await queue.send("a", "m", 0, { id: 7 })], [true, false]);
    queue.work(async (job) => {
      const values = [await job.receive("m")];
      await job.step("send", () => queue.send("a", "m", 2));
      await step(job, "work");
      return [...values, ...(await Promise.all([job.receive("m"), job.receive("m")])), await job.receive("other")];
    });
    await waitsIn("m");
    await queue.send("a", "other", false);
    await queue.send("a", "m", 3);
    assert.equal(await queue.result("a"), [1, 2, 3, false]);
    const repeated = await queue.send("a", "m", 1, { id: 7 });
    const codes = [
      queue.send("a", "m", 1),
      queue.send("b", "m", 1),
      queue.send("a", "m", null),
      queue.send("a", "m", undefined),
    ].map(codeOf);
    assert.equal(
      [repeated, await Promise.all(codes)],
      [false, ["JOB_FINISHED", "JOB_NOT_FOUND", "INVALID_ARGUMENT", "INVALID_ARGUMENT"]],
    );
  }));

test("of a message and a timeout, the earlier one wins, even if no worker runs at that time", () =>
  withWorkflow(async ({ queue, start, waitsIn }) => {
    const run = async (job: Job<unknown>) => [
      await job.receive("early", { timeoutMs: 10_000 }),
      await job.receive("late", { timeoutMs: 10_000 }),
      await job.receive("late"),
    ];
    await start(run);
    for (const [name, delayMs] of [
      ["early", 0],
      ["late", 20_000],
    ] as const) {
      await waitsIn(name);
      await queue.pause();
      await sleep(delayMs);
      await queue.send("a", name, name);
      await sleep(20_000);
      await queue.resume();
    }
    assert.equal(await queue.result("a"), ["early", null, "late"]);
  }));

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

const RACES: Record<string, (job: Job<unknown>) => Promise<unknown>> = {
  "a sleep": (job) => Promise.race([job.receive("m"), job.sleep("timeout", 100)]),
  "a step": (job) => Promise.any([job.receive("m"), job.step("quick", () => {})]),
  "a promise that `then` has derived": (job) =>
    Promise.race([job.receive("m").then(String).catch(String), job.sleep("timeout", 100).then(() => {})]),
  "another receive": (job) => Promise.race([job.receive("m"), job.receive("other", { timeoutMs: 0 })]),
};
for (const [winner, race] of Object.entries(RACES)) {
  test(`a receive that has lost a race against ${winner} takes no message, and does not suspend the job`, () =>
    withWorkflow(async ({ queue, warnings, start }) => {
      await start(async (job) => {
        await race(job);
        await sleep(1_000);
        await job.step("send", () => queue.send("a", "m", "later"));
        await job.sleep("nap", 1_000);
        return job.receive("m", { timeoutMs: 1_000 });
      });
      assert.equal([await queue.result("a", { timeoutMs: 60_000 }), warnings], ["later", []]);
    }));
}

test("a receive counts from when it is awaited: before its first race, and again after a lost race", () =>
  withWorkflow(async ({ queue, warnings, step, start, waitsIn }) => {
    await start(async (job) => {
      const response = job.receive("answer");
      await sleep(1_000);
      await step(job, "ask");
      await Promise.race([response, job.sleep("reminder", 100)]);
      await step(job, "remind");
      await job.sleep("pause", 100);
      return [await response, await Promise.all([job.receive("m"), step(job, "beside")])];
    });
    await sleep(10_000);
    await waitsIn("answer");
    await queue.send("a", "answer", 1);
    await waitsIn("m");
    await queue.send("a", "m", 2);
    assert.equal([await queue.result("a"), warnings], [[1, [2, "beside"]], []]);
  }));

test("a promise from `then` that has lost a race gets its message when it is awaited again", () =>
  withWorkflow(async ({ queue, step, start, waitsIn }) => {
    await start(async (job) => {
      const response = job.receive("answer").then(String);
      await Promise.race([response, job.sleep("reminder", 100)]);
      await step(job, "remind");
      return await response;
    });
    await sleep(1_000);
    await waitsIn("answer");
    await queue.send("a", "answer", 1);
    assert.is(await queue.result("a"), "1");
  }));

test("a receive that one branch awaits still counts after it has lost a race in another branch", () =>
  withWorkflow(async ({ queue, start, timeline }) => {
    await start(async (job) => {
      const response = job.receive("answer");
      const main = async () => await response;
      const remind = () => Promise.race([response.then(String), job.sleep("reminder", 100)]);
      return (await Promise.all([main(), remind()]))[0];
    });
    await sleep(1_000);
    assert.equal(await timeline(), ["answer waiting", "reminder completed"]);
    await queue.send("a", "answer", 1);
    assert.is(await queue.result("a"), 1);
  }));

test("a message goes to the newest receive, if an earlier one has lost a race inside an async function", () =>
  withWorkflow(async ({ queue, start, waitsIn }) => {
    await start(async (job) => {
      const receive = async () => await job.receive("m");
      await Promise.race([receive(), job.sleep("timeout", 100)]);
      return Promise.race([receive(), job.sleep("second", DAY)]);
    });
    await waitsIn("second");
    await queue.send("a", "m", 1);
    assert.is(await queue.result("a"), 1);
  }));

test("a message and a sleep win races against a step that still runs, and a returned job does not wait for the losers", () =>
  withWorkflow(async ({ queue, start, timeline }) => {
    await start(async (job) => {
      const hang = () => job.step("hang", () => new Promise(() => {}));
      return [
        await Promise.race([hang(), job.sleep("timeout", 5_000)]),
        await Promise.race([hang(), job.receive("stop")]),
      ];
    });
    await sleep(10_000);
    assert.equal((await timeline()).sort(), ["hang running", "hang running", "stop unfinished", "timeout completed"]);
    await queue.send("a", "stop", "now");
    assert.equal(await queue.result("a", { timeoutMs: 1_000 }), [undefined, "now"]);
  }));

test("the job's own calls do not let it suspend early, and other work outside of steps causes a warning", () =>
  withWorkflow(async ({ queue, ran, warnings, step, start, waitsIn }) => {
    await start(async (job) => {
      const work = async () => {
        await job.log("text");
        await job.progress(1);
        await step(job, "reached");
        await sleep(1_000);
        await step(job, "missed");
      };
      await Promise.race([work(), job.receive("stop")]);
    });
    await waitsIn("stop");
    await sleep(2_000);
    assert.equal([ran, warnings.length, (await queue.getJob("a"))?.state], [["reached"], 1, "delayed"]);
    assert.match(warnings[0] ?? "", /has called step "missed" after the job was suspended/);
  }));

test("each step has all attempts with the job's back-off, and `catch` sees only the final error", () =>
  withWorkflow(async ({ cluster, queue, start }) => {
    const tries: string[] = [];
    const startMs = cluster.now();
    const flaky = (job: Job<unknown>, name: string, failures: number) =>
      job.step(name, ({ attempt }) => tries.push(`${name} ${attempt}`) && attempt <= failures && decline());
    const run = async (job: Job<unknown>) => {
      await flaky(job, "charge", 2);
      await flaky(job, "ship", 3).catch(() => flaky(job, "refund", 1));
    };
    await start(run, { backoff: 10_000 });
    await queue.result("a");
    assert.is(tries.join(), "charge 1,charge 2,charge 3,ship 1,ship 2,ship 3,refund 1,refund 2");
    assert.is((await queue.getJob("a"))?.failedReason, null);
    assert.is(Math.floor((cluster.now() - startMs) / 10_000), 5);
    assert.equal(
      (await queue.getJobSteps("a"))?.map(({ state, attempts, error }) => `${state} ${attempts} ${error}`),
      ["completed 3 declined", "failed 3 declined", "completed 2 declined"],
    );
  }));

test("parallel steps that keep failing get no further attempts from each other's final errors", () =>
  withWorkflow(async ({ queue, start }) => {
    await start(async (job) => {
      await Promise.allSettled([50, 100, 150].map((ms) => job.step("call", () => sleep(ms).then(decline))));
    });
    await queue.result("a");
    assert.is((await queue.getJobSteps("a"))?.map(({ attempts }) => attempts).join(), "3,3,3");
  }));

test("a job that a step's final error fails shows the attempts of that step, also to onError", () =>
  withWorkflow(async ({ queue, start }) => {
    const attempts: unknown[] = [];
    const worker = await start((job) => job.step("ship", decline), {
      onError: (_, job) => attempts.push(job?.attempt),
    });
    await failureOf(queue);
    await worker.close();
    assert.equal([attempts, (await queue.getJob("a"))?.attemptsMade], [[1, 2, 3], 3]);
  }));

test("a step that is not awaited has all its attempts, and then fails the job", () =>
  withWorkflow(async ({ queue, ran, start }) => {
    await start((job) => void job.step("mail", () => ran.push("mail") && decline()));
    assert.equal([await failureOf(queue), ran.length], ['Job "a" has failed: Step "mail" has failed: declined', 3]);
  }));

test("a race of steps that have finished before it has the same winner in all runs", () =>
  withWorkflow(async ({ queue, step, start }) => {
    const winners: string[] = [];
    await start(async (job) => {
      const steps = [step(job, "slow", 2_000), step(job, "fast")];
      await sleep(1_000);
      winners.push(await Promise.race(steps));
      await job.sleep("nap", 10_000);
    });
    await queue.result("a");
    assert.equal(winners, ["fast", "fast"]);
  }));

test("a job whose steps have changing names does not get new attempts from them", () =>
  withWorkflow(async ({ queue, ran, step, start }) => {
    await start(async (job) => {
      await step(job, "fixed");
      await step(job, `changing ${ran.length}`);
      throw new Error("bug");
    });
    assert.equal([await failureOf(queue), ran.length], ['Job "a" has failed: bug', 4]);
  }));

test("a final error of a step fails the job at once, and `retry` continues at that step with the same key", () =>
  withWorkflow(async ({ queue, ran, step, start }) => {
    const keys: string[] = [];
    let runs = 0;
    await start(async (job) => {
      runs++;
      await job.step("handled", () => Promise.reject(new UnrecoverableError("no"))).catch(() => step(job, "instead"));
      const ship = job.step("ship", ({ idempotencyKey }) => (keys.push(idempotencyKey) <= 3 ? decline() : "shipped"));
      return Promise.all([ship, step(job, "beside", 100)]);
    });
    assert.equal([await failureOf(queue), runs], ['Job "a" has failed: declined', 3]);
    await queue.retry("a");
    assert.equal([await queue.result("a"), ran, new Set(keys).size], [["shipped", "beside"], ["instead", "beside"], 1]);
  }));

test("`retry` repeats a failed step if later steps have run before the function has seen the failure", () =>
  withWorkflow(async ({ queue, ran, step, start }) => {
    await start(async (job) => {
      const ship = job.step("ship", () => ran.push("ship") > 1 || Promise.reject(new UnrecoverableError("sold out")));
      return [await step(job, "first", 100), await step(job, "second"), await ship];
    });
    await failureOf(queue);
    await queue.retry("a");
    assert.equal([await failureOf(queue), ran], ["completed", ["ship", "first", "second", "ship"]]);
  }));

test("`retry` does not repeat a failed step after its compensation", () =>
  withWorkflow(async ({ queue, ran, step, start }) => {
    await start(async (job) => {
      try {
        await job.step("ship", () => ran.push("ship") && Promise.reject(new UnrecoverableError("sold out")));
      } catch (error) {
        await step(job, "refund");
        throw error;
      }
    });
    await failureOf(queue);
    await queue.retry("a");
    assert.equal([await failureOf(queue), ran], ['Job "a" has failed: sold out', ["ship", "refund"]]);
  }));

test("a deployment can add and remove steps while a job sleeps", () =>
  withWorkflow(async ({ queue, ran, step, start, waitsIn }) => {
    const run = (names: string[]) => async (job: Job<unknown>) => {
      for (const name of names) await (name === "go" ? job.receive(name) : step(job, name));
    };
    const old = await start(run(["kept", "removed", "go"]));
    await waitsIn("go");
    await old.close();
    queue.work(run(["added before", "kept", "go", "added after"]));
    await queue.send("a", "go", true);
    await queue.result("a");
    assert.equal(ran, ["kept", "removed", "added before", "added after"]);
  }));

const MISUSES: readonly (readonly [RegExp, (job: Job<unknown>) => unknown])[] = [
  [/result of step "big" .* return its key/, (job) => job.step("big", () => "x".repeat(2 ** 20))],
  [/Invalid result of step "class"/, (job) => job.step("class", () => new URL("http://a"))],
  [
    /sleep\("in"\) was called inside step "out"/,
    (job) => job.step("out", () => sleep(1).then(() => job.sleep("in", 1))),
  ],
  [/waitForChildren was called inside step "out"/, (job) => job.step("out", () => job.waitForChildren([{ data: 1 }]))],
  [/Step "value" needs a function/, (job) => job.step("value", 1 as never)],
  [/Step "retried" has no options/, ({ step }) => Reflect.apply(step, null, ["retried", () => {}, { retries: 3 }])],
  [/The time of sleep "when" .* looks like the time/, (job) => job.sleep("when", 1.8e12)],
  [/first argument of job.sleep is a name/, (job) => job.sleep(1_000 as never, 1)],
];

test("misuse fails the job at once, with an error that names the step", () =>
  withWorkflow(async ({ queue }) => {
    let runs = 0;
    queue.work((job) => ++runs && MISUSES[job.data as number]?.[1](job), { onError() {} });
    for (const [i, [message]] of MISUSES.entries()) {
      await queue.push(i, { id: "a" });
      assert.match(await failureOf(queue), message);
    }
    assert.is(runs, MISUSES.length);
  }));

test("a sleep that is not awaited causes a warning", () =>
  withWorkflow(async ({ queue, warnings, start }) => {
    await start((job) => void job.sleep("nap", DAY));
    await queue.result("a");
    assert.match(warnings.join(), /has skipped sleep "nap"/);
  }));

test("a job of `take` has no steps", () =>
  withWorkflow(async ({ queue }) => {
    await queue.push(null);
    assert.is(await codeOf((await queue.take()).step("a", () => {})), "INVALID_ARGUMENT");
  }));

test.full("a job fails when its journal is at the limit, and no `catch` sees that", () =>
  withWorkflow(
    async ({ queue, start }) => {
      await start(async (job) => {
        await Promise.all(Array.from({ length: MAX_STEPS }, () => job.step("many", () => {})));
        await job.step("last", () => {}).catch(() => {});
      });
      assert.match(
        await failureOf(queue),
        /can't start step "last", because its journal has reached the limit of 10000 steps/,
      );
    },
    64 * 2 ** 20,
  ),
);

test("a full quota only delays the result of a step, also beyond `maxRunMs`", () =>
  withWorkflow(
    async ({ cluster, queue, ran, start, timeline }) => {
      const ballast = cluster.client.queue("ballast");
      const names = Array.from({ length: 3_600 }, (_, i) => `${i} ${"x".repeat(500)}`);
      await ballast.pushBulk(names.map((id) => ({ data: null, id })));
      const run = (job: Job<unknown>) =>
        Promise.all(names.slice(0, 2_000).map((name) => job.step(name, () => ran.push(name))));
      await start(run, { maxRunMs: 10_000 });
      await sleep(60_000);
      assert.equal([(await queue.getJob("a"))?.state, (await timeline()).length < 2_000], ["active", true]);
      await ballast.drain();
      await queue.result("a");
      assert.is(ran.length, 2_000);
    },
    4 * 2 ** 20,
  ));

test("`maxRunMs` limits each run, and the result of an interrupted step is not stored", () =>
  withWorkflow(async ({ queue, warnings, start }) => {
    let tries = 0;
    const run = async (job: Job<unknown>) => {
      await job.sleep("long", 60_000);
      return job.step("slow", async () => (++tries === 1 ? whenAborted(job.signal).then(() => "partial") : "whole"));
    };
    await start(run, { maxRunMs: 1_000 });
    assert.equal([await queue.result("a"), warnings], ["whole", []]);
  }));

test("a sleeping job holds no worker, blocks its ordered group, and can be cancelled and retried", () =>
  withWorkflow(async ({ queue, ran, step, waitsIn }) => {
    queue.work(async (job) => (await step(job, job.id)) === "a" && job.receive("go"));
    await queue.pushBulk(["a", "b"].map((id) => ({ id, data: null, group: "g", ordered: true })));
    await waitsIn("go");
    await queue.result(await queue.push(null, { id: "other" }));
    assert.is((await queue.getJob("b"))?.waitingFor, "earlier-job");
    await queue.cancel("a");
    await queue.result("b");
    await queue.retry("a");
    await queue.send("a", "go", 1);
    assert.equal([await queue.result("a"), ran], [1, ["a", "other", "b"]]);
  }));

test("a job that wakes up goes before the jobs that were added after it", () =>
  withWorkflow(async ({ queue, ran, step }) => {
    await queue.pushBulk(["a", "b", "c"].map((id) => ({ id, data: null })));
    queue.work(async (job) => [job.id === "a" && (await job.sleep("nap", 100)), await step(job, job.id, 1_000)]);
    await queue.result("c");
    assert.equal(ran, ["b", "a", "c"]);
  }));

test("a closing worker stores the step that runs, and leaves the next step to another worker", () =>
  withWorkflow(async ({ queue, ran, step, start }) => {
    const run = async (job: Job<unknown>) => [await step(job, "one", 1_000), await step(job, "two"), job.attempt];
    const worker = await start(run);
    await eventually("the first step", () => ran.length > 0);
    await worker.close();
    assert.equal([ran, (await queue.getJob("a"))?.state], [["one"], "waiting"]);
    queue.work(run);
    assert.equal(
      [await queue.result("a"), ran],
      [
        ["one", "two", 1],
        ["one", "two"],
      ],
    );
  }));

test("`waitForChildren` and `moveToDelayed` first store the running steps, except for a step that calls them", () =>
  withWorkflow(async ({ queue, ran, warnings, step, start }) => {
    let isLimited = true;
    const limited = async (job: Job<unknown>) => {
      ran.push("limited");
      if (isLimited) await job.moveToDelayed({ delayMs: 1_000 });
      isLimited = false;
    };
    await start(async (job) => {
      if (job.id !== "a") return step(job, "child");
      await Promise.all([step(job, "slow", 1_000), job.step("limited", () => limited(job))]);
      await Promise.race([step(job, "loser", 1_000), step(job, "winner")]);
      const values = await job.getChildrenValues();
      return values.length > 0 ? values : job.waitForChildren([{ data: null }]);
    });
    assert.equal(await queue.result("a"), ["child"]);
    assert.equal([ran, warnings], [["slow", "limited", "limited", "loser", "winner", "child"], []]);
  }));

test("a journal is deleted with its job, and a job with steps is not replaced by deduplication", () =>
  withWorkflow(async ({ queue, ran, step, waitsIn }) => {
    queue.work(async (job) => [await step(job, String(job.data)), await job.receive("go")]);
    const deduplication = { id: "key", replace: true };
    await queue.push("old", { id: "a", deduplication: { id: "key" } });
    await waitsIn("go");
    assert.is.not(await queue.push("new", { deduplication }), "a");
    await queue.remove("a");
    assert.is(await queue.getJobSteps("a"), null);
    await queue.push("old", { id: "a" });
    await waitsIn("go");
    assert.equal(ran, ["old", "new", "old"]);
  }));

test.run();
