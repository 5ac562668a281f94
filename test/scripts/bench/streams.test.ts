/** `npm run bench -- streams`. */

// @slow @full-tier @node-only

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { PROJECT } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/streams.ts");

test.slow("bench/streams.ts prints the rate and the memory for each tenth of the run", () => {
  const args = ["run", "bench", "--", "streams", "--seconds", "10", "--streams", "5", "--tokens", "20"];
  const { status, stdout, stderr } = spawnSync("npm", args, { cwd: PROJECT, encoding: "utf8", timeout: 120_000 });
  assert.is(status, 0, stderr);
  assert.is(stdout.match(/^( +[\d,]+){7}$/gm)?.length, 10, stdout);
  assert.match(stdout, /^ +\d+ +[1-9]/m);
});

test.run();
