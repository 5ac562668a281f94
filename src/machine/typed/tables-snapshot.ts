/**
 * The format of a machine's tables in a snapshot. It is a list of items, which is split into pieces:
 *
 *     part           the id of a table, and the name of the rows that follow
 *     numberedPart   the same in cluster version 1, which has a number in place of the id
 *     row            a row, in the format of its table
 *     end            the number of all rows
 *
 * A table without rows has no item, so adding a table does not change the snapshots of earlier versions.
 */

import { ByteReader, type ByteWriter, NO_BYTES } from "../../base/codec/bytes.ts";
import type { PayloadHandle } from "../../base/codec/payload.ts";
import { readState, type WriteOptions, writeValue } from "../../base/codec/value-codec.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { SnapshotLoader } from "../machine.ts";
import { packPieces } from "../pieces.ts";

const Item = { row: 0, numberedPart: 1, end: 2, part: 3 } as const;

/**
 * Writes or reads the rows of one name, in their order. Equal rows must give equal bytes, also after they were read.
 */
export interface RowFormat<R> {
  write(writer: ByteWriter, row: R): void;
  read(reader: ByteReader): R;
}

/** The parts of a `Table` that a snapshot needs. */
interface StoredTable<R> {
  readonly id: string;
  readonly options: { newFormat?(payloads: PayloadHandle[]): RowFormat<R> };
  copyParts(): (readonly [name: string, rows: readonly R[]])[];
}

/** The tables of a machine in cluster version 1. */
export interface NumberedTables {
  /** The ids, in the order of their numbers. */
  readonly ids: readonly string[];
  /** Called before the first row of each name is read. @throws ConclaveError to reject the snapshot */
  checkPart?(id: string, name: string, firstByte: number): void;
}

/** Returns the options with which a format writes the values of rows. */
export const writingRows = (payloads: PayloadHandle[]): WriteOptions => ({
  isTrusted: true,
  onPayload: (payload) => void payloads.push(payload),
});

const plainFormat = <R>(payloads: PayloadHandle[]): RowFormat<R> => {
  const writing = { ...writingRows(payloads), keyNumbers: new Map<string, number>() };
  const keys: string[] = [];
  return {
    write: (writer, row) => writeValue(writer, row, writing),
    read: (reader) => readState(reader, keys, payloads) as R,
  };
};

/** See `Tables.snapshot`. */
export function tablesSnapshotPieces<R>(
  tables: readonly StoredTable<R>[],
  payloads: PayloadHandle[],
  numbered?: NumberedTables,
): Iterable<Uint8Array> {
  const copies = tables
    .map((table) => ({ table, number: numbered?.ids.indexOf(table.id) ?? 0, parts: table.copyParts() }))
    .filter(({ parts }) => parts.length > 0)
    .sort((a, b) => a.number - b.number);
  const [first] = copies;
  if (first?.number === -1) throw new TypeError(`the table "${first.table.id}" has rows in cluster version 1`);
  function* items(): Generator<(piece: ByteWriter) => void> {
    let count = 0;
    for (const { table, number, parts } of copies) {
      const plain = plainFormat<R>(payloads);
      for (const [name, rows] of parts) {
        if (numbered === undefined) yield (piece) => piece.u8(Item.part).shortText(table.id).shortText(name);
        else yield (piece) => piece.u8(Item.numberedPart).u8(number).shortText(name);
        const format = table.options.newFormat?.(payloads) ?? plain;
        for (const row of rows) yield (piece) => format.write(piece.u8(Item.row), row);
        count += rows.length;
      }
    }
    yield (piece) => piece.u8(Item.end).count(count);
  }
  return packPieces(NO_BYTES, items(), (piece, write) => write(piece));
}

/**
 * Returns a loader that passes each row to `addRow`. It throws a RangeError or TypeError if the pieces are invalid, and
 * `DATA_TOO_NEW` if they have an unknown table.
 */
export function createRowsLoader<R, T extends StoredTable<R>>(
  tables: readonly T[],
  payloads: PayloadHandle[],
  numbered: NumberedTables | undefined,
  addRow: (table: T, name: string, row: R) => void,
): SnapshotLoader {
  const byId = new Map(tables.map((table) => [table.id, { table, plain: plainFormat<R>(payloads) }]));
  let readRow: ((reader: ByteReader) => void) | null = null;
  /** Checks the next row, if that is the first of a numbered part. */
  let checkRow: ((firstByte: number) => void) | undefined;
  let count = 0;
  let isComplete = false;
  const beginPart = (id: string, name: string): void => {
    const { table, plain } = byId.get(id) ?? throwUnknownTable(id);
    const format = table.options.newFormat?.(payloads) ?? plain;
    readRow = (reader) => {
      addRow(table, name, format.read(reader));
      count++;
    };
  };
  const beginNumberedPart = (number: number, name: string): void => {
    const id = numbered?.ids[number];
    if (id === undefined) throw new RangeError(`there is no table ${number}`);
    beginPart(id, name);
    checkRow = numbered?.checkPart?.bind(numbered, id, name);
  };
  return {
    add(piece) {
      for (const reader = new ByteReader(piece); reader.remaining > 0;) {
        const item = isComplete ? null : reader.u8();
        if (item === Item.row && readRow !== null) {
          checkRow?.(piece[piece.length - reader.remaining] ?? 0);
          checkRow = undefined;
          readRow(reader);
        } else if (item === Item.part) beginPart(reader.shortText(), reader.shortText());
        else if (item === Item.numberedPart) beginNumberedPart(reader.u8(), reader.shortText());
        else if (item === Item.end && reader.count() === count) isComplete = true;
        else throw new RangeError("rows of a state are missing or invalid");
      }
    },
    finish() {
      if (!isComplete) throw new RangeError("the last pieces of a state are missing");
    },
  };
}

function throwUnknownTable(id: string): never {
  throw new ConclaveError(
    "DATA_TOO_NEW",
    `The data has the table "${id}", which this release of Conclave does not know. Install the newer release again.`,
  );
}
