/** Limits the CPU time that a process spends on end users. `token-limits.ts` limits what they make the process hold. */

import type { Clock } from "../base/environment.ts";
import { ALL_FRACTION, SMALL_FRACTION, SUBJECT_FRACTION } from "./token-limits.ts";

/** Converts bytes to time for a `TokenRate`, for work that can't be measured, such as that of a message's receivers. */
export const HANDLED_BYTES_PER_MS = 32 * 1024;
/** The estimated time that all processes spend on one attempt of a call, without its arguments. */
export const ATTEMPT_MS = 0.25;
/** Returns the estimated time for one attempt of a call with these encoded arguments. */
export const attemptMsOf = (args: Uint8Array): number => ATTEMPT_MS + args.length / HANDLED_BYTES_PER_MS;
/** After a pause, a subject can use the work of this much time at once. */
const BURST_MS = 2_000;
/** The most that is counted for one piece of work. A longer duration might only mean that the process was paused. */
const MAX_WORK_MS = 250;

/** Limits the rate of each subject by the processor time of its work, with the generic cell rate algorithm. */
export class TokenRate {
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #fraction: number;
  readonly #burstMs: number;
  /** By subject: the time from which its work so far is within its rate. Reconnecting does not reset this time. */
  readonly #readyMs = new Map<string, number>();
  #sweptMs = Number.NEGATIVE_INFINITY;

  /** @param fraction the part of the time that one subject gets */
  constructor(clock: Pick<Clock, "nowMs">, fraction = SUBJECT_FRACTION, burstMs = BURST_MS) {
    this.#clock = clock;
    this.#fraction = fraction;
    this.#burstMs = burstMs;
  }

  add(subject: string, workMs: number): void {
    const earliestMs = this.#clock.nowMs() - this.#burstMs;
    if (this.#sweptMs < earliestMs) this.#forgetIdle(earliestMs);
    const startMs = Math.max(this.#readyMs.get(subject) ?? earliestMs, earliestMs);
    this.#readyMs.set(subject, startMs + Math.min(workMs, MAX_WORK_MS) / this.#fraction);
  }

  /** Makes a subject wait for at least this time from now. */
  postpone(subject: string, waitMs: number): void {
    if (waitMs > Math.max(0, this.waitMs(subject))) this.#readyMs.set(subject, this.#clock.nowMs() + waitMs);
  }

  /** Returns the time for which the process must not work for a subject; 0 or less if there is no need to wait. */
  waitMs(subject: string): number {
    return (this.#readyMs.get(subject) ?? Number.NEGATIVE_INFINITY) - this.#clock.nowMs();
  }

  #forgetIdle(earliestMs: number): void {
    this.#sweptMs = this.#clock.nowMs();
    for (const [subject, readyMs] of this.#readyMs) if (readyMs <= earliestMs) this.#readyMs.delete(subject);
  }
}

/** The subject under which a `SharedRate` counts the work of all subjects. */
const ALL = "";

/**
 * Limits the rate of each subject, and of all subjects together. Work within `SMALL_FRACTION` of the shared rate has
 * priority: it waits only if such work alone uses up the shared rate.
 */
export class SharedRate {
  readonly #own: TokenRate;
  readonly #all: TokenRate;
  readonly #small: TokenRate;
  readonly #allSmall: TokenRate;

  constructor(clock: Pick<Clock, "nowMs">) {
    this.#own = new TokenRate(clock);
    this.#all = new TokenRate(clock, ALL_FRACTION);
    this.#small = new TokenRate(clock, ALL_FRACTION * SMALL_FRACTION);
    this.#allSmall = new TokenRate(clock, ALL_FRACTION);
  }

  /** Work beyond the subject's own rate delays no other subject. Calls that have started together can cause such work. */
  add(subject: string, workMs: number): void {
    const isWithinRate = this.#own.waitMs(subject) <= 0;
    this.#own.add(subject, workMs);
    if (!isWithinRate) return;
    this.#all.add(ALL, workMs);
    if (this.#small.waitMs(subject) > 0) return;
    this.#small.add(subject, workMs);
    this.#allSmall.add(ALL, workMs);
  }

  /** Delays only this subject. */
  addPenalty(subject: string, workMs: number): void {
    this.#own.add(subject, workMs);
  }

  /** See `TokenRate.postpone`. Delays only this subject. */
  postpone(subject: string, waitMs: number): void {
    this.#own.postpone(subject, waitMs);
  }

  /** See `TokenRate.waitMs`. */
  waitMs(subject: string): number {
    const priorityMs = Math.max(this.#small.waitMs(subject), this.#allSmall.waitMs(ALL));
    return Math.max(this.#own.waitMs(subject), Math.min(this.#all.waitMs(ALL), priorityMs));
  }
}
