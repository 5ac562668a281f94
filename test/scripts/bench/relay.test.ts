/** `npm run bench:relay`. */

// @slow @full-tier @node-only
// @alone: it starts twelve processes.

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { PROJECT } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/relay.ts");

test.slow("bench:relay prints a row for each route and load", () => {
  const args = ["run", "bench:relay", "--", "--rounds", "1"];
  const { status, stdout, stderr } = spawnSync("npm", args, { cwd: PROJECT, encoding: "utf8", timeout: 580_000 });
  assert.is(status, 0, stderr);
  assert.is(stdout.match(/^\| (3 nodes|one host|PostgreSQL)/gm)?.length, 20, stdout);
});

test.run();
