/** The encoding of values, entries and results, for `payloads.ts` and `transaction-payloads.ts`. */

import { type ByteReader, ByteWriter, textBytes } from "../../platform/codec/bytes.ts";
import type { ErrorCode } from "../../platform/errors.ts";

/** The value of a key: text or bytes. */
export type Value = string | Uint8Array;

/** A key with its value, and the revision of its last change. */
export interface KeyValueEntry {
  readonly key: string;
  readonly value: Value;
  readonly revision: number;
}

/** The results of the commands, by their names. `revision` is the number of changes of the whole store. */
export interface KeyValueResults {
  readonly put: { readonly revision: number };
  readonly delete: { readonly existed: boolean; readonly revision: number };
  /** `deleted` is the number of keys that existed. */
  readonly deletePrefix: { readonly deleted: number; readonly revision: number };
  readonly cas: { readonly swapped: boolean; readonly revision: number };
  readonly increment: { readonly value: number; readonly revision: number };
  readonly append: { readonly bytes: number; readonly revision: number };
}

export type KeyValueOp = keyof KeyValueResults;

/** Why a command was rejected. A rejected command changes nothing. */
export interface Rejected {
  readonly code: ErrorCode;
  readonly message: string;
}

/** The kind of a value, or of what replaces it. */
export const Tag = { text: 0, bytes: 1, revision: 2, nothing: 3 } as const;

/** Returns the size of a value, for text in UTF-8. */
export const valueBytes = (value: Value): number => (typeof value === "string" ? textBytes(value) : value.byteLength);

export function writeValue(writer: ByteWriter, value: Value): void {
  if (typeof value === "string") writer.u8(Tag.text).text(value);
  else writer.u8(Tag.bytes).bytes(value);
}

export function readValue(reader: ByteReader, tag: number = reader.u8()): Value {
  if (tag === Tag.text) return reader.text();
  if (tag === Tag.bytes) return reader.bytes();
  throw new RangeError(`unknown kind of value: ${tag}`);
}

/** Writes a safe integer, which may be negative. */
export function writeInteger(writer: ByteWriter, value: number): void {
  writer.u8(value < 0 ? 1 : 0).u53(Math.abs(value));
}

export function readInteger(reader: ByteReader): number {
  const negative = reader.u8() === 1;
  const size = reader.u53();
  return negative && size !== 0 ? -size : size;
}

export function writeEntry(writer: ByteWriter, { key, value, revision }: KeyValueEntry): void {
  writer.text(key).u53(revision);
  writeValue(writer, value);
}

export function readEntry(reader: ByteReader): KeyValueEntry {
  const key = reader.text();
  const revision = reader.u53();
  return { key, revision, value: readValue(reader) };
}

/** The first byte of the answer to a command. */
export const Status = { done: 0, rejected: 1 } as const;

export function encodeRejected({ code, message }: Rejected): Uint8Array {
  return new ByteWriter(64).u8(Status.rejected).text(code).text(message).finish();
}

/** Returns null if the command was not rejected: then its result follows. @throws RangeError if the status is unknown */
export function readRejected(reader: ByteReader): { readonly code: string; readonly message: string } | null {
  const status = reader.u8();
  if (status > Status.rejected) throw new RangeError(`unknown status of a result: ${status}`);
  return status === Status.rejected ? { code: reader.text(), message: reader.text() } : null;
}

/** The size of each result in bytes. */
export const RESULT_BYTES: Readonly<Record<KeyValueOp, number>> = {
  put: 8,
  delete: 9,
  deletePrefix: 16,
  cas: 9,
  increment: 17,
  append: 16,
};

export function writeResult(writer: ByteWriter, op: KeyValueOp, result: KeyValueResults[KeyValueOp]): void {
  writer.u53(result.revision);
  if ("existed" in result) writer.u8(result.existed ? 1 : 0);
  else if ("deleted" in result) writer.u53(result.deleted);
  else if ("swapped" in result) writer.u8(result.swapped ? 1 : 0);
  else if ("value" in result) writeInteger(writer, result.value);
  else if ("bytes" in result) writer.u53(result.bytes);
  else if (op !== "put") throw new TypeError(`the result does not match the command ${op}`);
}

export const readResult = <Op extends KeyValueOp>(reader: ByteReader, op: Op): KeyValueResults[Op] =>
  READ_RESULT[op](reader, reader.u53());

/** Functions that read the fields after the revision. */
const READ_RESULT: { readonly [Op in KeyValueOp]: (reader: ByteReader, revision: number) => KeyValueResults[Op] } = {
  put: (_reader, revision) => ({ revision }),
  delete: (reader, revision) => ({ existed: reader.u8() === 1, revision }),
  deletePrefix: (reader, revision) => ({ deleted: reader.u53(), revision }),
  cas: (reader, revision) => ({ swapped: reader.u8() === 1, revision }),
  increment: (reader, revision) => ({ value: readInteger(reader), revision }),
  append: (reader, revision) => ({ bytes: reader.u53(), revision }),
};
