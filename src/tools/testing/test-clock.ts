/**
 * The clock that all nodes and clients of one test cluster share. It runs like the real clock, except while
 * `advanceTime` has paused it and moves it by hand.
 */

import { standardClock } from "../../platform/runtime/clock.ts";
import type { Clock, TestClockHooks, Timer } from "../../platform/runtime/environment.ts";
import { emptyTree, type Tree } from "../../platform/runtime/tree.ts";

interface PendingTimer {
  /** A value of `TestClock.totalMs`. */
  readonly dueMs: number;
  /** Timers that are due together fire in the order in which they were set. */
  readonly order: number;
  readonly fire: () => void;
  /** The real timer. Null while the clock is paused. */
  real: Timer | null;
}

/** The methods of `Clock` are properties, because callers pass them on without the clock. */
export class TestClock implements Clock {
  /** The job handlers and methods of actors that are running. */
  readonly handlers: Set<object> = new Set();
  readonly #timers: Tree<PendingTimer, undefined> = emptyTree((a, b) => a.dueMs - b.dueMs || a.order - b.order);
  readonly #skipListeners: (() => void)[] = [];
  #timerCount = 0;
  #deferredCount = 0;
  /** The value of `nowMs` while the clock is paused, and otherwise null. */
  #pausedMs: number | null = null;
  /** The difference between `nowMs` and the real monotonic clock. */
  #offsetMs = 0;
  #skippedMs = 0;
  /** The time of day at which `totalMs` was 0. Null as long as the time of day is the real one. */
  #originMs: number | null;

  /** @param startMs the time of day at which the clock starts. Default: the real time */
  constructor(startMs?: number) {
    this.#originMs = startMs === undefined ? null : startMs - this.totalMs;
  }

  /** Does not count skipped time, so that no lease and no heartbeat is late after a skip. */
  readonly nowMs = (): number => this.#pausedMs ?? standardClock.nowMs() + this.#offsetMs;

  readonly timeMs = (): number =>
    this.#originMs === null ? standardClock.timeMs() : Math.floor(this.#originMs + this.totalMs);

  /** Timers count skipped time. A timer that guards a lease reads `nowMs` when it fires, and is then set again. */
  readonly setTimer = (delayMs: number, fire: () => void): Timer => {
    const dueMs = this.totalMs + Math.max(1, Math.ceil(delayMs));
    const timer: PendingTimer = { dueMs, order: this.#timerCount++, fire, real: null };
    this.#timers.set(timer, undefined);
    if (this.#pausedMs === null) this.#startRealTimer(timer, delayMs);
    return {
      cancel: () => {
        timer.real?.cancel();
        this.#timers.delete(timer);
      },
    };
  };

  readonly defer = (run: () => void): void => {
    this.#deferredCount++;
    standardClock.defer(() => {
      this.#deferredCount--;
      run();
    });
  };

  readonly test: TestClockHooks = {
    trackHandler: (ended) => {
      const end = (): void => void this.handlers.delete(ended);
      this.handlers.add(ended);
      ended.then(end, end);
    },
    onSkip: (listener) => void this.#skipListeners.push(listener),
  };

  /** Like `nowMs`, including the skipped time. */
  get totalMs(): number {
    return this.nowMs() + this.#skippedMs;
  }

  /** Whether a message is on its way, or a node has more work to do without waiting for a timer. */
  get isBusy(): boolean {
    return this.#deferredCount > 0;
  }

  pause(): void {
    this.#pausedMs = this.nowMs();
    this.#originMs ??= standardClock.timeMs() - this.totalMs;
    for (const timer of this.#timers.keys()) timer.real?.cancel();
  }

  resume(): void {
    this.#offsetMs = this.nowMs() - standardClock.nowMs();
    for (const timer of this.#timers.keys()) this.#startRealTimer(timer, timer.dueMs - this.totalMs);
    this.#pausedMs = null;
  }

  /** Moves the paused clock to its next timer, but at most by `maxMs`, and fires the timers that are due. */
  step(maxMs: number): void {
    const untilNextMs = (this.#timers.minKey()?.dueMs ?? Number.POSITIVE_INFINITY) - this.totalMs;
    this.#pausedMs = this.nowMs() + Math.max(0, Math.min(Math.ceil(untilNextMs), maxMs));
    this.#fireDueTimers();
  }

  /** Moves the time of day of the paused clock, but not `nowMs`. A timer that repeats, such as a heartbeat, fires once. */
  skip(ms: number): void {
    this.#skippedMs += ms;
    for (const listener of this.#skipListeners) listener();
    this.#fireDueTimers();
  }

  #fireDueTimers(): void {
    const { totalMs } = this;
    for (let next = this.#timers.minKey(); next !== undefined && next.dueMs <= totalMs; next = this.#timers.minKey()) {
      this.#fire(next);
    }
  }

  #startRealTimer(timer: PendingTimer, delayMs: number): void {
    timer.real = standardClock.setTimer(delayMs, () => this.#fire(timer));
  }

  #fire(timer: PendingTimer): void {
    this.#timers.delete(timer);
    timer.fire();
  }
}
