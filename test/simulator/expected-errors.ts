/** The errors that are acceptable for a call while faults occur. */

import { isRetryable } from "../../src/base/async/retry.ts";
import { hasCode } from "../../src/base/errors.ts";

/**
 * Returns true if the error means that the cluster was not available. The excluded codes are internal: the client has
 * to handle them itself, and must not pass them on to its caller.
 */
export const isUnavailable = (error: unknown): boolean =>
  isRetryable(error) &&
  !hasCode(error, "NOT_LEADER", "SESSION_EXPIRED", "UNKNOWN_ACTOR", "UNREACHABLE", "ACTOR_FAILED");
