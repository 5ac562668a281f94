/**
 * Limits the keys of a value while it is decoded. A sender can choose keys with equal hashes, and filling an object, a
 * Map or a Set with such keys takes quadratic time. No type of key is safe on every runtime: Bun hashes all keys without
 * a seed, and V8 does so for numbers, bigints, digits and long text.
 *
 * The limits count keys and ignore their hashes, so that all runtimes accept the same values.
 */

import type { ByteReader } from "./bytes.ts";

/** Both methods throw a RangeError if the value exceeds the limit. */
export interface KeyLimit {
  /** Counts the key of a Map, or the member of a Set. */
  addKey(key: unknown): void;
  /** Counts a property of an object. */
  addProperty(name: string): void;
}

/** Colliding numbers take about a second at this limit. */
export const MAX_NUMERIC_KEYS = 16_384;
/** Colliding keys take a few milliseconds at this limit. */
const MAX_USER_KEYS = 1_024;
/** V8 hashes only the length of very long text, and keeps the names of properties in one table for the whole process. */
const MAX_USER_KEY_LENGTH = 1_024;
/** A bigint counts as this many keys, because colliding bigints take several times as long as numbers. */
const KEYS_PER_BIGINT = 16;
/** No value of at most this size exceeds the limits of `decodeUntrusted`. */
export const MIN_REJECTED_BYTES = MAX_NUMERIC_KEYS / KEYS_PER_BIGINT;

const weightOf = (key: unknown): number => (typeof key === "bigint" ? KEYS_PER_BIGINT : 1);

/** Returns how much a key counts toward `MAX_NUMERIC_KEYS`. */
export const numericWeightOf = (key: unknown): number =>
  typeof key === "number" || typeof key === "bigint" ? weightOf(key) : 0;

class ProgramKeyLimit implements KeyLimit {
  #count = 0;

  addKey(key: unknown): void {
    this.#count += numericWeightOf(key);
    if (this.#count <= MAX_NUMERIC_KEYS) return;
    throw new RangeError(
      `Maps and Sets in a message can have at most ${MAX_NUMERIC_KEYS} numbers as keys, and a bigint counts as ${KEYS_PER_BIGINT}: use text as keys, or an array`,
    );
  }

  addProperty(): void {}
}

class UserKeyLimit implements KeyLimit {
  #count = 0;
  /** The names of the properties so far. They are sorted instead of hashed, because they might collide. */
  readonly #names: string[] = [];

  addKey(key: unknown): void {
    this.#count += weightOf(key);
    if (this.#count <= MAX_USER_KEYS && (typeof key !== "string" || key.length <= MAX_USER_KEY_LENGTH)) return;
    throw new RangeError(
      `with an access token, the objects, Maps and Sets of a value can together have at most ${MAX_USER_KEYS} keys of up to ${MAX_USER_KEY_LENGTH} characters, and a bigint counts as ${KEYS_PER_BIGINT}: send an array`,
    );
  }

  /** Counts each name once, so that a value can have many objects of one type. */
  addProperty(name: string): void {
    let start = 0;
    for (let end = this.#names.length; start < end;) {
      const middle = (start + end) >> 1;
      const other = this.#names[middle] as string;
      if (other === name) return;
      if (other < name) start = middle + 1;
      else end = middle;
    }
    this.addKey(name);
    this.#names.splice(start, 0, name);
  }
}

/** Returns the limit for a value from a program with a secret, which can have any number of strings as keys. */
export const limitProgramKeys = ({ remaining }: ByteReader): KeyLimit | null =>
  remaining > MIN_REJECTED_BYTES ? new ProgramKeyLimit() : null;

/**
 * Returns the limit for a value that can come from a user with an access token. A value with fewer bytes than the limit
 * has keys is harmless, and is not counted.
 */
export const limitUserKeys = ({ remaining }: ByteReader): KeyLimit | null =>
  remaining > MAX_USER_KEYS ? new UserKeyLimit() : null;
