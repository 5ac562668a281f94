/** `npm run bench -- dbos`. */

// @full-tier @node-only

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/dbos.ts");

test.slow("bench/dbos.ts prints a ratio to DBOS for each deployment and number of runs", () => {
  const [command, script] = scriptCommand("bench.ts");
  const args = [...script, "dbos", "--rounds", "1", "--seconds", "0.3", "--warm-up", "10"];
  const { status, stdout, stderr } = spawnSync(command, args, { encoding: "utf8", timeout: 580_000 });
  assert.is(status, 0, stderr);
  assert.is(stdout.match(/^\| (1|64) +\| Conclave[^|]+\| [\d.]*[1-9][\d.]*×/gm)?.length, 8, stdout);
});

test.run();
