/** The same seed gives the same run, event by event. test/simulator/tests/command.test.ts compares the runtimes. */

// @slow @full-tier @node-only

import { createHash } from "node:crypto";
import { setTimeout } from "node:timers/promises";
import * as assert from "uvu/assert";
import { afterTest, suite } from "../../support/suite.ts";
import { simulate } from "../simulate.ts";
import type { SimulationOptions, SimulationResult } from "../types.ts";
import { keyValueWorkload } from "../workloads/key-value/workload.ts";

const test = suite("simulation: reproducible runs");

const RUNS: readonly SimulationOptions[] = [
  { seed: 1, profile: "calm", events: 2_000 },
  { seed: 2, profile: "faulty", events: 2_000 },
  { seed: 3, profile: "adversarial", nodes: 3, events: 3_000 },
  { seed: 4, profile: "adversarial", nodes: 5, events: 3_000 },
  { seed: 5, profile: "partitioned", events: 2_000 },
  { seed: 6, profile: "diverging", events: 3_000 },
];
const [, , adversarialRun = { seed: 3 }] = RUNS;

/** Returns the result of a run with the hash of its trace. */
async function trace(options: SimulationOptions): Promise<SimulationResult & { readonly hash: string }> {
  const hash = createHash("sha256");
  const result = await simulate({ ...options, onTrace: (line) => hash.update(`${JSON.stringify(line)}\n`) });
  return { ...result, hash: hash.digest("hex") };
}

const getName = ({ seed, profile, nodes, events }: SimulationOptions): string =>
  `seed ${seed}, ${profile}, ${nodes ?? "3 or 5"} nodes, ${events} events`;

for (const run of RUNS) {
  const add = run.profile === "faulty" ? test : test.slow;
  add(`a run has the same trace when it is repeated with its own features and faults: ${getName(run)}`, async () => {
    const { hash, features, faultKinds, faults } = await trace(run);
    assert.is((await trace({ ...run, features, faultKinds, faults })).hash, hash);
  });
}

test("a run does not depend on the stacks of errors, which differ between checkouts", async () => {
  const run: SimulationOptions = { seed: 1, profile: "calm", events: 2_000, features: ["queue-workers"] };
  const { hash } = await trace(run);
  const { stackTraceLimit } = Error;
  afterTest(() => Object.assign(Error, { stackTraceLimit }));
  Error.stackTraceLimit = 1;
  assert.is((await trace(run)).hash, hash);
});

test("the violation for an unexpected error has the stack of that error", async () => {
  const workload: SimulationOptions["workload"] = (context) => {
    context.schedule(1, function failOnPurpose() {
      throw new Error("unexpected");
    });
    return keyValueWorkload(context);
  };
  const { violation } = await simulate({ seed: 1, workload });
  assert.match(violation?.detail ?? "", /Error: unexpected\n +at .*failOnPurpose/);
});

test("another seed gives another run", async () => {
  const [first, second] = [await trace({ seed: 1, events: 300 }), await trace({ seed: 2, events: 300 })];
  assert.is.not(first.hash, second.hash);
});

test("only the requested kinds of faults occur, even if the profile does not have them", async () => {
  const { faultCounts } = await simulate({ seed: 1, events: 2_000, faultKinds: ["link-down"] });
  assert.equal(Object.keys(faultCounts), ["link-down"]);
});

test("an unknown kind of fault is rejected", async () => {
  const error = await simulate({ seed: 1, faultKinds: ["crush" as "crash"] }).catch((reason: unknown) => reason);
  assert.match(String(error), 'Unknown kind of fault "crush"');
});

test("the duration of onProgress does not change the run, even if promise chains are pending", async () => {
  const workload: SimulationOptions["workload"] = (context) => {
    const { work, ...others } = keyValueWorkload(context);
    return {
      ...others,
      work: async (worker) => {
        for (let turn = 0; turn < 800; turn++) await null;
        await work(worker);
      },
    };
  };
  let calls = 0;
  const onProgress = async (): Promise<void> => {
    calls++;
    await setTimeout(5);
  };
  const run: SimulationOptions = { seed: 1, profile: "calm", events: 5_000, workload };
  assert.is((await trace({ ...run, onProgress })).hash, (await trace(run)).hash);
  assert.ok(calls > 1, `${calls} calls`);
});

test("an error in onProgress ends the run", async () => {
  const error = new Error("stop");
  const onProgress = (): Promise<void> => Promise.reject(error);
  assert.is(await simulate({ ...adversarialRun, onProgress }).catch((reason: unknown) => reason), error);
});

test("leaving out a fault does not change the faults before it", async () => {
  const getFaults = async (options: SimulationOptions): Promise<string[]> => {
    const lines: string[] = [];
    await simulate({
      ...options,
      onTrace: (line) => {
        if (line.type === "fault") lines.push(`${line.number} ${line.atMs} ${line.kind} ${line.detail}`);
      },
    });
    return lines;
  };
  const all = await getFaults(adversarialRun);
  const numbers = all.map((line) => Number(line.split(" ")[0]));
  const middle = Math.floor(numbers.length / 2);
  const others = await getFaults({ ...adversarialRun, faults: numbers.filter((_, i) => i !== middle) });
  assert.equal(others.slice(0, middle), all.slice(0, middle));
  assert.not(others.some((line) => line.startsWith(`${numbers[middle]} `)));
});

test.run();
