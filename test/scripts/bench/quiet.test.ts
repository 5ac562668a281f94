/** `npm run bench -- quiet`. */

// @slow @full-tier @node-only
// @alone: it builds the package.

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { PROJECT } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/quiet.ts");

test.slow("bench/quiet.ts prints the CPU time and memory for each backend and load", () => {
  const args = ["run", "bench", "--", "quiet", "--seconds", "1", "--warm-up", "10"];
  const { status, stdout, stderr } = spawnSync("npm", args, { cwd: PROJECT, encoding: "utf8", timeout: 580_000 });
  assert.is(status, 0, stderr);
  assert.is(stdout.match(/[\d.]+%, \d+ MiB/g)?.length, 8, stdout);
});

test.run();
