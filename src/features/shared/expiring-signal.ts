/**
 * Abort signals that expire at a certain time. `signal.aborted` is never false after that time, even if timers are
 * late.
 */

import { exposeSignal, linkAbort } from "../../base/async/abort.ts";
import type { Clock, Timer } from "../../base/environment.ts";

/**
 * A signal with an expiry time that can be extended. Reading `signal.aborted` checks the clock, because the timer fires
 * late after a pause of the process or a blocked event loop.
 */
export class ExpiringSignal {
  readonly #clock: Pick<Clock, "nowMs" | "setTimer">;
  readonly #expiryError: () => Error;
  readonly #onEnd: (() => void) | undefined;
  #controller: AbortController | null = null;
  #createReason: (() => Error) | null = null;
  #expiresAtMs: number;
  #timer: Timer | null = null;
  #hasEnded = false;

  /**
   * @param expiryError creates the reason of the signal when it expires
   * @param onEnd is called before the listeners of the signal
   */
  constructor(
    clock: Pick<Clock, "nowMs" | "setTimer">,
    expiresAtMs: number,
    expiryError: () => Error,
    onEnd?: () => void,
  ) {
    this.#clock = clock;
    this.#expiryError = expiryError;
    this.#expiresAtMs = expiresAtMs;
    this.#onEnd = onEnd;
    this.#setTimer();
  }

  /** Created on first use, because signals are costly, and most job functions never read theirs. */
  get signal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      if (this.#createReason !== null) this.#controller.abort(this.#createReason());
      exposeSignal(this.#controller, () => this.#check());
    }
    return this.#controller.signal;
  }

  get hasExpired(): boolean {
    this.#check();
    return this.#createReason !== null;
  }

  get remainingMs(): number {
    return this.#expiresAtMs - this.#clock.nowMs();
  }

  /** Postpones the expiry. Has no effect if the signal has already expired. */
  extend(expiresAtMs: number): void {
    this.#check();
    if (expiresAtMs > this.#expiresAtMs) this.#expiresAtMs = expiresAtMs;
  }

  /** Moves the expiry to an earlier or later time. Has no effect if the signal has already expired. */
  expireAt(expiresAtMs: number): void {
    this.#check();
    if (this.#hasEnded) return;
    this.#expiresAtMs = expiresAtMs;
    this.#timer?.cancel();
    this.#setTimer();
  }

  /** Aborts the signal before it expires. */
  abort(createReason: () => Error): void {
    if (this.#hasEnded) return;
    this.stop(); // Stops first, because some runtimes read `signal.aborted` during the abort, which calls this again.
    this.#createReason = createReason;
    this.#onEnd?.();
    this.#controller?.abort(createReason());
  }

  /** Cancels the expiry, without aborting the signal. */
  stop(): void {
    this.#hasEnded = true;
    this.#timer?.cancel();
  }

  #check(): void {
    if (!this.#hasEnded && this.remainingMs <= 0) this.abort(this.#expiryError);
  }

  #setTimer(): void {
    this.#timer = this.#clock.setTimer(Math.max(0, this.remainingMs), () => {
      this.#check();
      if (!this.#hasEnded) this.#setTimer(); // The expiry was postponed.
    });
  }
}

/**
 * Returns a signal that is aborted when either signal is. Reading its `aborted` also checks the expiry of `expiring`.
 */
export function linkExpiringSignal(expiring: AbortSignal, other: AbortSignal | undefined): AbortSignal {
  if (other === undefined) return expiring;
  const controller = new AbortController();
  linkAbort(controller, expiring, other);
  return exposeSignal(controller, () => void expiring.aborted);
}
