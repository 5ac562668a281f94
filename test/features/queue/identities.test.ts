/** Jobs with one deduplication id neither overlap nor pile up. `schedules.test.ts` has the same for schedules. */

import * as assert from "uvu/assert";
import type { AssignedJob } from "../../../src/features/queue/protocol.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { suite } from "../../support/suite.ts";
import { EMPTY, TestQueues, VISIBILITY_TIMEOUT_MS } from "./test-queues.ts";

const test = suite("queue: identities");

const DEBOUNCED = { deduplication: { id: "d", replace: true } };
const THROTTLED = { deduplication: { id: "d", ttlMs: 100 } };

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
  machine.remove("h");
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
  assert.equal([job.id, ...(job.data as Uint8Array)], ["1", 3], "a job that is due keeps its position");
  assert.equal([push(4), push(5)], ["4", "4"]);
  machine.ack(job);
  assert.equal(machine.job("4")?.data, Uint8Array.of(5));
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

test("the successor of a debounced job waits until that job has ended, in whichever way, and other jobs do not", () => {
  const ends: readonly ((machine: TestQueues, job: AssignedJob) => unknown)[] = [
    (machine, job) => machine.ack(job),
    (machine, job) => machine.nack(job),
    (machine) => machine.advance(VISIBILITY_TIMEOUT_MS),
    (machine) => [machine.giveBack("t"), machine.ack(machine.takeReady("again"))],
    (machine, job) => [machine.cancel("old"), machine.nack(job)],
  ];
  for (const end of ends) {
    const machine = new TestQueues();
    machine.pushWith("old", DEBOUNCED);
    const old = machine.takeReady("t");
    machine.pushWith("new", { ...DEBOUNCED, group: "another group" });
    machine.push("other");
    assert.equal([machine.runAll(), machine.job("new")?.waitingFor], [["other"], "earlier-job"]);
    end(machine, old);
    assert.equal(machine.runAll(), ["new"], String(end));
  }
});

test("after ttlMs, a job is added behind a job that runs, and not while a similar job still waits", () => {
  const machine = new TestQueues();
  const pushLater = (id: string, options = THROTTLED) => [machine.advance(100), machine.pushWith(id, options).id][1];
  assert.equal([pushLater("a"), pushLater("b")], ["a", "a"]);
  const first = machine.takeReady("t");
  assert.equal([pushLater("c"), pushLater("d"), machine.takeAll()], ["c", "c", []]);
  const debounced = { deduplication: { ...THROTTLED.deduplication, replace: true }, data: "5" };
  assert.equal([pushLater("e", debounced), machine.job("c")?.data], ["c", "5"]);
  machine.ack(first);
  assert.equal(machine.runAll(), ["c"]);
});

test("with mayOverlap, a job is added after each ttlMs, and runs beside similar jobs", () => {
  const machine = new TestQueues();
  for (const id of ["a", "a2", "b", "b2"]) {
    machine.pushWith(id, { ...THROTTLED, mayOverlap: true });
    machine.advance(50);
  }
  assert.equal(
    machine.takeAll().map(({ id }) => id),
    ["a", "b"],
  );
});

test("a failed job is not retried once a newer job has replaced it, so that old data never wins", () => {
  const machine = new TestQueues();
  for (const id of ["1", "2", "3"]) {
    machine.pushWith(id, { ...DEBOUNCED, attempts: 1 });
    machine.nack(machine.takeReady(id));
  }
  assert.not(machine.retry("1"));
  assert.is(machine.retryAll().count, 1);
  assert.equal(machine.ids("waiting"), ["3"]);
});

test("a retried job is a duplicate like any other: it is refused beside a similar job, and keeps such jobs out", () => {
  const machine = new TestQueues();
  const options = { deduplication: { id: "d" }, attempts: 1 };
  machine.pushWith("a", options);
  machine.nack(machine.takeReady("t"));
  machine.pushWith("b", options);
  assert.equal([machine.retry("a"), machine.runAll(), machine.retry("a")], [false, ["b"], true]);
  assert.equal(machine.pushWith("c", options), { id: "a", isDuplicate: true });
});

test.virtual("a deduplication id names its job, and lets the next job be added when it is removed", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("q");
  const release = async () => [await queue.getDeduplicationJobId("d"), await queue.removeDeduplicationId("d")];
  assert.equal(await release(), [null, false]);
  await queue.push(0, { id: "a", deduplication: { id: "d", ttlMs: 60_000 } });
  await (await queue.take()).ack();
  assert.equal(await release(), ["a", true], "a finished job holds the id for its `ttlMs`");
  await queue.push(0, { id: "b", deduplication: { id: "d" } });
  await queue.take();
  const successor = await queue.push(0, DEBOUNCED);
  assert.is((await queue.getJob(successor))?.waitingFor, "earlier-job");
  assert.equal(await release(), ["b", true]);
  assert.is((await queue.take()).id, successor);
  assert.is(await queue.push(0, { id: "c", deduplication: { id: "d" } }), "c");
  assert.is(await queue.getDeduplicationJobId("d"), "c");
});

test.run();
