/** The pages of caches. */

import * as assert from "uvu/assert";
import { caches } from "../../../src/features/cache/machine.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("cache: machine");

/** Returns a function that lists a page of keys, `k0` to `kN`, with these values. */
const createLister = (values: readonly string[]) => {
  const machine = new TestMachine(caches);
  const entries = values.map((value, i) => ({ key: `k${i}`, value, ttlMs: null }));
  machine.command("set", { space: "s", entries });
  return (after = "") => machine.query("list", { space: "s", prefix: "k", after }).map(({ key }) => key);
};

test("a page ends before it is too large for an answer", () => {
  const list = createLister(["a".repeat(300_000), "€".repeat(200_000), "€".repeat(500_000), "€".repeat(100_000), "c"]);
  assert.equal(list(), ["k0", "k1"]);
  assert.equal(list("k1"), ["k2"]);
  assert.equal(list("k2"), ["k3", "k4"]);
  assert.equal(list("k4"), []);
});

test("a value above the size limit of a page has a page of its own", () => {
  const list = createLister(["a", "b".repeat(2_000_000), "c"]);
  assert.equal(list(), ["k0"]);
  assert.equal(list("k0"), ["k1"]);
  assert.equal(list("k1"), ["k2"]);
});

test("an entry expires although the leader changes every day, also one that was set before the upgrade", () => {
  const machine = new TestMachine(caches, 1);
  const [minuteMs, dayMs] = [60_000, 86_400_000];
  const keys = (): readonly string[] =>
    machine.query("list", { space: "s", prefix: "", after: "" }).map(({ key }) => key);
  const set = (key: string, ttlMs: number): void =>
    void machine.command("set", { space: "s", entries: [{ key, value: "", ttlMs }] });
  set("old", minuteMs);
  machine.activate(2);
  set("short", minuteMs);
  set("long", 2 * dayMs);
  machine.advance(minuteMs - 1);
  assert.equal(keys(), ["long", "old", "short"]);
  machine.advance(1);
  assert.equal(keys(), ["long"]);
  for (let day = 0; day < 2; day++) {
    machine.advance(dayMs - minuteMs);
    assert.equal(keys(), ["long"]);
  }
  machine.advance(dayMs / 24);
  assert.equal([keys(), machine.timers], [[], 0]);
});

test.run();
