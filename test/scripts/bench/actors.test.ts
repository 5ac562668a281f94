/** `npm run bench:actors`. */

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/actors.ts");

test.slow("bench/actors.ts creates actors that sleep, and prints their memory and the time to wake one", () => {
  const [command, script] = scriptCommand("bench/actors.ts");
  const args = [...script, "--only", "sleeping", "--sleeping", "1000"];
  const { status, stdout, stderr } = spawnSync(command, args, { encoding: "utf8" });
  assert.is(status, 0, stderr);
  assert.match(stdout, /^1,000 +\d+ +\d+, \d+, \d+ +\d+ +[\d.]+$/m);
});

test.run();
