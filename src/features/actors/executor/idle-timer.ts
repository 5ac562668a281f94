/** Stops an actor that has had no calls for a while, so that a process keeps only the actors in use. */

import type { Clock, Timer } from "../../../base/environment.ts";

export interface IdleActor {
  isBusy(): boolean;
  stop(): void;
}

const IDLE_AFTER_MS = 60_000;
const MIN_CHECK_MS = 10;

export class IdleTimer {
  readonly #clock: Clock;
  readonly #idleAfterMs: number;
  readonly #actor: IdleActor;
  #usedMs: number;
  #timer: Timer;

  constructor(clock: Clock, idleAfterMs: number | undefined, actor: IdleActor) {
    this.#clock = clock;
    this.#idleAfterMs = idleAfterMs ?? IDLE_AFTER_MS;
    this.#actor = actor;
    this.#usedMs = clock.nowMs();
    this.#timer = this.#checkAfter(this.#idleAfterMs);
  }

  /** Called for each call. It only notes the time, because that is cheaper than setting a new timer. */
  restart(): void {
    this.#usedMs = this.#clock.nowMs();
  }

  cancel(): void {
    this.#timer.cancel();
  }

  #checkAfter(delayMs: number): Timer {
    return this.#clock.setTimer(Math.max(delayMs, MIN_CHECK_MS), () => {
      const leftMs = this.#usedMs + this.#idleAfterMs - this.#clock.nowMs();
      if (leftMs <= 0 && !this.#actor.isBusy()) this.#actor.stop();
      else this.#timer = this.#checkAfter(leftMs > 0 ? leftMs : this.#idleAfterMs);
    });
  }
}
