/** The files that `conclave start` prepares. */

import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { parseConfig, readConfig } from "../../../src/config/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { DEMO_CONFIG, prepareDataDirs, writeDemoConfig } from "../../../src/tools/cli/prepare.ts";
import { PROJECT } from "../../end-to-end/cluster.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("cli: prepare");

async function inFolder(body: (folder: string) => Promise<void>): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-prepare-"));
  try {
    await body(folder);
  } finally {
    rmSync(folder, { recursive: true });
  }
}

test("the demo has the same configuration as the repository", () => {
  const { $schema: _, ...config } = JSON.parse(readFileSync(path.join(PROJECT, "cluster.config.json"), "utf8"));
  assert.equal(DEMO_CONFIG, config);
});

test("the demo's configuration is valid, and does not replace an existing file", () =>
  inFolder(async (folder) => {
    const file = path.join(folder, "cluster.config.json");
    assert.is(await writeDemoConfig(file), true);
    assert.equal(await readConfig(file), parseConfig(DEMO_CONFIG, "the demo"));
    writeFileSync(file, "another configuration");
    assert.is(await writeDemoConfig(file), false);
    assert.is(readFileSync(file, "utf8"), "another configuration");
  }));

test("a configuration in a folder that does not exist fails with DISK_FAILED", () =>
  inFolder(async (folder) => {
    assert.is(await codeOf(writeDemoConfig(path.join(folder, "none", "cluster.config.json"))), "DISK_FAILED");
  }));

test("--fresh deletes data only if no node uses any of the data directories", () =>
  inFolder(async (folder) => {
    const dirs = ["n1", "n2"].map((id) => path.join(folder, id));
    for (const dir of dirs) {
      mkdirSync(dir);
      writeFileSync(path.join(dir, "identity.json"), "");
    }
    const hasData = (): boolean[] => dirs.map((dir) => existsSync(path.join(dir, "identity.json")));
    const lock = await realEnvironment.disk.lock(dirs[1] ?? "");
    assert.is(await codeOf(prepareDataDirs(dirs, { clear: true })), "DATA_LOCKED");
    await lock.release();
    await prepareDataDirs(dirs, { clear: false });
    assert.equal(hasData(), [true, true]);
    await prepareDataDirs(dirs, { clear: true });
    assert.equal(hasData(), [false, false]);
  }));

test.run();
