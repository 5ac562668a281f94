/** State machines apply commands wrongly: the nodes have to detect that, and the wrong node has to stop. */

// @slow @full-tier @node-only

import * as assert from "uvu/assert";
import { suite } from "../../support/suite.ts";
import { StateChecker } from "../checkers/state-checker.ts";
import { simulate } from "../simulate.ts";

const test = suite("simulation: diverging nodes");

test.slow("diverged nodes stop, and are replaced, while other faults occur", async () => {
  const sums = { faults: 0, divergences: 0, replacements: 0, comparisons: 0 };
  const faultKinds = ["double-apply", "kill", "crash", "partition"] as const;
  for (const seed of [1, 2, 3]) {
    const { violation, coverage, faultCounts } = await simulate({ seed, profile: "diverging", faultKinds });
    assert.is(violation, null, JSON.stringify(violation));
    sums.faults += faultCounts["double-apply"] ?? 0;
    sums.divergences += coverage.divergences;
    sums.replacements += coverage.replacements;
    sums.comparisons += coverage.comparisons;
  }
  const { faults, divergences, replacements, comparisons } = sums;
  assert.ok(faults > 2 && divergences > 2 && replacements > 2 && comparisons > 50, JSON.stringify(sums));
});

test("the state checker knows which nodes have diverged, and ignores their results", () => {
  const violations: string[] = [];
  const states = new StateChecker((invariant) => void violations.push(invariant));
  const [command, wrongResult] = [new Uint8Array([1]), new Uint8Array([2])];
  for (const id of ["n1", "n2", "n3"]) states.started(id, 0);
  for (const id of ["n1", "n2"]) states.applied(id, 1, 1, command, command);
  assert.not(states.canMajorityBeWrong(3));
  states.diverged("n3");
  states.applied("n3", 1, 1, command, wrongResult);
  states.checkState("n1", 7);
  states.checkState("n3", 8);
  assert.equal([violations, states.isDiverged("n3"), states.isAnyDiverged], [[], true, true]);
  states.restored("n3", 1, 8);
  assert.ok(states.isDiverged("n3"), "a snapshot of its own wrong state is still wrong");
  states.restored("n3", 1, 7);
  assert.not(states.isAnyDiverged);
  states.restored("n3", 0, 7);
  assert.equal(violations, ["applied-in-order"], "a node never restores an older snapshot");
  states.diverged("n2");
  states.restored("n3", 1, 9);
  assert.ok(states.canMajorityBeWrong(3), "two of three nodes have diverged");
});

test.run();
