/** `npm run bench -- batches`. */

// @full-tier @node-only

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/batches.ts");

test.slow("bench/batches.ts prints a ratio to `work` for each deployment and concurrency", () => {
  const [command, script] = scriptCommand("bench.ts");
  const args = [...script, "batches", "--rounds", "1", "--seconds", "0.1", "--warm-up", "0"];
  const { status, stdout, stderr } = spawnSync(command, args, { encoding: "utf8", timeout: 580_000 });
  assert.is(status, 0, stderr);
  assert.is(stdout.match(/^\|[^|]+\| work, concurrency [\d,]+ +\| [\d.]*[1-9][\d.]*×/gm)?.length, 6, stdout);
});

test.run();
