/**
 * The state of the key-value store, as far as it is known. A revision counts the changes of the whole store, also
 * of keys that are checked separately. So the model knows only a range for a revision, until a result shows its value.
 */

/** The kinds of values that the model knows. */
export type Value = string | number | Uint8Array | { readonly number: number };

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

export const areEqual = (a: unknown, b: unknown): boolean =>
  a === b || (typeof a === "object" && typeof b === "object" && toText(a) === toText(b));

/** Converts a value to a number. Returns 0 for a missing key, and NaN if the value is not a safe integer. */
export function toNumber(value: Value | null): number {
  if (value === null) return 0;
  return Number.isSafeInteger(value) ? Number(value) : Number.NaN;
}

/** Appends a suffix to a value. Returns null unless both are strings, or both are bytes. */
export function concat(value: Value | null, suffix: string | Uint8Array): string | Uint8Array | null {
  if (value === null) return suffix;
  if (typeof value === "string" && typeof suffix === "string") return value + suffix;
  return value instanceof Uint8Array && suffix instanceof Uint8Array ? Uint8Array.of(...value, ...suffix) : null;
}

const encoder = new TextEncoder();
export const toBytes = (value: string | Uint8Array): Uint8Array =>
  typeof value === "string" ? encoder.encode(value) : value;

/** Returns JSON in which bytes differ from text. */
export const toText = (value: unknown): string =>
  JSON.stringify(value, (_, part: unknown) => (part instanceof Uint8Array ? { bytes: [...part] } : part));
