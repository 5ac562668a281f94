/** State machines apply commands wrongly: the nodes have to detect that, and the wrong node has to stop. */

// @full-tier @node-only

import * as assert from "uvu/assert";
import { suite } from "../../support/suite.ts";
import { ReplicaChecker } from "../checkers/replica-checker.ts";
import { simulate } from "../simulate.ts";

const test = suite("simulation: diverging replicas");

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

test("the replica checker knows which replicas have diverged, and ignores their results", () => {
  const violations: string[] = [];
  const replicas = new ReplicaChecker((invariant) => void violations.push(invariant));
  const [command, wrongResult] = [new Uint8Array([1]), new Uint8Array([2])];
  for (const id of ["n1", "n2", "n3"]) replicas.started(id, 0);
  for (const id of ["n1", "n2"]) replicas.applied(id, 1, 1, command, command);
  assert.not(replicas.canMajorityBeWrong(3));
  replicas.diverged("n3");
  replicas.applied("n3", 1, 1, command, wrongResult);
  replicas.checkState("n1", 7);
  replicas.checkState("n3", 8);
  assert.equal([violations, replicas.isDiverged("n3"), replicas.isAnyDiverged], [[], true, true]);
  replicas.restored("n3", 1, 8);
  assert.ok(replicas.isDiverged("n3"), "a snapshot of its own wrong state is still wrong");
  replicas.restored("n3", 1, 7);
  assert.not(replicas.isAnyDiverged);
  replicas.restored("n3", 0, 7);
  assert.equal(violations, ["applied-in-order"], "a replica never restores an older snapshot");
  replicas.diverged("n2");
  replicas.restored("n3", 1, 9);
  assert.ok(replicas.canMajorityBeWrong(3), "two of three replicas have diverged");
});

test.run();
