/** Dependencies, which `push` links to their parents, where they meet the other commands of the queue. */

import * as assert from "uvu/assert";
import { toEntries } from "../../../src/features/queue/caller/batches.ts";
import type { PushEntry } from "../../../src/features/queue/machine/producers.ts";
import type { DependencyRule } from "../../../src/features/queue/records.ts";
import { suite } from "../../support/suite.ts";
import { LIMITS, TestQueues } from "./test-queues.ts";

const test = suite("queue: dependencies");

const ENTRY = { data: "0", delayMs: 0, createdAt: 0 };
const CHILD = { ...LIMITS, data: "0", delayMs: 0, queue: "q", parent: -1, isOptional: false };

const of = (id: string) => ({ queue: "q", id });
const childOf = (parent: string, id: string, onFailure: DependencyRule = "wait") => ({
  id,
  parent: { ...of(parent), onFailure },
});
const add = (machine: TestQueues, ...jobs: Partial<PushEntry>[]) =>
  machine.command("push", {
    queue: "q",
    ...LIMITS,
    isFromBullmq: true,
    jobs: jobs.map((job) => ({ ...ENTRY, ...job })),
  });
const addScheduler = (machine: TestQueues, id: string) =>
  machine.command("addSchedulerJob", {
    ...of("scheduler"),
    previous: null,
    template: "",
    timeMs: 0,
    job: { ...ENTRY, id },
  });

test("a parent waits again for a dependency that `retry` adds again", () => {
  const machine = new TestQueues();
  add(machine, { id: "parent", awaitsChildren: true }, childOf("parent", "a", "ignore"), childOf("parent", "b"));
  machine.cancel("a");
  machine.retry("a");
  assert.equal(machine.runAll(), ["b", "a", "parent"]);
  assert.ok(machine.events().indexOf("completed a") < machine.events().lastIndexOf("child-finished parent"));
});

test("a failed parent that gets a dependency still waits for its children after `retry`", () => {
  const machine = new TestQueues();
  machine.pushFlow("parent", ["a"]);
  machine.cancel("a");
  add(machine, childOf("parent", "b"));
  machine.retry("a");
  assert.is(machine.job("parent")?.state, "waiting-children");
});

test("a parent stops waiting for a failed dependency that is removed, or whose id a new job takes", () => {
  for (const end of [(machine: TestQueues) => machine.remove("a"), (one: TestQueues) => one.push("a")]) {
    const machine = new TestQueues();
    add(machine, { id: "a", removeOnFail: {} });
    machine.cancel("a");
    add(machine, { id: "parent", awaitsChildren: true }, childOf("parent", "a", "ignore"));
    assert.is(machine.job("parent")?.state, "waiting-children");
    end(machine);
    assert.is(machine.job("parent")?.state, "waiting");
  }
});

test("cancelling a parent cancels a dependency that has left it and joined it again", () => {
  const machine = new TestQueues();
  add(machine, { id: "parent" }, childOf("parent", "a"));
  machine.command("detach", { ...of("a"), parent: of("parent") });
  add(machine, childOf("parent", "a"));
  assert.is(machine.cancel("parent"), true);
  assert.equal(machine.ids("failed"), ["a", "parent"]);
});

test("a completed parent can't become a dependency of its own child", () => {
  const machine = new TestQueues();
  machine.pushFlow("parent", ["a"]);
  machine.runAll();
  assert.throws(() => add(machine, childOf("a", "parent")), /INVALID_ARGUMENT/);
});

test("a job can't become a dependency if it or a descendant waits for earlier jobs", () => {
  const machine = new TestQueues();
  machine.pushWith("parent", { ordered: true, deduplication: { id: "key" } });
  machine.pushWith("flow", { descendants: [{ ...CHILD, id: "ordered", ordered: true }] });
  machine.takeReady("worker");
  add(machine, { id: "follower", deduplication: { id: "key", followsActive: true } });
  for (const id of ["flow", "follower"]) {
    assert.throws(() => add(machine, childOf("parent", id)), /INVALID_ARGUMENT/, id);
  }
});

test("the next job of a job scheduler stays when its parent is cancelled", () => {
  const machine = new TestQueues();
  addScheduler(machine, "next");
  add(machine, { id: "parent" }, childOf("parent", "next"));
  machine.cancel("parent");
  assert.equal(machine.ids("waiting"), ["next"]);
});

test("the next job of a job scheduler stays when a sweep removes its last dependency", () => {
  const machine = new TestQueues();
  addScheduler(machine, "next");
  add(machine, { ...childOf("next", "a"), delayMs: 100 });
  machine.command("waitForChildren", machine.taken(machine.takeReady("worker")));
  machine.command("sweep", { queue: "q", states: ["delayed"], action: "clean" });
  assert.equal(machine.ids("waiting"), ["next"]);
});

test("removing a tree skips a job that the failure of the tree's parent has pushed out of the history", () => {
  const machine = new TestQueues();
  const removeOnFail = { count: 1 };
  machine.pushWith("parent", { removeOnFail, descendants: [{ ...CHILD, id: "a" }] });
  add(machine, { ...childOf("a", "b", "ignore"), removeOnFail });
  machine.cancel("b");
  machine.advance(60_000); // Otherwise the history would keep its error.
  assert.ok(machine.remove("a", "tree"));
  assert.equal(machine.ids("failed"), ["parent"]);
});

test("active jobs and waiting parents are listed by the time at which they entered that state", () => {
  const machine = new TestQueues();
  add(machine, { id: "a", priority: 1 }, { id: "b" });
  const jobs = machine.takeAll();
  assert.equal(machine.ids("active", 1), ["b", "a"]);
  for (const job of jobs) {
    add(machine, childOf(job.id, `child of ${job.id}`));
    machine.command("waitForChildren", machine.taken(job));
  }
  assert.equal(machine.ids("waiting-children", 1), ["a", "b"]);
});

test("obliterate deletes a job that has waited behind another job", () => {
  const machine = new TestQueues();
  machine.pushWith("a", { ordered: true, delayMs: 100 });
  machine.pushWith("b", { ordered: true });
  machine.advance(200);
  machine.command("pause", { queue: "q" });
  assert.is(machine.command("obliterate", { queue: "q", force: false }), "done");
  assert.equal(machine.ids("waiting"), []);
});

test("jobs in the short form are stored as if each had its own entry", () => {
  const job = { ...ENTRY, createdAt: 7, at: 9, isFirst: true, name: "mail" };
  const jobs = [job, { ...job, id: "named", delayMs: 5 }, { ...job, data: "1" }, job];
  const [long, short] = [jobs, toEntries(jobs)].map((entries) => {
    const machine = new TestQueues();
    const pushed = machine.command("push", { queue: "q", ...LIMITS, isFromBullmq: true, jobs: entries });
    return { jobs: pushed.map(({ id }) => machine.job(id)), taken: machine.takeAll() };
  });
  assert.equal([toEntries(jobs).length, short], [1, long]);
});

test("the short form fits more equal jobs than one batch has, as BullMQ's `FlowProducer` can add them", () => {
  const jobs = toEntries(Array(1_200).fill(ENTRY));
  const bounds = { ...LIMITS, maxJobs: 10_000 };
  assert.is(new TestQueues().command("push", { queue: "q", ...bounds, isFromBullmq: true, jobs }).length, 1_200);
});

test.run();
