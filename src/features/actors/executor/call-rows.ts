/** The rows that one call reads and writes. Like the call's copy of the state, they are dropped if the call fails. */

import { checkOptions, type OptionTypes } from "../../../base/api/options.ts";
import { isSameBytes } from "../../../base/codec/bytes.ts";
import { decodeState } from "../../../base/codec/value-codec.ts";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import { ConclaveError, invalidArgument } from "../../../base/errors.ts";
import { isText } from "../../shared/checks.ts";
import { bytesOfRow, DELETED, type EncodedRow, MAX_ROW_KEY_LENGTH, MAX_WRITTEN_BYTES } from "../machine/row-pages.ts";
import type { CallUsage } from "../messages.ts";
import type { ListRowsOptions, Rows } from "../rows.ts";
import { encodeWithinLimit } from "./encode.ts";
import type { KeyRange, RowSet } from "./row-set.ts";

/** The effect of a call on the rows. */
export interface RowChanges {
  /** All rows after the call. */
  readonly rows: RowSet;
  /** The new encoded value of each row that the call has written, or `DELETED`. */
  readonly written: Iterable<EncodedRow>;
  /** The size of `written` in a save. */
  readonly bytes: number;
}

const LIST_OPTIONS: OptionTypes<ListRowsOptions> = {
  after: "string or null?",
  before: "string or null?",
  reverse: "boolean?",
  limit: "number?",
};
/** Finding and decoding a row takes about as long as encoding this many bytes. It counts toward the rate of a user. */
const WORK_PER_ROW_BYTES = 32;

export class CallRows {
  /** The object that the method gets. */
  readonly forMethod: Rows;
  /** Returns the rows without the changes in `#unmerged`. */
  #getBase: () => RowSet;
  /** The most recent changes. They are merged into the pages together, so that each page is written once. */
  readonly #unmerged = new SeededMap<Uint8Array>();
  #written = new SeededMap<Uint8Array>();
  #writtenBytes = 0;
  /** The growth of the number of rows by the changes in `#unmerged`. */
  #addedRows = 0;
  readonly #usage: CallUsage | null;
  readonly #onWrite: (isDeletion: boolean) => void;

  /**
   * @param getBase returns the rows before the call. For a method that interleaves, it returns the most recent save
   * @param onWrite is called before each write, and throws if the call must not write
   */
  constructor(getBase: () => RowSet, usage: CallUsage | null, onWrite: (isDeletion: boolean) => void) {
    this.#getBase = getBase;
    this.#usage = usage;
    this.#onWrite = onWrite;
    const getSize = (): number => this.#getBase().size + this.#addedRows;
    this.forMethod = {
      get size() {
        return getSize();
      },
      get: (key) => this.#get(key),
      set: (key, value) => this.#set(key, value),
      delete: (key) => this.#write(key, DELETED),
      list: (prefix, options) => this.#list(prefix, options) as never,
    };
  }

  /** Returns the changes since the previous call of this function; null if there are none. */
  takeChanges(): RowChanges | null {
    if (this.#written.size === 0) return null;
    this.#merge();
    const changes = { rows: this.#getBase(), written: this.#written, bytes: this.#writtenBytes };
    this.#written = new SeededMap();
    this.#writtenBytes = 0;
    return changes;
  }

  #get(key: string): unknown {
    const value = this.#find(key);
    return value && decodeState(value);
  }

  #set(key: string, value: unknown): void {
    if (value === undefined) throw invalidArgument("A row can't be undefined. Use null, or `rows.delete`.");
    this.#write(key, encodeWithinLimit("value of a row", value, MAX_WRITTEN_BYTES));
  }

  #find(key: string): Uint8Array | undefined {
    if (!isText(key, MAX_ROW_KEY_LENGTH)) {
      throw invalidArgument(`The key of a row must be a valid string with at most ${MAX_ROW_KEY_LENGTH} characters.`);
    }
    const value = this.#unmerged.get(key) ?? this.#getBase().get(key) ?? DELETED;
    this.#usage?.addBytes(WORK_PER_ROW_BYTES + value.length);
    return value === DELETED ? undefined : value;
  }

  /** Returns whether the row has existed. */
  #write(key: string, value: Uint8Array): boolean {
    this.#onWrite(value === DELETED);
    const before = this.#find(key);
    const hasExisted = before !== undefined;
    if (isSameBytes(before ?? DELETED, value)) return hasExisted;
    const replaced = this.#written.get(key);
    const bytes = this.#writtenBytes + bytesOfRow(key, value) - (replaced ? bytesOfRow(key, replaced) : 0);
    if (bytes > MAX_WRITTEN_BYTES) {
      const remedy = "Set or delete the rows in several calls.";
      throw new ConclaveError("TOO_LARGE", `One call can write at most ${MAX_WRITTEN_BYTES} bytes of rows. ${remedy}`);
    }
    this.#usage?.addBytes(value.length);
    this.#writtenBytes = bytes;
    this.#written.set(key, value);
    this.#unmerged.set(key, value);
    this.#addedRows += Number(value !== DELETED) - Number(hasExisted);
    return hasExisted;
  }

  #merge(): void {
    if (this.#unmerged.size === 0) return;
    const merged = this.#getBase().with(this.#unmerged);
    this.#getBase = () => merged;
    this.#unmerged.clear();
    this.#addedRows = 0;
  }

  #list(prefix = "", options: ListRowsOptions = {}): IterableIterator<[string, unknown]> {
    if (typeof prefix !== "string") {
      throw invalidArgument('The first argument of `rows.list` is a prefix, as in rows.list("", { limit: 10 }).');
    }
    checkOptions("rows.list", options, LIST_OPTIONS);
    const { after = null, before = null, reverse = false, limit = Number.POSITIVE_INFINITY } = options;
    if (!(limit >= 0 && Math.floor(limit) === limit)) {
      throw invalidArgument("The `limit` of `rows.list` must be a whole number from 0 on.");
    }
    const start = after !== null && after >= prefix ? keyAfter(after) : prefix;
    const prefixEnd = endOf(prefix);
    const end = prefixEnd === null || (before !== null && before < prefixEnd) ? before : prefixEnd;
    this.#merge();
    return this.#iterate(this.#getBase, { start, end, isReversed: reverse }, limit);
  }

  /** Asks for the rows again for each page, so that a waiting iterator keeps no version that `getRows` has dropped. */
  *#iterate(getRows: () => RowSet, range: KeyRange, limit: number): Generator<[string, unknown]> {
    for (let [rest, left] = [range, limit]; left > 0;) {
      const rows = getRows().readFirst(rest).slice(0, left);
      const [lastKey] = rows.at(-1) ?? [];
      if (lastKey === undefined) return;
      for (const [key, value] of rows) {
        this.#usage?.addBytes(WORK_PER_ROW_BYTES + value.length);
        yield [key, decodeState(value)];
      }
      left -= rows.length;
      rest = range.isReversed ? { ...rest, end: lastKey } : { ...rest, start: keyAfter(lastKey) };
    }
  }
}

/** Returns the least string that is greater than `key`. */
const keyAfter = (key: string): string => `${key}\0`;

/** Returns the least string that is greater than all strings with this prefix; null if there is no such string. */
function endOf(prefix: string): string | null {
  const last = prefix.split("").findLastIndex((unit) => unit !== "\uffff");
  return last < 0 ? null : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
}
