/** The runner finds out from each test file when and how it runs. */

import * as assert from "uvu/assert";
import { suite } from "./suite.ts";
import { parseTags, readTestFile } from "./test-files.ts";

const test = suite("test files");

test("tags can share a line, and be followed by a reason", () => {
  const source = "// @alone @long\n// @own-process: it asks @nobody.\n// @ts-expect-error\n// No @tag.\n";
  assert.equal([...parseTags(source, "a.test.ts")], ["alone", "long", "own-process"]);
});

test("a misspelt tag is an error that names the file", () => {
  for (const line of ["// @node-onyl", "//@Alone", "// @long @alon", "// @long, @alone", "// @own process"]) {
    assert.throws(() => parseTags(line, "a.test.ts"), /Unknown tag ".+" in a\.test\.ts/, line);
  }
});

test("a file has slow tests even if only its helper adds them", () => {
  assert.ok(readTestFile("deployments/init/docker.test.ts").hasSlowTests);
  assert.not(readTestFile("raft/vote.test.ts").hasSlowTests);
});

test("slow tests in virtual time do not count as slow tests in real time", () => {
  const { hasSlowTests, hasSlowRealTests } = readTestFile("server/payloads.test.ts");
  assert.equal([hasSlowTests, hasSlowRealTests], [true, false]);
  assert.ok(readTestFile("end-to-end/failover.test.ts").hasSlowRealTests);
});

test.run();
