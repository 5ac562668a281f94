/**
 * Periods in which no operation and no fault starts. They have few events per second, so a run can last for virtual
 * hours. Their events do not count for the option `events`, but have a separate budget.
 */

import type { Scheduler } from "../engine/scheduler.ts";

/** A period checks its budget after this share of the time that it has lasted. */
const CHECK_SHARE = 0.05;
const MIN_CHECK_MS = 500;
/** A period uses at most this share of the events that remain in the budget. */
const BUDGET_SHARE = 0.6;
const MIN_EVENTS = 500;

export class IdlePeriods {
  readonly #scheduler: Scheduler;
  readonly #maxEvents: number;
  #endedEvents = 0;
  /** Null outside of a period. */
  #period: { readonly startMs: number; readonly firstEvent: number; readonly waiting: (() => void)[] } | null = null;

  /** @param maxEvents the budget for all periods of a run */
  constructor(scheduler: Scheduler, maxEvents: number) {
    this.#scheduler = scheduler;
    this.#maxEvents = maxEvents;
  }

  /** The number of events within all periods so far. */
  get events(): number {
    return this.#endedEvents + (this.#period === null ? 0 : this.#scheduler.events - this.#period.firstEvent);
  }

  /** The time that the current period has lasted; 0 outside of one. */
  get elapsedMs(): number {
    return this.#period === null ? 0 : this.#scheduler.nowMs - this.#period.startMs;
  }

  get canStart(): boolean {
    return this.#period === null && this.#maxEvents - this.#endedEvents >= MIN_EVENTS;
  }

  /** Starts a period if that is possible. It ends after `maxMs`, or when it has used its share of the budget. */
  start(maxMs: number): void {
    if (!this.canStart) return;
    const scheduler = this.#scheduler;
    const lastEvent = scheduler.events + BUDGET_SHARE * (this.#maxEvents - this.#endedEvents);
    const period = { startMs: scheduler.nowMs, firstEvent: scheduler.events, waiting: [] };
    this.#period = period;
    const check = (): void => {
      if (this.#period !== period) return;
      if (this.elapsedMs >= maxMs || scheduler.events >= lastEvent) this.end();
      else scheduler.schedule(Math.max(MIN_CHECK_MS, CHECK_SHARE * this.elapsedMs), "fault", null, check);
    };
    check();
  }

  end(): void {
    const waiting = this.#period?.waiting ?? [];
    this.#endedEvents = this.events;
    this.#period = null;
    for (const act of waiting) act();
  }

  /** Calls `act` at the end of the current period, or at once if there is none. */
  afterPeriod(act: () => void): void {
    if (this.#period === null) act();
    else this.#period.waiting.push(act);
  }
}
