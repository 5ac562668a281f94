/** `shrink` reduces a failing run to the faults and events that it needs. */

// @slow @full-tier @node-only

import * as assert from "uvu/assert";
import { suite } from "../../support/suite.ts";
import { NO_COVERAGE } from "../coverage.ts";
import type { Invariant } from "../invariants.ts";
import { shrink } from "../shrink.ts";
import { simulate } from "../simulate.ts";
import type { SimulationOptions, SimulationResult } from "../types.ts";
import { keyValueWorkload } from "../workloads/key-value/workload.ts";
import { DivergingMachine } from "./diverging-machine.ts";

const test = suite("simulation: shrink");

const EVENTS = 1_000;
const ALL_FAULTS = Array.from({ length: 40 }, (_, i) => i + 1);

/** Determines the result of a run without simulating it. */
interface FakeFailure {
  /** Returns the invariant that a run with these faults violates, or null. */
  readonly getInvariant: (faults: readonly number[]) => Invariant | null;
  /** Returns the number of events before the violation; null if it is found after recovery. */
  readonly getEvent?: (faults: readonly number[]) => number | null;
  /** A violation that is found after recovery needs at least this number of events. */
  readonly minEvents?: number;
}

/** Replaces `simulate`, and records its calls. */
function createFake({ getInvariant, getEvent = () => 500, minEvents = 0 }: FakeFailure) {
  const calls: SimulationOptions[] = [];
  const fake = async (options: SimulationOptions): Promise<SimulationResult> => {
    calls.push(options);
    const { seed, events = EVENTS, faults = ALL_FAULTS } = options;
    const invariant = getInvariant(faults);
    const violationEvent = getEvent(faults);
    const event = violationEvent ?? events + 50;
    const isReached = violationEvent === null ? events >= minEvents : violationEvent <= events;
    return {
      seed,
      violation: invariant === null || !isReached ? null : { invariant, detail: "", atMs: 1, event },
      events: Math.min(event, events + 50),
      virtualMs: 1,
      features: [],
      faultKinds: [],
      faults: faults.filter((number) => ALL_FAULTS.includes(number)),
      faultCounts: {},
      coverage: NO_COVERAGE,
      recentTrace: [],
    };
  };
  return { fake, calls };
}

async function shrinkFake(failure: FakeFailure, maxAttempts = 200) {
  const { fake, calls } = createFake(failure);
  const options: SimulationOptions = { seed: 1, events: EVENTS };
  const smallest = await shrink(options, await fake(options), { simulate: fake, maxAttempts });
  return { ...smallest, calls };
}

/** Fails if all of these faults occur. */
const requires =
  (...required: readonly number[]) =>
  (faults: readonly number[]): Invariant | null =>
    required.every((number) => faults.includes(number)) ? "election-safety" : null;

test("shrink keeps only the faults that the violation requires", async () => {
  for (const required of [[7], [1, 40], [3, 17, 40], [5, 6, 7, 8], ALL_FAULTS]) {
    const { options, result } = await shrinkFake({ getInvariant: requires(...required) });
    assert.equal(options.faults ?? ALL_FAULTS, required);
    assert.equal(result.faults, required);
  }
});

test("shrink first tries a run without faults", async () => {
  const { options, calls } = await shrinkFake({ getInvariant: requires() });
  assert.equal(options.faults, []);
  assert.equal(calls[1]?.faults, []);
});

test("shrink ends the run at the violation, which may occur earlier with fewer faults", async () => {
  const { options } = await shrinkFake({ getInvariant: requires(3), getEvent: (faults) => 100 + faults.length });
  assert.is(options.events, 101);
});

test("shrink shortens a run whose violation is found after recovery as long as it fails", async () => {
  const { options } = await shrinkFake({ getInvariant: requires(3), getEvent: () => null, minEvents: 333 });
  assert.ok((options.events ?? EVENTS) >= 333 && (options.events ?? EVENTS) < 400, `${options.events}`);
});

test("shrink ignores runs that violate another invariant", async () => {
  const getInvariant = (faults: readonly number[]): Invariant => (faults.includes(9) ? "election-safety" : "workload");
  const { options, result } = await shrinkFake({ getInvariant });
  assert.equal(options.faults, [9]);
  assert.is(result.violation?.invariant, "election-safety");
});

test("maxAttempts limits the number of runs, and the smallest failing run so far is returned", async () => {
  const getInvariant = requires(3, 17, 40);
  const { options, result, attempts, calls } = await shrinkFake({ getInvariant }, 5);
  assert.is(attempts, 5);
  assert.is(calls.length, 1 + 5, "with the original run");
  assert.ok(getInvariant(options.faults ?? ALL_FAULTS) !== null && result.violation !== null);
});

test("onAttempt reports the size of the smallest failing run after each attempt", async () => {
  const { fake } = createFake({ getInvariant: requires(3) });
  const sizes: number[] = [];
  const options: SimulationOptions = { seed: 1, events: EVENTS };
  await shrink(options, await fake(options), { simulate: fake, onAttempt: ({ faults }) => sizes.push(faults) });
  assert.is(sizes.at(-1), 1);
  assert.equal(
    sizes,
    sizes.toSorted((a, b) => b - a),
  );
});

test("shrink rejects a run without a violation", async () => {
  const { fake } = createFake({ getInvariant: () => null });
  const options: SimulationOptions = { seed: 1 };
  const error = await shrink(options, await fake(options), { simulate: fake }).catch((reason: unknown) => reason);
  assert.instance(error, RangeError);
});

const NODES = 3;

/** Fails if at least four nodes were restarted, which requires faults. */
const failsAfterRestarts: SimulationOptions["workload"] = (context) => {
  const workload = keyValueWorkload(context);
  let starts = 0;
  return {
    ...workload,
    machine: () => {
      starts++;
      return workload.machine();
    },
    check: () => {
      if (starts >= NODES + 4) throw new Error(`the nodes were started ${starts} times`);
    },
  };
};

test.slow("a simulated failure shrinks to fewer faults and events, and always to the same run", async () => {
  const faultKinds = ["kill", "clock-jump"] as const; // The failure does not need the second kind.
  let options: SimulationOptions = { seed: 0, nodes: NODES, events: 1_500, faultKinds, workload: failsAfterRestarts };
  let failing: SimulationResult;
  do {
    options = { ...options, seed: options.seed + 1 };
    failing = await simulate(options);
  } while (failing.violation === null && options.seed < 50);
  assert.is(failing.violation?.invariant, "workload");
  const smallest = await shrink(options, failing, { maxAttempts: 12 });
  const { faults } = smallest.result;
  assert.ok(faults.length > 0 && faults.length < failing.faults.length, `${faults} of ${failing.faults}`);
  assert.ok((smallest.options.events ?? 0) <= 1_500);
  assert.equal(await simulate(smallest.options), smallest.result);
  assert.equal(await shrink(options, failing, { maxAttempts: 12 }), smallest);
});

test("shrink removes all faults if the state machine diverges by itself", async () => {
  const options: SimulationOptions = {
    seed: 1,
    nodes: NODES,
    events: 3_000,
    workload: (context) => ({ ...keyValueWorkload(context), machine: () => new DivergingMachine() }),
  };
  const smallest = await shrink(options, await simulate(options));
  assert.equal(smallest.options.faults, []);
  assert.is(smallest.result.violation?.invariant, "state-machine-safety");
  assert.ok((smallest.options.events ?? 0) < 1_000, `${smallest.options.events} events`);
});

test.run();
