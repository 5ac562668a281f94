/** One timer for many deadlines. */

import type { Clock, Timer } from "../environment.ts";

export class Alarm {
  readonly #clock: Pick<Clock, "nowMs" | "setTimer">;
  readonly #onTime: () => void;
  #set: { readonly atMs: number; readonly timer: Timer } | null = null;

  /** @param onTime handles everything that is due, and sets the alarm for the next deadline */
  constructor(clock: Pick<Clock, "nowMs" | "setTimer">, onTime: () => void) {
    this.#clock = clock;
    this.#onTime = onTime;
  }

  /**
   * Calls `onTime` no later than at `atMs`. Has no effect if `atMs` is infinite, or if the alarm is already set for an
   * earlier time.
   */
  setFor(atMs: number): void {
    if (atMs === Number.POSITIVE_INFINITY) return;
    if (this.#set !== null && this.#set.atMs <= atMs) return;
    this.cancel();
    const fire = (): void => {
      this.#set = null;
      this.#onTime();
    };
    this.#set = { atMs, timer: this.#clock.setTimer(atMs - this.#clock.nowMs(), fire) };
  }

  cancel(): void {
    this.#set?.timer.cancel();
    this.#set = null;
  }
}
