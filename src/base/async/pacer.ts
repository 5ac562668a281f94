/** Spreads a burst of short tasks over several turns of the event loop, so that timers and I/O run in between. */

import { List } from "../collections/short-lived.ts";
import type { Clock } from "../environment.ts";

/** It counts tasks instead of measuring their time, because most of a task's work can follow in microtasks. */
export class Pacer {
  readonly #clock: Pick<Clock, "defer">;
  readonly #tasksPerTurn: number;
  readonly #waiting = new List<() => void>();
  /** The number of tasks that have run in this turn. The next turn is planned unless it is 0. */
  #count = 0;

  constructor(clock: Pick<Clock, "defer">, tasksPerTurn: number) {
    this.#clock = clock;
    this.#tasksPerTurn = tasksPerTurn;
  }

  /** Runs a task now, or in a later turn if this turn is full. The task must not throw. */
  run(task: () => void): void {
    if (this.#count >= this.#tasksPerTurn) {
      this.#waiting.add(task);
      return;
    }
    if (this.#count++ === 0) this.#clock.defer(() => this.#startTurn());
    task();
  }

  /** Like `run`, for the code that awaits the result. */
  wait(): Promise<void> {
    return new Promise((resolve) => this.run(resolve));
  }

  #startTurn(): void {
    this.#count = 0;
    while (this.#count < this.#tasksPerTurn) {
      const node = this.#waiting.firstNode;
      if (node === null) return;
      this.#waiting.remove(node);
      this.run(node.item);
    }
  }
}
