/** Computes how many more jobs may start within a concurrency and a rate limit. */

import type { RateLimit } from "../../rate-limit/machine.ts";
import type { JobLimits } from "../records.ts";

/**
 * The recent starts of jobs, for a rate limit. Each entry has the cluster's elapsed time and a number of starts, and
 * the oldest entry comes first. Starts that are close together are merged into one entry to keep the list short. The
 * entry has the time of its latest start, so that no start is forgotten too early.
 */
export type Starts = readonly (readonly [atMs: number, count: number])[];

export const NO_STARTS: Starts = [];
/** The number of entries into which one `windowMs` is divided. Merging starts lowers the rate by at most 1/20. */
const BUCKETS = 20;

const expiryOf = ([atMs]: Starts[number], { windowMs }: RateLimit): number => atMs + windowMs + 1;

/** Returns the starts that are within the period of the rate limit, and drops older starts. */
export function recentStarts(starts: Starts, { rateLimit }: JobLimits, nowMs: number): Starts {
  if (!rateLimit || starts[0] === undefined) return NO_STARTS;
  if (expiryOf(starts[0], rateLimit) > nowMs) return starts;
  return starts.filter((start) => expiryOf(start, rateLimit) > nowMs);
}

/** Records a start at `nowMs`, and drops the starts that have left the period of the rate limit. */
export function addStart(starts: Starts, limits: JobLimits, nowMs: number): Starts {
  if (!limits.rateLimit) return NO_STARTS;
  const recent = recentStarts(starts, limits, nowMs);
  const bucketMs = limits.rateLimit.windowMs / BUCKETS;
  const [atMs = Number.NaN, count = 0] = recent.at(-1) ?? [];
  const isSameBucket = Math.floor(atMs / bucketMs) === Math.floor(nowMs / bucketMs);
  return isSameBucket ? recent.with(-1, [nowMs, count + 1]) : [...recent, [nowMs, 1]];
}

const concurrencyCapacity = ({ concurrency }: JobLimits, active: number): number =>
  (concurrency ?? Number.POSITIVE_INFINITY) - active;

const rateCapacity = ({ rateLimit }: JobLimits, starts: Starts): number =>
  rateLimit ? starts.reduce((free, [, count]) => free - count, rateLimit.limit) : Number.POSITIVE_INFINITY;

/** Returns how many more jobs the limits allow to start now. @param starts the result of `recentStarts` */
export const capacityOf = (limits: JobLimits, active: number, starts: Starts): number =>
  Math.max(0, Math.min(concurrencyCapacity(limits, active), rateCapacity(limits, starts)));

/** Returns the limit that keeps the next job from starting. Returns null if no limit is reached. */
export function reachedLimit(limits: JobLimits, active: number, starts: Starts): "concurrency" | "rate-limit" | null {
  if (concurrencyCapacity(limits, active) <= 0) return "concurrency";
  return rateCapacity(limits, starts) <= 0 ? "rate-limit" : null;
}

/**
 * If the rate limit is reached, returns the cluster's `elapsedMs` at which its oldest start expires. Otherwise
 * Infinity.
 */
export const rateLimitEndMs = (limits: JobLimits, starts: Starts): number =>
  limits.rateLimit && starts[0] !== undefined && rateCapacity(limits, starts) <= 0
    ? expiryOf(starts[0], limits.rateLimit)
    : Number.POSITIVE_INFINITY;

/** Returns the cluster's `elapsedMs` at which the newest start expires. Returns Infinity if there are no starts. */
export function lastExpiryMs({ rateLimit }: JobLimits, starts: Starts): number {
  const last = starts.at(-1);
  return rateLimit && last !== undefined ? expiryOf(last, rateLimit) : Number.POSITIVE_INFINITY;
}
