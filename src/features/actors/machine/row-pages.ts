/**
 * The storage of an actor's rows, in the state machine and in the executor. Rows are packed into pages of about 2 KiB,
 * as in the leaves of a B-tree. A small row then takes little more memory than its bytes, and a snapshot, a load or a
 * deletion of the actor handles a hundred rows at a time.
 *
 * A page is a sequence of rows in the order of their keys. Each row is its key and its encoded value, both after their
 * length. A page is never empty, and never changes. A save lists its changes in the same format.
 */

import { ByteReader, ByteWriter, utf8Length } from "../../../base/codec/bytes.ts";
import type { Tree } from "../../../base/collections/tree.ts";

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
/**
 * The maximum total size of the pages in one response. It fits into the smallest message that a configuration allows.
 */
export const MAX_LOADED_BYTES = 512 * 1024;

/** Only a page with a single row is larger. */
const PAGE_BYTES = 2 * 1024;
const SMALL_PAGE_BYTES = PAGE_BYTES / 4;
const NO_PAGE = [null, new Uint8Array()] as const;
const MAX_ASCII = 0x7f;

const bytesWithLength = (length: number): number => length + (length < 2 ** 7 ? 1 : length < 2 ** 14 ? 2 : 3);

/** Returns the size of a row in a page, or of a change in a save. */
export const bytesOfRow = (key: string, value: Uint8Array): number =>
  bytesWithLength(utf8Length(key)) + bytesWithLength(value.length);

const writeRow = (writer: ByteWriter, [key, value]: EncodedRow): ByteWriter =>
  writer.shortText(key).count(value.length).raw(value);

/** Returns the changes of a save or a call in the order of their keys. */
export const sortChanges = (changes: Iterable<EncodedRow>): EncodedRow[] =>
  [...changes].sort(([one], [other]) => (one < other ? -1 : 1));

export const packRows = (rows: readonly EncodedRow[]): Uint8Array => rows.reduce(writeRow, new ByteWriter(64)).finish();

/** Returns the rows of a page, or the changes of a save. @throws RangeError, TypeError if the bytes are invalid */
export function unpackRows(bytes: Uint8Array): EncodedRow[] {
  const rows: EncodedRow[] = [];
  let previous: string | null = null;
  for (const reader = new ByteReader(bytes); reader.remaining > 0;) {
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
export const pageKeyOf = (pages: Pages, key: string): string | undefined =>
  pages.getPairOrNextLower(key)?.[0] ?? pages.minKey();

/** Returns the encoded value of a row. */
export function findRow(pages: Pages, key: string): Uint8Array | undefined {
  const page = pages.getPairOrNextLower(key)?.[1];
  if (page === undefined) return undefined;
  const offsets = offsetsOf(page);
  const { index, exists } = search(page, offsets, key);
  if (!exists) return undefined;
  const end = offsets[index + 1] ?? 0;
  return page.subarray(end - lengthAt(page, skip(page, offsets[index] ?? 0)), end);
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
  const smallKeys: string[] = [];
  let growth = 0;
  for (const group of groupByPage(pages, changes)) {
    const { bytes, addedRows } = merge(group.page, group.changes);
    let isReplaced = false;
    for (const page of split(bytes)) {
      const firstKey = firstKeyOf(page);
      put(firstKey, page);
      isReplaced ||= firstKey === group.firstKey;
      if (page.length < SMALL_PAGE_BYTES) smallKeys.push(firstKey);
    }
    if (group.firstKey !== null && !isReplaced) put(group.firstKey, null);
    growth += addedRows;
  }
  for (const firstKey of smallKeys) joinIfSmall(pages, firstKey, put);
  return growth;
}

/**
 * Merges a small page into a neighbour that has free space, so that deleting rows also frees the memory of their pages.
 */
function joinIfSmall(pages: Pages, firstKey: string, put: PutPage): void {
  const page = pages.get(firstKey);
  if (page === undefined || page.length >= SMALL_PAGE_BYTES) return;
  const own = [firstKey, page] as const;
  for (const [left, right] of [
    [pages.nextLowerPair(firstKey), own],
    [own, pages.nextHigherPair(firstKey)],
  ]) {
    if (left === undefined || right === undefined || left[1].length + right[1].length > PAGE_BYTES) continue;
    put(left[0], concat([left[1], right[1]]));
    put(right[0], null);
    return;
  }
}

/** A page with its changes. If an actor has no rows yet, `firstKey` is null, and the page is empty. */
interface ChangedPage {
  readonly firstKey: string | null;
  readonly page: Uint8Array;
  readonly changes: EncodedRow[];
}

function groupByPage(pages: Pages, changes: readonly EncodedRow[]): ChangedPage[] {
  const groups: ChangedPage[] = [];
  for (const change of changes) {
    const [firstKey, page] = pages.getPairOrNextLower(change[0]) ?? pages.nextHigherPair(undefined) ?? NO_PAGE;
    const last = groups.at(-1);
    if (last?.page === page) last.changes.push(change);
    else groups.push({ firstKey, page, changes: [change] });
  }
  return groups;
}

/** Returns the rows of a page after the changes. They might not fit into one page. */
function merge(page: Uint8Array, changes: readonly EncodedRow[]): { bytes: Uint8Array; addedRows: number } {
  const offsets = offsetsOf(page);
  const parts: Uint8Array[] = [];
  let kept = 0;
  let addedRows = 0;
  for (const change of changes) {
    const { index, exists } = search(page, offsets, change[0]);
    const isDeletion = change[1].length === 0;
    parts.push(page.subarray(offsets[kept], offsets[index]));
    if (!isDeletion) parts.push(packRows([change]));
    kept = index + Number(exists);
    addedRows += Number(!isDeletion) - Number(exists);
  }
  parts.push(page.subarray(offsets[kept]));
  return { bytes: concat(parts), addedRows };
}

/** The result has a buffer of its own, so that a page keeps nothing else in memory. */
function concat(parts: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

/** Cuts rows into pages of about equal size. */
function split(bytes: Uint8Array): Uint8Array[] {
  if (bytes.length <= PAGE_BYTES) return bytes.length === 0 ? [] : [bytes];
  const evenBytes = bytes.length / Math.ceil(bytes.length / PAGE_BYTES);
  const pages: Uint8Array[] = [];
  let start = 0;
  let end = 0;
  for (const next of offsetsOf(bytes)) {
    if (end > start && (end - start >= evenBytes || next - start > PAGE_BYTES)) {
      pages.push(bytes.slice(start, end));
      start = end;
    }
    end = next;
  }
  return [...pages, bytes.slice(start)];
}

// The functions below read valid pages without a `ByteReader`, because they take most of the time of a call.

/** Returns the length that is encoded at `at`. A length in a page has at most three bytes. */
function lengthAt(page: Uint8Array, at: number): number {
  const byte = page[at] ?? 0;
  return byte < 128 ? byte : byte - 128 + 128 * lengthAt(page, at + 1);
}

/** Returns the offset after the key or value whose length is at `at`. */
const skip = (page: Uint8Array, at: number): number => at + bytesWithLength(lengthAt(page, at));

/** Returns the offset of each row of a page, and then the length of the page. */
function offsetsOf(page: Uint8Array): number[] {
  const offsets = [0];
  for (let at = 0; at < page.length; offsets.push(at)) at = skip(page, skip(page, at));
  return offsets;
}

/** Returns the index of the row with this key, or the index at which that row belongs. */
function search(page: Uint8Array, offsets: readonly number[], key: string): { index: number; exists: boolean } {
  let low = 0;
  let high = offsets.length - 1;
  while (low < high) {
    const middle = (low + high) >> 1;
    const order = compareKey(page, offsets[middle] ?? 0, key);
    if (order === 0) return { index: middle, exists: true };
    if (order < 0) low = middle + 1;
    else high = middle;
  }
  return { index: low, exists: false };
}

/** Compares the key at `at` with `key`, as JavaScript compares strings. A key in ASCII needs no decoding for that. */
function compareKey(page: Uint8Array, at: number, key: string): number {
  const length = lengthAt(page, at);
  const start = skip(page, at) - length;
  for (let i = 0; i < length && i < key.length; i++) {
    const byte = page[start + i] ?? 0;
    if (byte > MAX_ASCII) {
      const own = firstKeyOf(page.subarray(at));
      return own < key ? -1 : Number(own > key);
    }
    if (byte !== key.charCodeAt(i)) return byte - key.charCodeAt(i);
  }
  return length - key.length;
}
