/**
 * The storage of an actor's rows, in the state machine and in the host. Rows are packed into pages of about 2 KiB, as in
 * the leaves of a B-tree. A small row then takes little more memory than its bytes, and a snapshot, a load or a deletion
 * of the actor handles a hundred rows at a time.
 *
 * A page is a sequence of rows in the order of their keys. Each row is its key and its encoded value, both after their
 * length. A page is never empty, and never changes. A save lists its changes in the same format.
 */

import { ByteReader, ByteWriter, textBytes } from "../../../platform/codec/bytes.ts";
import type { Tree } from "../../../platform/runtime/tree.ts";

/** The pages of one actor, by their first key. */
export type Pages = Tree<string, Uint8Array>;

/** A key with its encoded value. */
export type EncodedRow = readonly [key: string, value: Uint8Array];

/** The value of a change that deletes a row. No encoded value is empty. */
export const DELETED: Uint8Array = new Uint8Array();
/** The longest key, in UTF-16 units. */
export const MAX_ROW_KEY_LENGTH = 1_024;
/** The most that one call writes, by `bytesOfRow`. Therefore also the size of the largest row. */
export const MAX_WRITTEN_BYTES = 256 * 1024;
/** The most bytes of pages in one answer. It fits into the smallest message that a configuration allows. */
export const MAX_LOADED_BYTES = 512 * 1024;

/** Only a page with a single row is larger. */
const PAGE_BYTES = 2 * 1024;
const SMALL_PAGE_BYTES = PAGE_BYTES / 4;
const MAX_ASCII = 0x7f;

const bytesWithLength = (length: number): number => length + (length < 2 ** 7 ? 1 : length < 2 ** 14 ? 2 : 3);

/** Returns the size of a row in a page, or of a change in a save. */
export const bytesOfRow = (key: string, value: Uint8Array): number =>
  bytesWithLength(textBytes(key)) + bytesWithLength(value.length);

const writeRow = (writer: ByteWriter, [key, value]: EncodedRow): ByteWriter =>
  writer.shortText(key).count(value.length).raw(value);

/** Returns the changes of a save or a call in the order of their keys. */
export const sortChanges = (changes: ReadonlyMap<string, Uint8Array>): EncodedRow[] =>
  [...changes].sort(([one], [other]) => (one < other ? -1 : 1));

export const packRows = (rows: readonly EncodedRow[]): Uint8Array => rows.reduce(writeRow, new ByteWriter()).finish();

/** Returns the rows of a page, or the changes of a save. @throws RangeError, TypeError if the bytes are invalid */
export function unpackRows(bytes: Uint8Array): EncodedRow[] {
  const rows: EncodedRow[] = [];
  let previous: string | null = null;
  for (const reader = new ByteReader(bytes); reader.remaining > 0; ) {
    const key = reader.shortText();
    const value = reader.raw(reader.count());
    if (previous !== null && key <= previous) throw new RangeError("rows are not in the order of their keys");
    if (key.length > MAX_ROW_KEY_LENGTH || value.length > MAX_WRITTEN_BYTES) throw new RangeError("a row is too large");
    rows.push([key, value]);
    previous = key;
  }
  return rows;
}

export const firstKeyOf = (page: Uint8Array): string => new ByteReader(page).shortText();

/** Returns the first key of the page that has a key, or would get it. Undefined if there are no pages. */
export const pageOf = (pages: Pages, key: string): string | undefined =>
  pages.getPairOrNextLower(key)?.[0] ?? pages.minKey();

/** Returns the encoded value of a row. */
export function findRow(pages: Pages, key: string): Uint8Array | undefined {
  const page = pages.getPairOrNextLower(key)?.[1];
  if (page === undefined) return undefined;
  const cursor = new Cursor(page);
  return cursor.seek(key) ? cursor.value : undefined;
}

/** Stores a page in `Pages`, or deletes it if `page` is null. */
type PutPage = (firstKey: string, page: Uint8Array | null) => void;

/**
 * Applies changes, and returns by how much the number of rows has grown. It reads only the affected pages, and the
 * neighbours of those that have become small.
 *
 * @param changes in the order of their keys
 */
export function changeRows(pages: Pages, changes: readonly EncodedRow[], put: PutPage): number {
  const written: string[] = [];
  let growth = 0;
  for (const [firstKey, ofPage] of groupByPage(pages, changes)) {
    const before = (firstKey !== undefined && pages.get(firstKey)) || new Uint8Array();
    const { bytes, addedRows } = merge(before, ofPage);
    const after = new Map(split(bytes).map((page) => [firstKeyOf(page), page]));
    for (const [key, page] of after) put(key, page);
    if (firstKey !== undefined && !after.has(firstKey)) put(firstKey, null);
    written.push(...after.keys());
    growth += addedRows;
  }
  for (const firstKey of written) joinIfSmall(pages, firstKey, put);
  return growth;
}

/** Joins a small page with a neighbour that has room, so that deleting rows also frees the memory of their pages. */
function joinIfSmall(pages: Pages, firstKey: string, put: PutPage): void {
  const page = pages.get(firstKey);
  if (page === undefined || page.length >= SMALL_PAGE_BYTES) return;
  const own = [firstKey, page] as const;
  for (const [left, right] of [
    [pages.nextLowerPair(firstKey), own],
    [own, pages.nextHigherPair(firstKey)],
  ]) {
    if (left === undefined || right === undefined || left[1].length + right[1].length > PAGE_BYTES) continue;
    put(left[0], new ByteWriter().raw(left[1]).raw(right[1]).finish().slice());
    put(right[0], null);
    return;
  }
}

function groupByPage(pages: Pages, changes: readonly EncodedRow[]): Map<string | undefined, EncodedRow[]> {
  const groups = new Map<string | undefined, EncodedRow[]>();
  for (const change of changes) {
    const firstKey = pageOf(pages, change[0]);
    const group = groups.get(firstKey);
    if (group === undefined) groups.set(firstKey, [change]);
    else group.push(change);
  }
  return groups;
}

/** Returns the rows of a page after the changes. They might not fit into one page. */
function merge(page: Uint8Array, changes: readonly EncodedRow[]): { bytes: Uint8Array; addedRows: number } {
  const writer = new ByteWriter(changes.reduce((sum, [key, value]) => sum + bytesOfRow(key, value), page.length));
  const cursor = new Cursor(page);
  let addedRows = 0;
  for (const change of changes) {
    const { start } = cursor;
    const exists = cursor.seek(change[0]);
    const isKept = change[1].length > 0;
    writer.raw(page.subarray(start, cursor.start));
    if (exists) cursor.next();
    if (isKept) writeRow(writer, change);
    addedRows += Number(isKept) - Number(exists);
  }
  return { bytes: writer.raw(page.subarray(cursor.start)).finish(), addedRows };
}

/** Cuts rows into pages of about equal size. Each page is a copy, so that it keeps no larger buffer in memory. */
function split(bytes: Uint8Array): Uint8Array[] {
  const pages: Uint8Array[] = [];
  const evenBytes = bytes.length / Math.ceil(bytes.length / PAGE_BYTES);
  let start = 0;
  for (const cursor = new Cursor(bytes); bytes.length - start > PAGE_BYTES && cursor.hasRow; cursor.next()) {
    const filled = cursor.start - start;
    if (filled === 0 || (filled < evenBytes && cursor.end - start <= PAGE_BYTES)) continue;
    pages.push(bytes.slice(start, cursor.start));
    start = cursor.start;
  }
  if (start < bytes.length) pages.push(bytes.slice(start));
  return pages;
}

/** Moves through the rows of a valid page, without decoding them. */
class Cursor {
  readonly #page: Uint8Array;
  readonly #reader: ByteReader;
  /** The offset of the present row. After the last row, this is the length of the page. */
  start = 0;
  /** The offset of the next row. */
  end = 0;
  #keyStart = 0;
  #keyLength = 0;
  #valueLength = 0;

  constructor(page: Uint8Array) {
    this.#page = page;
    this.#reader = new ByteReader(page);
    this.next();
  }

  get hasRow(): boolean {
    return this.start < this.#page.length;
  }

  get value(): Uint8Array {
    return this.#page.subarray(this.end - this.#valueLength, this.end);
  }

  next(): void {
    const reader = this.#reader;
    this.start = this.end;
    if (!this.hasRow) return;
    this.#keyLength = reader.count();
    this.#keyStart = this.#page.length - reader.remaining;
    reader.skip(this.#keyLength);
    this.#valueLength = reader.count();
    reader.skip(this.#valueLength);
    this.end = this.#page.length - reader.remaining;
  }

  /** Moves forward to the first row whose key is not before `key`. Returns whether that row has this key. */
  seek(key: string): boolean {
    for (; this.hasRow; this.next()) {
      const order = this.#compareWith(key);
      if (order >= 0) return order === 0;
    }
    return false;
  }

  /** Compares the present key with `key`, as JavaScript compares strings. A key in ASCII needs no decoding for that. */
  #compareWith(key: string): number {
    for (let i = 0; i < this.#keyLength && i < key.length; i++) {
      const byte = this.#page[this.#keyStart + i] ?? 0;
      if (byte > MAX_ASCII) {
        const own = firstKeyOf(this.#page.subarray(this.start));
        return own < key ? -1 : Number(own > key);
      }
      if (byte !== key.charCodeAt(i)) return byte - key.charCodeAt(i);
    }
    return this.#keyLength - key.length;
  }
}
