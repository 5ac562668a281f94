/** `npm run bench -- pg-boss`. */

// @full-tier @node-only

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/pg-boss.ts");

test.slow("bench/pg-boss.ts prints the speed of each queue", () => {
  const [command, script] = scriptCommand("bench.ts");
  const args = [...script, "pg-boss", "--rounds", "1", "--seconds", "0.3", "--warm-up", "1"];
  const { status, stdout, stderr } = spawnSync(command, args, { encoding: "utf8", timeout: 580_000 });
  assert.is(status, 0, stderr);
  assert.is(stdout.match(/^\| jobs +\| (1|64) +\| [^|]+\| [1-9]/gm)?.length, 16, stdout);
});

test.run();
