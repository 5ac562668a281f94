/** `npm run bench -- socket.io`. */

// @slow @full-tier @node-only
// @alone: it builds the package.

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { PROJECT } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const tests = suite("scripts: bench/socket.io.ts");
const test = tests.skipIf(process.platform === "linux" ? null : "only Linux has /proc");

test.slow("bench/socket.io.ts prints a column for each system and deployment, and misses no message", () => {
  const small = ["--pages", "30", "--restart-pages", "30", "--rounds", "1", "--warm-up", "10", "--idle-seconds", "1"];
  const args = ["run", "bench", "--", "socket.io", ...small];
  const { status, stdout, stderr } = spawnSync("npm", args, { cwd: PROJECT, encoding: "utf8", timeout: 580_000 });
  assert.is(status, 0, stderr);
  assert.match(stdout, /^\| missing messages +(\| 0 +){4}\|$/m);
  assert.match(stdout, /^\| restart: s until all pages are back +(\| [\d.]+ +){2}\|/m);
});

tests.run();
