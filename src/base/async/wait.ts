/** The ways to wait. All of them work in virtual time, and with a signal that is already aborted. */

import type { Clock } from "../environment.ts";
import { abortedError, ConclaveError, hasCode, invalidArgument } from "../errors.ts";
import { isAborted, linkAbort, onAbort } from "./abort.ts";

/** Resolves after a delay, or as soon as one of the signals is aborted. Never rejects. */
export function sleep(
  clock: Pick<Clock, "setTimer">,
  delayMs: number,
  ...signals: readonly (AbortSignal | undefined)[]
): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      timer.cancel();
      for (const removeListener of listeners) removeListener?.();
      resolve();
    };
    const timer = clock.setTimer(delayMs, done);
    const listeners = signals.map((signal) => signal && onAbort(signal, done));
    if (signals.some(isAborted)) done();
  });
}

/** Resolves after the event loop has delivered the data that has arrived, like `setImmediate`. */
export const yieldToIo = (clock: Pick<Clock, "defer">): Promise<void> => new Promise((resolve) => clock.defer(resolve));

/** Resolves as soon as one of the signals is aborted. */
export function untilAborted(...signals: readonly AbortSignal[]): Promise<void> {
  const signal = linkAbort(new AbortController(), ...signals);
  return signal.aborted ? Promise.resolve() : new Promise((resolve) => onAbort(signal, resolve));
}

/** Resolves when the promise does, or after `delayMs` at the latest. The promise must not reject. */
export const waitAtMost = (clock: Pick<Clock, "setTimer">, delayMs: number, promise: Promise<unknown>): Promise<void> =>
  new Promise((resolve) => {
    const timer = clock.setTimer(delayMs, resolve);
    void promise.then(() => {
      timer.cancel();
      resolve();
    });
  });

/** @throws ConclaveError `ABORTED` as soon as the signal is aborted, even if the promise is still pending */
export function rejectOnAbort<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return promise;
  return new Promise((resolve, reject) => {
    const removeListener = onAbort(signal, () => reject(abortedError(signal)));
    promise.then(resolve, reject).finally(removeListener);
  });
}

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
