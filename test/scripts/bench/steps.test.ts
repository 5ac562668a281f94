/** The benchmarks of jobs with steps: `npm run bench:steps`, `bench:journals` and `bench:job`. */

// @full-tier @node-only
// @alone: it builds the package.

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { PROJECT } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/steps.ts");

const NO_LINUX = process.platform === "linux" ? null : "it needs Linux";
const NO_GIT = spawnSync("git", ["rev-parse", "HEAD"], { cwd: PROJECT }).status === 0 ? null : "it needs a clone";

function run(script: string, args: string): string {
  const options = { cwd: PROJECT, encoding: "utf8", timeout: 580_000 } as const;
  const { status, stdout, stderr } = spawnSync("npm", ["run", script, "--", ...args.split(" ")], options);
  assert.is(status, 0, stderr);
  return stdout;
}

test.slow("bench:steps prints a ratio to DBOS for each deployment and number of runs", () => {
  const output = run("bench:steps", "--rounds 1 --seconds 0.3 --warm-up 10");
  assert.is(output.match(/^\| steps +\| (1|64) +\| Conclave[^|]+\| \*\*[\d.]*[1-9]/gm)?.length, 8, output);
});

test.skipIf(NO_LINUX).slow("bench:journals finds all sleeping runs after a restart, and replays a long run", () => {
  const output = run("bench:journals", "--runs 100 --seconds 0.1 --steps 200 --rounds 1");
  assert.match(output, /^\| after a kill and a restart +\| 100 /m);
  assert.match(output, /^\| ms for a wake-up after the last step +\| [\d.]*[1-9]/m);
});

test.skipIf(NO_GIT).slow("bench:job measures the working tree and a commit", () => {
  const output = run("bench:job", "--jobs 100 --rounds 1");
  assert.match(output, /^\| log entries for a job that is alone +\| [1-9][\d.]* +\| [1-9]/m);
});

test.run();
