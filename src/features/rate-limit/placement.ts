/**
 * Decides in which entry a call is counted, so that a flood of keys takes bounded memory, and no call fails. The keys
 * of one limiter form a `Group` of the key space. If a new key does not fit, one of two things happens:
 *
 * - The oldest key that had only one call is evicted. A flood of distinct keys therefore does not lock out new keys.
 * - If most keys had several calls, the new key is counted in an entry that several keys share. A flood therefore never
 * resets the count of an active key.
 *
 * When a key gets its own entry, that entry starts as a copy of the shared entry, because the key's earlier calls might
 * have been counted there.
 */

import { isNearlyFull, OverQuota } from "../../machine/quota.ts";
import type { Space, UpdateContext } from "../key-value/machine.ts";
import type { StoredEntry, Write } from "../key-value/plan.ts";
import { groupOf, RATE_LIMITS } from "../key-value/spaces.ts";
import { invalid } from "../shared/checks.ts";
import { type Next, type RateLimitUpdate, updateRateLimit, VALUE_LENGTH } from "./machine.ts";

/** Marks a key that had only one call, and so may be evicted. It is the last character of the padded value. */
const FIRST_CALL = "*";
/** A key is evicted only if the limiter has at least this many evictable keys. */
const MIN_EVICTABLE = 16;
/** A limiter has one shared entry for each 32 KiB of the quota. */
const QUOTA_BYTES_PER_SHARED = 32 * 1024;
/** A shared window without an end would block other keys permanently. It ends after this time. */
const SHARED_TTL_MS = 24 * 60 * 60 * 1_000;

const isEvictable = ({ value }: StoredEntry): boolean => value[VALUE_LENGTH - 1] === FIRST_CALL;

/** Returns true for the key of an entry that several keys share. */
export const isSharedKey = (key: string): boolean => key[groupOf(key).length] === "#";

export const RATE_LIMIT_SPACE: Space = { name: RATE_LIMITS, isEvictable, update };

function update(key: string, args: unknown, context: UpdateContext): unknown {
  const group = groupOf(key);
  if (group === "") throw invalid("The key must start with the name of a limiter.");
  const own = context.find(key);
  if (own !== undefined) {
    const { result, next, call } = updateRateLimit(own, args, context.nowMs);
    const isFirst = call === undefined && isEvictable(own);
    const unchanged: Next = { value: String(own.value), ttlMs: "keep" };
    if (next !== undefined || isFirst !== isEvictable(own)) {
      context.write([toWrite(key, next ?? unchanged, isFirst)], "accepted");
    }
    return result;
  }

  const sharedCount = Math.ceil(context.quota.bytes / QUOTA_BYTES_PER_SHARED);
  const sharedKey = `${group}#${(Number.parseInt(key.slice(-8), 16) || 0) % sharedCount}`;
  const lastKey = `${group}#`; // The fallback entry for all keys, if not even their shared entry fits into the quota.
  const shared = context.find(sharedKey) ?? context.find(lastKey);
  const outcome = updateRateLimit(shared, args, context.nowMs);
  if (outcome.next === undefined || outcome.call === undefined) return outcome.result;
  if (tryAdd(key, outcome.next, outcome.call, shared, context)) return outcome.result;

  const { result, next } = updateRateLimit(shared, args, context.nowMs, true);
  if (next === undefined) return result;
  const endlessMs = Math.max(SHARED_TTL_MS, typeof shared?.due === "number" ? shared.due - context.nowMs : 0);
  const writeTo = (target: string): Write[] => {
    const { value, ttlMs = endlessMs } = target === shared?.key ? next : inherit(next, shared, context.nowMs);
    return [toWrite(target, { value, ttlMs }, false)];
  };
  // The remaining capacity is reserved for the individual keys of other limiters.
  const mayShare = shared?.key === sharedKey || !isNearlyFull(context.quota);
  if (!mayShare || !tryWrite(writeTo(sharedKey), context)) context.write(writeTo(lastKey), "accepted");
  return result;
}

/** Gives a key an entry of its own. Returns false if the entry does not fit, and no key can be evicted. */
function tryAdd(
  key: string,
  next: Next,
  call: RateLimitUpdate["call"],
  shared: StoredEntry | undefined,
  context: UpdateContext,
): boolean {
  const { quota, nowMs, group } = context;
  const write = toWrite(key, inherit(next, shared, nowMs), call === "counts");
  if (group.bytes < quota.capacity.historyBytes && tryWrite([write], context)) return true;
  const { evictable, count } = group;
  if (evictable.size < Math.max(MIN_EVICTABLE, count / 2)) return false;
  const oldest = evictable.get(evictable.minKey() ?? 0) ?? "";
  return tryWrite([{ key: oldest, value: null }, write], context);
}

/** Returns false if the quota is full. */
function tryWrite(writes: readonly Write[], context: UpdateContext): boolean {
  try {
    context.write(writes, "new");
    return true;
  } catch (error) {
    if (error instanceof OverQuota) return false;
    throw error;
  }
}

/** When a key's own entry is copied from a shared window, makes the copy end at the same time as that window. */
const inherit = (next: Next, shared: StoredEntry | undefined, nowMs: number): Next =>
  next.ttlMs === "keep" && typeof shared?.due === "number" ? { ...next, ttlMs: Math.max(1, shared.due - nowMs) } : next;

const toWrite = (key: string, { value, ttlMs }: Next, isFirst: boolean): Write => ({
  key,
  value: value.slice(0, VALUE_LENGTH - 1).padEnd(VALUE_LENGTH - 1) + (isFirst ? FIRST_CALL : " "),
  expiry: ttlMs,
});
