/** Jobs that run once for each name, in one of all the processes that call them. */

import { abortedError, invalidArgument } from "../../client/errors.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import type { OptionTypes } from "../../platform/options.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { type LeaderContext, type Lock, type LockOptions, lockKey } from "../lock/client.ts";
import type { locks } from "../lock/machine.ts";
import { checkNames } from "../shared/checks.ts";
import { linkExpiringSignal } from "../shared/expiring-signal.ts";
import { isAborted } from "../shared/grant.ts";
import { retryUntilAvailable, translateRejection } from "../shared/retry.ts";

/** Options of `once`. */
export interface OnceOptions {
  /** After this time the cluster forgets that the job is done, and the name can be used again. Default: 48 hours. */
  readonly rememberMs?: number;
  /** If this process fails, another caller runs the job after this time. From 10 ms to 24 hours; default 10,000 ms. */
  readonly ttlMs?: number;
  /** Stops waiting, and aborts the signal of the job. */
  readonly signal?: AbortSignal;
}

export const ONCE_OPTIONS: OptionTypes<OnceOptions> = {
  rememberMs: "number?",
  ttlMs: "number?",
  signal: "AbortSignal?",
};

/** Longer than a day: a process whose clock is late may still call a daily job by the name of the day before. */
const REMEMBER_MS = 48 * 60 * 60 * 1_000;

export interface OnceClientOptions {
  readonly environment: ClientEnvironment;
  lock(name: string, options: LockOptions): Promise<Lock>;
  machine(): ClientOf<typeof locks>;
}

export async function once(
  { environment, lock, machine }: OnceClientOptions,
  name: string,
  run: (context: LeaderContext) => unknown,
  { rememberMs = REMEMBER_MS, ...options }: OnceOptions,
): Promise<boolean> {
  try {
    checkNames(name);
  } catch (error) {
    throw translateRejection(error);
  }
  // Checked before the job runs, because the job would run again if the cluster rejected the record of it.
  if (!(rememberMs > 0 && rememberMs <= Number.MAX_SAFE_INTEGER)) {
    throw invalidArgument(`rememberMs must be a positive number of milliseconds, not ${rememberMs}.`);
  }
  const callerSignal = options.signal;
  const lockName = `${name}:once`;
  const key = lockKey(lockName);
  for (;;) {
    const held = await lock(lockName, options);
    const signal = linkExpiringSignal(held.signal, callerSignal);
    try {
      if (await retryUntilAvailable(environment, () => machine().isDone({ name: key }, { signal }))) return false;
      signal.throwIfAborted();
      const { token } = held;
      await run({ signal, token });
      signal.throwIfAborted();
      // The cluster accepts the mark only from the holder of the lock. Otherwise this run does not count.
      if (await retryUntilAvailable(environment, () => machine().finish({ name: key, token, rememberMs }))) return true;
    } catch (error) {
      if (isAborted(callerSignal)) throw abortedError(callerSignal);
      if (held.isHeld) throw error;
      // Another process may run the job now: waits for it.
    } finally {
      await held.release();
    }
  }
}
