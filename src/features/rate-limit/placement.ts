/**
 * Decides in which entry a key is counted, so that a flood of keys takes bounded memory, and no call fails. A call always
 * gives its key an entry of its own. When memory is short, the largest limiter loses entries in one of two ways:
 *
 * - The oldest key that had only one call is forgotten. A flood of distinct keys therefore does not lock out new keys.
 * - If most keys had several calls, the oldest of these is merged into an entry that several keys share, and that keeps
 *   the highest count. A flood therefore never resets the count of an active key.
 *
 * A key's own entry starts as a copy of its shared entry, because the key's earlier calls might have been merged there.
 */

import type { Space, UpdateContext } from "../key-value/eviction.ts";
import type { StoredEntry, Write } from "../key-value/plan.ts";
import { keyGroupOf, RATE_LIMITS } from "../key-value/spaces.ts";
import { type Group, oldestOf } from "../key-value/usage.ts";
import { invalid } from "../shared/checks.ts";
import { fullnessOf, type Next, updateRateLimit, VALUE_LENGTH } from "./machine.ts";

/** Marks a key that had only one call. It is the last character of the padded value. */
const FIRST_CALL = "*";
/** A key is forgotten only if the limiter has at least this many keys that had only one call. */
const MIN_FORGETTABLE = 16;
/** A limiter has one shared entry for each 128 KiB of the quota. They then fit twice into the memory of a full cluster. */
const QUOTA_BYTES_PER_SHARED = 128 * 1024;
/** A shared window without an end would block other keys permanently. It ends after this time. */
const SHARED_TTL_MS = 24 * 60 * 60 * 1_000;

const Rank = { oneCall: 0, severalCalls: 1, shared: 2 } as const;

const hadOneCall = ({ value }: StoredEntry): boolean =>
  typeof value === "string" && value[VALUE_LENGTH - 1] === FIRST_CALL;

/** Returns true for the key of an entry that several keys share. */
export const isSharedKey = (key: string): boolean => key[keyGroupOf(key).length] === "#";

function rankOf(entry: StoredEntry): number {
  if (isSharedKey(entry.key)) return Rank.shared;
  return hadOneCall(entry) ? Rank.oneCall : Rank.severalCalls;
}

export const RATE_LIMIT_SPACE: Space = {
  name: RATE_LIMITS,
  eviction: { kind: "limiters", rankCount: Object.keys(Rank).length, groupOf: keyGroupOf, rankOf, evict },
  update,
};

function update(key: string, args: unknown, context: UpdateContext): unknown {
  if (keyGroupOf(key) === "") throw invalid("The key must start with the name of a limiter.");
  const own = context.find(key);
  if (own !== undefined) {
    const { result, next, call } = updateRateLimit(own, args, context.nowMs);
    const isFirst = call === undefined && hadOneCall(own);
    const unchanged: Next = { value: String(own.value), ttlMs: "keep" };
    if (next !== undefined || isFirst !== hadOneCall(own)) context.write(toWrite(key, next ?? unchanged, isFirst));
    return result;
  }
  const shared = findShared(key, context);
  const { result, next, call } = updateRateLimit(shared, args, context.nowMs);
  if (next !== undefined && call !== undefined) {
    context.write(toWrite(key, inherit(next, shared, context.nowMs), call === "counts"));
  }
  return result;
}

function evict(limiter: Group, context: UpdateContext): void {
  const [oneCall = 0, severalCalls = 0] = limiter.ranks.map(({ size }) => size);
  if (oneCall >= Math.max(MIN_FORGETTABLE, severalCalls)) {
    context.write({ key: (oldestOf(limiter, Rank.oneCall) as StoredEntry).key, value: null });
    return;
  }
  const oldest = oldestOf(limiter, Rank.severalCalls) ?? oldestOf(limiter, Rank.oneCall) ?? oldestShared(limiter);
  const entry = context.find(oldest.key); // Deletes an entry that has expired.
  if (entry === undefined) return;
  context.write({ key: entry.key, value: null });
  if (entry.key !== lastKeyOf(entry.key)) merge(entry, context);
}

/** Returns the entry of `lastKeyOf` only if it is the only entry. */
function oldestShared({ name, ranks }: Group): StoredEntry {
  const [oldest, next] = ranks[Rank.shared]?.values() ?? [];
  return (oldest?.key === lastKeyOf(name) ? (next ?? oldest) : oldest) as StoredEntry;
}

/** Raises the shared entry of a key to at least the count and the time to live of the key's deleted entry. */
function merge(entry: StoredEntry, context: UpdateContext): void {
  const { nowMs } = context;
  const shared = findShared(entry.key, context) ?? entry;
  const fuller = fullnessOf(shared, nowMs) > fullnessOf(entry, nowMs) ? shared : entry;
  const ttlsMs = [entry, shared].map(({ due }) => (typeof due === "number" ? due - nowMs : SHARED_TTL_MS));
  const next = { value: String(fuller.value), ttlMs: Math.max(1, ...ttlsMs) };
  context.write(toWrite(sharedKeyOf(entry.key, context), next, false));
}

/** Returns the key of the entry that all keys of a limiter share, if not even its shared entries fit. */
const lastKeyOf = (key: string): string => `${keyGroupOf(key)}#`;

/** Returns the key of the entry into which an entry is merged. */
function sharedKeyOf(key: string, { quotaBytes }: UpdateContext): string {
  if (isSharedKey(key)) return lastKeyOf(key);
  const sharedCount = Math.ceil(quotaBytes / QUOTA_BYTES_PER_SHARED);
  return `${lastKeyOf(key)}${(Number.parseInt(key.slice(-8), 16) || 0) % sharedCount}`;
}

const findShared = (key: string, context: UpdateContext): StoredEntry | undefined =>
  context.find(sharedKeyOf(key, context)) ?? context.find(lastKeyOf(key));

/** When a key's own entry is copied from a shared window, makes the copy end at the same time as that window. */
const inherit = (next: Next, shared: StoredEntry | undefined, nowMs: number): Next =>
  next.ttlMs === "keep" && typeof shared?.due === "number" ? { ...next, ttlMs: Math.max(1, shared.due - nowMs) } : next;

const toWrite = (key: string, { value, ttlMs }: Next, isFirst: boolean): Write => ({
  key,
  value: value.slice(0, VALUE_LENGTH - 1).padEnd(VALUE_LENGTH - 1) + (isFirst ? FIRST_CALL : " "),
  expiry: ttlMs,
});
