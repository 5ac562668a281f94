/**
 * Checks the time that commands see, and the timers that they set: none fires early, and each fires soon after it is
 * due, however often the leader has changed or the nodes have restarted after the timer was set.
 */

import type { ApplyContext } from "../../../../src/machine/index.ts";
import type { TimerOptions } from "../../../../src/machine/machine.ts";
import type { Moment } from "../../checkers/timeline.ts";
import type { WorkloadContext } from "../../workload.ts";

/** Longer timers need not fire before the run ends. */
const MAX_AWAITED_DELAY_MS = 5_000;
/** Longer than the minimum interval between ticks, which are the log entries that make due timers fire. */
const MIN_ROUND_MS = 10;
/**
 * A due timer has to fire within this number of rounds (see `#round`). A tick might already be on its way when the
 * timer falls due, and the next tick might have to wait for the end of a leadership transfer.
 */
const MAX_ROUNDS = 4;

interface Timer {
  readonly set: Moment;
  readonly delayMs: number;
  readonly isMonotonic: boolean;
  /** Set if the timer follows the wall clock of the leader, also when that is set. */
  readonly isTimeOfDay?: boolean | undefined;
  /** Set if this timer stands for the end of a lease. Each renewal of the lease restarts the delay. */
  readonly lease?: string;
  /** The round in which the timer was first found to be due. */
  dueRound?: number | undefined;
}

export class TimerChecker {
  readonly #context: WorkloadContext;
  /** The active timers by id. */
  readonly #timers = new Map<string, Timer>();
  #last: { readonly moment: Moment; readonly elapsedMs: number } | null = null;
  /**
   * The current round. A round ends with the first entry that the leader creates after it has applied the first entry
   * of the round. Measuring lateness in rounds makes the check independent of slow disks and links.
   */
  #round: { readonly number: number; readonly start: Moment } | null = null;

  constructor(context: WorkloadContext) {
    this.#context = context;
  }

  /** Called before each command and timer. */
  advance(context: ApplyContext): void {
    const moment = this.#context.timeline.find({ index: context.index, timeMs: context.loggedAt });
    if (moment === undefined || moment === this.#last?.moment) return;
    this.#checkElapsed(moment, context.elapsedMs);
    this.#last = { moment, elapsedMs: context.elapsedMs };
    this.#checkOverdue(moment);
  }

  set(id: string, delayMs: number, { monotonic: isMonotonic = false, isTimeOfDay }: TimerOptions = {}): void {
    if (this.#last !== null) this.#timers.set(id, { set: this.#last.moment, delayMs, isMonotonic, isTimeOfDay });
  }

  /**
   * Expects a call of `clear(id)` when the lease has not been renewed for `ttlMs`. Call it for an id that the most
   * recent command has attached to the lease.
   */
  expectLeaseEnd(id: string, lease: string, ttlMs: number): void {
    if (this.#last !== null) this.#timers.set(id, { set: this.#last.moment, delayMs: ttlMs, isMonotonic: true, lease });
  }

  /** Returns the delay with which a timer was set, or undefined if it is not set. */
  delayOf(id: string): number | undefined {
    return this.#timers.get(id)?.delayMs;
  }

  clear(id: string): void {
    this.#timers.delete(id);
  }

  fire(id: string): void {
    const { fastestClock, count, report } = this.#context;
    const [timer, now] = [this.#timers.get(id), this.#last?.moment];
    this.#timers.delete(id);
    if (timer === undefined || now === undefined) {
      report("timer-safety", `the timer ${id} fires, although it is not set`);
      return;
    }
    count("timersFired");
    const { set, delayMs, isMonotonic } = timer;
    const maxMs = isMonotonic ? (now.atMs - set.atMs) * fastestClock + 1 : now.maxElapsedMs - set.maxElapsedMs;
    const passedMs = timer.isTimeOfDay ? now.timeMs - set.timeMs : maxMs;
    if (passedMs < delayMs)
      report("timer-safety", `the timer ${id} fires after ${passedMs.toFixed(0)} of ${delayMs} ms`);
  }

  /** Returns a description of a timer that has to fire before the run ends, or null. */
  findPending(): string | null {
    // If the clock was set back, a time of day can be further away than its delay.
    const leftMs = ({ set, delayMs, isTimeOfDay }: Timer): number =>
      isTimeOfDay ? set.timeMs + delayMs - (this.#last?.moment ?? set).timeMs : delayMs;
    const isAwaited = (timer: Timer): boolean => timer.lease === undefined && leftMs(timer) <= MAX_AWAITED_DELAY_MS;
    const [id, timer] = [...this.#timers].find(([, one]) => isAwaited(one)) ?? [];
    return timer === undefined ? null : `the timer ${id}, of ${timer.delayMs} ms, has not fired`;
  }

  #checkElapsed(moment: Moment, elapsedMs: number): void {
    if (this.#last === null) return;
    const last = this.#last.moment;
    const passedMs = elapsedMs - this.#last.elapsedMs;
    const [minMs, maxMs] = [moment.minElapsedMs - last.minElapsedMs, moment.maxElapsedMs - last.maxElapsedMs];
    if (passedMs >= Math.floor(minMs) && passedMs <= Math.ceil(maxMs)) return;
    const expected = `${minMs.toFixed(0)} to ${maxMs.toFixed(0)} ms`;
    const detail = `${passedMs} ms elapse between entries ${last.index} and ${moment.index}, instead of ${expected}`;
    this.#context.report(passedMs < 0 ? "elapsed-time-monotonic" : "elapsed-time-rate", detail);
  }

  #checkOverdue(now: Moment): void {
    const { number: last = 0, start } = this.#round ?? {};
    const isNewTerm = start?.term !== now.term;
    if (!isNewTerm && (now.appliedIndex < start.index || now.clockMs < start.clockMs + MIN_ROUND_MS)) return;
    const number = isNewTerm ? last : last + 1;
    this.#round = { number, start: now };
    for (const [id, timer] of this.#timers) {
      const { set, delayMs, isMonotonic, lease } = timer;
      const startMs = Math.max(set.minUptimeMs, lease === undefined ? 0 : this.#context.timeline.renewedAt(lease));
      const minMs = isMonotonic ? now.minUptimeMs - startMs : now.minElapsedMs - set.minElapsedMs;
      const passedMs = timer.isTimeOfDay ? now.timeMs - set.timeMs : minMs;
      timer.dueRound = passedMs <= delayMs + 1 ? undefined : (timer.dueRound ?? number);
      if (timer.dueRound === undefined || number - timer.dueRound < MAX_ROUNDS) continue;
      const late = `after ${passedMs.toFixed(0)} of ${delayMs} ms`;
      if (lease === undefined) this.#context.report("timer-on-time", `the timer ${id} has not fired ${late}`);
      else this.#context.report("lease-on-time", `the lease of ${id} has not ended ${late}`);
    }
  }
}
