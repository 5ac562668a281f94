/** The keys of rate limits come from requests, so they can be any value, of any size. The cluster gets only a hash. */

import { encodeText } from "../../platform/codec/bytes.ts";
import { sha256 } from "../../platform/codec/sha256.ts";

/** 40 hex digits are 160 bits, so finding two keys with the same hash takes about 2^80 attempts. */
const HASH_LENGTH = 40;

/** Returns a hash of the type and the content of a value. It is the same in all processes. */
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
