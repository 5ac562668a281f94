/** The state machine of fixed windows. */

import * as assert from "uvu/assert";
import { rateWindows } from "../../../src/features/rate-limit/windows.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("rate limiter: fixed windows");

const KEY = { name: "api", key: "ann" };

test("a counter starts again when its window has ended", () => {
  const machine = new TestMachine(rateWindows);
  const add = (by = 1) => machine.command("add", { ...KEY, by, windowMs: 1_000 });
  assert.equal(add(), { count: 1, leftMs: 1_000 });
  machine.advance(999);
  assert.equal(add(2), { count: 3, leftMs: 1 });
  assert.equal(machine.command("get", KEY), { count: 3, leftMs: 1 });
  machine.advance(1);
  assert.is(machine.command("get", KEY), null);
  assert.is(machine.command("takeBack", KEY), null);
  assert.is(machine.command("delete", KEY), false);
  assert.equal(add(), { count: 1, leftMs: 1_000 });
});

test("counters whose windows have ended are deleted without further calls", () => {
  const machine = new TestMachine(rateWindows);
  for (const windowMs of [1_000, 100_000, null]) {
    machine.command("add", { name: "api", key: `${windowMs}`, by: 1, windowMs });
  }
  const countAfter = (ms: number): number => {
    machine.advance(ms);
    return machine.query("inspect", undefined).counters;
  };
  assert.equal([countAfter(0), countAfter(60_000), countAfter(60_000), countAfter(600_000)], [3, 2, 1, 1]);
  machine.command("clear", { name: "api" });
  assert.equal(machine.query("inspect", undefined), { names: 0, counters: 0 });
  machine.advance(60_000);
  assert.is(machine.timers, 0);
});

test("invalid counts, windows and keys are rejected", () => {
  const machine = new TestMachine(rateWindows);
  const valid = { ...KEY, by: 1, windowMs: 1_000 };
  for (const wrong of [{ by: 0.5 }, { by: "1" as never }, { windowMs: -1 }, { name: "" }, { key: "x".repeat(1_025) }]) {
    assert.throws(() => machine.command("add", { ...valid, ...wrong }), /INVALID_ARGUMENT/);
  }
  assert.equal(machine.query("inspect", undefined), { names: 0, counters: 0 });
});

test.run();
