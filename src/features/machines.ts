/** The state machines of the recipes. Every cluster has them. */

import { type AnyMachine, Machines, type StateMachine } from "../machine/index.ts";
import { isProduction } from "../platform/runtime/real-environment.ts";
import { actors } from "./actors/machine.ts";
import { barriers } from "./barrier/machine.ts";
import { caches } from "./cache/machine.ts";
import { KeyValueMachine } from "./key-value/machine.ts";
import { leases } from "./lease/machine.ts";
import { locks } from "./lock/machine.ts";
import { queues } from "./queue/machine.ts";
import { rateLimits } from "./rate-limit/machine.ts";
import { rateWindows } from "./rate-limit/windows.ts";
import { schedules } from "./schedule/machine.ts";

export const RECIPES: readonly AnyMachine[] = [
  actors,
  barriers,
  caches,
  leases,
  locks,
  queues,
  rateLimits,
  rateWindows,
  schedules,
];

interface ProgramOptions {
  readonly machine?: StateMachine | undefined;
  readonly machines?: readonly AnyMachine[] | undefined;
  readonly checkDeterminism?: boolean | undefined;
}

/** Returns the state machine of a node: the store, the recipes, and the machines of its program. */
export const machineOf = ({
  machine,
  machines = [],
  checkDeterminism = !isProduction(),
}: ProgramOptions): StateMachine =>
  new Machines(machine ?? new KeyValueMachine(), [...RECIPES, ...machines], { checkDeterminism });
