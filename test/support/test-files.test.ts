/** The runner finds out from each test file when and how it runs. */

import { existsSync, readFileSync } from "node:fs";
import { parse } from "jsonc-parser";
import * as assert from "uvu/assert";
import { suite } from "./suite.ts";
import { findTestFiles, parseTags, readTestFile } from "./test-files.ts";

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

const at = (name: string): URL => new URL(`../../${name}`, import.meta.url);
const findFilesWith = (pattern: RegExp): string[] =>
  findTestFiles().filter((name) => pattern.test(readFileSync(at(`test/${name}`), "utf8")));

test("a file that does less in a quick run is heavy, so that the slow tests include all of it", () => {
  const shortened = findFilesWith(/^import .*\bIS_QUICK_RUN\b/m);
  assert.ok(shortened.length > 0);
  for (const name of shortened) assert.ok(readTestFile(name).tags.has("heavy"), `${name} needs the tag @heavy`);
});

test("`tsc` checks each test that expects an error of the compiler", () => {
  const { include } = parse(readFileSync(at("tsconfig.json"), "utf8"));
  for (const name of include) assert.ok(existsSync(at(name)), `tsconfig.json includes ${name}, which does not exist`);
  for (const name of findFilesWith(/^ *\/\/ @ts-expect-error/m)) {
    assert.ok(include.includes(`test/${name}`), `Add test/${name} to tsconfig.json.`);
  }
});

test.run();
