/** Colours (no-color.org, force-color.org), and JSON for terminals. */

// @heavy @deno-in-full

import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { colourOf, jsonText } from "../../../../src/tools/cli/output/text.ts";
import { suite } from "../../../support/suite.ts";

// Inside the project, where Deno finds the packages.
const scratch = path.join(import.meta.dirname, "..", "..", "..", "..", ".conclave");
mkdirSync(scratch, { recursive: true });
const folder = mkdtempSync(path.join(scratch, "colours-"));
const script = path.join(folder, "print.mjs");
const textUrl = new URL("../../../../src/tools/cli/output/text.ts", import.meta.url).href;
writeFileSync(
  script,
  `import { colourOf, colours } from "${textUrl}";\nconsole.log(colours.red("bad") + colourOf("n1")("n1"));\n`,
);

/** The output of a script that prints in colour, without a terminal. */
function outputWith(env: Readonly<Record<string, string>>): string {
  const { NO_COLOR: _no, FORCE_COLOR: _force, ...rest } = process.env;
  const args = "Deno" in globalThis ? ["run", "--allow-all", "--no-lock", script] : [script];
  const { stdout, stderr } = spawnSync(process.execPath, args, { env: { ...rest, ...env }, encoding: "utf8" });
  if (!stdout.includes("bad")) throw new Error(stderr);
  return stdout.trimEnd();
}

const test = suite("output: text");
test.after(() => rmSync(folder, { recursive: true, force: true }));

const RED = "\u001b[31m";

test("a pipe gets no colours", () => assert.is(outputWith({}), "badn1"));
test("a pipe gets colours with FORCE_COLOR", () => assert.match(outputWith({ FORCE_COLOR: "1" }), RED));
test("FORCE_COLOR=0 turns colours off", () => assert.is(outputWith({ FORCE_COLOR: "0" }), "badn1"));
test("NO_COLOR turns colours off", () => assert.is(outputWith({ NO_COLOR: "1" }), "badn1"));
test("FORCE_COLOR takes precedence over NO_COLOR", () =>
  assert.match(outputWith({ FORCE_COLOR: "1", NO_COLOR: "1" }), RED));
test("an empty NO_COLOR has no effect", () => assert.match(outputWith({ FORCE_COLOR: "1", NO_COLOR: "" }), RED));

test("a process always has the same colour", () => {
  for (const name of ["n1", "n2", "directory"]) assert.is(colourOf(name)("x"), colourOf(name)("x"));
});

test("JSON has no control characters", () => {
  assert.is(jsonText(["\u009b\u001b"]), '["\\u009b\\u001b"]');
});

test.run();
