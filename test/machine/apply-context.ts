/** For tests that apply commands to a machine without a replicated state. */

import type { ApplyContext } from "../../src/machine/index.ts";
import { UNLIMITED } from "../../src/machine/quota.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/index.ts";

/** The context of a command that sets no timer and has no lease. */
export const CONTEXT: ApplyContext = {
  caller: null,
  version: CLUSTER_VERSIONS.highest,
  index: 0,
  position: 0,
  loggedAt: 0,
  elapsedMs: 0,
  quota: UNLIMITED,
  timers: { set: () => {}, clear: () => {}, countAsFired: () => {} },
  attachments: { hasLease: () => false, attach: () => {}, detach: () => {} },
};
