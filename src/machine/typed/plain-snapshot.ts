/**
 * Writes a plain state as pieces of bytes, and reads it again. The first value is the root, with its Maps and Sets left
 * empty. The content of each Map and Set follows, in the order in which they were found: first its size, and then its
 * entries. Maps and Sets inside these entries are again left empty, and follow later. Each piece starts with its
 * sequence number, and contains the text of each object key only once: see `WriteOptions.keyNumbers`.
 */

import { ByteReader, ByteWriter } from "../../platform/codec/bytes.ts";
import { type Collection, isObject } from "../../platform/codec/plain-value.ts";
import { readValue, type SnapshotReading, type WriteOptions, writeValue } from "../../platform/codec/value-codec.ts";

/** Extra buffer space for the last value of a piece, which can go beyond the piece's size limit. */
const LAST_VALUE_BYTES = 8 * 1024;

/** The content of a Map or Set before it was changed, as arrays, because copying a Map takes ten times as long. */
export interface CollectionCopy {
  readonly keys: readonly unknown[];
  /** The values of a Map. Empty for a Set. */
  readonly values: readonly unknown[];
}

export const copyCollection = (collection: Collection): CollectionCopy => ({
  keys: Array.from(collection.keys()),
  values: collection instanceof Map ? Array.from(collection.values()) : [],
});

/**
 * The pieces of a state as it was when this snapshot was created. Before a Map or Set changes, the owner of the state
 * has to call `useCopy` if `needsCopy` returns true. Objects and arrays in a state never change.
 */
export class PlainSnapshot implements IterableIterator<Uint8Array> {
  readonly #pieces: Generator<Uint8Array, undefined>;
  readonly #maxPieceBytes: number;
  /**
   * The old content of the Maps and Sets that have changed since the snapshot began. Null for a collection that is
   * already written.
   */
  readonly #copies = new Map<Collection, CollectionCopy | null>();
  readonly #onEnd: () => void;
  readonly #keyNumbers = new Map<string, number>();
  #pieceNumber = 0;
  /** The first buffer starts small, because most states are far smaller than a piece. */
  #piece = new ByteWriter().count(0);

  constructor(root: unknown, maxPieceBytes: number, onEnd: () => void) {
    this.#pieces = this.#write(root);
    this.#maxPieceBytes = maxPieceBytes;
    this.#onEnd = onEnd;
  }

  [Symbol.iterator](): this {
    return this;
  }

  next(): IteratorResult<Uint8Array, undefined> {
    const next = this.#pieces.next();
    if (next.done === true) this.#onEnd();
    return next;
  }

  return(): IteratorResult<Uint8Array, undefined> {
    this.#onEnd();
    return this.#pieces.return(undefined);
  }

  /** Whether the content of a Map or Set has to be copied before it changes. */
  needsCopy(collection: Collection): boolean {
    return !this.#copies.has(collection);
  }

  useCopy(collection: Collection, copy: CollectionCopy): void {
    this.#copies.set(collection, copy);
  }

  *#write(root: unknown): Generator<Uint8Array, undefined> {
    const found: Collection[] = [];
    const onDetached = (collection: Collection): void => void found.push(collection);
    const options: WriteOptions = { onDetached, keyNumbers: this.#keyNumbers, isTrusted: true };
    writeValue(this.#piece, root, options);
    for (const collection of found) {
      if (this.#isFull) yield this.#takePiece();
      this.#piece.count(this.#copies.get(collection)?.keys.length ?? collection.size);
      for (const [key, value] of this.#entriesOf(collection)) {
        if (this.#isFull) yield this.#takePiece();
        writeValue(this.#piece, key, options);
        if (collection instanceof Map) writeValue(this.#piece, value, options);
      }
      this.#copies.set(collection, null);
    }
    yield this.#piece.finish();
  }

  get #isFull(): boolean {
    return this.#piece.length >= this.#maxPieceBytes;
  }

  #takePiece(): Uint8Array {
    const full = this.#piece.finish();
    this.#piece = new ByteWriter(this.#maxPieceBytes + LAST_VALUE_BYTES).count(++this.#pieceNumber);
    this.#keyNumbers.clear();
    return full;
  }

  /** Yields the entries of a Map or Set. If it changes in between, continues with those of the copy. */
  *#entriesOf(collection: Collection): Generator<readonly [unknown, unknown], undefined> {
    let at = 0;
    if (!this.#copies.has(collection)) {
      for (const entry of collection.entries()) {
        yield entry;
        at++;
        if (this.#copies.has(collection)) break;
      }
    }
    const { keys, values } = this.#copies.get(collection) ?? EMPTY;
    for (; at < keys.length; at++) yield [keys[at], values[at]];
  }
}

const EMPTY: CollectionCopy = { keys: [], values: [] };

/**
 * The roots that readers have returned. They contain only plain values that are used nowhere else, so one `PlainState`
 * can use each without copying it.
 */
const decodedRoots = new WeakSet<object>();

/** Whether a reader has returned this root and no state uses it yet. The next call with the same root returns false. */
export const takeDecodedRoot = (root: unknown): boolean => isObject(root) && decodedRoots.delete(root);

/** A Map or Set whose content follows in a later piece. */
interface Found {
  readonly collection: Collection;
  /** The nesting depth of its items. */
  readonly depth: number;
}

/** Reads a state from the pieces of a `PlainSnapshot`. */
export class PlainStateReader {
  readonly #found: Found[] = [];
  readonly #reading: SnapshotReading = {
    onDetached: (collection, depth) => void this.#found.push({ collection, depth }),
    keys: [],
  };
  #root: unknown;
  #pieceCount = 0;
  /** How many of `#found` are complete or being filled. */
  #startedCount = 0;
  /** How many items the collection that is being filled still lacks. */
  #missingItems = 0;
  #isFinished = false;

  /** Adds the next piece. @throws RangeError, TypeError if it is invalid */
  add(piece: Uint8Array): void {
    const reader = new ByteReader(piece);
    const number = reader.count();
    const expected = this.#pieceCount;
    if (number !== expected) throw new RangeError(`expected piece ${expected} of a state, not piece ${number}`);
    this.#reading.keys.length = 0;
    if (number === 0) this.#root = readValue(reader, this.#reading);
    while (reader.remaining > 0) this.#readNext(reader);
    this.#pieceCount++;
  }

  /** Returns the root of the state. Can be called once. @throws RangeError if pieces are missing */
  finish(): unknown {
    const isWhole = this.#startedCount === this.#found.length && this.#missingItems === 0;
    if (this.#pieceCount === 0 || !isWhole) throw new RangeError("the last pieces of a state are missing");
    if (this.#isFinished) throw new RangeError("the state has been returned already");
    this.#isFinished = true;
    if (isObject(this.#root)) decodedRoots.add(this.#root);
    return this.#root;
  }

  #readNext(reader: ByteReader): void {
    if (this.#missingItems === 0) {
      if (this.#startedCount === this.#found.length) throw new RangeError(`${reader.remaining} bytes too many`);
      this.#startedCount++;
      this.#missingItems = reader.count();
      return;
    }
    const found = this.#found[this.#startedCount - 1];
    if (found === undefined) return;
    this.#missingItems--;
    const { collection, depth } = found;
    const { size } = collection;
    const key = readValue(reader, this.#reading, depth);
    if (collection instanceof Map) collection.set(key, readValue(reader, this.#reading, depth));
    else collection.add(key);
    if (isObject(key) || collection.size === size) throw new RangeError("a Map or Set has an invalid key");
  }
}
