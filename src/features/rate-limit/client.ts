/** Rate limits that all clients of a cluster share. */

import type { ClientOf } from "../../client/machine-client.ts";
import { CALL_OPTIONS, type CallOptions } from "../../client/options.ts";
import { type OptionTypes, rejectInvalid } from "../../platform/options.ts";
import { translateRejections } from "../shared/retry.ts";
import type { rateLimits } from "./machine.ts";

/**
 * A rate limit: up to `limit` calls at once, and on average `limit` calls in `perMs` milliseconds. Both are integers.
 */
export interface RateLimit {
  /** Up to 1,000,000,000. */
  readonly limit: number;
  /** Up to 366 days. */
  readonly perMs: number;
}

export const RATE_LIMIT_OPTIONS: OptionTypes<RateLimit> = { limit: "number", perMs: "number" };

/** The answer of a rate limiter. */
export interface RateLimitResult {
  readonly allowed: boolean;
  /** The total cost of calls that would be allowed now. */
  readonly remaining: number;
  /** The time until a call of the same cost is allowed; 0 if this one was. Time during which the cluster is down does not count. */
  readonly retryAfterMs: number;
}

/** A rate limiter, as returned by `client.rateLimiter`. */
export interface RateLimiter {
  /**
   * Checks whether a call is allowed. If so, counts it.
   *
   * @param key has a limit of its own, for example the name of a user
   * @param cost an integer up to `limit`; with 0 the call is only checked. Default 1
   * @throws ConclaveError `INVALID_ARGUMENT` if an argument is out of range, `BUSY` if there are too many rate limits
   */
  take(key?: string, cost?: number, options?: CallOptions): Promise<RateLimitResult>;
}

export const rateLimiter = (
  machine: () => ClientOf<typeof rateLimits>,
  name: string,
  { limit, perMs }: RateLimit,
): RateLimiter => ({
  take: (key = "", cost = 1, options = {}) =>
    rejectInvalid("rateLimiter.take", options, CALL_OPTIONS) ??
    translateRejections(machine().take({ name, limit, perMs, key, cost }, options)),
});
