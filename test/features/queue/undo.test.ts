/** Jobs that undo their steps before they fail, and the children of `job.child`. */

// @heavy

import * as assert from "uvu/assert";
import { type Job, type StepOptions, UnrecoverableError } from "../../../src/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { DAY, decline, failureOf, withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: undo and children");

const CANCELLED = 'Job "a" has failed: it was cancelled';
const refuse = (): never => {
  throw new UnrecoverableError("sold out");
};

/** Runs a step, and logs the end of its function and its undo. */
const book = (
  job: Job<unknown>,
  log: string[],
  name: string,
  run: () => unknown = () => {},
  options: StepOptions<unknown> = {},
) =>
  job.step(name, async () => log.push(await Promise.resolve(run()).then(() => name)), {
    undo: ({ state }) => log.push(`undo ${name} ${state}`),
    ...options,
  });

test("a failed job undoes each step that has begun, the newest first, and keeps its error", () =>
  withWorkflow(async ({ queue, ran, start, timeline }) => {
    const errors: unknown[] = [];
    const run = async (job: Job<unknown>) => {
      await book(job, ran, "flight");
      await job.sleep("nap", 1_000);
      await Promise.all([book(job, ran, "car", () => sleep(100)), book(job, ran, "hotel", decline)]);
      await book(job, ran, "never");
    };
    await start(run, { onError: (error) => errors.push((error as Error).message) });
    assert.is(await failureOf(queue), 'Job "a" has failed: declined');
    assert.equal(ran, ["flight", "car", "undo hotel failed", "undo car completed", "undo flight completed"]);
    const { attemptsMade, failureCause, stacktrace = [] } = (await queue.getJob("a")) ?? {};
    assert.equal([attemptsMade, failureCause, stacktrace.length, errors], [3, "error", 1, Array(3).fill("declined")]);
    assert.equal([await queue.retry("a"), await queue.retryAll(), (await timeline()).length], [false, 0, 7]);
  }));

test("a completed job undoes nothing, even if it has caught the failure of a step", () =>
  withWorkflow(async ({ queue, ran, start }) => {
    await start((job) => book(job, ran, "flight").then(() => book(job, ran, "hotel", refuse).catch(() => {})));
    assert.equal([await failureOf(queue), ran], ["completed", ["flight"]]);
  }));

test("an undo gets the result and the key of its step, and has a key of its own", () =>
  withWorkflow(async ({ queue, start, waitsIn }) => {
    let seen: unknown[] = [];
    await start(async (job) => {
      await job.step("charge", ({ idempotencyKey }) => idempotencyKey, {
        undo(step) {
          if (step.state === "completed")
            seen = [step.result === step.stepIdempotencyKey, step.result === step.idempotencyKey];
        },
      });
      await job.receive("packed").catch(() => seen.push("caught"));
    });
    await waitsIn("packed");
    assert.is(await queue.cancel("a"), true);
    assert.equal([await failureOf(queue), seen], [CANCELLED, [true, false]]);
    assert.is((await queue.getJob("a"))?.failureCause, "cancelled");
  }));

test("an undo that takes its argument for the result of its step fails, and names the right form", () =>
  withWorkflow(async ({ queue, start }) => {
    collectWarningsStartingWith('Job "a"');
    const undo = (charge: object) => Reflect.get(charge, "id");
    await start((job) => job.step("charge", () => ({ id: 7 }), { undo }).then(refuse));
    assert.match(await failureOf(queue), 'Not undone: "charge"');
    assert.match((await queue.getJobSteps("a"))?.at(-1)?.error ?? "", "read `result.id`");
  }));

test("`cancel` lets a running step finish, also beyond the visibility timeout, and starts no further step", () =>
  withWorkflow(async ({ queue, ran, warnings, start }) => {
    await start(async (job) => {
      const slow = book(job, ran, "slow", () => sleep(100_000).then(() => job.signal.throwIfAborted()));
      await book(job, ran, "fast", () => sleep(5_000));
      await Promise.all([slow, book(job, ran, "never")]);
    });
    await sleep(1_000);
    await queue.cancel("a");
    assert.is(await failureOf(queue), CANCELLED);
    assert.equal([ran, warnings], [["fast", "slow", "undo fast completed", "undo slow completed"], []]);
  }));

test("`cancel` stops a function with an undo that hangs outside of its steps", () =>
  withWorkflow(async ({ queue, ran, start }) => {
    await start((job) => book(job, ran, "charge").then(() => new Promise(() => {})));
    await sleep(1_000);
    await queue.cancel("a");
    assert.equal([await failureOf(queue), ran], [CANCELLED, ["charge", "undo charge completed"]]);
  }));

test("a step is unknown to its undo after a timeout, even if a later attempt has thrown", () =>
  withWorkflow(async ({ queue, ran, start }) => {
    let tries = 0;
    await start((job) =>
      book(job, ran, "charge", () => (++tries === 1 ? new Promise(() => {}) : decline()), { maxRunMs: 100 }),
    );
    assert.equal([await failureOf(queue), ran], ['Job "a" has failed: declined', ["undo charge unknown"]]);
  }));

test("a job that is lost in a step of its last attempt is undone", (host) =>
  withWorkflow(async ({ queue, ran }) => {
    const warnings = collectWarningsStartingWith('Job "a"');
    const run = (job: Job<unknown>) => book(job, ran, "charge", () => new Promise(() => ran.push("started")));
    queue.work(run, { onError() {} });
    await queue.push(null, { id: "a", attempts: 1 });
    await eventually("the step", () => ran.length > 0);
    host.block(60_000);
    assert.match(await failureOf(queue), "its worker has died");
    assert.equal([ran, warnings.length], [["started", "undo charge unknown"], 1]);
  }));

test("an undo that fails does not stop the others, causes a warning, and is all that `retry` repeats", () =>
  withWorkflow(async ({ queue, ran, start, waitsIn }) => {
    const warnings = collectWarningsStartingWith('Job "a"');
    let isDown = true;
    await start(async (job) => {
      await book(job, ran, "flight");
      await book(job, ran, "hotel", undefined, { undo: () => ran.push("try") && isDown && decline() });
      await job.receive("go");
    });
    await waitsIn("go");
    await queue.cancel("a");
    assert.is(await failureOf(queue), `${CANCELLED} (Not undone: "hotel". \`queue.retry\` repeats the undoing.)`);
    assert.match(warnings.join(), 'steps that were not undone: "hotel".');
    isDown = false;
    assert.equal([await queue.retryAll(), await failureOf(queue)], [1, CANCELLED]);
    assert.equal(ran, ["flight", "hotel", "try", "try", "try", "undo flight completed", "try"]);
  }));

test("an undo that hangs ends at the timeout of its step, and the older undos run", () =>
  withWorkflow(async ({ queue, ran, start }) => {
    collectWarningsStartingWith('Job "a"');
    const options = { undo: () => new Promise(() => {}), maxRunMs: 1_000 };
    await start((job) => book(job, ran, "charge").then(() => book(job, ran, "hotel", refuse, options)));
    assert.match(await failureOf(queue), 'Not undone: "hotel".');
    assert.equal(ran, ["charge", "undo charge completed"]);
  }));

test("a job is undone although its function now ends before a branch has called its last step", () =>
  withWorkflow(async ({ queue, ran, step, start }) => {
    let runs = 0;
    await start(async (job) => {
      const branches = [job.step("car", refuse), step(job, "search", 100).then(() => book(job, ran, "flight"))];
      try {
        await Promise.all(branches);
      } finally {
        if (++runs === 1) await sleep(1_000);
      }
    });
    assert.equal([await failureOf(queue), ran.at(-1)], ['Job "a" has failed: sold out', "undo flight completed"]);
  }));

test("a job that is being undone gets no message, and is not cancelled again", () =>
  withWorkflow(async ({ queue, ran, start, waitsIn }) => {
    await start((job) =>
      book(job, ran, "charge", undefined, { undo: () => sleep(1_000) }).then(() => job.receive("go")),
    );
    await waitsIn("go");
    await queue.cancel("a");
    await sleep(500);
    const { state, isCancelling } = (await queue.getJob("a")) ?? {};
    const responses = [await codeOf(queue.send("a", "go", 1)), await queue.cancel("a"), await failureOf(queue)];
    assert.equal([state, isCancelling, ...responses], ["active", true, "JOB_FINISHED", false, CANCELLED]);
  }));

test("a blocked job undoes nothing, and `cancel` undoes it once it can replay", () =>
  withWorkflow(async ({ queue, ran, start, deploy, blocked, waitsIn }) => {
    const toRun = (name: string) => (job: Job<unknown>) => book(job, ran, name).then(() => job.receive("go"));
    await start(toRun("charge"));
    await waitsIn("go");
    for (const run of [toRun("renamed"), () => {}]) {
      await deploy(run);
      await queue.cancel("a");
      await sleep(60_000);
      assert.match(await blocked(), 'job.step("charge")');
    }
    await deploy(toRun("charge"));
    assert.equal([await failureOf(queue), ran], [CANCELLED, ["charge", "undo charge completed"]]);
  }));

test("`cancel` undoes a job whose bug comes after its steps at once, and `remove` names the steps that it leaves", () =>
  withWorkflow(async ({ queue, ran, start, blocked }) => {
    const warnings = collectWarningsStartingWith('Job "a"');
    await start(async (job) => {
      for (const name of ["seat", "seat", "meal"]) await book(job, ran, name);
      throw new ReferenceError("bug");
    });
    await blocked();
    await queue.cancel("a");
    assert.equal([await failureOf(queue), ran.splice(0).length], [CANCELLED, 6]);
    await queue.push(null, { id: "a" });
    await blocked();
    assert.equal([await queue.remove("a"), ran.length], [true, 3]);
    assert.match(warnings.join(), 'not undone: "meal", "seat" (2 times).');
  }));

test("a child runs once, returns its result, and throws its failure", () =>
  withWorkflow(async ({ cluster, queue, ran, start, waitsIn }) => {
    await start(async (job) => {
      const data = { parcel: 0 };
      const send = (parcel: number) => job.child("parcel", { queue: "parcels", data: Object.assign(data, { parcel }) });
      const results = await Promise.all([send(1), send(2)]);
      await job.sleep("nap", 1_000);
      return [
        results,
        await send(3).catch(({ code, message }) => [code, message.endsWith("sold out")]),
        await job.getChildren(),
      ];
    });
    await waitsIn("parcel");
    assert.is((await queue.getJob("a"))?.waitingFor, "children");
    const pack = ({ data: { parcel } }: Job<{ parcel: number }>) =>
      ran.push(`${parcel}`) < 3 ? "x".repeat(parcel * 200) : refuse();
    cluster.client.queue<{ parcel: number }>("parcels").work(pack, { onError() {} });
    assert.equal(await queue.result("a"), [["x".repeat(200), "x".repeat(400)], ["JOB_FAILED", true], []]);
    assert.equal(ran, ["1", "2", "3"]);
  }));

test("a job with many children does not run again for each of them", () =>
  withWorkflow(async ({ queue, start }) => {
    let runs = 0;
    const fanOut = (job: Job<unknown>) =>
      Promise.all(Array.from({ length: 200 }, (_, data) => job.child("c", { data })));
    await start((job) => (job.id === "a" ? ++runs && fanOut(job) : job.data));
    assert.equal([await queue.result("a"), runs < 30], [[...Array(200).keys()], true]);
  }));

test("a failing job cancels its children, and undoes its steps after theirs", () =>
  withWorkflow(async ({ queue, ran, start }) => {
    await start(async (job) => {
      await book(job, ran, job.id);
      if (job.id !== "a") await job.sleep("long", DAY);
      await Promise.all([job.child("c", { id: "child", data: null }), job.sleep("nap", 1_000).then(refuse)]);
    });
    assert.is(await failureOf(queue), 'Job "a" has failed: sold out');
    assert.equal(ran, ["a", "child", "undo child completed", "undo a completed"]);
  }));

test("a job that completes cancels the child that has lost a race, without a warning", () =>
  withWorkflow(async ({ cluster, queue, warnings, start }) => {
    await start((job) =>
      Promise.race([job.child("c", { id: "c", queue: "idle", data: null }), job.sleep("limit", 1_000)]),
    );
    await queue.result("a");
    assert.is((await cluster.client.queue("idle").getJob("c"))?.failureCause, "cancelled");
    assert.equal(warnings, []);
  }));

test("`retry` continues the failed and the cancelled children at their steps, and `retryAll` leaves that to the parent", () =>
  withWorkflow(async ({ queue, ran, step, start }) => {
    let isSoldOut = true;
    await start(async (job) => {
      if (job.id === "a") return Promise.all(["x", "y"].map((id) => job.child(id, { id, data: null })));
      await step(job, job.id);
      await job.sleep("nap", job.id === "x" ? 100 : 10_000);
      return job.step("buy", () => (isSoldOut ? refuse() : job.id));
    });
    assert.match(await failureOf(queue), /child job "x" .* sold out/);
    isSoldOut = false;
    assert.equal([await queue.retryAll(), await queue.result("a"), ran], [1, ["x", "y"], ["x", "y"]]);
  }));

test("parallel children wait for a queue that holds fewer of them", () =>
  withWorkflow(async ({ cluster, queue, start }) => {
    const parcels = cluster.client.queue("parcels", { maxJobs: 2 });
    parcels.work(({ data }) => data);
    await start((job) => Promise.all([1, 2, 3, 4].map((data) => job.child("c", { queue: parcels, data }))));
    assert.equal(await queue.result("a"), [1, 2, 3, 4]);
  }));

for (const removeOnComplete of [false, true]) {
  test(`a child whose result can't be stored blocks its parent, and runs again at \`retry\`, with removeOnComplete: ${removeOnComplete}`, () =>
    withWorkflow(async ({ queue, ran, start, blocked }) => {
      const call = (job: Job<unknown>) => job.child("c", { data: null, removeOnComplete }).catch(() => 0);
      await start((job) => (job.id === "a" ? call(job) : ran.push("c") > 1 || new URL("http://a")));
      assert.match(await blocked(), 'job.child("c") has run, but has no stored result');
      await sleep(10_000);
      assert.equal([await queue.retry("a"), await queue.result("a"), ran], [true, true, ["c", "c"]]);
    }));
}

test("a child that the cluster rejects blocks its parent, and loses no result of another step", () =>
  withWorkflow(async ({ queue, ran, step, start, blocked }) => {
    await queue.push(null, { id: "used", delayMs: 10_000 });
    await start(
      (job) => job.id === "a" && Promise.all([job.child("c", { id: "used", data: null }), step(job, "beside")]),
    );
    assert.match(await blocked(), 'another job with the id "used"');
    assert.equal([await queue.result("a"), ran], [[false, "beside"], ["beside"]]);
  }));

test.run();
