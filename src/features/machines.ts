/** The state machines of the recipes. Every cluster has them. */

import type { AnyMachine } from "../machine/typed/definition.ts";
import { actors } from "./actors/machine.ts";
import { barriers } from "./barrier/machine.ts";
import { caches } from "./cache/machine.ts";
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
