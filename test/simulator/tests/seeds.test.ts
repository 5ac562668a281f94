/**
 * Simulates clusters with all profiles. To run one seed, or many:
 *
 *     SEED=42 node test/simulator/tests/seeds.test.ts
 *     SEEDS=1000 node test/simulator/tests/seeds.test.ts
 */

// @heavy @full-tier @node-only @long

import * as assert from "uvu/assert";
import { IS_QUICK_RUN, suite } from "../../support/suite.ts";
import { addResult, createTotals, formatCommand } from "../command/report.ts";
import { simulateWithRejections } from "../command/unhandled-rejections.ts";
import { sumOperations } from "../coverage.ts";
import { PROFILES, type Profile } from "../faults/profiles.ts";
import type { SimulationResult } from "../types.ts";

const onlySeed = process.env["SEED"];
const SEEDS = Number(process.env["SEEDS"] ?? (IS_QUICK_RUN ? 2 : 30));

const test = suite("simulation: seeds");

/** Fails with the command that repeats the run if an invariant is violated. */
async function run(seed: number, profile: Profile): Promise<SimulationResult> {
  const result = await simulateWithRejections({ seed, profile });
  const { violation } = result;
  const command = formatCommand({ seed, profile });
  assert.is(violation, null, `${violation?.invariant}: ${violation?.detail}\n${command}`);
  return result;
}

if (onlySeed !== undefined) {
  for (const profile of PROFILES) {
    test(`seed ${onlySeed}, ${profile}`, async () => void (await run(Number(onlySeed), profile)));
  }
} else {
  const totals = createTotals();
  const sums = totals.coverage;
  for (let seed = 1; seed <= SEEDS; seed++) {
    const profile = PROFILES[seed % PROFILES.length] ?? "adversarial";
    test(`seed ${seed}, ${profile}`, async () => addResult(totals, await run(seed, profile)));
  }

  test.slow("the seeds cover elections, truncated logs and torn writes", () => {
    assert.ok(sums.elections > SEEDS && sums.logTruncations > 0 && sums.tornWrites > 0, JSON.stringify(sums));
  });

  // The bounds are wide, because few seeds run.
  test.slow("actor calls and jobs are a large part of the operations", () => {
    const { mainShare } = sumOperations(sums);
    assert.ok(mainShare > 0.2 && mainShare < 0.8, JSON.stringify(sums));
  });
}

test.run();
