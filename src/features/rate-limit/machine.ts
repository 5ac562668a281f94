/**
 * The part of rate limits that runs in the cluster: an update of one key in their key space. Each bucket and each fixed
 * window is a key with a time to live, so only those that were used recently are kept.
 */

import type { Update } from "../key-value/machine.ts";
import { KEY_TTL_MS_MAX } from "../key-value/payloads.ts";
import type { StoredEntry } from "../key-value/plan.ts";
import { checkInteger, invalid } from "../shared/checks.ts";

/**
 * A rate limit: up to `limit` calls at once, and on average `limit` calls in `perMs` milliseconds. Both are integers.
 */
export interface RateLimit {
  /** Up to 1,000,000,000. */
  readonly limit: number;
  /** Up to 366 days. */
  readonly perMs: number;
}

/** The answer of a rate limiter. */
export interface RateLimitResult {
  readonly allowed: boolean;
  /** The total cost of calls that would be allowed now. */
  readonly remaining: number;
  /** The time until a call of the same cost is allowed; 0 if this one was. */
  readonly retryAfterMs: number;
}

export type RateLimitRequest =
  /** Returns a `RateLimitResult`. */
  | ({ readonly type: "take"; readonly cost: number } & RateLimit)
  /** Lets a window last for at least this time from now on. Returns its time left, or null if it is gone. */
  | { readonly type: "prolong"; readonly ttlMs: number };

const LIMIT_MAX = 1_000_000_000;
const PER_MS_MAX = 366 * 24 * 60 * 60 * 1_000;
/** The highest level, so that adding the cost of another call is still exact. */
const LEVEL_MAX = 2 ** 52;
/** Empty buckets are deleted at multiples of this time: many share one log entry, and most calls set no timer. */
const CLEANUP_MS = 10_000;
/** All buckets have values of this length, so that a key that exists never needs more room in the quota. */
const VALUE_LENGTH = 36;

export const updateRateLimit: Update = (present, args, nowMs) => {
  if (present !== undefined && present.value.length > VALUE_LENGTH) {
    throw invalid("The key has a value that is neither a bucket nor a window.");
  }
  const request = (args ?? {}) as RateLimitRequest; // Each field is checked before its use.
  return request.type === "take" ? take(present, request, Math.floor(nowMs)) : prolong(present, request.ttlMs, nowMs);
};

/**
 * The leaky bucket algorithm: a call fills the bucket by its cost, unless it would overflow, and the bucket drains
 * evenly. The value of the key is the level and its time. Costs are multiplied by `perMs`, so that levels are integers.
 */
function take(
  bucket: StoredEntry | undefined,
  { limit, perMs, cost }: RateLimit & { readonly cost: number },
  nowMs: number,
): ReturnType<Update> & { readonly result: RateLimitResult } {
  checkInteger("limit", limit, 1, LIMIT_MAX);
  checkInteger("perMs", perMs, 1, PER_MS_MAX);
  checkInteger("cost", cost, 0, limit);
  const capacity = limit * perMs;
  if (capacity > LEVEL_MAX) throw invalid(`limit * perMs must be at most ${LEVEL_MAX}.`);
  const [, lastLevel = 0, lastMs = 0] = /^(\d{1,16}) at (\d{1,16}) *$/.exec(String(bucket?.value))?.map(Number) ?? [];
  const level = Math.max(0, lastLevel - (nowMs - lastMs) * limit);
  const filled = level + cost * perMs;
  if (filled > capacity) {
    const remaining = Math.floor((capacity - level) / perMs);
    return { result: { allowed: false, remaining, retryAfterMs: Math.ceil((filled - capacity) / limit) } };
  }
  const result = { allowed: true, remaining: Math.floor((capacity - filled) / perMs), retryAfterMs: 0 };
  if (cost === 0) return { result };
  const cleanupMs = Math.ceil((nowMs + Math.ceil(filled / limit)) / CLEANUP_MS) * CLEANUP_MS;
  return { result, next: { value: `${filled} at ${nowMs}`.padEnd(VALUE_LENGTH), ttlMs: cleanupMs - nowMs } };
}

function prolong(window: StoredEntry | undefined, ttlMs: number, nowMs: number): ReturnType<Update> {
  checkInteger("ttlMs", ttlMs, 1, KEY_TTL_MS_MAX);
  if (typeof window?.due !== "number") return { result: null };
  const leftMs = Math.max(ttlMs, window.due - nowMs);
  return { result: leftMs, next: { value: window.value, ttlMs: leftMs } };
}
