/** The invariants that are checked during the faults, and the faults that last long. */

// @slow @full-tier @node-only

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/base/errors.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { suite } from "../../support/suite.ts";
import { isLongRun, pickSettings } from "../cluster/settings.ts";
import { Prng } from "../engine/prng.ts";
import { simulate } from "../simulate.ts";
import type { SimulationOptions } from "../types.ts";
import type { Workload, WorkloadContext } from "../workload.ts";

const test = suite("simulation: liveness");

const HOUR_MS = 3_600_000;

/** Returns a workload whose workers make few calls. */
const withProbe = (probe: NonNullable<Workload["probe"]>) => (): Workload => ({
  machine: () => new KeyValueMachine(),
  work: async ({ client, sleep }) => {
    await client.put("a", "1");
    await sleep(5_000);
  },
  probe,
});

const RUN: SimulationOptions = { seed: 2, profile: "calm", nodes: 3, events: 3_000, faultKinds: ["kill"] };

test("a call that never ends is a violation, although faults would follow each other until the end", async () => {
  const { violation } = await simulate({ ...RUN, workload: withProbe(() => new Promise(() => {})) });
  assert.is(violation?.invariant, "calls-succeed");
  assert.match(violation?.detail ?? "", "has not ended");
});

test("a call that only times out is a violation while a majority is reachable", async () => {
  const workload = withProbe(() => Promise.reject(new ConclaveError("TIMEOUT", "No response.")));
  const { violation } = await simulate({ ...RUN, workload });
  assert.is(violation?.invariant, "calls-succeed");
  assert.match(violation?.detail ?? "", "has only failed");
});

test.slow("a run ends although every call is late", async () => {
  const workload = (context: WorkloadContext): Workload =>
    withProbe(() => new Promise<void>((resolve) => context.schedule(10_000, resolve)))();
  const onProgress = async ({ virtualMs }: { readonly virtualMs: number }): Promise<void> =>
    assert.ok(virtualMs < 60_000, "the run does not end");
  assert.is((await simulate({ ...RUN, workload, onProgress })).violation, null);
});

test.slow("seeds with a slow timing last for virtual hours, and recover from their outages", async () => {
  const workload = withProbe((client, options) => client.put("b", "1", options));
  let longestMs = 0;
  for (let seed = 1; seed < 1_000 && longestMs < HOUR_MS; seed++) {
    if (!isLongRun(pickSettings(new Prng(seed).fork()))) continue;
    const { violation, virtualMs } = await simulate({ seed, events: 5_000, faultKinds: ["long-outage"], workload });
    assert.is(violation, null, `seed ${seed}: ${violation?.detail}`);
    longestMs = Math.max(longestMs, virtualMs);
  }
  assert.ok(longestMs >= HOUR_MS, `${longestMs} ms`);
});

test.run();
