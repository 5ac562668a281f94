/**
 * The disk can fill up at any step of a start. The node then continues by itself, or it reports an error, releases
 * everything, and can be started again.
 */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { inVirtualTime } from "../support/virtual-time.ts";
import type { KillableOperation } from "./kills/enumerate.ts";
import { type FillPlan, fillAtEveryStep } from "./kills/fill.ts";
import { OPERATIONS } from "./kills/operations.ts";

const test = suite("storage: full disk");
/** Selects tests by their names. */
const ONLY = new RegExp(process.env["KILLS"] ?? "");
const DAY_MS = 86_400_000;

const GROWTH = { failing: /^(create|write)/, codes: ["DISK_FULL"] } as const;
/** A file system that copies on write, or that is remote, also needs space to flush, rename and remove. */
const ALL = { failing: /./, codes: ["DISK_FULL", "DISK_FAILED"] } as const;
const PLANS: Record<string, FillPlan> = {
  "one write fails": { ...GROWTH, fullMs: 0 },
  "writes fail for three seconds": { ...GROWTH, fullMs: 3_000 },
  "one change of any kind fails": { ...ALL, fullMs: 0 },
  "all changes fail for three seconds": { ...ALL, fullMs: 3_000 },
};

const STARTS = [
  "the first start",
  "a takeover after a kill, and a handover",
  "a restore",
  "forcing a new cluster",
  "the first start of three nodes",
  "a restore on three nodes",
  "joining a cluster",
  "replacing the state by a received snapshot",
] as const;

/** Only the first replica that asks may start the cluster, so that replica has to keep its id. */
const FIRST_REPLICA: KillableOperation = {
  steps: [],
  async prepare(trial) {
    let founder: string | undefined;
    trial.claim = (id) => {
      founder ??= id;
      return id === founder;
    };
    trial.storage.withFiles = (use) => use(trial.storage.disk, "/data/replica");
  },
  run: OPERATIONS["the first start"].run,
};

const operations = new Map<string, KillableOperation>(STARTS.map((name) => [name, OPERATIONS[name]]));
operations.set("the start of the first replica", FIRST_REPLICA);

for (const [name, operation] of operations) {
  for (const [fault, plan] of Object.entries(PLANS)) {
    const title = `${name} survives a full disk at any step, if ${fault}`;
    const run = async (): Promise<void> => {
      const steps = await fillAtEveryStep(operation, plan);
      assert.ok(steps > 0);
      test.note([`${steps} steps: ${title}`]);
    };
    if (ONLY.test(title)) test.full(title, () => inVirtualTime(run, DAY_MS));
  }
}

test.run();
