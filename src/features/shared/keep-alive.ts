/**
 * Keeps a lock or a lease alive by renewing it until it is released.
 *
 * The client counts the time to live from before it sent the last renewal, and the cluster counts it from when the log had that
 * renewal. So the client's signal is aborted before the cluster grants the lock to another client, as long as the client's clock
 * is not slower than `CLOCK_DRIFT_MAX` allows.
 */

import type { CallOptions } from "../../client/options.ts";
import { sleep } from "../../client/sleep.ts";
import { ConclaveError } from "../../platform/errors.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { ExpiringSignal } from "./expiring-signal.ts";
import type { Handle } from "./open-handles.ts";
import { isRetryable, RENEWALS_PER_TTL, RETRY_MS, waitForRetry } from "./retry.ts";

/** The share by which the client's clock may run slower than the leader's. */
export const CLOCK_DRIFT_MAX = 0.01;

/** The part of a time to live that the client can rely on. */
export const safeTtlMs = (ttlMs: number): number => ttlMs * (1 - CLOCK_DRIFT_MAX);

export interface KeepAliveOptions {
  readonly environment: ClientEnvironment;
  /** The name of the lock or lease, for error messages. */
  readonly what: string;
  readonly ttlMs: number;
  /** When the request that was granted was sent. */
  readonly requestedMs: number;
  /** Restarts the time to live. Returns false if it has expired. */
  renew(options: CallOptions): Promise<boolean>;
  release(options: CallOptions): Promise<unknown>;
}

export class KeepAlive implements Handle {
  readonly #options: KeepAliveOptions;
  readonly #expiringSignal: ExpiringSignal;
  #released: Promise<void> | null = null;

  constructor(options: KeepAliveOptions) {
    this.#options = options;
    const { environment, what, requestedMs, ttlMs } = options;
    const expiryError = (): ConclaveError => new ConclaveError("LOST", `${what} could not be renewed in time.`);
    this.#expiringSignal = new ExpiringSignal(environment.clock, requestedMs + safeTtlMs(ttlMs), expiryError);
    void this.#renewUntilEnded();
  }

  /** Aborted before another client can hold the lock, and when it is released. */
  get signal(): AbortSignal {
    return this.#expiringSignal.signal;
  }

  get isHeld(): boolean {
    return !this.#expiringSignal.hasExpired;
  }

  /** Negative after it has expired. */
  get remainingMs(): number {
    return this.#expiringSignal.remainingMs;
  }

  /** The cluster has reported that the time to live has expired. */
  expired(): void {
    this.#expiringSignal.abort(new ConclaveError("LOST", `${this.#options.what} has expired.`));
  }

  /**
   * Aborts the signal, and releases the lock when `work` has ended. Resolves when the cluster has confirmed that, or the time to live
   * has expired.
   */
  release(work: Promise<unknown> | null = null): Promise<void> {
    this.#released ??= this.#release(work);
    return this.#released;
  }

  async #release(work: Promise<unknown> | null): Promise<void> {
    const { environment, what, ttlMs, release } = this.#options;
    const wasHeld = this.isHeld;
    this.#expiringSignal.abort(new ConclaveError("RELEASED", `${what} was released.`));
    if (work !== null) await work.catch(() => {});
    if (wasHeld) await releaseBeforeExpiry(environment, ttlMs, release);
  }

  async #renewUntilEnded(): Promise<void> {
    const { environment, ttlMs, renew } = this.#options;
    const { signal } = this.#expiringSignal;
    try {
      for (;;) {
        await sleep(environment, ttlMs / RENEWALS_PER_TTL, signal);
        const requestedMs = environment.clock.nowMs();
        try {
          const isAlive = await renew({ timeoutMs: Math.max(0, this.#expiringSignal.remainingMs), signal });
          if (isAlive) this.#expiringSignal.extend(requestedMs + safeTtlMs(ttlMs));
          else this.expired();
        } catch {
          await sleep(environment, RETRY_MS, signal); // There may be time for another attempt.
        }
      }
    } catch {
      // The signal was aborted. Its reason tells the holder why.
    }
  }
}

/** A process that stops with the rest of its cluster does not wait longer. */
const RELEASE_MS_MAX = 5_000;

/** Sends a release until the cluster confirms it, or does not answer for some time. Never rejects. */
export async function releaseBeforeExpiry(
  environment: ClientEnvironment,
  ttlMs: number,
  release: (options: CallOptions) => Promise<unknown>,
): Promise<void> {
  const timeoutMs = Math.min(ttlMs, RELEASE_MS_MAX);
  const endMs = environment.clock.nowMs() + timeoutMs;
  for (let leftMs = timeoutMs; leftMs > 0; leftMs = endMs - environment.clock.nowMs()) {
    try {
      await release({ timeoutMs: leftMs });
      return;
    } catch (error) {
      if (!isRetryable(error)) return;
      await waitForRetry(environment);
    }
  }
}
