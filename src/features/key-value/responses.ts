/** The key-value machine's responses to commands and queries, and their encoding. */

import { ByteReader, ByteWriter } from "../../base/codec/bytes.ts";
import type { ErrorCode } from "../../base/errors.ts";
import { type ChangesPage, decodeChangesPage, encodeChangesPage } from "../../transport/protocol/changes-page.ts";
import {
  type Operation,
  readInteger,
  readTaggedValue,
  type TransactionCommand,
  ValueTag,
  writeInteger,
  writeTaggedValue,
} from "./commands.ts";
import { lengthOf, type Value } from "./values.ts";

/** A key with its value, and the revision of its most recent change. */
export interface KeyValueEntry<T = unknown> {
  readonly key: string;
  /** Reading this throws `BAD_MESSAGE` if another program has stored bytes with an invalid encoding. */
  readonly value: T;
  readonly revision: number;
  /** The milliseconds until the key expires. Missing if it has no time to live. */
  readonly ttlMs?: number;
  /** Set if the key is attached to a lease, and is deleted when that lease ends. */
  readonly isLeased?: true;
}

/** A page of a list: entries in the order of their keys. */
export interface KeyValuePage<T = unknown> {
  readonly entries: readonly KeyValueEntry<T>[];
  /** True if there are more keys with the prefix, after the last one of this page. */
  readonly more: boolean;
  /** The revision of the whole store. To get all later changes, watch with `fromRevision: revision + 1`. */
  readonly revision: number;
}

/** A change of a key. The store numbers all its changes, and `revision` is that number. An expiry is a "delete". */
export type Change<T = unknown> = (
  | { readonly type: "put"; readonly key: string; readonly value: T; readonly revision: number }
  | { readonly type: "delete"; readonly key: string; readonly revision: number }
) & {
  /** Set if the next change is part of the same transaction. */
  readonly more?: true;
};

/** The result of each command. `revision` is the number of the store's latest change, after the command. */
export interface KeyValueResults {
  readonly put: { readonly revision: number };
  readonly delete: { readonly existed: boolean; readonly revision: number };
  /** `deleted` is the number of keys that were deleted. */
  readonly deletePrefix: { readonly deleted: number; readonly revision: number };
  readonly cas: { readonly swapped: boolean; readonly revision: number };
  /** `ttlMs` is the time until the key expires, if it has a time to live. */
  readonly increment: { readonly value: number; readonly revision: number; readonly ttlMs?: number };
  readonly append: { readonly bytes: number; readonly revision: number };
}

export type KeyValueOp = keyof KeyValueResults;

/** The result of an operation. For `get`, the entry, or null if the key does not exist. */
export type OperationOutcome = KeyValueResults[Exclude<Operation["op"], "get">] | KeyValueEntry<Value> | null;

export interface TransactionOutcome {
  /** True if all conditions held. */
  readonly succeeded: boolean;
  /** One for each operation of `success` or `failure`. */
  readonly results: readonly OperationOutcome[];
  /** The revision of the store after the transaction. */
  readonly revision: number;
}

/** Why a command was rejected. A rejected command changes nothing. */
export interface Rejected<Code = ErrorCode> {
  readonly code: Code;
  readonly message: string;
}

/** The first byte of the response to a command. */
const Status = { done: 0, rejected: 1 } as const;

export function encodeRejected({ code, message }: Rejected<string>): Uint8Array {
  return new ByteWriter(64).u8(Status.rejected).text(code).text(message).finish();
}

/**
 * @returns the result, or why the command was rejected
 * @throws RangeError, TypeError if the bytes are not a valid response
 */
function decodeResponse<Result>(bytes: Uint8Array, read: (reader: ByteReader) => Result): Result | Rejected<string> {
  const reader = new ByteReader(bytes);
  const status = reader.u8();
  if (status > Status.rejected) throw new RangeError(`unknown status of a result: ${status}`);
  const response = status === Status.rejected ? { code: reader.text(), message: reader.text() } : read(reader);
  reader.end();
  return response;
}

/** The size of each result in bytes, without a time to live. */
const RESULT_BYTES: Readonly<Record<KeyValueOp, number>> = {
  put: 8,
  delete: 9,
  deletePrefix: 16,
  cas: 9,
  increment: 18,
  append: 16,
};

/** Encodes a result without spare capacity, because its session keeps the buffer until the client has received it. */
export function encodeResult<Op extends KeyValueOp>(op: Op, result: KeyValueResults[Op]): Uint8Array {
  const writer = new ByteWriter(1 + RESULT_BYTES[op]).u8(Status.done);
  writeResult(writer, result);
  return writer.finish();
}

/** @throws like `decodeResponse` */
export const decodeResult = <Op extends KeyValueOp>(
  op: Op,
  bytes: Uint8Array,
): KeyValueResults[Op] | Rejected<string> => decodeResponse(bytes, READ_RESULT[op]);

function writeResult(writer: ByteWriter, result: KeyValueResults[KeyValueOp]): void {
  writer.u53(result.revision);
  if ("existed" in result) writer.u8(result.existed ? 1 : 0);
  else if ("deleted" in result) writer.u53(result.deleted);
  else if ("swapped" in result) writer.u8(result.swapped ? 1 : 0);
  else if ("bytes" in result) writer.u53(result.bytes);
  else if ("value" in result) {
    writeInteger(writer, result.value);
    writer.count(result.ttlMs ?? 0);
  }
}

const READ_RESULT: { readonly [Op in KeyValueOp]: (reader: ByteReader) => KeyValueResults[Op] } = {
  put: (reader) => ({ revision: reader.u53() }),
  delete: (reader) => ({ revision: reader.u53(), existed: reader.u8() === 1 }),
  deletePrefix: (reader) => ({ revision: reader.u53(), deleted: reader.u53() }),
  cas: (reader) => ({ revision: reader.u53(), swapped: reader.u8() === 1 }),
  increment: (reader) => {
    const result = { revision: reader.u53(), value: readInteger(reader) };
    const ttlMs = reader.count();
    return ttlMs === 0 ? result : { ...result, ttlMs };
  },
  append: (reader) => ({ revision: reader.u53(), bytes: reader.u53() }),
};

/** @param result an encoded plain value */
export const encodeUpdateResult = (result: Uint8Array): Uint8Array =>
  new ByteWriter(1 + result.byteLength).u8(Status.done).raw(result).finish();

/** @throws like `decodeResponse` */
export const decodeUpdateResult = (bytes: Uint8Array): Uint8Array | Rejected<string> =>
  decodeResponse(bytes, (reader) => reader.raw(reader.remaining));

type Branches = Pick<TransactionCommand, "success" | "failure">;

const Found = { nothing: 0, entry: 1 } as const;

/** Encodes the results of a transaction without their types, because the client knows its own operations. */
export function encodeTransactionOutcome({ succeeded, revision, results }: TransactionOutcome): Uint8Array {
  const writer = new ByteWriter(64)
    .u8(Status.done)
    .u8(succeeded ? 1 : 0)
    .u53(revision);
  for (const result of results) {
    if (result === null) writer.u8(Found.nothing);
    else if ("key" in result) writeEntry(writer.u8(Found.entry), result);
    else writeResult(writer, result);
  }
  return writer.finish();
}

/** @throws like `decodeResponse` */
export const decodeTransactionOutcome = (
  { success, failure }: Branches,
  bytes: Uint8Array,
): TransactionOutcome | Rejected<string> =>
  decodeResponse(bytes, (reader) => {
    const succeeded = reader.u8() === 1;
    const revision = reader.u53();
    const results = (succeeded ? success : failure).map(({ op }) => readOperationOutcome(reader, op));
    return { succeeded, results, revision };
  });

function readOperationOutcome(reader: ByteReader, op: Operation["op"]): OperationOutcome {
  if (op !== "get") return READ_RESULT[op](reader);
  const found = reader.u8();
  if (found > Found.entry) throw new RangeError(`unknown result of get: ${found}`);
  return found === Found.entry ? readEntry(reader) : null;
}

/** Writes an entry. Its last field encodes the expiry: 0 for none, 1 for a lease, and otherwise `ttlMs + 1`. */
function writeEntry(writer: ByteWriter, { key, value, revision, ttlMs, isLeased }: KeyValueEntry<Value>): void {
  writeTaggedValue(writer.text(key), value);
  writer.u53(revision).count(ttlMs === undefined ? Number(isLeased === true) : ttlMs + 1);
}

function readEntry(reader: ByteReader): KeyValueEntry<Value> {
  const entry = { key: reader.text(), value: readTaggedValue(reader), revision: reader.u53() };
  const expiry = reader.count();
  return expiry === 0 ? entry : expiry === 1 ? { ...entry, isLeased: true } : { ...entry, ttlMs: expiry - 1 };
}

export function encodePage({ entries, more, revision }: KeyValuePage<Value>): Uint8Array {
  // This initial capacity is exact for ASCII text and short expiries, which saves a copy.
  const writer = new ByteWriter(entries.reduce((sum, { key, value }) => sum + 18 + key.length + lengthOf(value), 13))
    .u8(more ? 1 : 0)
    .u53(revision)
    .u32(entries.length);
  for (const entry of entries) writeEntry(writer, entry);
  return writer.finish();
}

/** @throws RangeError, TypeError if the bytes are not a valid page */
export function decodePage(bytes: Uint8Array): KeyValuePage<Value> {
  const reader = new ByteReader(bytes);
  const more = reader.u8() === 1;
  const revision = reader.u53();
  const count = reader.u32();
  const entries: KeyValueEntry<Value>[] = [];
  for (let i = 0; i < count; i++) entries.push(readEntry(reader));
  reader.end();
  return { entries, more, revision };
}

/** The bit that encodes `more` of a change. It shares a byte with the `ValueTag` of the value. */
const MORE = 0x80;

export function writeChange(writer: ByteWriter, change: Change<Value>): void {
  writer.text(change.key).u53(change.revision);
  const more = change.more === true ? MORE : 0;
  if (change.type === "delete") writer.u8(ValueTag.nothing | more);
  else writeTaggedValue(writer, change.value, more);
}

export function readChange(reader: ByteReader): Change<Value> {
  const key = reader.text();
  const revision = reader.u53();
  const kind = reader.u8();
  const tag = kind & ~MORE;
  const change: Change<Value> =
    tag === ValueTag.nothing
      ? { type: "delete", key, revision }
      : { type: "put", key, value: readTaggedValue(reader, tag), revision };
  return kind === tag ? change : { ...change, more: true };
}

export const encodeChanges = (page: ChangesPage<Change<Value>>): Uint8Array => encodeChangesPage(page, writeChange);

/** @throws RangeError, TypeError if the bytes are not a valid page of changes */
export const decodeChanges = (bytes: Uint8Array): ChangesPage<Change<Value>> => decodeChangesPage(bytes, readChange);
