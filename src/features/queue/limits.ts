/** Computes how many more jobs may start within a concurrency and a rate limit. */

import type { JobLimits, JobRateLimit } from "./records.ts";

/**
 * The recent starts of jobs, the oldest first: the elapsed time, and the number of jobs. Starts that are close together
 * share the time of the last of them. So the list stays short, and no start expires early.
 */
export type Starts = readonly (readonly [atMs: number, count: number])[];

export const NO_STARTS: Starts = [];
/** The entries for one `durationMs`. In the worst case, sharing times costs this part of the rate. */
const STEPS = 20;

const expiryOf = ([atMs]: Starts[number], { durationMs }: JobRateLimit): number => atMs + durationMs + 1;

/** Returns the starts that still count. */
export function recentStarts(starts: Starts, { rateLimit }: JobLimits, nowMs: number): Starts {
  if (!rateLimit || starts[0] === undefined) return NO_STARTS;
  if (expiryOf(starts[0], rateLimit) > nowMs) return starts;
  return starts.filter((start) => expiryOf(start, rateLimit) > nowMs);
}

/** Returns the starts that still count, with one more. */
export function addStart(starts: Starts, limits: JobLimits, nowMs: number): Starts {
  if (!limits.rateLimit) return NO_STARTS;
  const recent = recentStarts(starts, limits, nowMs);
  const stepMs = limits.rateLimit.durationMs / STEPS;
  const [atMs = Number.NaN, count = 0] = recent.at(-1) ?? [];
  const isSameStep = Math.floor(atMs / stepMs) === Math.floor(nowMs / stepMs);
  return isSameStep ? recent.with(-1, [nowMs, count + 1]) : [...recent, [nowMs, 1]];
}

const concurrencyRoom = ({ concurrency }: JobLimits, active: number): number =>
  (concurrency ?? Number.POSITIVE_INFINITY) - active;

const rateRoom = ({ rateLimit }: JobLimits, starts: Starts): number =>
  rateLimit ? starts.reduce((room, [, count]) => room - count, rateLimit.max) : Number.POSITIVE_INFINITY;

/** Returns the number of jobs that may start. @param starts the recent ones */
export const roomOf = (limits: JobLimits, active: number, starts: Starts): number =>
  Math.max(0, Math.min(concurrencyRoom(limits, active), rateRoom(limits, starts)));

/** Returns the limit because of which no job may start; null if one may. */
export function reachedLimit(limits: JobLimits, active: number, starts: Starts): "concurrency" | "rate-limit" | null {
  if (concurrencyRoom(limits, active) <= 0) return "concurrency";
  return rateRoom(limits, starts) <= 0 ? "rate-limit" : null;
}

/** Returns the elapsed time at which a rate limit that is reached may have room again; infinite if it has room now. */
export const nextRoomMs = (limits: JobLimits, starts: Starts): number =>
  limits.rateLimit && starts[0] !== undefined && rateRoom(limits, starts) <= 0
    ? expiryOf(starts[0], limits.rateLimit)
    : Number.POSITIVE_INFINITY;

/** Returns the elapsed time at which no start counts any longer; infinite if there is none. */
export function lastExpiryMs({ rateLimit }: JobLimits, starts: Starts): number {
  const last = starts.at(-1);
  return rateLimit && last !== undefined ? expiryOf(last, rateLimit) : Number.POSITIVE_INFINITY;
}
