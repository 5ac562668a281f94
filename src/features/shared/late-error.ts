/** Reports errors that a function of the program throws after its signal was aborted. No caller gets such an error. */

import type { ClientEnvironment } from "../../base/environment.ts";
import { hasCode, messageOf } from "../../base/errors.ts";
import { formatStack } from "../../base/stack.ts";
import { warn } from "../../base/warning.ts";

/** The maximum number of `cause` links to follow, because causes can form a cycle. */
const MAX_CAUSES = 8;

function isCausedByAbort(thrown: unknown, signal: AbortSignal): boolean {
  let error = thrown;
  for (let count = 0; count < MAX_CAUSES; count++) {
    if (error === signal.reason || hasCode(error, "ABORTED", "CLOSED", "LOST", "RELEASED")) return true;
    if (!(error instanceof Error)) return false;
    if (error.name === "AbortError") return true;
    error = error.cause;
  }
  return false;
}

/**
 * Emits a warning for an error, unless the abort of the signal has caused it.
 *
 * @param what the subject of the message, such as "The job"
 */
export function warnOfLateError(
  environment: Pick<ClientEnvironment, "warn">,
  what: string,
  error: unknown,
  signal: AbortSignal,
): void {
  try {
    if (isCausedByAbort(error, signal)) return;
    const stack = formatStack(error);
    (environment.warn ?? warn)(
      "late-error",
      `${what} has failed after its signal had fired: ${messageOf(error)}`,
      stack,
    );
  } catch {
    // Inspecting the thrown value can itself throw, for example in a getter. A warning is not worth a crash.
  }
}
