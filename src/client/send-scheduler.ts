/** Schedules sending: once per turn of the event loop, so that requests share messages, and with back-off after a rejection. */

import { ConclaveError, retryAfterMs } from "../platform/errors.ts";
import { runSoon } from "../platform/runtime/clock.ts";
import type { ClientEnvironment, Timer } from "../platform/runtime/environment.ts";
import { backOffMs, RETRY_DELAY_MS } from "./options.ts";

export class SendScheduler {
  readonly #environment: ClientEnvironment;
  readonly #send: () => void;
  #isScheduled = false;
  /** The server rejected a request with a time to wait. Nothing is sent before. */
  #backOff: { readonly untilMs: number; readonly rejection: ConclaveError } | null = null;
  #retryTimer: Timer | null = null;
  #isStopped = false;

  constructor(environment: ClientEnvironment, send: () => void) {
    this.#environment = environment;
    this.#send = send;
  }

  /** The reason for the current back-off, if there is one. */
  get rejection(): ConclaveError | null {
    return this.#isBackingOff ? (this.#backOff?.rejection ?? null) : null;
  }

  /** Sends at the end of this turn. */
  schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    runSoon(() => {
      this.#isScheduled = false;
      if (!this.#isBackingOff) this.#sendNow();
    });
  }

  /** Another server is connected: the back-off that the last one asked for does not apply to it. */
  reset(): void {
    this.#backOff = null;
    this.#retryTimer?.cancel();
    this.#retryTimer = null;
    this.schedule();
  }

  /** Sends again after a delay. If the server said how long to wait, new requests wait as well: it would reject them. */
  retry(rejection: unknown = null): void {
    const { clock, random } = this.#environment;
    const waitMs = retryAfterMs(rejection);
    if (waitMs !== null && rejection instanceof ConclaveError) {
      const untilMs = clock.nowMs() + backOffMs(waitMs, random);
      if (untilMs > (this.#backOff?.untilMs ?? 0)) this.#backOff = { untilMs, rejection };
    }
    if (this.#retryTimer === null) this.#retryIn(RETRY_DELAY_MS * (0.5 + random.next()));
  }

  stop(): void {
    this.#isStopped = true;
    this.#retryTimer?.cancel();
  }

  get #isBackingOff(): boolean {
    return this.#backOff !== null && this.#environment.clock.nowMs() < this.#backOff.untilMs;
  }

  #retryIn(delayMs: number): void {
    const { clock } = this.#environment;
    this.#retryTimer = clock.setTimer(delayMs, () => {
      this.#retryTimer = null;
      if (this.#isBackingOff) this.#retryIn((this.#backOff?.untilMs ?? 0) - clock.nowMs());
      else this.#sendNow();
    });
  }

  #sendNow(): void {
    if (!this.#isStopped) this.#send();
  }
}
