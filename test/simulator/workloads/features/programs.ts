/** The state machines of the simulated nodes: those of the features, and the bank, next to the key-value store. */

import { BUILT_IN_MACHINES } from "../../../../src/features/machines.ts";
import type { ReplicaMachine } from "../../../../src/machine/index.ts";
import { type BuiltInMachine, Machines } from "../../../../src/machine/machines.ts";
import type { AnyMachine } from "../../../../src/machine/typed/definition.ts";
import { bank, oldBank } from "./bank.ts";

/** A small history of changes, so that slow subscribers miss some, and snapshots stay small. */
const MAX_CHANGES = 20;

const limitChanges = (machine: AnyMachine | BuiltInMachine): AnyMachine | BuiltInMachine =>
  "create" in machine || machine.changes === undefined
    ? machine
    : { ...machine, changes: { ...machine.changes, maxCount: MAX_CHANGES } };

const FEATURES = BUILT_IN_MACHINES.map(limitChanges);
/** An old program has only the features that need no activation. */
const OLD_MACHINES = [...BUILT_IN_MACHINES.filter((machine) => "create" in machine), oldBank];

const hasBank = (machines: readonly AnyMachine[]): boolean => machines.some(({ name }) => name === bank.name);

/**
 * Returns all state machines of a node.
 *
 * @param others the machines of the workloads, or another definition of the bank.
 */
export const createProgram = (keyValueStore: ReplicaMachine, others: readonly AnyMachine[] = []): ReplicaMachine =>
  new Machines(keyValueStore, [...FEATURES, ...(hasBank(others) ? [] : [bank]), ...others]);

/**
 * Returns the state machines of an older release. If the workload uses the bank, only the bank has an older version.
 * Otherwise the release lacks most machines.
 */
export function createOldProgram(keyValueStore: ReplicaMachine, others: readonly AnyMachine[]): ReplicaMachine {
  const complete = [...FEATURES, ...others].filter(({ name }) => name !== bank.name);
  const machines = hasBank(others) ? [...complete, oldBank] : OLD_MACHINES;
  return new Machines(keyValueStore, machines);
}
