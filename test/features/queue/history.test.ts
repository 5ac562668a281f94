/** The lists of a queue, and the jobs that it keeps after they have finished. */

// @heavy

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { MAX_PRIORITY } from "../../../src/features/queue/bounds.ts";
import type { NewJob } from "../../../src/features/queue/machine/producers.ts";
import type { KeepJobs } from "../../../src/features/queue/records.ts";
import { UNLIMITED } from "../../../src/machine/quota.ts";
import { suite } from "../../support/suite.ts";
import { quotaForHistory } from "../test-machine.ts";
import { TestQueues } from "./test-queues.ts";

const test = suite("queue: history and lists");

const DAY_MS = 24 * 3_600_000;

function complete(machine: TestQueues, id: string, options: Partial<NewJob> = {}) {
  machine.pushWith(id, options);
  const job = machine.takeReady("t");
  assert.ok(machine.ack(job, Uint8Array.of(7)));
  return job;
}

test("finished jobs expire in an idle queue, and then the queue is gone", () => {
  const machine = new TestQueues();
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
  assert.equal(machine.query("list", { queue: "", after: "", limit: 10 }).items, []);
});

test("a job is kept as its own option says, whatever the options of other jobs say", () => {
  const machine = new TestQueues();
  complete(machine, "forever", { removeOnComplete: {} });
  complete(machine, "default");
  for (const id of ["a", "b", "c"]) complete(machine, id, { removeOnComplete: { count: 2 } });
  for (const id of ["d", "e"]) complete(machine, id, { removeOnComplete: { count: 1 } });
  complete(machine, "gone", { removeOnComplete: { count: 0 } });
  complete(machine, "brief", { removeOnComplete: { ageMs: 5_000 } });
  assert.equal(machine.ids("completed", 2), ["brief", "e", "c", "b", "default", "forever"]);
  machine.advance(5_000);
  assert.equal(machine.ids("completed"), ["e", "c", "b", "default", "forever"]);
  machine.advance(100 * DAY_MS);
  assert.equal([machine.ids("completed"), machine.timers], [["e", "c", "b", "forever"], 0]);
});

test("the default retention is the one that the commands have carried", () => {
  const machine = new TestQueues();
  for (const id of ["a", "b", "c"]) complete(machine, id, { retention: [2, 5_000, DAY_MS] });
  assert.equal(machine.ids("completed"), ["c", "b"]);
  machine.advance(5_000);
  assert.equal(machine.ids("completed"), []);
});

function cancelJobs(machine: TestQueues, count: number, options: Partial<NewJob> = {}): void {
  for (let i = 0; i < count; i++) {
    machine.pushWith(`${i}`, options);
    machine.cancel(`${i}`);
  }
}

test("failed jobs have no default count, but their age and an explicit count apply", () => {
  const [byDefault, counted] = [new TestQueues(), new TestQueues()];
  cancelJobs(byDefault, 5, { retention: [2, 5_000, DAY_MS] });
  cancelJobs(counted, 5, { removeOnFail: { count: 2 } });
  assert.equal([byDefault.counts().failed, counted.counts().failed], [5, 2]);
  byDefault.advance(DAY_MS);
  assert.is(byDefault.counts().failed, 0);
});

test.slow("one entry evicts a bounded number of failed jobs, and a timer evicts the others", () => {
  const machine = new TestQueues();
  cancelJobs(machine, 5_600);
  machine.advance(60_000);
  machine.quota = quotaForHistory(0);
  machine.push("other", 0, "another queue");
  assert.is(machine.counts().failed, 5_600, "a command evicts only for the failed jobs that it adds");
  machine.trim();
  assert.is(machine.counts().failed, 600);
  machine.advance(0);
  assert.is(machine.counts().failed, 0);
});

const OF_BULLMQ = { retention: undefined };

test("the count of a job of BullMQ removes the older jobs that have not asked to be kept, in batches", () => {
  const machine = new TestQueues();
  complete(machine, "asked", { ...OF_BULLMQ, removeOnComplete: {} });
  for (let i = 0; i < 600; i++) complete(machine, `${i}`, OF_BULLMQ);
  complete(machine, "own", { removeOnComplete: { count: 1 } });
  machine.advance(100 * DAY_MS);
  assert.is(machine.ids("completed").length, 602);
  complete(machine, "new", { ...OF_BULLMQ, removeOnComplete: { count: 4 } });
  assert.ok(machine.ids("completed").length > 50);
  machine.advance(0);
  complete(machine, "later", OF_BULLMQ);
  assert.equal(machine.ids("completed"), ["later", "new", "own", "599", "598", "asked"]);
});

test("the limit of a worker removes jobs of earlier workers, and no job that has its own option", () => {
  const machine = new TestQueues();
  const run = (id: string, workerKeep: KeepJobs, options: Partial<NewJob> = {}): string[] => {
    machine.pushWith(id, { ...OF_BULLMQ, ...options });
    machine.command("nack", {
      ...machine.taken(machine.takeReady("t")),
      delayMs: 0,
      isUnrecoverable: true,
      workerKeep,
    });
    machine.pass(1_000);
    return machine.ids("failed");
  };
  run("asked", { count: 0 }, { removeOnFail: {} });
  for (const id of ["a", "b", "c"]) run(id, { count: 100 });
  assert.equal(run("gone", { count: 0 }), ["c", "b", "a", "asked"]);
  assert.equal(run("d", { count: 3 }), ["d", "c", "b", "asked"]);
  assert.equal(run("e", { ageMs: 1_500 }), ["e", "d", "asked"]);
});

test("when memory is short, only the jobs with the default retention are deleted", () => {
  const machine = new TestQueues();
  complete(machine, "asked", { removeOnComplete: { count: 5 } });
  complete(machine, "default");
  machine.quota = { ...UNLIMITED, capacity: { ...UNLIMITED.capacity, historyBytes: 0 } };
  machine.push("other", 0, "another queue");
  assert.equal(machine.ids("completed"), ["asked"]);
});

test("a kept job stays under another id when a new job takes its id, and is not retried beside that job", () => {
  const machine = new TestQueues();
  machine.pushWith("a", { attempts: 1, removeOnFail: {}, data: "1" });
  const first = machine.takeReady("t");
  machine.nack(first);
  machine.pushWith("a", { data: "2" });
  const earlier = `earlier:${first.serial}:a`;
  assert.equal([machine.ids("failed"), machine.job("a", first.serial)?.data], [[earlier], "1"]);
  assert.throws(() => machine.push(earlier), /INVALID_ARGUMENT/);
  assert.equal([machine.retry(earlier), machine.remove(earlier)], [false, true]);
  assert.equal([machine.ids("failed"), machine.runAll()], [[], ["a"]]);
});

test("jobs that are kept as data take no more memory after their end than they were charged before", () => {
  const machine = new TestQueues();
  machine.quota = { ...UNLIMITED, capacity: { ...UNLIMITED.capacity, historyBytes: 0 } };
  for (let i = 0; i < 300; i++) machine.pushWith(`${i}`, { attempts: 1, removeOnComplete: {}, removeOnFail: {} });
  machine.trim();
  const { quotaBytes } = machine;
  for (let i = 0; i < 100; i++) {
    machine.cancel(`${299 - i}`);
    machine.ack(machine.takeReady("t"));
    machine.command("nack", { ...machine.taken(machine.takeReady("t")), delayMs: 0, reason: "x".repeat(80) });
  }
  machine.trim();
  assert.is(machine.counts().failed, 200);
  assert.ok(machine.quotaBytes <= quotaBytes, `${machine.quotaBytes} > ${quotaBytes}`);
});

test("one command removes a bounded number of expired jobs, and a timer removes the others", () => {
  const machine = new TestQueues();
  for (let i = 0; i < 550; i++) complete(machine, `${i}`);
  machine.advance(DAY_MS, 1);
  assert.is(machine.ids("completed").length, 50);
  machine.advance(0);
  assert.equal(machine.ids("completed"), []);
});

test("a late command of an earlier job does not touch a later one with its id, and a repeated ack succeeds", () => {
  for (const options of [{}, { removeOnComplete: { count: 0 } }]) {
    const machine = new TestQueues();
    const first = complete(machine, "a", options);
    assert.ok(machine.push("a"));
    assert.equal(machine.ids("completed"), []);
    const second = machine.takeReady("later");
    assert.ok(machine.ack(first));
    assert.not(machine.nack(first) || machine.extend(first));
    assert.not(machine.command("progress", { ...machine.taken(first), progress: Uint8Array.of(1) }));
    assert.not(machine.moveToDelayed(first, 0));
    assert.equal([machine.job("a")?.state, machine.job("a")?.progress], ["active", undefined]);
    assert.ok(machine.ack(second) && machine.ack(first) && machine.ack(second));
    assert.equal([machine.job("a", first.serial)?.result, machine.job("a")?.result], [Uint8Array.of(7), undefined]);
    machine.advance(60_000);
    assert.is(machine.job("a", first.serial), null);
  }
});

test.random(
  "after any additions and removals, waiting jobs are listed and taken by priority, and then in order",
  async (runs) => {
    const priority = fc.oneof(fc.constantFrom(0, 1, 31, 32, 1_024, MAX_PRIORITY), fc.nat(MAX_PRIORITY));
    const steps = fc.array(fc.record({ priority, removed: fc.nat(30) }), { minLength: 25, maxLength: 25 });
    await fc.assert(
      fc.property(steps, fc.boolean(), (script, isFifo) => {
        const machine = new TestQueues();
        const jobs = script.map(({ priority }, i) => ({ id: `${i}`, priority: isFifo ? 0 : priority }));
        for (const { id, priority } of jobs) machine.pushWithPriority(id, priority);
        const removed = script.map(({ removed }) => `${removed}`);
        for (const id of removed) machine.remove(id);
        const sorted = jobs.toSorted((a, b) => a.priority - b.priority).map(({ id }) => id);
        const expected = sorted.filter((id) => !removed.includes(id));
        assert.equal(machine.ids("waiting", 3), expected);
        for (const id of expected) assert.is(machine.takeReady(id).id, id);
        assert.equal([machine.take("last"), machine.ids("active", 2).sort()], [null, expected.sort()]);
      }),
      { numRuns: runs(20) },
    );
  },
);

test.run();
