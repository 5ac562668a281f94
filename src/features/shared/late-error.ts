/** Errors that a function of the program throws after its signal has fired. No caller gets them. */

import { hasCode, messageOf } from "../../platform/errors.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { warn } from "../../platform/runtime/warning.ts";
import { formatStack } from "../../platform/stack.ts";

/** Causes can form a cycle. */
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

/** Warns of the error, unless the signal is its cause. @param what the beginning of a sentence, such as "The job" */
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
    // A thrown value may be anything, also one whose getters throw.
  }
}
