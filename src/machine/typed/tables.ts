/**
 * The state of a machine: tables of immutable rows. A command replaces whole rows, and a journal restores the old rows
 * if the command is rejected. A command therefore costs only the rows that it writes.
 *
 * Only the rows are replicated. `onChange` derives lists, counters and other indexes from the rows, so the indexes are
 * also right after a rejection and after a snapshot is restored.
 */

import type { PayloadHandle } from "../../base/codec/payload.ts";
import { SeededMap } from "../../base/collections/seeded-map.ts";
import type { SnapshotLoader } from "../machine.ts";
import type { Growth, Share } from "../quota.ts";
import { sizeOf, sizeOfText } from "../size.ts";
import { createRowsLoader, type NumberedTables, type RowFormat, tablesSnapshotPieces } from "./tables-snapshot.ts";

/** A plain value. Once a row is in a table, the row and its nested values must not change. */
export interface Row {
  readonly id: string;
}

export interface TableOptions<R> {
  /** Returns the memory of a row, with its places in the table and in indexes. By default, `size.ts` measures it. */
  readonly sizeOf?: (row: R) => number;
  /** Returns the size of the payloads in a row. A table needs this option if its rows can have handles. */
  readonly payloadBytesOf?: (row: R) => number;
  /** If true, the rows do not count towards their name's share of the quota. The machine itself has to bound them. */
  readonly isExempt?: boolean;
  /** If true, the rows do not count as used at all. Such a table must be exempt too. See `MachineOptions.eviction`. */
  readonly isEvictable?: boolean;
  /**
   * Updates indexes. It must not throw, nor write rows. A snapshot restores the tables in the order of their creation.
   *
   * @returns the growth of any memory that `sizeOf` can't know, such as what several rows share
   */
  // biome-ignore lint/suspicious/noConfusingVoidType: most tables have no such memory
  onChange?(name: string, before: R | undefined, after: R | undefined): number | void;
  /** Returns a more compact format than that of plain values. @param payloads see `RawMachine.snapshot` */
  newFormat?(payloads: PayloadHandle[]): RowFormat<R>;
}

/**
 * The rows of one name. A row that the running command has deleted stays in the Map as undefined, so that a rollback
 * can restore it at its old position.
 */
interface Part<R> {
  readonly name: string;
  readonly rows: TextMap<R | undefined>;
  count: number;
  bytes: number;
  payloadBytes: number;
}

interface RowChange<R extends Row = Row> {
  readonly table: Table<R>;
  readonly part: Part<R>;
  readonly id: string;
  readonly before: R | undefined;
  readonly after: R | undefined;
  readonly growth: number;
  readonly payloadGrowth: number;
}

type TextMap<Value> = Map<string, Value> | SeededMap<Value>;

/** The changes of the running command. */
interface Journal<R extends Row = Row> {
  readonly changes: RowChange<R>[];
  /** False between commands. A write is then a bug, because only this node would make it. */
  isOpen: boolean;
}

/** The memory of a `Part` and its Map, without the rows and the name. */
const PART_BYTES = 280;
/** The memory of a row's entry in the Map of its `Part`. */
const ENTRY_BYTES = 56;

export const sizeOfRow = (row: Row): number => ENTRY_BYTES + sizeOf(row);
/** Returns the memory that a table needs for a name that has rows. */
export const sizeOfPart = (name: string): number => PART_BYTES + sizeOfText(name);

/** The name for rows that belong to the whole machine. */
export const NO_NAME = "";

/** Rows by a name, such as that of a queue, and by their id. */
export class Table<R extends Row> {
  /** Identifies the table in snapshots, so it must never change. */
  readonly id: string;
  readonly options: TableOptions<R>;
  readonly #newMap: <Value>() => TextMap<Value>;
  readonly #parts: TextMap<Part<R>>;
  readonly #journal: Journal<R>;

  /** Use `Tables.addTable`. */
  constructor(id: string, options: TableOptions<R>, journal: Journal<R>, hasKeysOfUsers: boolean) {
    this.id = id;
    this.options = options;
    this.#newMap = hasKeysOfUsers ? () => new SeededMap() : () => new Map();
    this.#parts = this.#newMap();
    this.#journal = journal;
  }

  get(name: string, id: string): R | undefined {
    return this.#parts.get(name)?.rows.get(id);
  }

  /** Adds or replaces a row. */
  put(name: string, row: R): void {
    this.#change(name, row.id, row);
  }

  /** Returns false if there is no such row. */
  delete(name: string, id: string): boolean {
    if (this.get(name, id) === undefined) return false;
    this.#change(name, id, undefined);
    return true;
  }

  #change(name: string, id: string, after: R | undefined): void {
    if (!this.#journal.isOpen) throw new TypeError("only a command can change a table");
    this.#journal.changes.push(this.write(name, id, after));
  }

  countOf(name: string): number {
    return this.#parts.get(name)?.count ?? 0;
  }

  bytesOf(name: string): number {
    return this.#parts.get(name)?.bytes ?? 0;
  }

  payloadBytesOf(name: string): number {
    return this.#parts.get(name)?.payloadBytes ?? 0;
  }

  /** Yields the rows of a name, in the order in which their ids were added. */
  *valuesOf(name: string): Generator<R> {
    for (const row of this.#parts.get(name)?.rows.values() ?? []) if (row !== undefined) yield row;
  }

  /** Yields the names that have rows. */
  *names(): Generator<string> {
    for (const { name, count } of this.#parts.values()) if (count > 0) yield name;
  }

  /** For `Tables`: changes a row without the journal. */
  write(name: string, id: string, after: R | undefined): RowChange<R> {
    let part = this.#parts.get(name);
    if (part === undefined) {
      part = { name, rows: this.#newMap(), count: 0, bytes: 0, payloadBytes: 0 };
      this.#parts.set(name, part);
    }
    const { sizeOf = sizeOfRow, payloadBytesOf, onChange } = this.options;
    const before = part.rows.get(id);
    part.rows.set(id, after);
    const added = Number(after !== undefined) - Number(before !== undefined);
    let growth = (after === undefined ? 0 : sizeOf(after)) - (before === undefined ? 0 : sizeOf(before));
    if (part.count === 0 || part.count + added === 0) growth += added * sizeOfPart(name);
    growth += onChange?.(part.name, before, after) ?? 0;
    part.count += added;
    part.bytes += growth;
    const payloadGrowth = ((after && payloadBytesOf?.(after)) ?? 0) - ((before && payloadBytesOf?.(before)) ?? 0);
    part.payloadBytes += payloadGrowth;
    return { table: this, part, id, before, after, growth, payloadGrowth };
  }

  /** For `Tables`: at the end of a command, removes the Map entry of a row that is still deleted. */
  free({ part, id }: RowChange<R>): void {
    if (part.count === 0) this.#parts.delete(part.name);
    else if (part.rows.get(id) === undefined) part.rows.delete(id);
  }

  /** For `Tables`: copies the references to all rows. That takes about 10 ms for a million. */
  copyParts(): (readonly [name: string, rows: readonly R[]])[] {
    return Array.from(this.#parts.values(), ({ name, rows }) => [name, Array.from(rows.values()) as R[]]);
  }
}

export interface TablesLoader extends SnapshotLoader {
  finish(): Tables;
}

/** The base class of every machine's state. A subclass adds its tables, and has no rows at first. */
export class Tables {
  readonly #tables: Table<Row>[] = [];
  readonly #journal: Journal = { changes: [], isOpen: false };
  readonly #used = { bytes: 0, payloadBytes: 0 };
  readonly #evictable = { bytes: 0, payloadBytes: 0 };
  #canHavePayloads = false;
  #chargedNames: Set<string> | null = null;
  readonly #hasKeysOfUsers: boolean;

  /** @param options `hasKeysOfUsers` is required if users with an access token can choose names or ids of rows */
  constructor({ hasKeysOfUsers = false } = {}) {
    this.#hasKeysOfUsers = hasKeysOfUsers;
  }

  addTable<R extends Row>(id: string, options: TableOptions<NoInfer<R>> = {}): Table<R> {
    if (this.#tables.some((table) => table.id === id)) throw new TypeError(`there are two tables "${id}"`);
    const table = new Table(id, options, this.#journal as unknown as Journal<R>, this.#hasKeysOfUsers);
    this.#tables.push(table as unknown as Table<Row>);
    this.#canHavePayloads ||= options.payloadBytesOf !== undefined;
    return table;
  }

  /** The size of all rows before the running command. */
  get bytes(): number {
    return this.#used.bytes + this.#evictable.bytes;
  }

  /** The size of the payloads of all rows before the running command. */
  get payloadBytes(): number {
    return this.#used.payloadBytes + this.#evictable.payloadBytes;
  }

  /** The part of both sizes that is in evictable tables. */
  get evictable(): Growth {
    return this.#evictable;
  }

  get canHavePayloads(): boolean {
    return this.#canHavePayloads;
  }

  /**
   * The number of rows that the running command has written so far. A long task uses this to stop, and to continue in a
   * later command.
   */
  get writes(): number {
    return this.#journal.changes.length;
  }

  /**
   * Runs a command. If it throws, nothing has changed.
   *
   * @param admit receives the growth of the tables that are not evictable, and can throw to roll the command back
   */
  change<T>(run: (state: this) => T, admit?: (growth: number, payloadGrowth: number) => void): T {
    const journal = this.#journal.changes;
    this.#journal.isOpen = true;
    try {
      const result = run(this);
      let growth = 0;
      let payloadGrowth = 0;
      for (const change of journal) {
        if (change.table.options.isEvictable === true) continue;
        growth += change.growth;
        payloadGrowth += change.payloadGrowth;
      }
      admit?.(growth, payloadGrowth);
      for (const change of journal) {
        this.#count(change);
        if (change.after === undefined) change.table.free(change);
      }
      return result;
    } catch (error) {
      for (const { table, part, id, before } of journal.toReversed()) table.write(part.name, id, before);
      for (const change of journal) change.table.free(change);
      throw error;
    } finally {
      journal.length = 0;
      this.#journal.isOpen = false;
      this.#chargedNames = null;
    }
  }

  #count({ table, growth, payloadGrowth }: RowChange): void {
    const sizes = table.options.isEvictable === true ? this.#evictable : this.#used;
    sizes.bytes += growth;
    sizes.payloadBytes += payloadGrowth;
  }

  /** Returns the growth of some tables in the running command so far. Default: the tables that are not exempt. */
  growthOf(tables?: readonly object[]): Growth {
    const sum = { bytes: 0, payloadBytes: 0 };
    for (const { table, growth, payloadGrowth } of this.#journal.changes) {
      if (tables === undefined ? table.options.isExempt : !tables.includes(table)) continue;
      sum.bytes += growth;
      sum.payloadBytes += payloadGrowth;
    }
    return sum;
  }

  /** Returns by how much the running command has changed the size of each name that it has written. */
  #growthByName(hasPayloads: boolean): Map<string, number> {
    const growths = new Map<string, number>();
    for (const { table, part, growth, payloadGrowth } of this.#journal.changes) {
      if (table.options.isExempt === true) continue;
      growths.set(part.name, (growths.get(part.name) ?? 0) + growth + (hasPayloads ? payloadGrowth : 0));
    }
    return growths;
  }

  /** Returns the size that counts toward a name's share of a quota. @param hasPayloads true for the disk quota */
  sizeOfName(name: string, hasPayloads: boolean): number {
    let bytes = 0;
    for (const table of this.#tables)
      if (table.options.isExempt !== true)
        bytes += table.bytesOf(name) + (hasPayloads ? table.payloadBytesOf(name) : 0);
    return bytes;
  }

  /**
   * Names a share of the quota that the running command is charged to, whichever rows the command writes. With several
   * names, the command has to fit into each share.
   */
  chargeTo(name: string): void {
    this.#chargedNames ??= new Set();
    this.#chargedNames.add(name);
  }

  /**
   * Returns the largest name that the running command is charged to, and its size before the command. Without
   * `chargeTo`, the command is charged to the names that it has written without shrinking them.
   *
   * @param hasPayloads true if sizes include payloads, as they do for the disk quota
   * @param given replaces the charged names
   */
  chargedShare(hasPayloads = false, given?: string): Share | null {
    const growths = this.#growthByName(hasPayloads);
    const written = [...growths].filter(([, growth]) => growth >= 0).map(([name]) => name);
    let largest: Share | null = null;
    for (const name of given === undefined ? (this.#chargedNames ?? written) : [given]) {
      const bytes = this.sizeOfName(name, hasPayloads) - (growths.get(name) ?? 0);
      if (largest === null || bytes > largest.bytes) largest = { name, bytes };
    }
    return largest;
  }

  /**
   * Returns the current rows in pieces. Later commands do not affect them. Equal states give equal pieces.
   *
   * @param numbered selects the format of cluster version 1
   */
  snapshot(payloads: PayloadHandle[] = [], numbered?: NumberedTables): Iterable<Uint8Array> {
    return tablesSnapshotPieces(this.#tables, payloads, numbered);
  }

  /** Fills an empty state with the pieces of a snapshot. @param numbered is for a snapshot of cluster version 1 */
  load(payloads: PayloadHandle[] = [], numbered?: NumberedTables): TablesLoader {
    const loader = createRowsLoader<Row, Table<Row>>(this.#tables, payloads, numbered, (table, name, row) =>
      this.#count(table.write(name, row.id, row)),
    );
    return {
      add: loader.add,
      finish: () => {
        loader.finish();
        return this;
      },
    };
  }
}
