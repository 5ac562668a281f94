/**
 * The tables whose rows belong to a job: its children and its journal. The rows are stored under the job's queue, and
 * their size counts as the job's size. Rows that their job no longer needs are *garbage*, which is deleted in batches.
 */

import { payloadBytesOf } from "../../../base/codec/payload.ts";
import { addToCount } from "../../../base/collections/counts.ts";
import type { CommandContext } from "../../../machine/typed/definition.ts";
import { NO_NAME, type Row, sizeOfRow, type Table, type Tables } from "../../../machine/typed/tables.ts";
import type { Batch } from "./batch.ts";

type Context = CommandContext<never>;
type TableName = "links" | "outcomes" | "steps" | "messages";
type JobRow = Row & { readonly result?: unknown; readonly value?: unknown };

/** The rows of a job in one table, with an index below `count`. The sizes are those of these rows. */
interface GarbageRow extends Row {
  readonly queue: string;
  readonly table: TableName;
  readonly key: number;
  readonly count: number;
  readonly bytes: number;
  readonly payloadBytes: number;
}

/** Returns the id of a row. The rows of a job share a `key`, and are numbered from 0. */
export const rowIdOf = (key: number, index: number): string => `${key} ${index}`;

export class Garbage {
  readonly rows: Table<GarbageRow>;
  /** Set if the running command has added garbage, or has moved a walk. `settle.ts` then deletes garbage. */
  hasNew = false;
  readonly #state: Tables;
  readonly #batch: Batch;
  readonly #tables = new Map<TableName, Pick<Table<JobRow>, "get" | "delete">>();
  /** By `Children.key`: the number of unfinished walks that are among these children, and so need their rows. */
  readonly #walks = new Map<number, number>();

  constructor(state: Tables, batch: Batch) {
    this.#state = state;
    this.#batch = batch;
    this.rows = state.addTable("garbage", {
      sizeOf: ({ bytes }) => bytes,
      payloadBytesOf: ({ payloadBytes }) => payloadBytes,
      isExempt: true,
    });
  }

  /** Adds a table for rows of jobs. @param onChange see `TableOptions` */
  addTable<R extends JobRow>(name: TableName, onChange = (_before?: R, _after?: R): void => {}): Table<R> {
    const table = this.#state.addTable<R>(name, {
      sizeOf: () => 0,
      isExempt: true,
      onChange: (_, before, after) => onChange(before, after),
    });
    this.#tables.set(name, table);
    return table;
  }

  add(garbage: Omit<GarbageRow, "id">, context: Context): void {
    this.hasNew = true;
    if (garbage.bytes > 0) this.rows.put(NO_NAME, { id: `${context.fencingToken()}`, ...garbage });
  }

  /** Deletes one batch of garbage, the oldest first, and sets a timer for the rest. */
  deleteBatch(context: Context): void {
    let rowsLeft = this.#batch.sizes.flowBatchSize;
    for (const garbage of this.rows.valuesOf(NO_NAME)) {
      if (!this.#walks.has(garbage.key)) rowsLeft -= this.#deleteRows(garbage, rowsLeft);
      if (rowsLeft === 0) break;
    }
    if (rowsLeft === 0 && this.rows.countOf(NO_NAME) > 0) context.setTimer("garbage", 0, "deleteGarbage");
  }

  /** Increments or decrements the count of unfinished walks among the children with this key. */
  countWalk(key: number, sign: 1 | -1): void {
    addToCount(this.#walks, key, sign);
  }

  /** Returns the number of rows that it has visited. */
  #deleteRows(garbage: GarbageRow, maxRows: number): number {
    const { queue, key } = garbage;
    const table = this.#tables.get(garbage.table) as Table<JobRow>;
    let { count, bytes, payloadBytes } = garbage;
    while (count > Math.max(0, garbage.count - maxRows)) {
      const row = table.get(queue, rowIdOf(key, --count));
      if (row === undefined) continue;
      table.delete(queue, row.id);
      bytes -= sizeOfRow(row);
      payloadBytes -= payloadBytesOf(row.result ?? row.value);
    }
    if (count === 0) this.rows.delete(NO_NAME, garbage.id);
    else this.rows.put(NO_NAME, { ...garbage, count, bytes, payloadBytes });
    return garbage.count - count;
  }
}
