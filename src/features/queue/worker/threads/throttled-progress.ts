/** Throttles the progress reports of a job in a thread, so that a tight loop can't flood the main thread. */

import { standardClock as clock } from "../../../../base/async/clock.ts";
import type { Timer } from "../../../../base/environment.ts";

/**
 * The maximum number of progress reports that are sent in one interval. Beyond that, only the most recent report is
 * sent, with a delay.
 */
const MAX_REPORTS = 250;
const INTERVAL_MS = 250;

export class ThrottledProgress {
  readonly #send: (value: Uint8Array) => void;
  #startMs = clock.nowMs();
  #count = 0;
  #unsent: Uint8Array | null = null;
  #timer: Timer | null = null;

  constructor(send: (value: Uint8Array) => void) {
    this.#send = send;
  }

  set(value: Uint8Array): void {
    if (clock.nowMs() - this.#startMs >= INTERVAL_MS) {
      this.#startMs = clock.nowMs();
      this.#count = 0;
    }
    this.#unsent = value;
    if (++this.#count <= MAX_REPORTS) this.flush();
    else this.#timer ??= clock.setTimer(INTERVAL_MS, () => this.flush());
  }

  flush(): void {
    if (this.#unsent !== null) this.#send(this.#unsent);
    this.#timer?.cancel();
    this.#unsent = null;
    this.#timer = null;
  }
}
