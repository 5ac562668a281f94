/**
 * Patches between two encoded states, so that a save has about the size of its change. They compare bytes, so the shape
 * of the state does not matter.
 *
 * As in rsync, a rolling hash finds blocks of the base in the target. Large blocks are searched first, because in
 * repetitive data a small block matches in many wrong places. Smaller blocks then fill the gaps around each change.
 *
 * A patch has the length of the target, and then pairs of new bytes (count, bytes) and a copy (count, offset in the
 * base).
 */

import { ByteReader, ByteWriter } from "../../../base/codec/bytes.ts";

/** A range of the target, from `start` to `end`, that equals the bytes of the base from `offset` on. */
interface Copy {
  readonly start: number;
  readonly end: number;
  readonly offset: number;
}

const BLOCK_SIZES = [8_192, 256, 16];
/** If at most this many new bytes are left, another search through the base is not worth its time. */
const SMALL_BYTES = 256;
const MULTIPLIER = 0x01000193;

export function createPatch(base: Uint8Array, target: Uint8Array): Uint8Array {
  // Begins with the common prefix and suffix as copies, even if they are empty, so that each gap lies between two
  // copies.
  const first = extend(base, target, { start: 0, end: 0, offset: 0 }, 0, target.length);
  const atEnd = { start: target.length, end: target.length, offset: base.length };
  let copies = [first, extend(base, target, atEnd, first.end, target.length)];
  const countNew = (): number => copies.reduce((left, { start, end }) => left - (end - start), target.length);
  for (const size of BLOCK_SIZES) {
    if (size <= base.length && countNew() > Math.max(size, SMALL_BYTES)) copies = fillGaps(base, target, copies, size);
  }
  const writer = new ByteWriter(countNew() + 12 * copies.length).count(target.length);
  let at = 0;
  for (const { start, end, offset } of copies) {
    if (end === at) continue;
    writer.count(start - at);
    if (start > at) writer.raw(target.slice(at, start));
    writer.count(end - start).count(offset);
    at = end;
  }
  return writer.finish();
}

/** @throws RangeError if the patch is invalid, reaches beyond the base, or its target has more than `maxBytes` */
export function applyPatch(base: Uint8Array, patch: Uint8Array, maxBytes: number): Uint8Array {
  const reader = new ByteReader(patch);
  const length = reader.count();
  if (length > maxBytes) throw new RangeError("the result of a patch is too large");
  const target = new Uint8Array(length);
  let at = 0;
  while (reader.remaining > 0) {
    const added = reader.count();
    target.set(reader.raw(added), at);
    const copied = reader.count();
    const offset = reader.count();
    if (offset + copied > base.length) throw new RangeError("a patch reaches beyond its base");
    target.set(base.subarray(offset, offset + copied), at + added);
    at += added + copied;
  }
  if (at !== length) throw new RangeError("a patch ends too early");
  return target;
}

/** Makes a copy as long as possible in both directions, between `min` and `max` in the target. */
function extend(base: Uint8Array, target: Uint8Array, copy: Copy, min: number, max: number): Copy {
  const shift = copy.offset - copy.start;
  let { start, end } = copy;
  for (const limit = Math.max(min, -shift); start > limit && target[start - 1] === base[start - 1 + shift];) start--;
  for (const limit = Math.min(max, base.length - shift); end < limit && target[end] === base[end + shift];) end++;
  return { start, end, offset: start + shift };
}

/** Searches the gaps between the copies for blocks of this size. Returns the old and the new copies, in order. */
function fillGaps(base: Uint8Array, target: Uint8Array, copies: readonly Copy[], size: number): Copy[] {
  const blocks = new Blocks(base, size);
  const filled: Copy[] = [];
  let at = 0;
  for (const next of copies) {
    for (let copy = blocks.find(target, at, next.start); copy !== null; copy = blocks.find(target, at, next.start)) {
      filled.push(copy);
      at = copy.end;
    }
    filled.push(next);
    at = next.end;
  }
  return filled;
}

/**
 * A hash table of the blocks of a base. If several blocks fall into the same slot of the table, it keeps only the
 * first.
 */
class Blocks {
  readonly #base: Uint8Array;
  readonly #size: number;
  /** The factor of the byte that leaves the rolling hash. */
  readonly #power: number;
  readonly #unusedBits: number;
  readonly #hashes: Int32Array;
  /** The offset in the base at which each slot's block ends; 0 for an empty slot. */
  readonly #ends: Int32Array;

  constructor(base: Uint8Array, size: number) {
    this.#base = base;
    this.#size = size;
    this.#power = 1;
    for (let i = 0; i < size; i++) this.#power = Math.imul(this.#power, MULTIPLIER);
    this.#unusedBits = Math.clz32(Math.max(255, (2 * base.length) / size));
    this.#hashes = new Int32Array(2 ** (32 - this.#unusedBits));
    this.#ends = new Int32Array(this.#hashes.length);
    for (let end = size; end <= base.length; end += size) {
      const hash = hashOf(base, end - size, end);
      const slot = slotOf(hash, this.#unusedBits);
      if (this.#ends[slot] !== 0) continue;
      this.#hashes[slot] = hash;
      this.#ends[slot] = end;
    }
  }

  /** Returns the first copy between `min` and `max` in the target that contains a block; null if there is none. */
  find(target: Uint8Array, min: number, max: number): Copy | null {
    const size = this.#size;
    const power = this.#power;
    const unusedBits = this.#unusedBits;
    const hashes = this.#hashes;
    const ends = this.#ends;
    if (max - min < size) return null;
    for (let start = min, hash = hashOf(target, min, min + size); ; start++) {
      const slot = slotOf(hash, unusedBits);
      if (hashes[slot] === hash && ends[slot] !== 0) {
        const offset = (ends[slot] as number) - size;
        const ahead = extend(this.#base, target, { start, end: start, offset }, start, max);
        if (ahead.end - start >= size) return extend(this.#base, target, ahead, min, max);
        ends[slot] = 0; // Drops a colliding block, because a user could choose bytes that collide at every position.
      }
      if (start + size === max) return null;
      const left = Math.imul(target[start] as number, power);
      hash = (Math.imul(hash, MULTIPLIER) + (target[start + size] as number) - left) | 0;
    }
  }
}

const slotOf = (hash: number, unusedBits: number): number => Math.imul(hash, 0x9e3779b1) >>> unusedBits;

function hashOf(bytes: Uint8Array, start: number, end: number): number {
  let hash = 0;
  for (let at = start; at < end; at++) hash = (Math.imul(hash, MULTIPLIER) + (bytes[at] as number)) | 0;
  return hash;
}
