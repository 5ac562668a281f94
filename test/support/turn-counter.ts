/** Counts work by turns of the event loop, so that a test can check pacing without measuring time. */

import { standardClock } from "../../src/base/async/clock.ts";

export class TurnCounter {
  total = 0;
  /** The highest count of a turn. Two turns count as one if the second was planned before the work of the first. */
  maxPerTurn = 0;
  #inThisTurn = 0;

  add(): void {
    if (this.#inThisTurn === 0) standardClock.defer(() => (this.#inThisTurn = 0));
    this.total++;
    this.maxPerTurn = Math.max(this.maxPerTurn, ++this.#inThisTurn);
  }
}
