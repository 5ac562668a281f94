/**
 * The time of day of etcd. etcd has no request for the time, but each response has the header `date`, in whole seconds.
 * This class corrects the clock of this process by the smallest offset that agrees with that header.
 */

import { toDate } from "../../base/async/clock.ts";
import type { Clock } from "../../base/environment.ts";

export class EtcdClock {
  readonly #own: Clock;
  #offsetMs = 0;

  constructor(own: Clock) {
    this.#own = own;
  }

  /**
   * In milliseconds since 1970. After a response, it differs from the clock of the etcd member by at most about a
   * second.
   */
  timeMs(): number {
    return this.#own.timeMs() + this.#offsetMs;
  }

  /**
   * Corrects the offset with the header `date` of a response that has just arrived.
   *
   * @param sentMs `nowMs` before the request
   */
  observe(header: string | undefined, sentMs: number): void {
    const leastMs = toDate(header ?? "").getTime() - this.#own.timeMs();
    if (Number.isNaN(leastMs)) return;
    const mostMs = leastMs + 1_000 + (this.#own.nowMs() - sentMs);
    this.#offsetMs = Math.floor(Math.min(Math.max(this.#offsetMs, leastMs), mostMs));
  }
}
