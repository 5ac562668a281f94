/** The encoding of the commands, queries and answers of the key-value machine. */

import { ByteReader, ByteWriter } from "../../platform/codec/bytes.ts";
import { type ChangesPage, decodeChangesPage, encodeChangesPage } from "../../transport/protocol/changes-page.ts";
import { readRootTarget, writeTarget } from "../../transport/protocol/target.ts";
import {
  type KeyValueEntry,
  type KeyValueOp,
  type KeyValueResults,
  RESULT_BYTES,
  readEntry,
  readInteger,
  readRejected,
  readResult,
  readValue,
  Status,
  Tag,
  type Value,
  writeEntry,
  writeInteger,
  writeResult,
  writeValue,
} from "./payload-parts.ts";
import { keysOf, readTransaction, type TransactionCommand, writeTransaction } from "./transaction-payloads.ts";

export {
  encodeRejected,
  type KeyValueEntry,
  type KeyValueResults,
  type Rejected,
  readEntry,
  type Value,
  valueBytes,
  writeEntry,
} from "./payload-parts.ts";

/**
 * The condition of a compare-and-swap: the current value of the key, or its revision. A key that does not exist has revision 0.
 */
export type Expected = { readonly value: Value } | { readonly revision: number };

/** A command that changes one key, or all keys with a prefix. */
export type KeyValueCommand =
  | { readonly op: "put"; readonly key: string; readonly value: Value }
  | { readonly op: "delete"; readonly key: string }
  | { readonly op: "deletePrefix"; readonly prefix: string }
  | { readonly op: "cas"; readonly key: string; readonly expected: Expected; readonly value: Value }
  | { readonly op: "increment"; readonly key: string; readonly by: number }
  /** The limit is part of the command, so that nodes with different settings get the same result. */
  | { readonly op: "append"; readonly key: string; readonly value: Value; readonly valueBytesMax: number };

export type KeyValueQuery =
  | { readonly op: "get"; readonly key: string }
  | {
      readonly op: "list";
      readonly prefix: string;
      /** The list starts after this key; "" for the first key. */
      readonly after: string;
      readonly limit: number;
    }
  | {
      readonly op: "changes";
      readonly prefix: string;
      readonly fromRevision: number;
      readonly limit: number;
    };

/** A page of a list: entries in the order of their keys. */
export interface KeyValuePage {
  readonly entries: readonly KeyValueEntry[];
  /** True if there are more keys with the prefix, after the last one of this page. */
  readonly more: boolean;
  /** The revision of the whole store. A watch that starts with the next revision gets all later changes. */
  readonly revision: number;
}

/** A change of a key. Each change of the store has the next revision. */
export type Change = (
  | { readonly type: "put"; readonly key: string; readonly value: Value; readonly revision: number }
  | { readonly type: "delete"; readonly key: string; readonly revision: number }
) & {
  /** Set if the next change is part of the same transaction. */
  readonly more?: true;
};

/** The size of a target with a short name and a short key, without these two. */
const TARGET_BYTES = 5;

/** Returns the exact size of most commands, which saves a copy. For the others, the writer grows. */
const commandBytes = (command: KeyValueCommand, key: string): number =>
  TARGET_BYTES + command.op.length + key.length + ("value" in command ? 5 + command.value.length : 9);

const startCommand = (name: string, keys: readonly string[], bytes: number): ByteWriter =>
  writeTarget(new ByteWriter(bytes), { type: "command", machine: "", name, keys });

/** @throws RangeError if a transaction is too long */
export function encodeCommand(command: KeyValueCommand | TransactionCommand): Uint8Array {
  if (command.op === "transaction") {
    const writer = startCommand(command.op, keysOf(command), 256);
    writeTransaction(writer, command);
    return writer.finish();
  }
  const key = command.op === "deletePrefix" ? command.prefix : command.key;
  const writer = startCommand(command.op, [key], commandBytes(command, key));
  switch (command.op) {
    case "put":
      writeValue(writer, command.value);
      break;
    case "delete":
    case "deletePrefix":
      break;
    case "cas":
      if ("value" in command.expected) writeValue(writer, command.expected.value);
      else writer.u8(Tag.revision).u53(command.expected.revision);
      writeValue(writer, command.value);
      break;
    case "increment":
      writeInteger(writer, command.by);
      break;
    case "append":
      writer.u53(command.valueBytesMax);
      writeValue(writer, command.value);
      break;
  }
  return writer.finish();
}

/** @throws RangeError, TypeError if the bytes are not a valid command */
export function decodeCommand(bytes: Uint8Array): KeyValueCommand | TransactionCommand {
  const reader = new ByteReader(bytes);
  const command = readCommand(reader);
  reader.end();
  return command;
}

export function readCommand(reader: ByteReader): KeyValueCommand | TransactionCommand {
  const { type, name, keys } = readRootTarget(reader);
  if (type !== "command") throw new RangeError(`a ${type} is not a command`);
  if (name === "transaction") return readTransaction(reader, keys);
  const key = onlyKey(keys);
  switch (name) {
    case "put":
      return { op: "put", key, value: readValue(reader) };
    case "delete":
      return { op: "delete", key };
    case "deletePrefix":
      return { op: "deletePrefix", prefix: key };
    case "cas": {
      const tag = reader.u8();
      const expected = tag === Tag.revision ? { revision: reader.u53() } : { value: readValue(reader, tag) };
      return { op: "cas", key, expected, value: readValue(reader) };
    }
    case "increment":
      return { op: "increment", key, by: readInteger(reader) };
    case "append":
      return { op: "append", key, valueBytesMax: reader.u53(), value: readValue(reader) };
    default:
      throw new RangeError(`unknown command "${name}"`);
  }
}

function onlyKey(keys: readonly string[]): string {
  const [key] = keys;
  if (key === undefined || keys.length > 1) throw new RangeError(`expected one key, not ${keys.length}`);
  return key;
}

export function encodeQuery(query: KeyValueQuery): Uint8Array {
  const key = query.op === "get" ? query.key : query.prefix;
  const rest = query.op === "list" ? 8 + query.after.length : query.op === "changes" ? 12 : 0;
  const bytes = TARGET_BYTES + query.op.length + key.length + rest;
  const writer = writeTarget(new ByteWriter(bytes), { type: "query", machine: "", name: query.op, keys: [key] });
  if (query.op === "list") writer.text(query.after).u32(query.limit);
  else if (query.op === "changes") writer.u53(query.fromRevision).u32(query.limit);
  return writer.finish();
}

/** The most keys that one command can delete. */
export const DELETED_KEYS_MAX = 10_000;

/** The most entries or changes of a page. */
export const LIST_LIMIT_MAX = 10_000;

/** @throws RangeError, TypeError if the bytes are not a valid query */
export function decodeQuery(bytes: Uint8Array): KeyValueQuery {
  const reader = new ByteReader(bytes);
  const query = readQuery(reader);
  reader.end();
  return query;
}

function readQuery(reader: ByteReader): KeyValueQuery {
  const { type, name, keys } = readRootTarget(reader);
  if (type !== "query") throw new RangeError(`a ${type} is not a query`);
  const key = onlyKey(keys);
  switch (name) {
    case "get":
      return { op: "get", key };
    case "list":
      return { op: "list", prefix: key, after: reader.text(), limit: reader.u32() };
    case "changes":
      return { op: "changes", prefix: key, fromRevision: reader.u53(), limit: reader.u32() };
    default:
      throw new RangeError(`unknown query "${name}"`);
  }
}

/** Allocates exactly the needed bytes, because sessions keep the results until their clients have received them. */
export function encodeResult<Op extends KeyValueOp>(op: Op, result: KeyValueResults[Op]): Uint8Array {
  const writer = new ByteWriter(1 + RESULT_BYTES[op]).u8(Status.done);
  writeResult(writer, op, result);
  return writer.finish();
}

/**
 * @returns the result, or why the command was rejected
 * @throws RangeError, TypeError if the bytes are not a valid result
 */
export function decodeResult<Op extends KeyValueOp>(
  op: Op,
  bytes: Uint8Array,
): KeyValueResults[Op] | { readonly code: string; readonly message: string } {
  const reader = new ByteReader(bytes);
  const result = readRejected(reader) ?? readResult(reader, op);
  reader.end();
  return result;
}

export function encodePage({ entries, more, revision }: KeyValuePage): Uint8Array {
  const writer = new ByteWriter(256)
    .u8(more ? 1 : 0)
    .u53(revision)
    .u32(entries.length);
  for (const entry of entries) writeEntry(writer, entry);
  return writer.finish();
}

/** @throws RangeError, TypeError if the bytes are not a valid page */
export function decodePage(bytes: Uint8Array): KeyValuePage {
  const reader = new ByteReader(bytes);
  const more = reader.u8() === 1;
  const revision = reader.u53();
  const count = reader.u32();
  const entries: KeyValueEntry[] = [];
  for (let i = 0; i < count; i++) entries.push(readEntry(reader));
  reader.end();
  return { entries, more, revision };
}

/** The flag for `more`, in the byte with the kind of value. */
const MORE = 0x80;

export function writeChange(writer: ByteWriter, change: Change): void {
  writer.text(change.key).u53(change.revision);
  const more = change.more === true ? MORE : 0;
  if (change.type === "delete") writer.u8(Tag.nothing | more);
  else if (typeof change.value === "string") writer.u8(Tag.text | more).text(change.value);
  else writer.u8(Tag.bytes | more).bytes(change.value);
}

export function readChange(reader: ByteReader): Change {
  const key = reader.text();
  const revision = reader.u53();
  const kind = reader.u8();
  const tag = kind & ~MORE;
  const change: Change =
    tag === Tag.nothing
      ? { type: "delete", key, revision }
      : { type: "put", key, value: readValue(reader, tag), revision };
  return kind === tag ? change : { ...change, more: true };
}

export const encodeChanges = (page: ChangesPage<Change>): Uint8Array => encodeChangesPage(page, writeChange);

/** @throws RangeError, TypeError if the bytes are not a valid page of changes */
export const decodeChanges = (bytes: Uint8Array): ChangesPage<Change> => decodeChangesPage(bytes, readChange);
