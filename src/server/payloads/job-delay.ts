/**
 * Chooses how long a job waits whose payload is not available. Each new try costs two commands and a worker's time. With
 * a fixed delay, thousands of such jobs would fill the log, and jobs of a lower priority would never start.
 */

import type { PayloadHandle } from "../../platform/codec/payload.ts";
import { delayAfter } from "../../platform/retry.ts";
import type { Clock } from "../../platform/runtime/environment.ts";

const MIN_DELAY_MS = 1_000;
/** The longest delay is the sum of these two times, so that all jobs together are tried at most 50 times a second. */
const MAX_BASE_MS = 10_000;
const MAX_MS_PER_PAYLOAD = 20;

export class JobDelay {
  readonly #clock: Pick<Clock, "nowMs">;
  /** The payloads that were not available during the current fault, and their number. */
  #payloads = new WeakSet<PayloadHandle>();
  #count = 0;
  #startMs = 0;
  /** The fault counts as over at this time, because the delayed jobs have been tried again by then. */
  #endMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Pick<Clock, "nowMs">) {
    this.#clock = clock;
  }

  /** Returns the time for which the fault has lasted, within the limits. So a job's delay doubles with each try. */
  next(payload: PayloadHandle): number {
    const nowMs = this.#clock.nowMs();
    if (nowMs > this.#endMs) [this.#payloads, this.#count, this.#startMs] = [new WeakSet(), 0, nowMs];
    if (!this.#payloads.has(payload)) this.#count++;
    this.#payloads.add(payload);
    const maxMs = MAX_BASE_MS + this.#count * MAX_MS_PER_PAYLOAD;
    const delayMs = delayAfter(nowMs - this.#startMs, MIN_DELAY_MS, maxMs);
    this.#endMs = nowMs + 2 * delayMs;
    return delayMs;
  }
}
