/** The clean-up after a test, and the stacks in virtual time. */

import * as assert from "uvu/assert";
import { afterTest, suite } from "./suite.ts";

const test = suite("support: suite");
const calls: string[] = [];

test("clean-ups wait for the end of their test", () => {
  for (const name of ["outer", "inner"]) afterTest(() => calls.push(name));
  assert.equal(calls, []);
});

test("the clean-ups of the previous test have run in reverse order", () => {
  assert.equal(calls, ["inner", "outer"]);
});

test.virtual("a stack in virtual time does not depend on the path of the checkout", () => {
  assert.match(new Error("failed").stack ?? "", /^Error: failed\n.*[ (]test.support.suite\.test\.ts:\d+/);
});

test.run();
