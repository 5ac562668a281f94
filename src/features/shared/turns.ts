/**
 * Paces the start of user code: the methods of actors, and the jobs of workers. Many calls that compute would otherwise
 * block the event loop back to back, and the process would lose its leases. User code therefore starts only in the
 * first milliseconds of a turn of the loop.
 *
 * Code that computes after an `await` can't be paced here. Only a limit on the calls that run at a time helps with it:
 * the option `concurrency` of a worker, and the limit that `DueCalls` chooses for scheduled calls.
 */

import type { Clock } from "../../base/environment.ts";

/**
 * The kinds of user code: calls and jobs, due scheduled or one-way calls, and items of streams. Each kind has its own
 * time in a turn, so that thousands of starts of one kind do not delay the other kinds.
 */
type Kind = "call" | "due" | "item";

const MAX_TURN_MS = 10;
/** A turn that is longer than this is followed by a pause, because renewing a lease takes several turns. */
const LONG_TURN_MS = 100;
const PAUSE_SHARE = 0.1;
const MAX_PAUSE_MS = 500;

export class Turns {
  readonly #clock: Clock;
  #turn: { readonly startsAt: Record<Kind, number | null>; readonly ended: Promise<void> } | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Returns null if a method can start now, without an `await` before it. Otherwise returns a promise, after which this
   * function has to be called again.
   */
  wait(kind: Kind): Promise<void> | null {
    const nowMs = this.#clock.nowMs();
    this.#turn ??= { startsAt: { call: null, due: null, item: null }, ended: this.#end(nowMs) };
    const { startsAt, ended } = this.#turn;
    startsAt[kind] ??= nowMs;
    return nowMs - startsAt[kind] < MAX_TURN_MS ? null : ended;
  }

  #end(startedAt: number): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        this.#turn = null;
        resolve();
      };
      this.#clock.defer(() => {
        const turnMs = this.#clock.nowMs() - startedAt;
        if (turnMs <= LONG_TURN_MS) end();
        else this.#clock.setTimer(Math.min(turnMs * PAUSE_SHARE, MAX_PAUSE_MS), end);
      });
    });
  }
}
