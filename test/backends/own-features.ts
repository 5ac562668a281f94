/** The part of the shared suite that needs no other packages. */

import type { Feature } from "./feature.ts";
import { backups, status, tokens } from "./features/administration.ts";
import { counters, expiry, keys, transactions, watches } from "./features/keys.ts";
import { leases } from "./features/leases.ts";
import { elections, locks, once, runSingleton } from "./features/locks.ts";
import { presence, topics } from "./features/messages.ts";
import { actors, stateMachine } from "./features/programs.ts";
import { queueFlows, queueGroups, queueSchedules, queues } from "./features/queues.ts";
import { rateLimits } from "./features/rate-limits.ts";
import { values } from "./features/values.ts";
import { queueWorkers } from "./features/workers.ts";

/** In the order of the table. */
export const OWN_FEATURES: readonly Feature[] = [
  keys,
  transactions,
  watches,
  expiry,
  counters,
  values,
  locks,
  elections,
  runSingleton,
  leases,
  once,
  rateLimits,
  queues,
  queueGroups,
  queueFlows,
  queueSchedules,
  queueWorkers,
  actors,
  stateMachine,
  topics,
  presence,
  tokens,
  backups,
  status,
];
