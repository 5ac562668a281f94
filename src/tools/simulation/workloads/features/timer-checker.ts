/** Checks the timers that state machines set, by the log: none may fire too early, and all have to fire in the end. */

import type { MachineTimer } from "../../../../machine/index.ts";
import type { WorkloadContext } from "../../workload.ts";

/** For the duration of an event, and rounding errors. */
const TOLERANCE_MS = 1;
/** Longer timers need not fire before the run ends. */
const AWAITED_DELAY_MS_MAX = 5_000;

export class TimerChecker {
  readonly #context: WorkloadContext;
  /** The active timers by id, with the time at which they were set. */
  readonly #timers = new Map<string, MachineTimer & { readonly setMs: number }>();

  constructor(context: WorkloadContext) {
    this.#context = context;
  }

  set(timer: MachineTimer): void {
    this.#timers.set(timer.id, { ...timer, setMs: this.#context.nowMs() });
  }

  clear(id: string): void {
    this.#timers.delete(id);
  }

  /** Returns false if the timer was replaced or cleared before it fired, so that it must have no effect. */
  fire(id: string, generation: number): boolean {
    const { nowMs, fastestClock, count, report } = this.#context;
    const timer = this.#timers.get(id);
    if (timer?.generation !== generation) return false;
    count("timersFired");
    const passedMs = nowMs() - timer.setMs;
    if ((passedMs + TOLERANCE_MS) * fastestClock < timer.delayMs) {
      report("timer-safety", `the timer ${id} fires after ${passedMs.toFixed(0)} of ${timer.delayMs} ms`);
    }
    this.#timers.delete(id);
    return true;
  }

  /** Returns a description of a timer that has to fire before the run ends, or null. */
  findPending(): string | null {
    const pending = [...this.#timers.values()].find(({ delayMs }) => delayMs <= AWAITED_DELAY_MS_MAX);
    return pending === undefined ? null : `the timer ${pending.id}, of ${pending.delayMs} ms, has not fired`;
  }
}
