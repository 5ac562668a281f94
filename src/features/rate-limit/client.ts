/** Rate limits that all clients of a cluster share. */

import { checkOptions, type OptionTypes } from "../../base/api/options.ts";
import { encodeText } from "../../base/codec/bytes.ts";
import { sha256 } from "../../base/codec/sha256.ts";
import { invalidArgument } from "../../base/errors.ts";
import { CALL_OPTIONS, type CallOptions } from "../../client/options.ts";
import type { KeySpace } from "../key-value/client.ts";
import { prefixOf } from "../key-value/spaces.ts";
import { notFinite, SEPARATOR } from "../shared/checks.ts";
import type { RateLimit, RateLimitRequest, RateLimitResult } from "./machine.ts";

export const RATE_LIMIT_OPTIONS: OptionTypes<RateLimit> = { limit: "number", windowMs: "number" };

/** A rate limiter, as returned by `client.rateLimiter`. */
export interface RateLimiter {
  /**
   * Checks whether a call is allowed, and counts it if so.
   *
   * @param key the thing to limit, such as the name of a user. Each key has its own limit. It can be any value
   * except NaN and Infinity
   * @param cost the number of calls to count, an integer up to `limit`. With 0, nothing is counted. Default 1
   * @throws ConclaveError `INVALID_ARGUMENT` if an argument is out of range
   */
  take(key?: unknown, cost?: number, options?: CallOptions): Promise<RateLimitResult>;
}

export const rateLimiter = (store: KeySpace, name: string, { limit, windowMs }: RateLimit): RateLimiter => ({
  take: async (key, cost = 1, options = {}) => {
    checkOptions("rateLimiter.take", options, CALL_OPTIONS);
    if (typeof key === "number" && !Number.isFinite(key)) throw notFinite("The key of rateLimiter.take", key);
    if (typeof cost !== "number")
      throw invalidArgument("The cost of rateLimiter.take must be a number. Options are the third argument.");
    // The key includes the numbers, so limiters with the same name and different numbers are counted separately.
    const bucket = `${prefixOf(name)}${limit}/${windowMs}${SEPARATOR}${hashKey(key)}`;
    const request: RateLimitRequest = { type: "take", limit, windowMs, cost };
    return (await store.update(bucket, request, options)) as RateLimitResult;
  },
});

/** 40 hex digits are 160 bits, so finding two keys with the same hash takes about 2^80 attempts. */
const HASH_LENGTH = 40;

/**
 * Returns a hash of the type and the content of a value. It is the same in all processes. The cluster gets only this
 * hash, because the keys of rate limits come from requests, and so can be any value, of any size.
 */
export function hashKey(key: unknown): string {
  const parts: (string | number)[] = [];
  const visited = new Map<object, number>();
  const queue = [key]; // Without recursion, because parsed JSON can be nested deeper than the stack.
  for (const value of queue) {
    try {
      if (typeof value !== "object" || value === null) parts.push(typeof value, String(value));
      else if (visited.has(value)) parts.push("reference", visited.get(value) ?? 0);
      else {
        visited.set(value, visited.size);
        const entries = entriesOf(value);
        for (const entry of entries) queue.push(...entry);
        parts.push(entries.length, labelOf(value));
      }
    } catch {
      parts.push("unreadable"); // A getter or `toString` has thrown.
    }
  }
  return sha256(encodeText(JSON.stringify(parts))).slice(0, HASH_LENGTH);
}

const entriesOf = (value: object): (readonly [unknown, unknown])[] =>
  value instanceof Map || value instanceof Set
    ? [...value.entries()]
    : Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1));

/**
 * Returns the string form of an object. Dates, database ids and similar objects have no enumerable fields, so only this
 * string tells them apart.
 */
function labelOf(value: object): string {
  if (Array.isArray(value)) return "array";
  if ("toJSON" in value && typeof value.toJSON === "function") return JSON.stringify(value);
  return typeof value.toString === "function" ? String(value) : String({});
}
