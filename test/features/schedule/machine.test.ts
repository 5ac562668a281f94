/** The state machine of scheduled jobs. */

// @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { MAX_LAST_RUNS } from "../../../src/features/schedule/last-runs.ts";
import { schedules } from "../../../src/features/schedule/machine.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("schedule: machine");

const createMachine = () => {
  const machine = new TestMachine(schedules);
  const claim = (timeMs: number, owner: string | null, mayBeFirst = true, name = "report") =>
    machine.command("claim", { name, timeMs, owner, mayBeFirst });
  return { machine, claim };
};

test("each run is given to the first process that claims it, and earlier runs to none", () => {
  const { claim } = createMachine();
  assert.equal(claim(2_000, "a"), { type: "due", doneMs: 1_999 });
  assert.equal(claim(2_000, "b"), { type: "done" });
  assert.equal(claim(1_000, "b"), { type: "done" });
  assert.equal(claim(5_000, "b"), { type: "due", doneMs: 2_000, isUnfinished: true });
  assert.equal(claim(5_000, "a", true, "another job"), { type: "due", doneMs: 4_999 });
});

test("a process that has not received the response to its claim gets the run when it asks again", () => {
  const { claim } = createMachine();
  for (let i = 0; i < 2; i++) assert.is(claim(2_000, "a").type, "due");
});

test("the end of an earlier run does not take a later run from a process that asks again", () => {
  const { machine, claim } = createMachine();
  claim(1_000, "a");
  claim(2_000, "b");
  machine.command("finish", { name: "report", timeMs: 1_000 });
  assert.is(claim(2_000, "b").type, "due");
});

test("a name that is too long is rejected, because it would displace the records of other jobs", () => {
  const { machine } = createMachine();
  assert.throws(() => machine.command("finish", { name: "x".repeat(100_000), timeMs: 1 }), /INVALID_ARGUMENT/);
});

test("a run that lies in the future of the leader's clock is not due yet", () => {
  const { machine, claim } = createMachine();
  assert.equal(claim(machine.timeMs + 500, "a"), { type: "early", leftMs: 500 });
  machine.timeMs += 500;
  assert.is(claim(machine.timeMs, "b").type, "due");
});

test("a run before the job was first scheduled is not due, and later ones are", () => {
  const { claim } = createMachine();
  assert.equal(claim(2_000, "a", false), { type: "done" });
  assert.equal(claim(3_000, "a", false), { type: "due", doneMs: 2_000 });
});

test("a claim without an owner only asks: the run is due until it is finished", () => {
  const { machine, claim } = createMachine();
  for (let i = 0; i < 2; i++) assert.equal(claim(2_000, null), { type: "due", doneMs: 1_999 });
  machine.command("finish", { name: "report", timeMs: 2_000 });
  machine.command("finish", { name: "report", timeMs: 1_000 });
  assert.equal(claim(2_000, null), { type: "done" });
  assert.equal(machine.query("list", { name: "re", after: "", limit: 10 }), {
    items: [{ name: "report", doneMs: 2_000 }],
    more: false,
  });
});

test("the state of a job does not grow", () => {
  const { machine, claim } = createMachine();
  claim(1_000, "a");
  const { bytes } = machine;
  for (let timeMs = 2_000; timeMs < 9_000; timeMs += 1_000) claim(timeMs, "a");
  assert.is(machine.bytes, bytes);
});

test.slow(
  "if there are too many jobs, those that were not used for the longest time are forgotten, and their runs stay done",
  () => {
    const { machine, claim } = createMachine();
    claim(1_000, "a");
    for (let i = 0; i < MAX_LAST_RUNS; i++) claim(1_000, null, true, `job ${i}`);
    assert.equal(machine.query("list", { name: "report", after: "", limit: 1 }).items, []);
    assert.equal(claim(1_000, "b"), { type: "done" });
    assert.equal(claim(3_000, "b"), { type: "due", doneMs: 1_000 });
  },
);

test("invalid names and times are rejected", () => {
  const { claim } = createMachine();
  for (const timeMs of [-1, 0.5, Number.NaN]) assert.throws(() => claim(timeMs, "a"), /INVALID_ARGUMENT/);
  assert.throws(() => claim(1, ""), /INVALID_ARGUMENT/);
  assert.throws(() => claim(1, "a", true, ""), /INVALID_ARGUMENT/);
});

test.run();
