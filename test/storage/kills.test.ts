/** Each operation of several steps can be killed at any step, and started again, on each kind of disk. */

// @node-only

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { directDisk } from "../../src/platform/runtime/disk/direct-disk.ts";
import { disk } from "../../src/platform/runtime/disk/disk.ts";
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

for (const [name, operation] of Object.entries<KillableOperation>(OPERATIONS)) {
  const add = (
    where: string,
    body: (run: (plan: KillPlan) => Promise<void>) => Promise<void>,
    tier = test.full,
  ): void => {
    const title = `${name} can be killed at any step ${where}`;
    const run = async (plan: KillPlan) => test.note([`${await killAtEveryStep(operation, plan)} steps: ${title}`]);
    if (ONLY.test(title)) tier(title, () => body(run));
  };
  const addVirtual = (where: string, plan: KillPlan, tier = test.full): void =>
    add(where, (run) => inVirtualTime(() => run(plan), DAY_MS), tier);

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
      const root = mkdtempSync(path.join(os.tmpdir(), "conclave-kills-"));
      afterTest(() => rmSync(root, { recursive: true }));
      return run({ createStorage: () => inFiles(files, root), concurrency });
    });
  }
  if (operation.needsDisk) continue;
  addVirtual("in simulated tables", { createStorage: inMemoryTables }, name === "a restore" ? test.slow : test.full);
  addVirtual("in simulated tables, and so can its restarts", { createStorage: inMemoryTables, killsRestarts: true });
  add("in PostgreSQL", async (run) => {
    const server = await getServer();
    await run({ createStorage: () => inPostgres(server), concurrency });
  });
}

test.run();
