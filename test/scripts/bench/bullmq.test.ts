/** `npm run bench -- bullmq`. */

// @full-tier @node-only

import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { backendsText } from "../../../scripts/bench/ratios.ts";
import { scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/bullmq.ts");

const NO_REDIS = spawnSync("redis-server", ["--version"]).status === 0 ? null : "this host has no redis-server";

test.skipIf(NO_REDIS).slow(
  "bench/bullmq.ts prints and saves the ratios of one and of three nodes to Redis and PostgreSQL",
  () => {
    const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-bullmq-test-"));
    try {
      const file = path.join(folder, "results.json");
      const [command, script] = scriptCommand("bench.ts");
      const args = [...script, "bullmq", "--rounds", "1", "--seconds", "0.1", "--warm-up", "10", "--save", file];
      const { status, stdout, stderr } = spawnSync(command, args, { encoding: "utf8", timeout: 580_000 });
      assert.is(status, 0, stderr);
      assert.is(stdout.match(/[\d.,]+×/g)?.length, 32, stdout);
      assert.ok(stdout.includes(backendsText(JSON.parse(readFileSync(file, "utf8")))));
    } finally {
      rmSync(folder, { recursive: true });
    }
  },
  { timeoutMs: 600_000 },
);

test.run();
