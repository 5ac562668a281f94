/** Ends a wait for other clients, by a signal or a timeout. */

import { linkAbort, onAbort } from "../../base/async/abort.ts";
import type { Clock } from "../../base/environment.ts";
import { ConclaveError, hasCode, invalidArgument } from "../../base/errors.ts";
import { abortedError } from "../../client/errors.ts";

interface WaitOptions {
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Runs a function that waits, such as for a lock, and aborts its signal at the timeout. The function must then undo its
 * request.
 *
 * @param what completes the message "Timed out while waiting for …"
 * @throws ConclaveError `TIMEOUT`, `INVALID_ARGUMENT`; errors of the function
 */
export function withTimeout<T>(
  clock: Clock,
  { timeoutMs = Number.POSITIVE_INFINITY, signal }: WaitOptions,
  what: string,
  wait: (signal: AbortSignal | undefined) => Promise<T>,
  why = "Other clients took too long, or the cluster did not respond. Try again, or raise `timeoutMs`.",
): Promise<T> {
  if (timeoutMs === Number.POSITIVE_INFINITY) return wait(signal);
  if (!(timeoutMs >= 0)) {
    return Promise.reject(invalidArgument(`timeoutMs must be 0 or more, not ${timeoutMs}.`));
  }
  const ended = new AbortController();
  let timeout: ConclaveError | null = null;
  const timer = (clock.test ?? clock).setTimer(timeoutMs, () => {
    timeout = new ConclaveError("TIMEOUT", `Timed out after ${timeoutMs} ms while waiting for ${what}. ${why}`);
    ended.abort(timeout);
  });
  return wait(linkAbort(ended, signal))
    .catch((error: unknown) => Promise.reject(hasCode(error, "ABORTED") ? (timeout ?? error) : error))
    .finally(() => {
      timer.cancel();
      ended.abort();
    });
}

/** @throws ConclaveError `ABORTED` as soon as the signal is aborted, even if the promise is still pending */
export function rejectOnAbort<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return promise;
  return new Promise((resolve, reject) => {
    const removeListener = onAbort(signal, () => reject(abortedError(signal)));
    promise.then(resolve, reject).finally(removeListener);
  });
}
