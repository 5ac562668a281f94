/** The lists of a queue, and the jobs that it keeps after they have finished. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import type { NewJob } from "../../../src/features/queue/machine/producers.ts";
import { MAX_PRIORITY } from "../../../src/features/queue/records.ts";
import { runs, suite } from "../../support/suite.ts";
import { EMPTY, TestQueues } from "./test-queues.ts";

const test = suite("queue: history and lists");

const DAY_MS = 24 * 3_600_000;

function complete(machine: TestQueues, id: string, options: Partial<NewJob> = {}) {
  machine.pushWith(id, options);
  const job = machine.takeReady("t");
  assert.ok(machine.ack(job, Uint8Array.of(7)));
  return job;
}

test("finished jobs expire in an idle queue, and then nothing of it is left", () => {
  const machine = new TestQueues();
  const { bytes } = machine;
  complete(machine, "a");
  machine.advance(DAY_MS / 2);
  complete(machine, "b");
  machine.pushWith("c", { attempts: 1 });
  machine.nack(machine.takeReady("t"));
  machine.advance(DAY_MS / 2 - 1);
  assert.equal(machine.ids("completed"), ["b", "a"]);
  machine.advance(1);
  assert.equal(machine.ids("completed"), ["b"]);
  machine.advance(13 * DAY_MS);
  assert.equal([machine.ids("completed"), machine.ids("failed")], [[], ["c"]]);
  assert.is(machine.query("list", { queue: "", after: "", limit: 10 }).items[0]?.counts.failed, 1);
  machine.advance(DAY_MS);
  assert.is(machine.timers, 0);
  assert.ok(machine.bytes < bytes + 10);
});

test("the limits of a job apply to its queue, and a job without limits does not lower them", () => {
  const machine = new TestQueues();
  for (const id of ["a", "b", "c"]) complete(machine, id, { removeOnComplete: { count: 2 } });
  complete(machine, "gone", { removeOnComplete: { count: 0 } });
  complete(machine, "d");
  machine.advance(2 * DAY_MS);
  assert.equal(machine.ids("completed"), ["d", "c", "b"]);
  complete(machine, "e", { removeOnComplete: { ageMs: 5_000 } });
  assert.equal(machine.ids("completed"), ["e"]);
  machine.advance(5_000);
  assert.equal(machine.ids("completed"), []);
});

test("one command removes a bounded number of jobs, and a timer removes the others", () => {
  const machine = new TestQueues();
  for (let i = 0; i < 250; i++) complete(machine, `${i}`);
  complete(machine, "last", { removeOnComplete: { count: 1 } });
  assert.is(machine.ids("completed").length, 51);
  machine.advance(0);
  assert.equal(machine.ids("completed"), ["last"]);
});

test("a late command of an earlier job does not touch a later one with its id, and a repeated ack succeeds", () => {
  for (const options of [{}, { removeOnComplete: { count: 0 } }]) {
    const machine = new TestQueues();
    const first = complete(machine, "a", options);
    assert.ok(machine.push("a"));
    assert.equal(machine.ids("completed"), []);
    const second = machine.takeReady("t");
    assert.ok(machine.ack(first));
    assert.not(machine.nack(first) || machine.extend(first));
    assert.not(machine.command("progress", { ...machine.taken(first), progress: Uint8Array.of(1) }));
    assert.not(machine.command("moveToDelayed", { ...machine.taken(first), delayMs: 0 }));
    assert.equal([machine.job("a")?.state, machine.job("a")?.progress], ["active", undefined]);
    assert.ok(machine.ack(second) && machine.ack(first) && machine.ack(second));
    assert.equal([machine.job("a", first.serial)?.result, machine.job("a")?.result], [Uint8Array.of(7), undefined]);
    machine.advance(60_000);
    assert.is(machine.job("a", first.serial), null);
  }
});

test("a job is deduplicated until the other one has finished, or for a time that each push may extend", () => {
  const machine = new TestQueues();
  const push = (id: string, more: object = {}) => machine.pushWith(id, { deduplication: { id: "d", ...more } }).id;
  assert.equal([push("a"), push("b")], ["a", "a"]);
  const job = machine.takeReady("t");
  assert.is(push("c"), "a");
  machine.ack(job);
  assert.is(push("d", { ttlMs: 100 }), "d");
  machine.ack(machine.takeReady("t"));
  machine.advance(99);
  assert.equal([push("e", { ttlMs: 100 }), push("f", { ttlMs: 100, extend: true })], ["d", "d"]);
  machine.advance(99);
  assert.is(push("g", { ttlMs: 100 }), "d");
  machine.advance(1);
  assert.is(push("h", { ttlMs: 100 }), "h");
  machine.command("remove", { queue: "q", id: "h" });
  assert.is(push("i"), "i", "a job that is removed prevents no other");
});

test("debouncing replaces the data and restarts the delay, and adds a job if the earlier one is active", () => {
  const machine = new TestQueues();
  const deduplication = { id: "d", ttlMs: 100, extend: true, replace: true };
  const push = (n: number) => machine.pushWith(`${n}`, { data: Uint8Array.of(n), delayMs: 100, deduplication }).id;
  push(1);
  machine.advance(99);
  assert.is(push(2), "1");
  machine.advance(99);
  assert.equal(machine.counts(), { ...EMPTY, delayed: 1 });
  machine.command("changeDelay", { queue: "q", id: "1", delayMs: 0 });
  machine.push("other");
  push(3);
  const job = machine.takeReady("t");
  assert.equal([job.id, ...job.data], ["1", 3], "a job that is due keeps its position");
  assert.equal([push(4), push(5)], ["4", "4"]);
  machine.ack(job);
  assert.equal([machine.job("4")?.data, machine.query("status", { queue: "q" }).bytes], [Uint8Array.of(5), 10]);
});

test("debouncing starts a job again that waits for a retry, and does not retry one that has a successor", () => {
  const machine = new TestQueues();
  const push = (n: number) =>
    machine.pushWith(`${n}`, { data: Uint8Array.of(n), deduplication: { id: "d", replace: true } });
  push(1);
  const failure = { delayMs: 500, reason: "old", progress: Uint8Array.of(50) };
  machine.command("nack", { ...machine.taken(machine.takeReady("1")), ...failure });
  push(2);
  const { attemptsMade, reason, progress } = machine.job("1") ?? {};
  assert.equal([attemptsMade, reason, progress], [0, undefined, undefined]);
  const job = machine.takeReady("2");
  push(3);
  machine.nack(job);
  assert.equal([machine.ids("waiting"), machine.ids("failed")], [["3"], ["1"]]);
});

test("after any additions and removals, waiting jobs are listed and taken by priority, and then in order", () => {
  const priority = fc.oneof(fc.constantFrom(0, 1, 31, 32, 1_024, MAX_PRIORITY), fc.nat(MAX_PRIORITY));
  const steps = fc.array(fc.record({ priority, removed: fc.nat(30) }), { minLength: 25, maxLength: 25 });
  void fc.assert(
    fc.property(steps, fc.boolean(), (script, isFifo) => {
      const machine = new TestQueues();
      const jobs = script.map(({ priority }, i) => ({ id: `${i}`, priority: isFifo ? 0 : priority }));
      for (const { id, priority } of jobs) machine.pushWithPriority(id, priority);
      const removed = script.map(({ removed }) => `${removed}`);
      for (const id of removed) machine.command("remove", { queue: "q", id });
      const sorted = jobs.toSorted((a, b) => a.priority - b.priority).map(({ id }) => id);
      const expected = sorted.filter((id) => !removed.includes(id));
      assert.equal(machine.ids("waiting", 3), expected);
      for (const id of expected) assert.is(machine.takeReady(id).id, id);
      assert.equal([machine.take("last", false), machine.ids("active", 2)], [null, expected]);
    }),
    { numRuns: runs(20) },
  );
});

test.run();
