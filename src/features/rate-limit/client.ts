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
   * Checks whether a call is allowed. If so, counts it.
   *
   * @param key has a limit of its own, for example the name of a user. It can be any value, or missing
   * @param cost an integer up to `limit`; with 0 the call is only checked. Default 1
   * @throws ConclaveError `INVALID_ARGUMENT` if an argument is out of range
   */
  take(key?: unknown, cost?: number, options?: CallOptions): Promise<RateLimitResult>;
}

/** Returns the `limit` of the bucket with this key; null for the key of a window. */
export function limitOfKey(key: string): number | null {
  const [, limit] = /^(\d+)\/\d+$/.exec(key.split(SEPARATOR)[1] ?? "") ?? [];
  return limit === undefined ? null : Number(limit);
}

export const rateLimiter = (store: KeySpace, name: string, { limit, windowMs }: RateLimit): RateLimiter => ({
  take: async (key, cost = 1, options = {}) => {
    checkOptions("rateLimiter.take", options, CALL_OPTIONS);
    if (typeof cost !== "number")
      throw invalidArgument("The cost of rateLimiter.take must be a number. Options follow it.");
    // The same name with other numbers is another rate limit.
    const bucket = `${prefixOf(name)}${limit}/${windowMs}${SEPARATOR}${hashKey(key)}`;
    const request: RateLimitRequest = { type: "take", limit, windowMs, cost };
    return (await store.update(bucket, request, options)) as RateLimitResult;
  },
});
