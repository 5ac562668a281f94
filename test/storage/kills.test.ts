/** Each operation of several steps can be killed at any step, and started again, on each kind of disk. */

// @heavy @node-only @long

import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { directDisk } from "../../src/os/disk/direct-disk.ts";
import { disk } from "../../src/os/disk/disk.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { afterTest, suite } from "../support/suite.ts";
import { inVirtualTime } from "../support/virtual-time.ts";
import { type KillableOperation, type KillPlan, killAtEveryStep } from "./kills/enumerate.ts";
import { OPERATIONS } from "./kills/operations.ts";
import { inFiles, inMemory, inMemoryTables, inPostgres, LOSSES } from "./kills/storages.ts";

const test = suite("storage: kills");
const getServer = sharedPostgres(test);
/** Selects tests by their names. */
const ONLY = new RegExp(process.env["KILLS"] ?? "");
const DAY_MS = 86_400_000;
/** An attempt in real time mostly waits, for an election or a takeover. */
const concurrency = 6;

function createFolder(): string {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-kills-"));
  afterTest(() => rmSync(folder, { recursive: true }));
  return folder;
}

test.virtual("a restore into tables can be killed while it copies payloads", async () => {
  assert.ok(await killAtEveryStep(OPERATIONS["a restore"], { createStorage: inMemoryTables, only: /received/ }));
});

test.virtual("forcing a new cluster can be killed before each rename", async () => {
  const operation = OPERATIONS["forcing a new cluster, without a second attempt,"];
  assert.ok(await killAtEveryStep(operation, { createStorage: inMemory, only: /^rename/ }));
});

for (const [name, operation] of Object.entries<KillableOperation>(OPERATIONS)) {
  const add = (where: string, body: (run: (plan: KillPlan) => Promise<void>) => Promise<void>): void => {
    const title = `${name} can be killed at any step ${where}`;
    const run = async (plan: KillPlan) => test.note([`${await killAtEveryStep(operation, plan)} steps: ${title}`]);
    if (ONLY.test(title)) test.full(title, () => body(run));
  };
  const addVirtual = (where: string, plan: KillPlan): void =>
    add(where, (run) => inVirtualTime(() => run(plan), DAY_MS));

  for (const [lost, loss] of Object.entries(LOSSES)) {
    addVirtual(`in memory, losing ${lost}`, { createStorage: () => inMemory(loss) });
  }
  addVirtual("in memory, and so can its restarts", {
    createStorage: () => inMemory(...Object.values(LOSSES)),
    killsRestarts: true,
  });
  for (const [kind, files] of Object.entries({
    "on real files": disk,
    "on real files with direct writes": directDisk,
  })) {
    add(kind, (run) => {
      const root = createFolder();
      return run({ createStorage: () => inFiles(files, root), concurrency });
    });
  }
  if (operation.needsDisk) continue;
  addVirtual("in simulated tables", { createStorage: inMemoryTables });
  addVirtual("in simulated tables, and so can its restarts", { createStorage: inMemoryTables, killsRestarts: true });
  add("in PostgreSQL", async (run) => {
    const server = await getServer();
    await run({ createStorage: () => inPostgres(server), concurrency });
  });
}

const ON_ONE_HOST = "a real process on one host can be killed at any step of its first start, a takeover and its end";
if (ONLY.test(ON_ONE_HOST)) {
  test.full(ON_ONE_HOST, () => {
    const [root, program] = [createFolder(), path.join(import.meta.dirname, "kills/one-host-program.ts")];
    for (let step = 0, isKilled = true; isKilled; step++) {
      const run = (maxSteps: number) =>
        spawnSync(process.execPath, [program, `${root}/${step}`, `${maxSteps}`], { encoding: "utf8", timeout: 60_000 });
      // The third process takes over from the second process, which is killed when it has stored its key.
      const runs = [step, -1, step, Number.POSITIVE_INFINITY].map(run);
      for (const { status, signal, stderr } of runs)
        assert.ok(status === 0 || signal === "SIGKILL", `${step}: ${stderr}`);
      const counts = runs.flatMap(({ stdout }) => (stdout === "" ? [] : [Number(stdout)]));
      assert.ok(counts.length >= 2 && counts.every((count, i) => count > (counts[i - 1] ?? 0)), `${step}: ${counts}`);
      isKilled = runs.filter(({ signal }) => signal !== null).length > 1;
      if (!isKilled) test.note([`${step} steps: ${ON_ONE_HOST}`]);
    }
  });
}

test.run();
