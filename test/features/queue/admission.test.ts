/** Which jobs start while the work that a queue has begun takes more than is free. */

import * as assert from "uvu/assert";
import type { NewJob } from "../../../src/features/queue/machine/producers.ts";
import type { AssignedJob } from "../../../src/features/queue/protocol.ts";
import { UNLIMITED } from "../../../src/machine/quota.ts";
import { suite } from "../../support/suite.ts";
import { LIMITS, TestQueues } from "./test-queues.ts";

const test = suite("queue: admission");

const LARGE = new Uint8Array(10_000);
const STEP = { index: 0, type: "step", name: "s", occurrence: 0, after: 0, order: 1 } as const;

/** Leaves this much of the disk quota free. Begun work up to `floorBytes` holds nothing back. */
function leaveFree(machine: TestQueues, freeBytes: number, floorBytes = 0): void {
  machine.quota = {
    ...UNLIMITED,
    capacity: { ...UNLIMITED.capacity, historyPayloadBytes: floorBytes },
    findShortage: (_, claim) =>
      claim.payloadBytes > freeBytes ? { machine: "queues", name: "q", isDisk: true } : null,
  };
}

/** Adds a job that has stored a large step, and is delayed for 10 ms. */
function begin(machine: TestQueues, id: string, options: Partial<NewJob> = {}, step = {}): void {
  machine.pushWith(id, { ...options, maxJobs: 10_000 });
  const job = machine.takeReady(id);
  machine.command("recordSteps", { ...machine.taken(job), steps: [{ ...STEP, value: LARGE, ...step }] });
  machine.moveToDelayed(job, 10);
}

const toChild = (id: string, queue = "q") => ({
  ...LIMITS,
  id,
  queue,
  data: LARGE,
  delayMs: 0,
  parent: -1,
  isOptional: false,
});

function addChildren(machine: TestQueues, ...ids: string[]): void {
  const descendants = ids.map((id) => toChild(id));
  machine.command("waitForChildren", { ...machine.taken(machine.takeReady("parent")), descendants });
}

test("a held-back queue begins nothing new, and runs its begun work oldest first, whatever its priorities and groups", async () => {
  const machine = new TestQueues();
  for (const [i, group] of [..."zzab"].entries()) begin(machine, `${i}`, { group, priority: 9 - i });
  machine.push("new");
  leaveFree(machine, 5_000);
  assert.equal([machine.take("t"), machine.countJobs("q")], [null, 0]);
  assert.equal(machine.query("status", { queue: "q" }).heldBackBy, { queue: "q", quota: "disk" });
  machine.advance(20);
  await machine.restart();
  assert.equal([machine.job("new")?.waitingFor, machine.job("3")?.waitingFor], ["capacity", "worker"]);
  assert.equal(machine.runAll(), ["0", "1", "2", "3", "new"]);
});

test("a little begun work holds nothing back, and neither do the messages of jobs that have not started", () => {
  const machine = new TestQueues();
  begin(machine, "sleeps");
  machine.push("new");
  machine.command("send", { queue: "q", id: "new", name: "early", value: LARGE });
  leaveFree(machine, 0, 1.5 * LARGE.byteLength);
  assert.equal(machine.runAll(), ["new"]);
});

test("begun work without payloads counts toward the disk quota too", () => {
  const machine = new TestQueues();
  begin(machine, "small", {}, { value: new Uint8Array(200) });
  machine.push("new");
  leaveFree(machine, 100);
  assert.is(machine.job("new")?.waitingFor, "capacity");
});

test.slow("a paused group with many old jobs hides no begun job of another group", () => {
  const machine = new TestQueues();
  for (let i = 0; i < 1_500; i++) begin(machine, `${i}`, { group: "paused" });
  begin(machine, "last");
  machine.command("pause", { queue: "q", group: "paused" });
  machine.advance(20);
  leaveFree(machine, 5_000);
  assert.equal([machine.runAll(), machine.countJobs("q")], [["last"], 0]);
});

test("a pushed flow begins with its first result, and then goes before older flows that have not begun", () => {
  const machine = new TestQueues();
  machine.pushFlow("a", ["a1", "a2"], { priority: 1 });
  machine.pushFlow("b", ["b1", "b2"]);
  machine.ack(machine.takeReady("t"), LARGE);
  machine.command("changePriority", { queue: "q", id: "b2", priority: 2 });
  leaveFree(machine, 5_000);
  assert.equal(machine.runAll(), ["b2", "b", "a1", "a2", "a"]);
});

test("a queue is held back while its next job would begin a flow of a held-back queue, and names that queue", () => {
  const machine = new TestQueues();
  begin(machine, "sleeps");
  machine.pushWith("parent", { descendants: [toChild("child", "other")] });
  leaveFree(machine, 5_000);
  assert.is(machine.take("t", "other"), null);
  assert.equal(machine.query("status", { queue: "other" }).heldBackBy, { queue: "q", quota: "disk" });
});

/** Lets one job in each `from` wait for a new child in `to`. Returns the queues that can then start a job without capacity. */
function findStartable(...waits: (readonly [from: string, to: string])[]): string[] {
  const machine = new TestQueues();
  for (const [from, to] of waits) machine.pushWith(`parent ${from}${to}`, {}, from);
  const parents = waits.map(([from], i) => machine.take(`parent ${i}`, from) as AssignedJob);
  for (const [i, [from, to]] of waits.entries()) {
    const parent = machine.taken(parents[i] as AssignedJob);
    machine.command("waitForChildren", { ...parent, queue: from, descendants: [toChild(`${from}${to}`, to)] });
  }
  leaveFree(machine, 5_000);
  return [...new Set(waits.flat())].filter((queue) => machine.countJobs(queue) > 0).sort();
}

test("held-back queues run the children of other queues only if they wait for each other", () => {
  assert.equal(findStartable(["a", "b"], ["b", "a"]), ["a", "b"]);
  assert.equal(findStartable(["a", "b"], ["b", "c"], ["c", "a"]), ["a", "b", "c"]);
  assert.equal(findStartable(["x", "a"], ["x", "b"], ["a", "b"], ["b", "a"]), ["a", "b"], "behind older children");
  assert.equal(findStartable(["a", "b"], ["b", "c"], ["c", "d"]), ["d"], "a chain drains from its end");
});

test("a held-back queue runs no child of another queue while that queue holds none of its children back", () => {
  const machine = new TestQueues();
  machine.pushWith("parent ab", {}, "a");
  machine.pushWith("parent ba", {}, "b");
  const waitFor = (parent: AssignedJob | null | undefined, from: string, to: string): void => {
    const descendants = [toChild(`${from}${to}`, to)];
    machine.command("waitForChildren", { ...machine.taken(parent as AssignedJob), queue: from, descendants });
  };
  const parent = machine.take("first", "b");
  waitFor(parent, "b", "a");
  const [older, child] = [machine.take("second", "a"), machine.take("third", "a")];
  waitFor(child, "a", "c");
  waitFor(older, "a", "b");
  leaveFree(machine, 5_000);
  assert.equal([machine.countJobs("b"), machine.countJobs("c")], [0, 1]);
});

test("within one flow, grandchildren and their parent go before the children that might add more", () => {
  const machine = new TestQueues();
  machine.push("root");
  addChildren(machine, "a", "b");
  addChildren(machine, "a1", "a2");
  leaveFree(machine, 5_000);
  assert.equal(machine.runAll(), ["a1", "a2", "a", "b", "root"]);
});

test("the child of job.child, and a run that undoes its job, start in a held-back queue", () => {
  const machine = new TestQueues();
  begin(machine, "cancelled", {}, { hasUndo: true });
  begin(machine, "caller", {}, { type: "child", order: undefined, value: undefined, child: toChild("child") });
  machine.push("new");
  machine.cancel("cancelled");
  leaveFree(machine, 5_000);
  assert.equal(
    machine.takeAll().map(({ id }) => id),
    ["cancelled", "child"],
  );
});

test("begun work that waits for earlier ordered jobs holds its queue back, but not these jobs", async () => {
  const machine = new TestQueues();
  machine.pushWith("new", { ordered: true, group: "other" });
  for (const id of ["first", "second"]) machine.pushWith(id, { ordered: true });
  machine.pushWith("added", { ordered: true, isBegunWork: true, data: LARGE });
  await machine.restart();
  leaveFree(machine, 5_000);
  assert.equal(machine.runAll(), ["first", "second", "added", "new"]);
});

test("the results of an ordered parent hold its queue back, but not the children of an earlier ordered parent", () => {
  const machine = new TestQueues();
  for (const [id, group] of [..."abc"].map((id) => [id, id === "b" ? "other" : "same"] as const))
    machine.pushWith(id, {
      ordered: true,
      group,
      descendants: [{ ...toChild(`${id}1`), priority: Number(id !== "c") }],
    });
  machine.ack(machine.takeReady("t"), LARGE);
  leaveFree(machine, 5_000);
  assert.equal(machine.runAll(), ["a1", "a", "c", "b1", "b"]);
});

test("a suspended job keeps its steps in memory while the disk quota has no capacity for them", () => {
  const countPacks = (freeBytes: number): number | undefined => {
    const machine = new TestQueues();
    machine.push("a");
    const attempt = machine.taken(machine.takeReady("t"));
    const wait = { ...STEP, index: 1, type: "sleep", order: undefined, delayMs: 10 } as const;
    machine.command("recordSteps", { ...attempt, steps: [STEP, wait] });
    leaveFree(machine, freeBytes);
    machine.command("giveBack", {
      queue: "q",
      consumer: attempt.consumer,
      suspension: { waits: [1], messageCount: 0 },
    });
    const page = { queue: "q", id: "a", firstStep: 0, firstPack: 0, firstMessage: 0, withValues: true };
    return machine.query("journal", page)?.packs.length;
  };
  assert.equal([0, 1_000].map(countPacks), [0, 1]);
});

test.run();
