/** Commands whose output goes to another program. */

import { execFileSync, spawnSync } from "node:child_process";
import * as path from "node:path";
import { stripVTControlCharacters } from "node:util";
import * as assert from "uvu/assert";
import { command } from "../../../end-to-end/cluster.ts";
import { suite } from "../../../support/suite.ts";

const PROGRAM = path.join(import.meta.dirname, "pipe-program.ts");

const test = suite("repl: pipe");

test.slow("an output that is larger than the buffer of a pipe is not cut off when the process exits", () => {
  const bytes = 8 * 1024 * 1024;
  const runtimeArgs = "Deno" in globalThis ? ["run", "--allow-all", "--no-lock"] : [];
  const args = [...runtimeArgs, PROGRAM, `${bytes}`];
  assert.is(execFileSync(process.execPath, args, { maxBuffer: 2 * bytes }).length, bytes);
});

test.slow("a pipe skips comments, and the short error for a huge command names its line", () => {
  const input = `# Two bytes\r\nfill 2\r\n${"x".repeat(2 ** 20)}\nfill 3`;
  const { stdout, stderr } = spawnSync(...command(PROGRAM), { input, encoding: "utf8" });
  assert.is(stdout, "x\nxx\n");
  assert.match(stripVTControlCharacters(stderr), /^INVALID_ARGUMENT Line 3: Unknown command "x{1,500}…x{1,500}"/);
});

test.run();
