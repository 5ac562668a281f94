/** The state machines of the simulated nodes: those of the features, and the bank, next to the key-value store. */

import { BUILT_IN_MACHINES } from "../../../../features/machines.ts";
import type { StateMachine } from "../../../../machine/index.ts";
import { type BuiltInMachine, Machines } from "../../../../machine/machines.ts";
import type { AnyMachine } from "../../../../machine/typed/definition.ts";
import { bank, oldBank } from "./bank.ts";

/** A small history of changes, so that slow subscribers miss some, and snapshots stay small. */
const CHANGES_MAX = 20;

const limitChanges = (machine: AnyMachine | BuiltInMachine): AnyMachine | BuiltInMachine =>
  "create" in machine || machine.changes === undefined
    ? machine
    : { ...machine, changes: { ...machine.changes, countMax: CHANGES_MAX } };

const FEATURES = BUILT_IN_MACHINES.map(limitChanges);
const NEW_MACHINES = [...FEATURES, bank];
/** An old program has only the features that need no activation. */
const OLD_MACHINES = [...BUILT_IN_MACHINES.filter((machine) => "create" in machine), oldBank];

/**
 * @param others further machines of users. With them, commands are checked for determinism
 * @param checkOutcomes false if faults change the state, so that only a comparison of states is to find that
 */
export const createProgram = (
  keyValueStore: StateMachine,
  others: readonly AnyMachine[] = [],
  checkOutcomes = true,
): StateMachine =>
  new Machines(keyValueStore, [...NEW_MACHINES, ...others], {
    checkDeterminism: others.length > 0,
    checkOutcomes,
    trusted: FEATURES,
  });

export const createOldProgram = (keyValueStore: StateMachine): StateMachine =>
  new Machines(keyValueStore, OLD_MACHINES, { checkDeterminism: false, checkOutcomes: true });
