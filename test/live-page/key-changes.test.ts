/** How the live page finds the keys that have changed since its last request. */

// @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { KeyChanges } from "../../src/live-page/browser/key-changes.ts";
import type { KeyPage } from "../../src/live-page/protocol.ts";
import { suite } from "../support/suite.ts";

const test = suite("live page: key changes");

/** Keys such as `a1`, with their revisions. */
const keys = (text: string, more = false): KeyPage => ({
  items: text.split(" ").map((item) => ({ key: item.charAt(0), value: item, revision: Number(item.slice(1)) })),
  more,
});
const found = (...pages: readonly KeyPage[]): string[] => {
  const changes = new KeyChanges();
  pages.forEach((page, i) => void changes.add(page, i));
  return changes.changes.map(({ atMs, key, value }) => `${atMs}: ${key} ${value ?? "deleted"}`);
};

test("new, changed and deleted keys are found, the newest change first", () => {
  assert.equal(found(keys("a1 b2 c3"), keys("a5 b2 d4"), keys("a6 b2 d4")), [
    "2: a a6",
    "1: a a5",
    "1: d d4",
    "1: c deleted",
  ]);
});

test("a key that only moves to another page has not changed", () => {
  assert.equal(found(keys("b2 c3", true), keys("a4 b2", true)), ["1: a a4"]);
  assert.equal(found(keys("a4 b2", true), keys("b2 c3", true)), ["1: a deleted"]);
});

test("the keys of another prefix are not changes, and errors are skipped", () => {
  const changes = new KeyChanges();
  changes.add(keys("a1"), 1);
  changes.reset();
  changes.add(keys("b2"), 2);
  changes.add({ items: null, reason: "no leader" }, 3);
  changes.add(keys("b3"), 4);
  assert.equal(changes.changes, []);
  changes.add(keys("b4"), 5);
  assert.is(changes.changedMs("b"), 5);
  assert.is(changes.changedMs("a"), null);
});

test.run();
