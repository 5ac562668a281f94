/** `npm run bench -- backlog`, and its checks. */

// @full-tier @node-only
// @alone: it builds the package.

import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { dataOf, type JobData } from "../../../scripts/bench/backlog/data.ts";
import { drain } from "../../../scripts/bench/backlog/measure.ts";
import { type BacklogResults, backlogText } from "../../../scripts/bench/backlog/results.ts";
import { PROJECT } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/backlog.ts");

test.slow("the backlog fails if a job runs twice, or has the data of another job", async () => {
  const run = (jobs: readonly JobData[]): Promise<string> =>
    drain({ work: (onDone) => jobs.forEach(onDone) }, { jobs: 2, bytes: 100 }).then(
      () => "passed",
      ({ code }) => code,
    );
  const [first, second] = [dataOf(0, 100), dataOf(1, 100)];
  assert.is(await run([second, first]), "passed");
  assert.is(await run([first, first]), "WRONG_RESULT");
  assert.is(await run([first, { ...first, number: 1 }]), "WRONG_RESULT");
});

const NO_REDIS = spawnSync("redis-server", ["--version"]).status === 0 ? null : "this host has no redis-server";
const NO_LINUX = process.platform === "linux" ? null : "it needs Linux";

test.skipIf(NO_LINUX ?? NO_REDIS).slow("bench/backlog.ts prints and saves a row for each system", () => {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-backlog-test-"));
  try {
    const file = path.join(folder, "results.json");
    const args = ["run", "bench", "--", "backlog", "--jobs", "200", "--save", file];
    const { status, stdout, stderr } = spawnSync("npm", args, { cwd: PROJECT, encoding: "utf8", timeout: 580_000 });
    assert.is(status, 0, stderr);
    const results: BacklogResults = JSON.parse(readFileSync(file, "utf8"));
    assert.ok(stdout.includes(backlogText(results)), stdout);
    const counted = results.rows.map(({ full_mib }) => [full_mib.node > 0, full_mib.database > 0].join());
    assert.equal(counted, ["true,false", "true,true", "false,true", "false,true"]);
  } finally {
    rmSync(folder, { recursive: true });
  }
});

test.run();
