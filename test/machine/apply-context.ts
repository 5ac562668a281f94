/** For tests that apply commands to a machine without a replicated state. */

import type { ApplyContext } from "../../src/machine/index.ts";
import type { Quota } from "../../src/machine/quota.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/index.ts";

/** A quota that rejects nothing. */
export const UNLIMITED: Quota = {
  bytes: Number.POSITIVE_INFINITY,
  capacity: {
    historyBytes: Number.POSITIVE_INFINITY,
    historyPayloadBytes: Number.POSITIVE_INFINITY,
    cacheBytes: Number.POSITIVE_INFINITY,
  },
  findShortage: () => null,
};

/** The context of a command that sets no timer and has no lease. */
export const CONTEXT: ApplyContext = {
  caller: null,
  version: CLUSTER_VERSIONS.highest,
  index: 0,
  position: 0,
  loggedAt: 0,
  elapsedMs: 0,
  quota: UNLIMITED,
  timers: { set: () => {}, clear: () => {} },
  attachments: { hasLease: () => false, attach: () => {}, detach: () => {} },
};
