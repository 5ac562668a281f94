/**
 * The clock that all nodes and clients of one test cluster share. It runs like the real clock, except while
 * `advanceTime` has paused it and moves it by hand.
 */

import { standardClock } from "../../base/async/clock.ts";
import { emptyTree, type Tree } from "../../base/collections/tree.ts";
import type { Clock, TestClockHooks, Timer, WrapHandler } from "../../base/environment.ts";

const NEVER = Number.POSITIVE_INFINITY;

interface PendingTimer {
  /** A value of `nowMs`. */
  dueMs: number;
  readonly countsSkips: boolean;
  /** Timers that are due together fire in the order in which they were set. */
  readonly order: number;
  readonly fire: () => void;
  /** The real timer. It is cancelled while the clock is paused. */
  real: Timer | null;
}

interface CronJob {
  readonly next: (afterMs: number) => number | null;
  readonly run: (timeMs: number) => Promise<void>;
  /** The time of day of its most recent run, or at which it was added. */
  lastMs: number;
  /** The time of day of its next run. Only valid while the clock is paused. */
  dueMs: number;
}

/** The methods of `Clock` are properties, because callers pass them on without the clock. */
export class TestClock implements Clock {
  /** The running handlers of jobs, methods of actors and cron jobs. */
  readonly handlers: Set<object> = new Set();
  readonly #timers: Tree<PendingTimer, undefined> = emptyTree((a, b) => a.dueMs - b.dueMs || a.order - b.order);
  readonly #skipListeners: (() => void)[] = [];
  readonly #cronJobs: CronJob[] = [];
  #timerCount = 0;
  #deferredCount = 0;
  /** The value of `nowMs` while the clock is paused, and otherwise null. */
  #pausedMs: number | null = null;
  /** The difference between `nowMs` and the real monotonic clock. */
  #offsetMs = 0;
  /** The time of day minus `nowMs`. Null as long as the time of day is the real one. */
  #originMs: number | null;

  /** @param startMs the time of day at which the clock starts. Default: the real time */
  constructor(startMs?: number) {
    this.#originMs = startMs === undefined ? null : startMs - this.nowMs();
  }

  /** Does not count skipped time, so that no lease and no heartbeat is late after a skip. */
  readonly nowMs = (): number => this.#pausedMs ?? standardClock.nowMs() + this.#offsetMs;

  readonly timeMs = (): number =>
    this.#originMs === null ? standardClock.timeMs() : Math.floor(this.#originMs + this.nowMs());

  readonly setTimer = (delayMs: number, fire: () => void): Timer => this.#addTimer(delayMs, fire, false);

  readonly defer = (run: () => void): void => {
    this.#deferredCount++;
    standardClock.defer(() => {
      this.#deferredCount--;
      run();
    });
  };

  /** Keeps each call of the handler in `handlers` while it runs. */
  readonly wrapHandler: WrapHandler =
    (handler) =>
    (...args) => {
      const running = handler(...args);
      const end = (): void => void this.handlers.delete(running);
      this.handlers.add(running);
      running.then(end, end);
      return running;
    };

  readonly test: TestClockHooks = {
    setTimer: (delayMs, fire) => this.#addTimer(delayMs, fire, true),
    onSkip: (listener) => void this.#skipListeners.push(listener),
    addCronJob: (next, run) => {
      const lastMs = this.timeMs();
      this.#cronJobs.push({ next, run, lastMs, dueMs: this.#pausedMs === null ? NEVER : (next(lastMs) ?? NEVER) });
    },
  };

  /** Whether a message is in flight, or a node has more work to do without waiting for a timer. */
  get isBusy(): boolean {
    return this.#deferredCount > 0;
  }

  /** The time until the next run of a cron job, while the clock is paused. */
  get untilCronJobMs(): number {
    return Math.min(...this.#cronJobs.map(({ dueMs }) => dueMs)) - this.timeMs();
  }

  pause(): void {
    for (const job of this.#cronJobs) {
      // A job that is new, or was stopped during the previous advance, does not make up for earlier runs.
      if (job.dueMs === NEVER) job.lastMs = this.timeMs();
      job.dueMs = job.next(job.lastMs) ?? NEVER;
    }
    this.#pausedMs = this.nowMs();
    this.#originMs ??= standardClock.timeMs() - this.nowMs();
    for (const timer of this.#timers.keys()) timer.real?.cancel();
  }

  resume(): void {
    this.#offsetMs = this.nowMs() - standardClock.nowMs();
    for (const timer of this.#timers.keys()) this.#startRealTimer(timer, timer.dueMs - this.nowMs());
    this.#pausedMs = null;
  }

  /** Moves the paused clock to its next timer, but at most by `maxMs`, and fires the timers that are due. */
  step(maxMs: number): void {
    const untilNextMs = (this.#timers.minKey()?.dueMs ?? NEVER) - this.nowMs();
    this.#pausedMs = this.nowMs() + Math.max(0, Math.min(Math.ceil(untilNextMs), maxMs));
    this.#fireDueTimers();
  }

  /** Moves the time of day of the paused clock, but not `nowMs`. */
  skip(ms: number): void {
    this.#originMs = (this.#originMs ?? 0) + ms;
    for (const timer of this.#timers.keysArray().filter(({ countsSkips }) => countsSkips)) {
      this.#timers.delete(timer);
      timer.dueMs -= ms;
      this.#timers.set(timer, undefined);
    }
    for (const listener of this.#skipListeners) listener();
    this.#fireDueTimers();
  }

  /** Starts the next run of each cron job that is due. */
  runCronJobs(): void {
    for (const job of this.#cronJobs) {
      if (job.dueMs > this.timeMs()) continue;
      // The job might have been stopped after its `dueMs` was computed.
      if (job.next(job.lastMs) !== null) void this.wrapHandler(job.run)(job.dueMs);
      job.lastMs = job.dueMs;
      job.dueMs = job.next(job.lastMs) ?? NEVER;
    }
  }

  #addTimer(delayMs: number, fire: () => void, countsSkips: boolean): Timer {
    // As in Node, a timer takes at least a millisecond, even with a delay of NaN.
    const dueMs = this.nowMs() + (delayMs > 1 ? Math.ceil(delayMs) : 1);
    const timer: PendingTimer = { dueMs, countsSkips, order: this.#timerCount++, fire, real: null };
    this.#timers.set(timer, undefined);
    if (this.#pausedMs === null) this.#startRealTimer(timer, delayMs);
    return {
      cancel: () => {
        timer.real?.cancel();
        this.#timers.delete(timer);
      },
    };
  }

  #fireDueTimers(): void {
    const nowMs = this.nowMs();
    for (let next = this.#timers.minKey(); next !== undefined && next.dueMs <= nowMs; next = this.#timers.minKey()) {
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
