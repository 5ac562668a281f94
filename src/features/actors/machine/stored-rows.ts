/** The rows of all actors, as the state machine stores them. `pages.ts` explains their format. */

import { BINARY_BYTES, sizeOfText } from "../../../machine/size.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import type { Table, Tables } from "../../../machine/typed/tables.ts";
import { messageOf } from "../../../platform/errors.ts";
import { emptyTree } from "../../../platform/runtime/tree.ts";
import { changeRows, type EncodedRow, firstKeyOf, type Growth, type Pages, pageOf, unpackRows } from "./pages.ts";

/** Consecutive pages of an actor. */
export interface LoadedPages {
  readonly pages: readonly Uint8Array[];
  /** The first key of the following page; null if there is no such page. */
  readonly next: string | null;
}

interface PageRecord {
  /** See `recordIdOf`. */
  readonly id: string;
  /** The id of the actor. */
  readonly actor: string;
  readonly bytes: Uint8Array;
}

/** The memory of a record with its entries in the table and in the tree, without its texts and its page. */
const RECORD_BYTES = 160;
/** The memory of an actor's tree of pages. */
const TREE_BYTES = 400;
/** An upper bound for the bytes that an answer adds to each page. */
const PAGE_OVERHEAD_BYTES = 16;
const NO_PAGES: Pages = emptyTree();

const recordIdOf = (actor: string, firstKey: string): string => `${actor.length}:${actor}${firstKey}`;

export class StoredRows {
  /** The pages, by the type of their actor. */
  readonly #table: Table<PageRecord>;
  /** An index: the pages of each actor that has rows, by `type/id`. */
  readonly #pages = new Map<string, Pages>();

  constructor(tables: Tables) {
    this.#table = tables.addTable<PageRecord>({
      // The id counts twice, because the record and the tree also hold both of its parts.
      sizeOf: ({ id, bytes }) => RECORD_BYTES + 2 * sizeOfText(id) + BINARY_BYTES + bytes.length,
      onChange: (type, before, after) => this.#index(type, before, after),
    });
  }

  /** Returns the pages from the one that has the key `start`. Only a single page can exceed `maxBytes`. */
  load(type: string, actor: string, start: string, maxBytes: number): LoadedPages {
    const all = this.#pagesOf(type, actor);
    const pages: Uint8Array[] = [];
    let bytes = 0;
    for (const [firstKey, page] of all.entries(pageOf(all, start))) {
      bytes += PAGE_OVERHEAD_BYTES + page.length;
      if (bytes > maxBytes && pages.length > 0) return { pages, next: firstKey };
      pages.push(page);
    }
    return { pages, next: null };
  }

  /** Applies the packed changes of a save. @throws Rejection `INVALID_ARGUMENT` */
  change(type: string, actor: string, packed: Uint8Array): Growth {
    return changeRows(this.#pagesOf(type, actor), readChanges(packed), (firstKey, bytes) => {
      const id = recordIdOf(actor, firstKey);
      if (bytes === null) this.#table.delete(type, id);
      else this.#table.put(type, { id, actor, bytes });
    });
  }

  /** Deletes all rows of an actor. Returns the size of their pages. */
  clear(type: string, actor: string): number {
    let bytes = 0;
    for (const [firstKey, page] of this.#pagesOf(type, actor).toArray()) {
      this.#table.delete(type, recordIdOf(actor, firstKey));
      bytes += page.length;
    }
    return bytes;
  }

  #pagesOf(type: string, actor: string): Pages {
    return this.#pages.get(`${type}/${actor}`) ?? NO_PAGES;
  }

  /** Updates `#pages`, and returns the growth of the memory of its trees. */
  #index(type: string, before: PageRecord | undefined, after: PageRecord | undefined): number {
    const record = after ?? before;
    if (record === undefined) return 0;
    const name = `${type}/${record.actor}`;
    const pages: Pages = this.#pages.get(name) ?? emptyTree();
    const hadPages = pages.size > 0;
    if (after === undefined) pages.delete(firstKeyOf(record.bytes));
    else pages.set(firstKeyOf(record.bytes), record.bytes);
    if (pages.size > 0) this.#pages.set(name, pages);
    else this.#pages.delete(name);
    return (Number(pages.size > 0) - Number(hadPages)) * (TREE_BYTES + sizeOfText(name));
  }
}

function readChanges(packed: Uint8Array): EncodedRow[] {
  try {
    return unpackRows(packed);
  } catch (error) {
    throw new Rejection("INVALID_ARGUMENT", undefined, `The changes of rows are invalid: ${messageOf(error)}.`);
  }
}
