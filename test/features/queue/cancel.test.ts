/** `cancel` in the state machine of queues. */

import * as assert from "uvu/assert";
import type { AssignedJob } from "../../../src/features/queue/protocol.ts";
import { CANCEL_TOPIC } from "../../../src/features/queue/transitions.ts";
import { suite } from "../../support/suite.ts";
import { EMPTY, TestQueues, VISIBILITY_TIMEOUT_MS } from "./test-queues.ts";

const test = suite("queue: cancel");

const endOf = (machine: TestQueues, id: string): string => `${machine.job(id)?.state} ${machine.job(id)?.cause}`;

test("a job that waits or is delayed fails at once, and a finished or unknown job can't be cancelled", () => {
  const machine = new TestQueues();
  machine.push("waits");
  machine.push("delayed", 1_000);
  assert.equal(["waits", "delayed", "waits", "unknown"].map(machine.cancel, machine), [true, true, false, false]);
  assert.equal([endOf(machine, "waits"), endOf(machine, "delayed")], ["failed cancelled", "failed cancelled"]);
  assert.equal([machine.retry("waits"), machine.runAll()], [true, ["waits"]]);
});

test("an active job holds up its ordered group until its attempt ends, in whichever way, and is not tried again", () => {
  const ends: readonly ((machine: TestQueues, job: AssignedJob) => unknown)[] = [
    (machine, job) => machine.nack(job),
    (machine) => machine.giveBack("t"),
    (machine, job) => machine.moveToDelayed(job, 5),
    (machine) => machine.advance(1),
  ];
  for (const end of ends) {
    const machine = new TestQueues();
    for (const id of ["a", "b"]) machine.pushWith(id, { ordered: true, attempts: 9 });
    const job = machine.takeReady("t");
    machine.advance(VISIBILITY_TIMEOUT_MS - 1);
    assert.ok(machine.cancel("a") && machine.cancel("a"));
    assert.equal(machine.changes(CANCEL_TOPIC), [{ type: "cancel", token: job.token }]);
    assert.is(machine.command("extend", machine.taken(job)), "cancelled");
    assert.equal([machine.takeAll(), machine.job("a")?.isCancelling], [[], true]);
    end(machine, job);
    assert.equal([endOf(machine, "a"), machine.runAll()], ["failed cancelled", ["b"]], String(end));
  }
});

test("a job whose worker completes it before it learns of the cancellation is completed", () => {
  const machine = new TestQueues();
  machine.push("a");
  const job = machine.takeReady("t");
  assert.ok(machine.cancel("a") && machine.ack(job));
  assert.is(endOf(machine, "a"), "completed undefined");
});

test("a consumer that repeats its request does not get a job that was cancelled in between", () => {
  const machine = new TestQueues();
  for (const id of ["a", "b"]) machine.push(id);
  machine.takeReady("t");
  machine.cancel("a");
  assert.equal([machine.takeReady("t").id, endOf(machine, "a")], ["b", "failed cancelled"]);
});

test("cancelling a parent stops its unfinished children, and only retry resumes the flow, not retryAll", () => {
  const machine = new TestQueues();
  machine.pushFlow("p", ["done", "runs", "waits"]);
  machine.ack(machine.takeReady("1"));
  const running = machine.takeReady("2");
  assert.ok(machine.cancel("p"));
  machine.nack(running);
  assert.equal(machine.counts(), { ...EMPTY, failed: 3 });
  assert.is(machine.retryAll().count, 0);
  assert.equal([machine.retry("p"), machine.runAll()], [true, ["runs", "waits", "p"]]);
});

test("cancelling a child fails its parent, and cancelling that parent stops the other children", () => {
  const machine = new TestQueues();
  machine.pushFlow("p", ["a", "b"]);
  machine.cancel("a");
  assert.equal([endOf(machine, "p"), machine.ids("waiting")], ["failed child", ["b"]]);
  assert.equal([machine.cancel("p"), endOf(machine, "b"), machine.cancel("p")], [true, "failed cancelled", false]);
});

test("a cancelled job ends the ttlMs of its deduplication", () => {
  const machine = new TestQueues();
  const options = { deduplication: { id: "d", ttlMs: 60_000 } };
  machine.pushWith("a", options);
  machine.cancel("a");
  assert.is(machine.pushWith("b", options).id, "b");
});

test("a job that is being cancelled does not keep a similar job out, but makes it wait", () => {
  const machine = new TestQueues();
  machine.pushWith("a", { deduplication: { id: "d" } });
  const job = machine.takeReady("t");
  machine.cancel("a");
  assert.equal([machine.pushWith("b", { deduplication: { id: "d" } }).id, machine.takeAll()], ["b", []]);
  machine.nack(job);
  assert.equal(machine.runAll(), ["b"]);
});

test.run();
