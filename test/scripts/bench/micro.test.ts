/** `npm run bench:micro`. */

// @full-tier @node-only

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/micro.ts");

const [command, script] = scriptCommand("bench/micro.ts");

function run(...args: readonly string[]): { code: number | null; output: string; errors: string } {
  const env = { ...process.env, NO_COLOR: "1" };
  const { status, stdout, stderr } = spawnSync(command, [...script, ...args], { encoding: "utf8", env });
  return { code: status, output: stdout, errors: stderr };
}

test.slow("bench/micro.ts --only runs the benchmarks of one module", () => {
  const { code, output, errors } = run("--only", "raft-codec");
  assert.is(code, 0, errors);
  assert.match(output, /AppendEntries of 64 x 128 bytes/);
  assert.not.match(output, /\berror\b|commit commands/);
});

test.slow("bench/micro.ts reports an unknown module on one line, and exits with 1", () => {
  const { code, errors } = run("--only", "unknown");
  assert.is(code, 1);
  assert.match(errors, /^No benchmark has a path with "unknown"\.$/m);
});

test.run();
