/** The state checker has to learn of each change of a state, or it compares the states of different entries. */

import * as assert from "uvu/assert";
import type { ApplyContext } from "../../../src/machine/index.ts";
import { UNLIMITED } from "../../../src/machine/quota.ts";
import { stubMachine } from "../../support/machines.ts";
import { suite } from "../../support/suite.ts";
import { observeState } from "../checkers/observed-machine.ts";
import { StateChecker } from "../checkers/state-checker.ts";

const test = suite("simulation: observed machines");

const contextAt = (index: number) => ({ index, quota: UNLIMITED }) as ApplyContext;

test("an entry that only ages the history may change the state, but an entry without any work must not", () => {
  const violations: string[] = [];
  const states = new StateChecker((_, detail) => void violations.push(detail));
  const state = Uint8Array.of(0);
  const ignore = () => {};
  const machine = observeState(stubMachine({ ageHistory: () => void state.fill(1), snapshot: () => [state] }), {
    needsState: (index) => states.needsState("n1", index),
    checkState: (digest) => states.checkState("n1", digest),
    applied: (index, command, result) => states.applied("n1", index, index, command, result),
    shouldApplyTwice: () => false,
    payloadsAdded: ignore,
    rejected: ignore,
    exceeded: ignore,
    diverged: ignore,
    restored: ignore,
  });
  const endEntry = (index: number): void => {
    machine.trim(UNLIMITED.capacity, () => contextAt(index));
    machine.snapshot([]);
  };
  states.started("n1", 0);
  endEntry(1);
  machine.ageHistory();
  endEntry(2);
  state.fill(2);
  endEntry(3);
  assert.equal(violations, ["after entry 2, the state of n1 differs from that of n1"]);
});

test.run();
