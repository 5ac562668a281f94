/**
 * All rows of an actor at one moment, in its executor. A `RowSet` never changes, and shares its unchanged pages with
 * the set that it was made from. So a call, a save and a running `list` each keep a version of their own at almost no
 * cost, and a rollback only returns to an earlier version.
 */

import { emptyTree } from "../../../base/collections/tree.ts";
import {
  changeRows,
  type EncodedRow,
  findRow,
  firstKeyOf,
  type Pages,
  pageKeyOf,
  sortChanges,
  unpackRows,
} from "../machine/row-pages.ts";

/** The keys that are at least `start`, and less than `end`. */
export interface KeyRange {
  readonly start: string;
  /** Null if there is no upper bound. */
  readonly end: string | null;
  readonly isReversed: boolean;
}

export class RowSet {
  static readonly EMPTY = new RowSet(emptyTree(), 0);
  readonly #pages: Pages;
  readonly size: number;

  private constructor(pages: Pages, size: number) {
    this.#pages = pages;
    this.size = size;
  }

  /** Returns the set of the pages that the state machine has stored. */
  static of(loaded: readonly Uint8Array[], size: number): RowSet {
    const pages: Pages = emptyTree();
    for (const page of loaded) pages.set(firstKeyOf(page), page);
    return new RowSet(pages, size);
  }

  get(key: string): Uint8Array | undefined {
    return findRow(this.#pages, key);
  }

  /** Returns the rows after some changes. The value `DELETED` deletes a row. */
  with(changes: Iterable<EncodedRow> & { readonly size: number }): RowSet {
    if (changes.size === 0) return this;
    const pages = this.#pages.clone();
    const addedRows = changeRows(pages, sortChanges(changes), (firstKey, page) =>
      page === null ? pages.delete(firstKey) : pages.set(firstKey, page),
    );
    return new RowSet(pages, this.size + addedRows);
  }

  /** Returns the first rows of a range, which are those of one page. The list is empty only if the range is. */
  readFirst({ start, end, isReversed }: KeyRange): EncodedRow[] {
    const pages = this.#pages;
    const first = pageKeyOf(pages, start);
    if (first === undefined) return [];
    const isInRange = ([key]: EncodedRow): boolean => key >= start && (end === null || key < end);
    for (const [firstKey, page] of isReversed
      ? pages.entriesReversed(end ?? undefined, undefined, end !== null)
      : pages.entries(first)) {
      if (isReversed ? firstKey < first : end !== null && firstKey >= end) break;
      const rows = unpackRows(page).filter(isInRange);
      if (rows.length > 0) return isReversed ? rows.reverse() : rows;
    }
    return [];
  }
}
