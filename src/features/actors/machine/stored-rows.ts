/**
 * The rows of all actors, as the state machine stores them. `pages.ts` explains their format.
 *
 * The rows of an actor are stored under a number, its `rowsId`. When the actor is destroyed, it gives up that number at
 * once, and the pages are deleted in batches, so that no command takes long.
 */

import { emptyTree } from "../../../base/collections/tree.ts";
import { messageOf } from "../../../base/errors.ts";
import { BINARY_BYTES, sizeOfText } from "../../../machine/size.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import { NO_NAME, type Table, type Tables } from "../../../machine/typed/tables.ts";
import { changeRows, type EncodedRow, firstKeyOf, type Pages, pageKeyOf, unpackRows } from "./row-pages.ts";

/** Consecutive pages of an actor. */
export interface LoadedPages {
  readonly pages: readonly Uint8Array[];
  /** The first key of the following page; null if there is no such page. */
  readonly next: string | null;
}

interface PageRecord {
  /** See `recordIdOf`. */
  readonly id: string;
  readonly rowsId: number;
  readonly bytes: Uint8Array;
}

/** The `rowsId` of an actor that has never had rows. */
export const NO_ROWS = 0;
/** The maximum number of pages that one command deletes. That takes about 10 ms. */
export const MAX_DELETED_PAGES = 2_000;
/** The memory of a record with its entries in the table and in the tree, excluding its strings and its page. */
const RECORD_BYTES = 160;
/** The memory of an actor's tree of pages. */
const TREE_BYTES = 450;
/** An upper bound for the bytes that a response adds to each page. */
const PAGE_OVERHEAD_BYTES = 16;
const NO_PAGES: Pages = emptyTree();

const recordIdOf = (rowsId: number, firstKey: string): string => `${rowsId} ${firstKey}`;

export class StoredRows {
  /** The pages, by the type of their actor. */
  readonly #table: Table<PageRecord>;
  /** An index: the pages by `rowsId`. */
  readonly #pages = new Map<number, Pages>();
  /** The rows of destroyed actors that have pages left. */
  readonly #abandoned: Table<{ readonly id: string; readonly type: string; readonly rowsId: number }>;

  constructor(tables: Tables) {
    this.#table = tables.addTable<PageRecord>("pages", {
      // The id counts twice, because the tree also holds the first key.
      sizeOf: ({ id, bytes }) => RECORD_BYTES + 2 * sizeOfText(id) + BINARY_BYTES + bytes.length,
      onChange: (_, before, after) => this.#index(before, after),
    });
    this.#abandoned = tables.addTable("abandonedRows", { isExempt: true });
  }

  /** Returns the memory that the running command has added for rows. */
  growthIn(tables: Tables): number {
    return tables.growthOf([this.#table]).bytes;
  }

  /** Returns the pages from the one that has the key `start`. Only a single page can exceed `maxBytes`. */
  load(rowsId: number, start: string, maxBytes: number): LoadedPages {
    const all = this.#pagesOf(rowsId);
    const pages: Uint8Array[] = [];
    let bytes = 0;
    for (const [firstKey, page] of all.entries(pageKeyOf(all, start))) {
      bytes += PAGE_OVERHEAD_BYTES + page.length;
      if (bytes > maxBytes && pages.length > 0) return { pages, next: firstKey };
      pages.push(page);
    }
    return { pages, next: null };
  }

  /** Applies the changes of a save. Returns by how much the number of rows has grown. */
  change(type: string, rowsId: number, changes: readonly EncodedRow[]): number {
    return changeRows(this.#pagesOf(rowsId), changes, (firstKey, bytes) => {
      const id = recordIdOf(rowsId, firstKey);
      if (bytes === null) this.#table.delete(type, id);
      else this.#table.put(type, { id, rowsId, bytes });
    });
  }

  /** Gives up the rows of an actor. Returns false if pages are left for `deleteAbandoned`. */
  abandon(type: string, rowsId: number): boolean {
    const isDeleted = this.#deleteBatch(type, rowsId);
    if (!isDeleted) this.#abandoned.put(NO_NAME, { id: `${rowsId}`, type, rowsId });
    return isDeleted;
  }

  /** Deletes a batch of the pages that `abandon` has left. Returns false if more are left. */
  deleteAbandoned(): boolean {
    const [oldest] = this.#abandoned.valuesOf(NO_NAME);
    if (oldest !== undefined && this.#deleteBatch(oldest.type, oldest.rowsId))
      this.#abandoned.delete(NO_NAME, oldest.id);
    return this.#abandoned.countOf(NO_NAME) === 0;
  }

  /** Returns false if pages are left. */
  #deleteBatch(type: string, rowsId: number): boolean {
    for (const [firstKey] of this.#pagesOf(rowsId).toArray(MAX_DELETED_PAGES)) {
      this.#table.delete(type, recordIdOf(rowsId, firstKey));
    }
    return !this.#pages.has(rowsId);
  }

  #pagesOf(rowsId: number): Pages {
    return this.#pages.get(rowsId) ?? NO_PAGES;
  }

  /** Updates `#pages`, and returns the growth of the memory of its trees. */
  #index(before: PageRecord | undefined, after: PageRecord | undefined): number {
    const record = after ?? before;
    if (record === undefined) return 0;
    const pages: Pages = this.#pages.get(record.rowsId) ?? emptyTree();
    const hadPages = pages.size > 0;
    const firstKey = firstKeyOf(record.bytes);
    if (after === undefined) pages.delete(firstKey);
    else pages.set(firstKey, record.bytes);
    if (pages.size > 0) this.#pages.set(record.rowsId, pages);
    else this.#pages.delete(record.rowsId);
    return (Number(pages.size > 0) - Number(hadPages)) * TREE_BYTES;
  }
}

/** Returns the changes of rows in a save. @throws Rejection `INVALID_ARGUMENT` */
export function readChanges(packed: Uint8Array): EncodedRow[] {
  try {
    return unpackRows(packed);
  } catch (error) {
    throw new Rejection("INVALID_ARGUMENT", undefined, `The changes of rows are invalid: ${messageOf(error)}.`);
  }
}
