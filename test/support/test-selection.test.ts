/** The parts of `.ci/run` run each test once, and none is forgotten. */

// @node-only

import * as assert from "uvu/assert";
import { describeHeavyFiles } from "./heavy-files.ts";
import { suite } from "./suite.ts";
import { selectTests } from "./test-selection.ts";

const test = suite("the selection of tests");

const QUICK = { runtime: "node", isNamed: false, full: false, slowOnly: false, virtualOnly: false, without: [] };
const FULL = { ...QUICK, full: true, slowOnly: true };
const SLOW = { ...FULL, without: ["full-tier"] };

const select = (tags, ...selections) => {
  const file = { tags: new Set(tags), hasSlowTests: true, hasVirtualTests: true };
  return selections.flatMap((selection) => selectTests(file, selection)).join(" ");
};

for (const tags of [[], ["heavy"], ["slow"], ["other-packages"]]) {
  test(`each tier runs each of its tests once in a file with the tags [${tags}]`, () => {
    assert.is(select(tags, QUICK, SLOW), "real virtual slow");
    assert.is(select(tags, QUICK, FULL), "real virtual slow full");
    assert.is(select([...tags, "full-tier"], QUICK, FULL), "real virtual slow full");
  });
}

test("the slow tier has the quick tests of a file of the full tier, even if they are heavy", () => {
  assert.is(select(["full-tier"], QUICK, SLOW), "real virtual");
  assert.is(select(["full-tier", "heavy"], QUICK, SLOW), "real virtual");
});

test("only a plain `npm test` leaves out a heavy file", () => {
  assert.is(select(["heavy"], QUICK), "");
  assert.is(select(["heavy"], { ...QUICK, isNamed: true }), "real virtual");
  assert.is(select(["heavy"], { ...QUICK, virtualOnly: true }), "virtual");
  assert.is(select(["heavy"], { ...QUICK, runtime: "deno" }), "real");
  assert.is(select(["heavy", "every-runtime"], { ...QUICK, runtime: "bun" }), "real virtual");
});

test("a file that has grown heavy is named, on a fast and on a slow host, but not the demo", () => {
  for (const speed of [1, 10]) {
    const light = Array.from({ length: 80 }, (_, i) => [`${i}.test.ts`, speed]);
    const times = new Map([...light, ["grown.test.ts", 6 * speed], ["end-to-end/repl.test.ts", 14 * speed]]);
    const [line, ...others] = describeHeavyFiles(times);
    assert.match(line, `grown.test.ts has grown heavy: it took ${6 * speed}.0 s of the ${100 * speed} s`);
    assert.equal(others, []);
  }
});

test.run();
