/**
 * The clock with which a leader stamps entries with the elapsed time of the cluster. Every node keeps one: it starts from the
 * elapsed time of the last applied entry, and advances with the monotonic clock of the host. So it continues where the clock of
 * the last leader would be, whatever the time of day is on either host.
 */

import type { Replica } from "../machine/index.ts";
import type { Clock } from "../platform/runtime/environment.ts";

export class ElapsedClock {
  readonly #clock: Clock;
  readonly #replica: Replica;
  /** The difference to the monotonic clock. */
  #offsetMs: number;
  /** The elapsed time of the replica at the last adjustment. */
  #appliedMs: number;

  constructor(clock: Clock, replica: Replica) {
    this.#clock = clock;
    this.#replica = replica;
    this.#appliedMs = replica.elapsedMs;
    this.#offsetMs = this.#appliedMs - clock.nowMs();
  }

  /** In whole milliseconds. */
  nowMs(): number {
    return Math.floor(this.#clock.nowMs() + this.#offsetMs);
  }

  /** The time since the last entry. */
  get unrecordedMs(): number {
    return this.nowMs() - this.#replica.elapsedMs;
  }

  /**
   * Adopts the time of entries that were just applied.
   *
   * @param isLeader the clock of a leader is never set back: it has stamped the entries itself, some time before they are
   * applied
   */
  adjust(isLeader: boolean): void {
    const { elapsedMs } = this.#replica;
    if (elapsedMs === this.#appliedMs) return;
    this.#appliedMs = elapsedMs;
    const offsetMs = elapsedMs - this.#clock.nowMs();
    this.#offsetMs = isLeader ? Math.max(this.#offsetMs, offsetMs) : offsetMs;
  }
}
