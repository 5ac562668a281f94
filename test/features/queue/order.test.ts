/** The order of jobs through operations that take several commands, and the order of flows. */

import * as assert from "uvu/assert";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { UNSTARTED } from "../../support/job-states.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { TestQueues } from "./test-queues.ts";

const test = suite("queue: order");

const BATCH_SIZE = 5;
const IDS = [..."abcdefghijkl"];
const DONE = { isDone: true, ids: [], refusal: undefined };
const OPEN = ["waiting", "delayed", "waiting-children"] as const;

test("while many delays end, no job starts, and no new job gets between the delayed jobs", () => {
  const machine = new TestQueues(BATCH_SIZE);
  for (const id of IDS) machine.pushWithPriority(id, id === "l" ? 0 : 1, 100);
  machine.advance(100, 1);
  assert.ok(machine.counts().waiting > 0 && machine.counts().delayed > 0, "the work takes several commands");
  machine.pushWithPriority("new", 1);
  assert.equal([machine.take("t"), machine.offeredJobs()], [null, 0]);
  machine.advance(0);
  assert.is(machine.offeredJobs(), IDS.length + 1);
  assert.equal(machine.runAll(), ["l", ...IDS.slice(0, -1), "new"]);
});

test("no ordered job starts during a drain, and the drain ends without its client", () => {
  const machine = new TestQueues(BATCH_SIZE);
  for (const id of IDS) machine.pushWith(id, { ordered: true, delayMs: id === "a" ? 60_000 : 0 });
  const { id, isDone } = machine.command("sweep", { queue: "q", action: "drain", states: OPEN });
  machine.pushWith("new", { ordered: true });
  assert.equal([isDone, machine.takeAll()], [false, []]);
  machine.advance(0);
  assert.equal(machine.runAll(), ["new"]);
  assert.equal(machine.command("continueOperation", { queue: "q", id }), { ...DONE, id, count: IDS.length });
  assert.is(machine.command("continueOperation", { queue: "q", id }), null);
});

/** Each returns a step that moves the job "old" to a place that a drain has already passed. */
const MOVES: Readonly<Record<string, (machine: TestQueues) => () => unknown>> = {
  "gets a higher priority": (machine) => {
    machine.pushWithPriority("old", 2);
    return () => machine.command("changePriority", { queue: "q", id: "old", priority: 0 });
  },
  "gets a delay": (machine) => {
    machine.pushWithPriority("old", 2);
    return () => machine.command("changeDelay", { queue: "q", id: "old", delayMs: 60_000 });
  },
  "no longer waits for an earlier job": (machine) => {
    for (const id of ["earlier", "old"]) machine.pushWith(id, { ordered: true });
    const earlier = machine.takeReady("t");
    return () => machine.ack(earlier);
  },
};

for (const [change, prepare] of Object.entries(MOVES)) {
  test(`a drain removes a job that ${change} during the drain`, () => {
    const machine = new TestQueues(BATCH_SIZE);
    const move = prepare(machine);
    // The first command only skips the jobs of another group, in its search for the job "delayed".
    for (const id of IDS) machine.pushWith(`other ${id}`, { group: "other", delayMs: 60_000 });
    machine.pushWith("delayed", { delayMs: 120_000 });
    const { id } = machine.command("sweep", { queue: "q", action: "drain", states: OPEN, group: "" });
    machine.remove("delayed");
    // The second command ends among these new jobs, and has removed nothing either.
    for (const id of IDS) machine.pushWithPriority(id, 1);
    machine.command("continueOperation", { queue: "q", id });
    move();
    machine.advance(0);
    assert.equal(machine.command("continueOperation", { queue: "q", id }), { ...DONE, id, count: 1 });
    assert.equal(machine.ids("waiting"), IDS);
  });
}

test("jobs start while finished jobs are drained, and stay when they finish", () => {
  const machine = new TestQueues(BATCH_SIZE);
  for (const id of IDS) machine.push(id);
  machine.runAll();
  machine.push("new");
  assert.not(machine.command("sweep", { queue: "q", action: "drain", states: ["completed"] }).isDone);
  assert.equal(machine.runAll(), ["new"]);
  machine.advance(0);
  assert.equal(machine.ids("completed"), ["new"]);
});

test("retryAll adds the jobs in the order in which they failed, and leaves those that fail during the call", () => {
  const machine = new TestQueues(BATCH_SIZE);
  for (const id of IDS) machine.pushWith(id, { ordered: true, attempts: 1 });
  for (const id of IDS) machine.nack(machine.takeReady(id));
  const first = machine.retryAll();
  machine.nack(machine.takeReady("again"));
  machine.finish(first);
  assert.equal([machine.runAll(), machine.ids("failed")], [IDS.slice(1), ["a"]]);
});

test("jobs that are given back start in their old order, in whichever order they return", () => {
  const machine = new TestQueues();
  for (const id of ["a", "b", "c", "d"]) machine.push(id);
  for (const consumer of ["1", "2", "3"]) machine.takeReady(consumer);
  for (const consumer of ["1", "3", "2"]) machine.giveBack(consumer);
  assert.equal(machine.runAll(), ["a", "b", "c", "d"]);
});

test("a parent, and a child that is tried again, start before the children of later flows", () => {
  const machine = new TestQueues();
  for (const id of ["p", "q"]) machine.pushFlow(id, [`${id}1`, `${id}2`]);
  machine.nack(machine.takeReady("t"), 100);
  machine.advance(100);
  assert.equal(machine.runAll(), ["p1", "p2", "p", "q1", "q2", "q"]);
});

test("a pause ends by itself, is never shortened, and holds up only its group", () => {
  const machine = new TestQueues();
  const pause = (more: object) => machine.command("pause", { queue: "q", ...more });
  pause({ group: "a", durationMs: 500 });
  pause({ group: "a", durationMs: 100 });
  for (const group of ["a", "b"]) machine.pushWith(group, { group });
  machine.command("resume", { queue: "q" });
  machine.advance(499);
  assert.equal([machine.runAll(), machine.job("a")?.waitingFor, machine.take("t")], [["b"], "resume", null]);
  pause({ durationMs: 100 });
  assert.is(machine.query("status", { queue: "q" }).resumesAt, machine.timeMs + 100);
  machine.advance(99);
  assert.is(machine.offeredJobs(), 0);
  machine.advance(1);
  assert.equal([machine.offeredJobs(), machine.runAll()], [1, ["a"]]);
  pause({ durationMs: Number.MAX_SAFE_INTEGER });
  pause({});
  pause({ durationMs: 100 });
  machine.advance(200);
  assert.ok(machine.query("status", { queue: "q" }).isPaused);
});

test.virtual(
  "later calls of a client do not overtake its pushBulk or drain, and can give up while they wait",
  async () => {
    await using cluster = await testCluster({ nodes: 1 });
    const queue = cluster.client.queue<number>("q");
    const jobs = (first: number, length: number) =>
      Array.from({ length }, (_, i) => ({ id: first + i, data: first + i }));
    const [, , , , isRemoved, aborted, late] = await Promise.all([
      queue.pushBulk(jobs(0, 1_100)),
      queue.push(1_100),
      queue.pushBulk(jobs(1_101, 600)),
      queue.push(1_701),
      queue.remove(1_700),
      codeOf(queue.push(-1, { signal: AbortSignal.abort() })),
      codeOf(queue.push(-2, { timeoutMs: 0 })),
    ]);
    assert.equal([isRemoved, aborted, late], [true, "ABORTED", "TIMEOUT"]);
    const waiting = await queue.getJobs({ state: "waiting", limit: Number.POSITIVE_INFINITY });
    assert.equal(
      waiting.map(({ data }) => data),
      [...Array(1_700).keys(), 1_701],
    );
    await Promise.all([queue.drain({ states: UNSTARTED }), queue.push(-1, { id: 1_699 })]);
    assert.is((await queue.getJob(1_699))?.data, -1, "a push after a drain is not a duplicate of a drained job");
  },
);

test.virtual(
  "children in the queue of their parent have its priority, so that later flows do not starve it",
  async () => {
    await using cluster = await testCluster({ nodes: 1 });
    const queue = cluster.client.queue<string>("q");
    for (const data of ["p", "q"]) await queue.push(data, { priority: 5, children: [{ data: `${data}1` }] });
    const started: string[] = [];
    while (started.length < 4) {
      const job = await queue.take();
      started.push(job.data);
      await job.ack();
    }
    assert.equal(started, ["p1", "p", "q1", "q"]);
  },
);

test.virtual("calls do not wait for a pushBulk or a drain that they do not depend on", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue<number>("q");
  const id = await queue.push(0);
  const bulk = queue.pushBulk(Array.from({ length: 2_500 }, (_, data) => ({ data })));
  await Promise.all([queue.cancel(id), codeOf(queue.result(id))]);
  assert.ok((await queue.getJobCounts()).waiting < 2_500);
  await bulk;
  const [draining, pushing] = [queue.drain({ states: UNSTARTED }), queue.push(-1)];
  assert.is(await Promise.race([draining, pushing]), await pushing);
  assert.equal([await draining, (await queue.getJobCounts()).waiting], [2_500, 1]);
});

test.virtual("unschedule does not overtake an earlier schedule with its id", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue<number>("q");
  await Promise.all([queue.schedule("s", 0, { everyMs: 60_000 }), queue.unschedule("s")]);
  assert.equal(await queue.getSchedules(), []);
});

test.run();
