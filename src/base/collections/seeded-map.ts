/**
 * A Map for keys that end users choose. The Map of a runtime takes quadratic time if its keys have equal hashes, and an
 * attacker can compute such keys: Bun hashes all text without a seed, and V8 does so for digits and for long text.
 */

import type { ShortLivedMap } from "./short-lived.ts";

type Slots<Value> = Map<string | number, Value> | ShortLivedMap<string | number, Value>;

/** A map leaves this many keys to the runtime, which is faster. Even if all collide, a lookup takes microseconds. */
export const MAX_UNSEEDED_KEYS = 1_024;

/**
 * Behaves like a Map, including the order of its entries. The random seed affects only the speed, so replicated state
 * can use this class.
 */
export class SeededMap<Value> {
  /**
   * The values, by the seeded hash of their key. A value is stored by its escaped key if the map was small, or if another
   * key had the same hash.
   */
  readonly #values: Slots<Value>;
  /** The key of each hash in `#values`. Null until the map is large. */
  #keys: Map<number, string> | null = null;

  /** @param values an empty map, in which this map stores its entries */
  constructor(values: Slots<Value> = new Map()) {
    this.#values = values;
  }

  get size(): number {
    return this.#values.size;
  }

  has(key: string): boolean {
    return this.#values.has(this.#slotOf(key));
  }

  get(key: string): Value | undefined {
    return this.#values.get(this.#slotOf(key));
  }

  set(key: string, value: Value): void {
    const slot = this.#slotOf(key);
    if (typeof slot === "number") this.#keys = (this.#keys ?? new Map()).set(slot, key);
    this.#values.set(slot, value);
  }

  delete(key: string): boolean {
    const slot = this.#slotOf(key);
    if (typeof slot === "number" && this.#keys?.delete(slot) && this.#keys.size === 0) this.#keys = null;
    return this.#values.delete(slot);
  }

  clear(): void {
    this.#values.clear();
    this.#keys = null;
  }

  values(): IterableIterator<Value> {
    return this.#values.values();
  }

  *[Symbol.iterator](): IterableIterator<[key: string, value: Value]> {
    for (const [slot, value] of this.#values.entries()) {
      yield [typeof slot === "string" ? unescapeKey(slot) : (this.#keys?.get(slot) as string), value];
    }
  }

  /** Returns the key in `#values` under which the value of a key is stored, or would be stored. */
  #slotOf(key: string): string | number {
    const escaped = escapeKey(key);
    if ((this.#keys === null && this.#values.size < MAX_UNSEEDED_KEYS) || this.#values.has(escaped)) return escaped;
    const hash = hashOf(key);
    return (this.#keys?.get(hash) ?? key) === key ? hash : escaped;
  }
}

const SLASH = 0x2f;
const DIGIT_NINE = 0x39;
/** The digits of the highest array index. */
const MAX_INDEX_LENGTH = 10;

/**
 * Puts a slash before a key that could be an array index. On Deno, even a lookup in a small Map adds its key to a table
 * of the whole process, in which such keys can collide.
 */
function escapeKey(key: string): string {
  const first = key.charCodeAt(0);
  return first === SLASH || (first <= DIGIT_NINE && key.length <= MAX_INDEX_LENGTH) ? `/${key}` : key;
}

const unescapeKey = (escaped: string): string => (escaped.charCodeAt(0) === SLASH ? escaped.slice(1) : escaped);

/** Created on first use, because some platforms forbid random numbers while a module loads. */
let seed: Int32Array | undefined;

/**
 * Returns HalfSipHash-1-3 of a text's UTF-16 code units. The result is cut to 30 bits, because runtimes store such a
 * number without allocating.
 */
function hashOf(text: string): number {
  seed ??= crypto.getRandomValues(new Int32Array(2));
  let v0 = seed[0] ?? 0;
  let v1 = seed[1] ?? 0;
  let v2 = v0 ^ 0x6c796765;
  let v3 = v1 ^ 0x74656462;
  const { length } = text;
  const last = length >> 1;
  // One round for each pair of code units, one for the rest together with the length, and three final rounds.
  for (let i = 0; i <= last + 3; i++) {
    let word = 0;
    if (i < last) word = text.charCodeAt(2 * i) | (text.charCodeAt(2 * i + 1) << 16);
    else if (i === last) word = (length << 25) | (length & 1 ? text.charCodeAt(length - 1) : 0);
    else if (i === last + 1) v2 ^= 0xff;
    v3 ^= word;
    v0 = (v0 + v1) | 0;
    v1 = rotate(v1, 5) ^ v0;
    v2 = (v2 + v3) | 0;
    v3 = rotate(v3, 8) ^ v2;
    v0 = (rotate(v0, 16) + v3) | 0;
    v3 = rotate(v3, 7) ^ v0;
    v2 = (v2 + v1) | 0;
    v1 = rotate(v1, 13) ^ v2;
    v2 = rotate(v2, 16);
    v0 ^= word;
  }
  return (v1 ^ v3) >>> 2;
}

const rotate = (word: number, bits: number): number => (word << bits) | (word >>> (32 - bits));
