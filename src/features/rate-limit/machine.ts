/**
 * The part of rate limits that runs in the cluster: the update of one key in their key space. There are two kinds of
 * keys. A *bucket* belongs to `client.rateLimiter`, see `take`. A *window* is a counter for a fixed period, see
 * `windows.ts`. Both kinds expire, so only recently used keys take memory. `placement.ts` bounds their number.
 */

import * as v from "valibot";
import { validateArgs } from "../../machine/typed/validate-args.ts";
import { MAX_KEY_TTL_MS } from "../key-value/commands.ts";
import { type StoredEntry, toKeyValueEntry } from "../key-value/plan.ts";
import { lengthOf } from "../key-value/values.ts";
import { COUNT, declare, fields, integer } from "../shared/arguments.ts";
import { checkInteger, invalid, SEPARATOR } from "../shared/checks.ts";

/** A rate of `limit` calls or jobs in `windowMs`. Both are integers. */
export interface RateLimit {
  /** Up to 1,000,000,000. */
  readonly limit: number;
  /** Up to 366 days. */
  readonly windowMs: number;
}

/** The decision of a rate limiter. */
export interface RateLimitResult {
  readonly allowed: boolean;
  /** The number of further calls with a cost of 1 that would be allowed right now. */
  readonly remaining: number;
  /** The time until a call with the same cost will be allowed. 0 if this call was allowed. */
  readonly retryAfterMs: number;
}

/** The counter of a fixed window. */
export interface Window {
  readonly count: number;
  /** The time until the window ends, and the counter starts again. Null if the window never ends. */
  readonly leftMs: number | null;
}

export type RateLimitRequest =
  /** Returns a `RateLimitResult`. */
  | ({ readonly type: "take"; readonly cost: number } & RateLimit)
  /** Returns the level of a bucket. "level" and "fill" copy a bucket to another backend, whose clock might differ. */
  | { readonly type: "level"; readonly limit: number }
  /** Raises the level of a bucket to at least `level`. */
  | { readonly type: "fill"; readonly limit: number; readonly level: number }
  /** Lets a window last for at least this time from now on. Returns its time left, or null if it is gone. */
  | { readonly type: "prolong"; readonly ttlMs: number }
  /** Adds to a counter, or sets it. Returns its `Window`. With a `ttlMs` of null, a new window does not end. */
  | { readonly type: "add" | "set"; readonly count: number; readonly ttlMs: number | null }
  /** Returns a `Window`, or null if there is none. "takeBack" first subtracts 1 from a positive count. */
  | { readonly type: "read" | "takeBack" };

/** The new value of an entry. Without `ttlMs`, it does not expire. */
export interface Next {
  readonly value: string;
  readonly ttlMs: number | "keep" | undefined;
}

export interface RateLimitUpdate {
  readonly result: unknown;
  /** Missing if the entry stays as it is. */
  readonly next?: Next;
  /**
   * Says how the request uses its key, for `placement.ts`. "counts" is a call, allowed or not. "sets" means that the
   * program has set the key's window. Missing for requests such as reads.
   */
  readonly call?: "counts" | "sets";
}

const MAX_LIMIT = 1_000_000_000;
const MAX_WINDOW_MS = 366 * 24 * 60 * 60 * 1_000;
/** The highest level of a bucket. It is low enough that adding the cost of another call is still exact in a double. */
const MAX_LEVEL = 2 ** 52;
/**
 * The expiry of a bucket is rounded up to a multiple of this time. Many buckets then expire with one log entry, and
 * most calls need not move a timer.
 */
const CLEANUP_MS = 10_000;
/** All values are padded to this length, so that a key that exists never uses more of the quota. */
export const VALUE_LENGTH = 36;

const TTL = integer(1, MAX_KEY_TTL_MS);
const WINDOW = { count: integer(Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER), ttlMs: v.nullable(TTL) };
/** The fields of each type of request. */
export const FIELDS: Readonly<Record<RateLimitRequest["type"], v.ObjectEntries>> = {
  take: { limit: integer(1, MAX_LIMIT), windowMs: integer(1, MAX_WINDOW_MS), cost: COUNT },
  level: { limit: integer(1, MAX_LIMIT) },
  fill: { limit: integer(1, MAX_LIMIT), level: integer(1, MAX_LEVEL) },
  prolong: { ttlMs: TTL },
  add: WINDOW,
  set: WINDOW,
  read: {},
  takeBack: {},
};
const SCHEMAS = Object.entries(FIELDS).map(([type, own]) => [type, declare(fields({ ...own, type: v.string() }))]);
const REQUESTS = { name: "rateLimiter", args: Object.fromEntries(SCHEMAS) };

/** @throws Rejection, ConclaveError `INVALID_ARGUMENT` */
function checkRequest(args: unknown): RateLimitRequest {
  const type: unknown = (args as Partial<RateLimitRequest> | null)?.type;
  if (typeof type === "string" && Object.hasOwn(FIELDS, type)) return validateArgs(REQUESTS, type, args) as never;
  throw invalid(`rateLimiter: the type of the request must be one of ${Object.keys(FIELDS).join(", ")}.`);
}

/** Computes the decision for a request, and the new value of its key. */
export function updateRateLimit(current: StoredEntry | undefined, args: unknown, nowMs: number): RateLimitUpdate {
  if (current !== undefined && lengthOf(current.value) > VALUE_LENGTH) {
    throw invalid("The key has a value that is neither a bucket nor a window.");
  }
  const request = checkRequest(args);
  switch (request.type) {
    case "take": {
      const outcome = take(current, request, Math.floor(nowMs));
      return request.cost === 0 ? outcome : { ...outcome, call: "counts" };
    }
    case "level":
      return { result: levelOf(current, request.limit, Math.floor(nowMs)) };
    case "fill": {
      const level = Math.max(request.level, levelOf(current, request.limit, Math.floor(nowMs)));
      if (level / request.limit > 2 * MAX_WINDOW_MS) throw invalid("The level is above that of a full bucket.");
      return { result: null, next: toBucket(level, request.limit, Math.floor(nowMs)), call: "sets" };
    }
    case "prolong":
      return prolong(current, request.ttlMs, nowMs);
    case "add":
      return add(toWindow(current, nowMs), request.count, request.ttlMs);
    case "set":
      return set(request.count, request.ttlMs);
    case "read":
      return { result: toWindow(current, nowMs) };
    case "takeBack":
      return takeBack(toWindow(current, nowMs));
  }
}

/**
 * Reads the `limit` from the stored key of a bucket. Returns null for the key of a fixed window, which has no limit.
 */
export function limitOfKey(key: string): number | null {
  const [, limit] = /^(\d+)\/\d+$/.exec(key.split(SEPARATOR)[1] ?? "") ?? [];
  return limit === undefined ? null : Number(limit);
}

/** Returns the level of a bucket, or the count of a window. */
export function fullnessOf(entry: StoredEntry, nowMs: number): number {
  const limit = limitOfKey(entry.key);
  return limit === null ? (toWindow(entry, nowMs) as Window).count : levelOf(entry, limit, Math.floor(nowMs));
}

/**
 * The leaky bucket algorithm: a call fills the bucket by its cost, unless it would overflow, and the bucket drains
 * evenly. The value of the key is the bucket's level and the time of that level. Costs are multiplied by `windowMs`, so
 * that levels are integers.
 */
function take(
  bucket: StoredEntry | undefined,
  { limit, windowMs, cost }: RateLimit & { readonly cost: number },
  nowMs: number,
): RateLimitUpdate & { readonly result: RateLimitResult } {
  checkInteger("cost", cost, 0, limit);
  const capacity = limit * windowMs;
  if (capacity > MAX_LEVEL) throw invalid(`limit * windowMs must be at most ${MAX_LEVEL}.`);
  const level = levelOf(bucket, limit, nowMs);
  const filled = level + cost * windowMs;
  if (filled > capacity) {
    // The level can exceed the capacity if `nowMs` is earlier than in the previous call. That happens with etcd, where
    // `nowMs` comes from the clocks of different clients.
    const remaining = Math.max(0, Math.floor((capacity - level) / windowMs));
    return { result: { allowed: false, remaining, retryAfterMs: Math.ceil((filled - capacity) / limit) } };
  }
  const result = { allowed: true, remaining: Math.floor((capacity - filled) / windowMs), retryAfterMs: 0 };
  return cost === 0 ? { result } : { result, next: toBucket(filled, limit, nowMs) };
}

function levelOf(bucket: StoredEntry | undefined, limit: number, nowMs: number): number {
  const [, lastLevel = 0, lastMs = 0] =
    /^(\d{1,16}) at (\d{1,16})[ *]*$/.exec(String(bucket?.value))?.map(Number) ?? [];
  return Math.max(0, lastLevel - (nowMs - lastMs) * limit);
}

function toBucket(filled: number, limit: number, nowMs: number): Next {
  const cleanupMs = Math.ceil((nowMs + Math.ceil(filled / limit)) / CLEANUP_MS) * CLEANUP_MS;
  return { value: `${filled} at ${nowMs}`, ttlMs: cleanupMs - nowMs };
}

function prolong(window: StoredEntry | undefined, ttlMs: number, nowMs: number): RateLimitUpdate {
  if (typeof window?.due !== "number") return { result: null };
  const leftMs = Math.max(ttlMs, window.due - nowMs);
  return { result: leftMs, next: { value: String(window.value), ttlMs: leftMs }, call: "sets" };
}

function add(window: Window | null, by: number, ttlMs: number | null): RateLimitUpdate {
  const sum = (window?.count ?? 0) + by;
  const count = Math.max(Number.MIN_SAFE_INTEGER, Math.min(sum, Number.MAX_SAFE_INTEGER));
  const leftMs = window?.leftMs ?? null;
  const next: Next = { value: String(count), ttlMs: leftMs === null ? (ttlMs ?? undefined) : "keep" };
  return { result: { count, leftMs: leftMs ?? ttlMs }, next, call: "counts" };
}

function set(count: number, leftMs: number | null): RateLimitUpdate {
  return { result: { count, leftMs }, next: { value: String(count), ttlMs: leftMs ?? undefined }, call: "sets" };
}

function takeBack(window: Window | null): RateLimitUpdate {
  if (window === null || window.count <= 0) return { result: window };
  const count = window.count - 1;
  return { result: { ...window, count }, next: { value: String(count), ttlMs: "keep" } };
}

function toWindow(entry: StoredEntry | undefined, nowMs: number): Window | null {
  if (entry === undefined) return null;
  return { count: Number.parseInt(String(entry.value), 10) || 0, leftMs: toKeyValueEntry(entry, nowMs).ttlMs ?? null };
}
