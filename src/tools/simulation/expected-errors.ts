/** The errors that calls may end with while faults occur. */

import { hasCode } from "../../platform/errors.ts";
import { isRetryable } from "../../platform/retry.ts";

/** Returns true if the cluster was not available. A client must not pass on the codes that are meant for itself. */
export const isUnavailable = (error: unknown): boolean =>
  isRetryable(error) &&
  !hasCode(error, "NOT_LEADER", "SESSION_EXPIRED", "UNKNOWN_ACTOR", "UNREACHABLE", "ACTOR_FAILED");
