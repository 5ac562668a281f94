/** `npm run bench:actors`. */

// @full-tier @node-only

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

test.slow("bench/actors.ts prints the bytes that a node writes for small changes of a large actor: below 1,000", () => {
  const [command, script] = scriptCommand("bench/actors.ts");
  const { status, stdout, stderr } = spawnSync(command, [...script, "--only", "changes"], { encoding: "utf8" });
  assert.is(status, 0, stderr);
  assert.is(stdout.match(/^[\w ]+ {2}\d{2,3} +[\d.]+$/gm)?.length, 4, stdout);
});

test.slow("bench/actors.ts prints the transfers of two actors and a StateMachine, and the pause of a move", () => {
  const [command, script] = scriptCommand("bench/actors.ts");
  const args = [...script, "--only", "transfers", "--rounds", "1", "--seconds", "1", "--warm-up", "1"];
  const { status, stdout, stderr } = spawnSync(command, args, { encoding: "utf8" });
  assert.is(status, 0, stderr);
  assert.is(stdout.match(/^\| transfers \| (1|64) +\| (actor|StateMachine), /gm)?.length, 6, stdout);
  assert.is(stdout.match(/^\| actor, 100(,000)? rows +\| [\d,]+ +\| [\d,]+ +\|$/gm)?.length, 2, stdout);
});

test.run();
