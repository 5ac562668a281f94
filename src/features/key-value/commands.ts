/** The commands and queries of the key-value machine, and their encoding. `responses.ts` has their results. */

import { asNodeBuffer, ByteReader, ByteWriter, isNodeBuffer, utf8Length } from "../../base/codec/bytes.ts";
import { readTarget, type Target, writeTarget } from "../../transport/protocol/target.ts";
import { isEncoded, lengthOf, type Value } from "./values.ts";

/**
 * The condition of a compare-and-swap: the current value of the key, or its revision. A key that does not exist has
 * revision 0.
 */
export type Expected<T> = { readonly value: T } | { readonly revision: number };

/** When a key is deleted: after this many milliseconds, or at the end of the lease with which the command is sent. */
export type Expiry = number | "lease";

export type Operation =
  | { readonly op: "get"; readonly key: string }
  | { readonly op: "put"; readonly key: string; readonly value: Value; readonly expiry?: Expiry | undefined }
  | { readonly op: "delete"; readonly key: string }
  /** The expiry applies only if the key has none. */
  | { readonly op: "increment"; readonly key: string; readonly by: number; readonly expiry?: Expiry | undefined }
  | { readonly op: "append"; readonly key: string; readonly value: Value };

type OperationOf<Op> = Extract<Operation, { readonly op: Op }>;

/** A command that changes one key, or the keys with a prefix. */
export type KeyValueCommand =
  | OperationOf<"put" | "delete" | "increment">
  /** The limit is part of the command, so that nodes with different settings get the same result. */
  | (OperationOf<"append"> & { readonly maxValueBytes: number })
  | (Omit<OperationOf<"put">, "op"> & { readonly op: "cas"; readonly expected: Expected<Value> })
  /** If there are more than `MAX_DELETED_KEYS` keys, `deletePrefix` fails, and `deleteFirst` deletes that many. */
  | { readonly op: "deletePrefix" | "deleteFirst"; readonly prefix: string };

/** Runs the function `update` of a space. */
export interface UpdateCommand {
  readonly op: "update";
  readonly key: string;
  /** An encoded plain value. */
  readonly args: Uint8Array;
}

const RELATIONS = ["equal", "not", "less", "greater"] as const;
type Relation = (typeof RELATIONS)[number];

/** Compares the value or the revision of a key, as the left side, with the given one. */
export type Condition = { readonly key: string; readonly relation: Relation } & Expected<Value>;

/**
 * A transaction as it is sent. `compare`, `success` and `failure` are etcd's names for `if`, `then` and `else`. The
 * size limits are part of the command, so that nodes with different settings get the same result.
 */
export interface TransactionCommand {
  readonly op: "transaction";
  readonly compare: readonly Condition[];
  readonly success: readonly Operation[];
  readonly failure: readonly Operation[];
  /** The largest size of a value after an `append`. */
  readonly maxValueBytes: number;
  /**
   * The maximum total size of the keys and values that the transaction may write. The same limit applies to what it
   * reads.
   */
  readonly maxBytes: number;
}

export type Command = KeyValueCommand | TransactionCommand | UpdateCommand;

export type KeyValueQuery =
  | { readonly op: "get"; readonly key: string }
  /** The list starts after the key `after`; "" for the first key. */
  | { readonly op: "list"; readonly prefix: string; readonly after: string; readonly limit: number }
  | ChangesQuery;

export interface ChangesQuery {
  readonly op: "changes";
  readonly prefix: string;
  /** True selects only the key that equals the prefix. */
  readonly isExact: boolean;
  readonly fromRevision: number;
  readonly limit: number;
}

/** The maximum number of keys that one command can delete. */
export const MAX_DELETED_KEYS = 10_000;
/** The maximum number of entries or changes in a page. */
export const MAX_LIST_LIMIT = 10_000;
/**
 * The maximum number of items in each of a transaction's lists `compare`, `success` and `failure`. etcd has the same
 * limit.
 */
export const MAX_TRANSACTION_LENGTH = 128;
/** The upper bound of `maxBytes`. */
export const MAX_TRANSACTION_BYTES = 16 * 1024 * 1024;
/** The longest time to live of a key: 100 years. */
export const MAX_KEY_TTL_MS = 36_525 * 24 * 60 * 60 * 1_000;

/** The byte that says what follows in an encoding: a value, a revision, nothing, or an expiry before a value. */
export const ValueTag = {
  text: 0,
  bytes: 1,
  revision: 2,
  nothing: 3,
  ttl: 4,
  lease: 5,
  nodeBuffer: 6,
  number: 7,
  encoded: 8,
} as const;

/** Returns the size of a value, measuring a string in UTF-8. */
export const valueBytes = (value: Value): number => (typeof value === "string" ? utf8Length(value) : lengthOf(value));

/** @param flags bits that share the byte of the tag */
export function writeTaggedValue(writer: ByteWriter, value: Value, flags = 0): void {
  if (typeof value === "string") writer.u8(ValueTag.text | flags).text(value);
  else if (typeof value === "number") writer.u8(ValueTag.number | flags).f64(value);
  else if (isEncoded(value)) writer.u8(ValueTag.encoded | flags).bytes(value.encoded);
  else writer.u8((isNodeBuffer(value) ? ValueTag.nodeBuffer : ValueTag.bytes) | flags).bytes(value);
}

export function readTaggedValue(reader: ByteReader, tag: number = reader.u8()): Value {
  if (tag === ValueTag.text) return reader.text();
  if (tag === ValueTag.bytes) return reader.bytes();
  if (tag === ValueTag.nodeBuffer) return asNodeBuffer(reader.bytes());
  if (tag === ValueTag.encoded) return { encoded: reader.bytes() };
  if (tag !== ValueTag.number) throw new RangeError(`unknown kind of value: ${tag}`);
  const number = reader.f64();
  // Runtimes write NaN with different bits, so their snapshots would differ.
  if (!Number.isFinite(number)) throw new RangeError(`a number must be finite, not ${number}`);
  return number;
}

/** Writes a safe integer, which can be negative. */
export function writeInteger(writer: ByteWriter, value: number): void {
  writer.u8(value < 0 ? 1 : 0).u53(Math.abs(value));
}

export function readInteger(reader: ByteReader, sign: number = reader.u8()): number {
  const size = reader.u53();
  return sign === 1 && size !== 0 ? -size : size;
}

/** The fixed bytes of an encoded `Target`, which is the header of a command, if its name and key are short. */
const TARGET_BYTES = 5;

/**
 * Returns the keys that a command reads or changes, or its prefix. They go into the `Target` of the command.
 */
export function keysOf(command: Command): string[] {
  if (command.op !== "transaction") return ["prefix" in command ? command.prefix : command.key];
  return [...command.compare, ...command.success, ...command.failure].map(({ key }) => key);
}

/**
 * @param space see `spaces.ts`
 * @throws RangeError if a transaction is too long
 */
export function encodeCommand(command: Command, space = ""): Uint8Array {
  const keys = keysOf(command);
  // This initial capacity is exact for a plain `put`, which saves a copy. The writer grows for longer commands.
  const rest = command.op === "transaction" ? 256 : "value" in command ? 5 + lengthOf(command.value) : 9;
  const writer = new ByteWriter(TARGET_BYTES + space.length + command.op.length + (keys[0]?.length ?? 0) + rest);
  writeTarget(writer, { type: "command", machine: space, name: command.op, keys });
  switch (command.op) {
    case "put":
    case "delete":
    case "increment":
      writeArguments(writer, command);
      break;
    case "append":
      writeArguments(writer.u53(command.maxValueBytes), command);
      break;
    case "cas":
      writeExpected(writer, command.expected);
      writeArguments(writer, { ...command, op: "put" });
      break;
    case "deletePrefix":
    case "deleteFirst":
      break;
    case "update":
      writer.bytes(command.args);
      break;
    case "transaction":
      writer.u53(command.maxValueBytes).u53(command.maxBytes);
      writeEach(writer, command.compare, writeCondition);
      writeEach(writer, command.success, writeOperation);
      writeEach(writer, command.failure, writeOperation);
      break;
  }
  return writer.finish();
}

/** @throws RangeError, TypeError if the bytes are not a valid command for this space */
export function decodeCommand(bytes: Uint8Array, space = ""): Command {
  const reader = new ByteReader(bytes);
  const command = readCommand(reader, space);
  reader.end();
  return command;
}

export function readCommand(reader: ByteReader, space: string): Command {
  const { name, keys } = readTargetOf(reader, "command", space);
  if (name === "transaction") return readTransaction(reader, keys);
  const key = onlyKey(keys);
  switch (name) {
    case "put":
      return readPut(reader, key);
    case "delete":
      return { op: "delete", key };
    case "increment":
      return readIncrement(reader, key);
    case "append":
      return { op: "append", key, maxValueBytes: reader.u53(), value: readTaggedValue(reader) };
    case "cas":
      return { expected: readExpected(reader), ...readPut(reader, key), op: "cas" };
    case "deletePrefix":
    case "deleteFirst":
      return { op: name, prefix: key };
    case "update":
      return { op: "update", key, args: reader.bytes() };
    default:
      throw new RangeError(`unknown command "${name}"`);
  }
}

function readTargetOf(reader: ByteReader, type: Target["type"], space: string): Target {
  const target = readTarget(reader);
  if (target.machine !== space) throw new RangeError(`there is no machine "${target.machine}"`);
  if (target.type !== type) throw new RangeError(`a ${target.type} is not a ${type}`);
  return target;
}

function onlyKey(keys: readonly string[]): string {
  const [key] = keys;
  if (key === undefined || keys.length > 1) throw new RangeError(`expected one key, not ${keys.length}`);
  return key;
}

/** Writes the fields of an operation after its key. Without an expiry, no byte is spent on it. */
function writeArguments(writer: ByteWriter, operation: Operation): void {
  if (operation.op === "get" || operation.op === "delete") return;
  const expiry = operation.op === "append" ? undefined : operation.expiry;
  if (expiry === "lease") writer.u8(ValueTag.lease);
  else if (expiry !== undefined) writer.u8(ValueTag.ttl).count(expiry);
  if (operation.op === "increment") writeInteger(writer, operation.by);
  else writeTaggedValue(writer, operation.value);
}

function readPut(reader: ByteReader, key: string): OperationOf<"put"> {
  const tag = reader.u8();
  if (tag !== ValueTag.ttl && tag !== ValueTag.lease) return { op: "put", key, value: readTaggedValue(reader, tag) };
  return { op: "put", key, expiry: readExpiry(reader, tag), value: readTaggedValue(reader) };
}

function readIncrement(reader: ByteReader, key: string): OperationOf<"increment"> {
  const tag = reader.u8();
  if (tag < ValueTag.ttl) return { op: "increment", key, by: readInteger(reader, tag) };
  return { op: "increment", key, expiry: readExpiry(reader, tag), by: readInteger(reader) };
}

function readExpiry(reader: ByteReader, tag: number): Expiry {
  if (tag === ValueTag.lease) return "lease";
  if (tag !== ValueTag.ttl) throw new RangeError(`unknown kind of expiry: ${tag}`);
  const ttlMs = reader.count();
  if (ttlMs < 1 || ttlMs > MAX_KEY_TTL_MS) throw new RangeError(`a time to live can't be ${ttlMs} ms`);
  return ttlMs;
}

function writeExpected(writer: ByteWriter, expected: Expected<Value>): void {
  if ("value" in expected) writeTaggedValue(writer, expected.value);
  else writer.u8(ValueTag.revision).u53(expected.revision);
}

function readExpected(reader: ByteReader): Expected<Value> {
  const tag = reader.u8();
  return tag === ValueTag.revision ? { revision: reader.u53() } : { value: readTaggedValue(reader, tag) };
}

/** Reads the body of a transaction. @param keys the keys from the command's header, in the order of `keysOf` */
function readTransaction(reader: ByteReader, keys: readonly string[]): TransactionCommand {
  const maxValueBytes = reader.u53();
  const maxBytes = reader.u53();
  const remainingKeys = keys.values();
  const compare = readEach(reader, remainingKeys, readCondition);
  const success = readEach(reader, remainingKeys, readOperation);
  const failure = readEach(reader, remainingKeys, readOperation);
  if (remainingKeys.next().done !== true) throw new RangeError("the transaction has too many keys");
  return { op: "transaction", compare, success, failure, maxValueBytes, maxBytes };
}

function writeCondition(writer: ByteWriter, condition: Condition): void {
  writeExpected(writer.u8(RELATIONS.indexOf(condition.relation)), condition);
}

function readCondition(reader: ByteReader, key: string): Condition {
  const kind = reader.u8();
  const relation = RELATIONS[kind];
  if (relation === undefined) throw new RangeError(`unknown relation: ${kind}`);
  return { key, relation, ...readExpected(reader) };
}

/** An encoded operation starts with its index in this list. */
const OPERATIONS = ["get", "put", "delete", "increment", "append"] as const satisfies readonly Operation["op"][];

function writeOperation(writer: ByteWriter, operation: Operation): void {
  writeArguments(writer.u8(OPERATIONS.indexOf(operation.op)), operation);
}

function readOperation(reader: ByteReader, key: string): Operation {
  const kind = reader.u8();
  const op = OPERATIONS[kind];
  switch (op) {
    case "get":
    case "delete":
      return { op, key };
    case "put":
      return readPut(reader, key);
    case "increment":
      return readIncrement(reader, key);
    case "append":
      return { op, key, value: readTaggedValue(reader) };
    default:
      throw new RangeError(`unknown operation: ${kind}`);
  }
}

/** Writes the number of items as one byte, and then the items. */
function writeEach<Item>(
  writer: ByteWriter,
  items: readonly Item[],
  write: (writer: ByteWriter, item: Item) => void,
): void {
  if (items.length > MAX_TRANSACTION_LENGTH) throw tooLong(items.length);
  writer.u8(items.length);
  for (const item of items) write(writer, item);
}

/** @param keys supplies the key of each item */
function readEach<Item>(
  reader: ByteReader,
  keys: Iterator<string, undefined>,
  read: (reader: ByteReader, key: string) => Item,
): Item[] {
  const items: Item[] = [];
  const count = reader.u8();
  if (count > MAX_TRANSACTION_LENGTH) throw tooLong(count);
  for (let left = count; left > 0; left--) {
    const key = keys.next().value;
    if (key === undefined) throw new RangeError("the transaction has too few keys");
    items.push(read(reader, key));
  }
  return items;
}

const tooLong = (count: number): RangeError =>
  new RangeError(`a list in a transaction can have ${MAX_TRANSACTION_LENGTH} items, not ${count}`);

export function encodeQuery(query: KeyValueQuery, space = ""): Uint8Array {
  const key = query.op === "get" ? query.key : query.prefix;
  const rest = query.op === "list" ? 8 + query.after.length : query.op === "changes" ? 13 : 0;
  const writer = new ByteWriter(TARGET_BYTES + space.length + query.op.length + key.length + rest);
  writeTarget(writer, { type: "query", machine: space, name: query.op, keys: [key] });
  if (query.op === "list") writer.text(query.after).u32(query.limit);
  else if (query.op === "changes") writer.u8(Number(query.isExact)).u53(query.fromRevision).u32(query.limit);
  return writer.finish();
}

/** @throws RangeError, TypeError if the bytes are not a valid query for this space */
export function decodeQuery(bytes: Uint8Array, space = ""): KeyValueQuery {
  const reader = new ByteReader(bytes);
  const query = readQuery(reader, space);
  reader.end();
  return query;
}

function readQuery(reader: ByteReader, space: string): KeyValueQuery {
  const { name, keys } = readTargetOf(reader, "query", space);
  const key = onlyKey(keys);
  switch (name) {
    case "get":
      return { op: "get", key };
    case "list":
      return { op: "list", prefix: key, after: reader.text(), limit: reader.u32() };
    case "changes":
      return {
        op: "changes",
        prefix: key,
        isExact: reader.u8() === 1,
        fromRevision: reader.u53(),
        limit: reader.u32(),
      };
    default:
      throw new RangeError(`unknown query "${name}"`);
  }
}
