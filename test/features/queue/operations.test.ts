/** Cancelling, removing and retrying flows that take several commands. */

import * as assert from "uvu/assert";
import { LARGEST_QUEUE } from "../../../src/features/queue/bounds.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { OperationStatus, RemovalScope } from "../../../src/features/queue/machine/operation-records.ts";
import { State } from "../../../src/features/queue/machine/state.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { UNSTARTED } from "../../support/job-states.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";
import { DEFAULTS, EMPTY, LIMITS, TestQueues } from "./test-queues.ts";

const test = suite("queue: operations");

const ROOT = { queue: "q", id: "p" };
const DRAIN = { queue: "q", action: "drain", states: ["waiting-children", "waiting"] } as const;

/** Adds the ordered flow p (a, m (b, c), d). */
function withFlow(batchSize?: number): TestQueues {
  const machine = new TestQueues(batchSize);
  const options = { ...DEFAULTS, ordered: true, attempts: 1, data: "0", delayMs: 0 };
  const child = { ...options, ...LIMITS, queue: "q", isOptional: false };
  const parents = Object.entries({ a: -1, m: -1, b: 1, c: 1, d: -1 });
  machine.pushWith("p", { ...options, descendants: parents.map(([id, parent]) => ({ ...child, id, parent })) });
  return machine;
}

const remove = (scope: RemovalScope) => (machine: TestQueues) => machine.command("remove", { ...ROOT, scope });
const ENDINGS: Readonly<Record<string, (machine: TestQueues) => OperationStatus>> = {
  cancel: (machine) => machine.command("cancel", ROOT),
  drain: (machine) => machine.command("sweep", DRAIN),
  "remove (unstarted)": remove("unstarted"),
  "remove (tree)": remove("tree"),
  "remove (pending-children)": remove("pending-children"),
};

for (const [name, begin] of Object.entries(ENDINGS)) {
  test(`${name} in many commands equals one command, also without its client and across restarts`, async () => {
    const [whole, split] = [withFlow(), withFlow(1)];
    const [expected, first] = [begin(whole), begin(split)];
    assert.equal([expected.isDone, first.isDone], [true, false]);
    do {
      await split.restart();
      const next = [..."bcd"].find((id) => split.job(id)?.waitingFor === "worker");
      assert.is(next, undefined, "no ordered job may start because an earlier job has ended");
    } while (split.advance(0, 1).length > 0);
    assert.equal([split.finish(first), split.events(), split.counts().waiting], [expected, whole.events(), 0]);
  });
}

test("a tree with an active job stays whole, even if a later command finds that job", () => {
  const machine = withFlow(1);
  machine.takeReady("t");
  const { count, refusal } = machine.finish(remove("tree")(machine));
  assert.equal([count, refusal, machine.counts().waiting], [0, { reason: "active" }, 3]);
});

test("a tree stays whole if its root starts while its descendants are checked", () => {
  const machine = withFlow(1);
  for (const consumer of "abcmd") machine.ack(machine.takeReady(consumer));
  const first = remove("tree")(machine);
  machine.takeReady("p");
  assert.equal([machine.finish(first).refusal, machine.ids("completed").length], [{ reason: "active" }, 5]);
});

function withFailedFlow(): TestQueues {
  const machine = withFlow(1);
  for (const consumer of "abcd") machine.nack(machine.takeReady(consumer));
  return machine;
}

test("a retry in many commands resumes a flow in its order", () => {
  const machine = withFailedFlow();
  assert.ok(machine.retry("p"));
  assert.equal([machine.runAll(), machine.counts()], [[..."abcmdp"], EMPTY]);
});

test("a retry changes nothing if a later command finds that a failed child is gone", () => {
  const machine = withFailedFlow();
  machine.remove("d");
  const { count, refusal } = machine.finish(machine.command("retry", { ...ROOT, state: "failed" }));
  assert.equal([count, refusal], [0, { reason: "no-child", job: { queue: "q", id: "d" } }]);
});

test("a drain whose timer throws expires, and the jobs of its queue start again", () => {
  const operationDue = (): void => {
    throw new TypeError("a bug");
  };
  const state = () => new State({ batchSize: 1 });
  const machine = new TestMachine({ ...queues, state, commands: { ...queues.commands, operationDue } });
  machine.command("push", {
    queue: "q",
    ...LARGEST_QUEUE,
    jobs: [..."abc"].map((id) => ({ id, data: "0", delayMs: 0 })),
  });
  const { id } = machine.command("sweep", DRAIN);
  assert.throws(() => machine.advance(0), /a bug/);
  assert.is(machine.countJobs("q"), 0);
  machine.advance(10_000);
  assert.is(machine.countJobs("q"), 2);
  assert.is(machine.command("continueOperation", { queue: "q", id }), null);
});

test.virtual.slow(
  "a client reads, cancels, retries and drains a flow of 3,000 jobs with the longest names",
  async () => {
    await using cluster = await testCluster({ nodes: 1 });
    const queue = cluster.client.queue("q", { defaultJobOptions: { removeOnFail: false } });
    const name = "書".repeat(500);
    await queue.push(0, { id: "p", children: Array.from({ length: 10 }, () => ({ data: 0 })) });
    for (let part = 0; part < 10; part++) {
      const children = Array.from({ length: 300 }, (_, i) => ({ data: 0, id: `${part} ${i} ${name}`, name }));
      await (await queue.take()).waitForChildren(children);
    }
    assert.is((await queue.getFlow("p"))?.children.flatMap(({ children }) => children).length, 3_000);
    assert.equal([await queue.cancel("p"), (await queue.getJobCounts()).failed], [true, 3_011]);
    assert.equal([await queue.retry("p"), (await queue.getJobCounts()).failed], [true, 0]);
    assert.is(await queue.drain({ states: UNSTARTED }), 3_011);
  },
);

test.run();
