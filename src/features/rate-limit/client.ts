/** Rate limits that all clients of a cluster share. */

import { CALL_OPTIONS, type CallOptions } from "../../client/options.ts";
import { invalidArgument } from "../../platform/errors.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import type { KeySpace } from "../key-value/client.ts";
import { prefixOf } from "../key-value/spaces.ts";
import { SEPARATOR } from "../shared/checks.ts";
import { hashKey } from "./keys.ts";
import type { RateLimit, RateLimitRequest, RateLimitResult } from "./machine.ts";

export const RATE_LIMIT_OPTIONS: OptionTypes<RateLimit> = { limit: "number", windowMs: "number" };

/** A rate limiter, as returned by `client.rateLimiter`. */
export interface RateLimiter {
  /**
   * Checks whether a call is allowed, and counts it if so.
   *
   * @param key the thing to limit, such as the name of a user. Each key has its own limit. It can be any value
   * @param cost the number of calls to count, an integer up to `limit`. With 0, nothing is counted. Default 1
   * @throws ConclaveError `INVALID_ARGUMENT` if an argument is out of range
   */
  take(key?: unknown, cost?: number, options?: CallOptions): Promise<RateLimitResult>;
}

/**
 * Reads the `limit` from the stored key of a bucket. Returns null for the key of a fixed window, which has no limit.
 */
export function limitOfKey(key: string): number | null {
  const [, limit] = /^(\d+)\/\d+$/.exec(key.split(SEPARATOR)[1] ?? "") ?? [];
  return limit === undefined ? null : Number(limit);
}

export const rateLimiter = (store: KeySpace, name: string, { limit, windowMs }: RateLimit): RateLimiter => ({
  take: async (key, cost = 1, options = {}) => {
    checkOptions("rateLimiter.take", options, CALL_OPTIONS);
    if (typeof cost !== "number")
      throw invalidArgument("The cost of rateLimiter.take must be a number. Options are the third argument.");
    // The key includes the numbers, so limiters with the same name and different numbers are counted separately.
    const bucket = `${prefixOf(name)}${limit}/${windowMs}${SEPARATOR}${hashKey(key)}`;
    const request: RateLimitRequest = { type: "take", limit, windowMs, cost };
    return (await store.update(bucket, request, options)) as RateLimitResult;
  },
});
