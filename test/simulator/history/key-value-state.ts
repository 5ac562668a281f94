/**
 * The state of the key-value store, as far as it is known. A revision counts the changes of the whole store, also
 * of keys that are checked separately. So the model knows only a range for a revision, until a result shows its value.
 */

import type { Value } from "../../../src/features/key-value/commands.ts";

interface KeyState {
  readonly value: Value;
  /** The revision of the key is in this range. */
  readonly minRevision: number;
  readonly maxRevision: number;
}

/** The state of the keys that are checked together. */
export interface StoreState {
  /** The keys that exist. */
  readonly keys: ReadonlyMap<string, KeyState>;
  /** The lowest possible revision of the store. */
  readonly minRevision: number;
}

export const EMPTY_STORE: StoreState = { keys: new Map(), minRevision: 0 };

/** Returns null if the key does not exist. */
export const getValue = ({ keys }: StoreState, key: string): Value | null => keys.get(key)?.value ?? null;

/** Returns the range of the key's revision, which is 0 if the key does not exist. */
export function getRevisions({ keys }: StoreState, key: string): readonly [min: number, max: number] {
  const state = keys.get(key);
  return state === undefined ? [0, 0] : [state.minRevision, state.maxRevision];
}

/** Sets the value of a key and the range of its revision. Null removes the key. */
export function setValue(
  { keys, minRevision: minStoreRevision }: StoreState,
  key: string,
  value: Value | null,
  [minRevision, maxRevision]: readonly [min: number, max: number],
): StoreState {
  const changed = new Map(keys);
  if (value === null) changed.delete(key);
  else changed.set(key, { value, minRevision, maxRevision });
  return { keys: changed, minRevision: minStoreRevision };
}

/** Restricts the revision of a key to a range. Returns no state if this is impossible. */
export function restrictRevision(state: StoreState, key: string, min: number, max: number): StoreState[] {
  const [minKey, maxKey] = getRevisions(state, key);
  if (min <= minKey && max >= maxKey) return [state];
  const [newMin, newMax] = [Math.max(min, minKey), Math.min(max, maxKey)];
  if (newMin > newMax) return [];
  const restricted = setValue(state, key, getValue(state, key), [newMin, newMax]);
  return [{ ...restricted, minRevision: Math.max(state.minRevision, newMin) }];
}

/** Sets the revision of the store. Returns no state if this is impossible. */
export function setStoreRevision({ keys, minRevision }: StoreState, revision: number): StoreState[] {
  if (revision < minRevision) return [];
  const restricted = new Map<string, KeyState>();
  for (const [key, state] of keys) {
    if (state.minRevision > revision) return [];
    restricted.set(key, { ...state, maxRevision: Math.min(state.maxRevision, revision) });
  }
  return [{ keys: restricted, minRevision: revision }];
}

/** Returns the same string for equal states, and different strings for different states. */
export function describeStore({ keys, minRevision: minStoreRevision }: StoreState): string {
  const parts = [...keys]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([key, { value, minRevision, maxRevision }]) => {
      const revision = minRevision === maxRevision ? `${minRevision}` : `${minRevision} to ${maxRevision}`;
      return `${toText(key)} is ${toText(value)} (revision ${revision})`;
    });
  if (parts.length === 0) parts.push("no key exists");
  return [...parts, `the revision of the store is at least ${minStoreRevision}`].join(", ");
}

export function areEqual(a: Value | number | undefined, b: Value | number | undefined): boolean {
  if (!(a instanceof Uint8Array && b instanceof Uint8Array)) return a === b;
  return a.length === b.length && a.every((byte, i) => byte === b[i]);
}

/** Compares two strings, or two byte arrays. A string is neither less nor greater than bytes. */
export function isLess(a: Value, b: Value): boolean {
  if (typeof a === "string" && typeof b === "string") return a < b;
  if (typeof a === "string" || typeof b === "string") return false;
  const difference = a.findIndex((byte, i) => byte !== b[i]);
  if (difference === -1) return a.length < b.length;
  return difference < b.length && (a[difference] ?? 0) < (b[difference] ?? 0);
}

/** Converts a value to a number. Returns 0 for a missing key, and NaN if the value is not a safe integer. */
export function toNumber(value: Value | null): number {
  if (value === null) return 0;
  const number = typeof value === "string" && /^-?\d+$/.test(value) ? Number(value) : Number.NaN;
  return Number.isSafeInteger(number) ? number : Number.NaN;
}

/** Appends a suffix to a value. Returns null if one is a text and the other is bytes, because they can't be joined. */
export function concat(value: Value | null, suffix: Value): Value | null {
  if (value === null) return suffix;
  if (typeof value === "string" && typeof suffix === "string") return value + suffix;
  if (typeof value === "string" || typeof suffix === "string") return null;
  return Uint8Array.of(...value, ...suffix);
}

const encoder = new TextEncoder();
export const toBytes = (value: Value): Uint8Array => (typeof value === "string" ? encoder.encode(value) : value);

/** Returns JSON in which bytes differ from text. */
export const toText = (value: unknown): string =>
  JSON.stringify(value, (_, part: unknown) => (part instanceof Uint8Array ? { bytes: [...part] } : part));
