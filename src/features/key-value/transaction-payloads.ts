/** The encoding of transactions and their outcomes. */

import { ByteReader, ByteWriter } from "../../platform/codec/bytes.ts";
import {
  type KeyValueEntry,
  type KeyValueResults,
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

const RELATIONS = ["equal", "not", "less", "greater"] as const;
type Relation = (typeof RELATIONS)[number];

/** Compares the value or the revision of a key, as the left side, with the given one. */
export type Condition =
  | { readonly key: string; readonly relation: Relation; readonly value: Value }
  | { readonly key: string; readonly relation: Relation; readonly revision: number };

export type Operation =
  | { readonly op: "get"; readonly key: string }
  | { readonly op: "put"; readonly key: string; readonly value: Value }
  | { readonly op: "delete"; readonly key: string }
  | { readonly op: "increment"; readonly key: string; readonly by: number }
  | { readonly op: "append"; readonly key: string; readonly value: Value };

/**
 * The fields have the names of etcd. The limits are part of the command, so that nodes with different settings get the same
 * result.
 */
export interface TransactionCommand {
  readonly op: "transaction";
  readonly compare: readonly Condition[];
  readonly success: readonly Operation[];
  readonly failure: readonly Operation[];
  /** The limit for values that an operation appends to. */
  readonly valueBytesMax: number;
  /** The limit for all keys and values that are written, and for all that are read. */
  readonly bytesMax: number;
}

type Branches = Pick<TransactionCommand, "success" | "failure">;

/** The limits for the conditions, for the operations if they hold, and for the operations if not. As in etcd. */
export const TRANSACTION_LENGTH_MAX = 128;
/** The upper bound of `bytesMax`. */
export const TRANSACTION_BYTES_MAX = 16 * 1024 * 1024;

/** The result of an operation. For `get`, the entry, or null if the key does not exist. */
export type OperationOutcome = KeyValueResults[Exclude<Operation["op"], "get">] | KeyValueEntry | null;

export interface TransactionOutcome {
  /** True if all conditions held. */
  readonly succeeded: boolean;
  /** One for each operation of `success` or `failure`. */
  readonly results: readonly OperationOutcome[];
  /** The revision of the store after the transaction. */
  readonly revision: number;
}

/** An operation begins with its index in this list. */
const OPERATIONS = ["get", "put", "delete", "increment", "append"] as const satisfies readonly Operation["op"][];
const Found = { nothing: 0, entry: 1 } as const;

/** Returns the keys of all conditions and operations, in order. They are encoded in the target. */
export const keysOf = ({ compare, success, failure }: TransactionCommand): string[] =>
  [...compare, ...success, ...failure].map(({ key }) => key);

/** Writes everything but the keys, after the target. */
export function writeTransaction(writer: ByteWriter, command: TransactionCommand): void {
  writer.u53(command.valueBytesMax).u53(command.bytesMax);
  writeEach(writer, command.compare, writeCondition);
  writeEach(writer, command.success, writeOperation);
  writeEach(writer, command.failure, writeOperation);
}

/**
 * @param keys the keys in the target
 * @throws RangeError, TypeError if the bytes are not a valid transaction, or it is too long
 */
export function readTransaction(reader: ByteReader, keys: readonly string[]): TransactionCommand {
  const valueBytesMax = reader.u53();
  const bytesMax = reader.u53();
  const remainingKeys = keys.values();
  const compare = readEach(reader, remainingKeys, readCondition);
  const success = readEach(reader, remainingKeys, readOperation);
  const failure = readEach(reader, remainingKeys, readOperation);
  if (remainingKeys.next().done !== true) throw new RangeError("the transaction has too many keys");
  return { op: "transaction", compare, success, failure, valueBytesMax, bytesMax };
}

function writeCondition(writer: ByteWriter, condition: Condition): void {
  writer.u8(RELATIONS.indexOf(condition.relation));
  if ("value" in condition) writeValue(writer, condition.value);
  else writer.u8(Tag.revision).u53(condition.revision);
}

function readCondition(reader: ByteReader, key: string): Condition {
  const kind = reader.u8();
  const relation = RELATIONS[kind];
  if (relation === undefined) throw new RangeError(`unknown relation: ${kind}`);
  const tag = reader.u8();
  return tag === Tag.revision
    ? { key, relation, revision: reader.u53() }
    : { key, relation, value: readValue(reader, tag) };
}

function writeOperation(writer: ByteWriter, operation: Operation): void {
  writer.u8(OPERATIONS.indexOf(operation.op));
  if ("value" in operation) writeValue(writer, operation.value);
  else if (operation.op === "increment") writeInteger(writer, operation.by);
}

function readOperation(reader: ByteReader, key: string): Operation {
  const kind = reader.u8();
  const op = OPERATIONS[kind];
  switch (op) {
    case "get":
    case "delete":
      return { op, key };
    case "put":
    case "append":
      return { op, key, value: readValue(reader) };
    case "increment":
      return { op, key, by: readInteger(reader) };
    default:
      throw new RangeError(`unknown operation: ${kind}`);
  }
}

/** The operations are not encoded, because the client knows them. */
export function encodeTransactionOutcome(
  { success, failure }: Branches,
  { succeeded, revision, results }: TransactionOutcome,
): Uint8Array {
  const writer = new ByteWriter(64)
    .u8(Status.done)
    .u8(succeeded ? 1 : 0)
    .u53(revision);
  for (const [i, { op }] of (succeeded ? success : failure).entries()) writeOperationOutcome(writer, op, results[i]);
  return writer.finish();
}

function writeOperationOutcome(writer: ByteWriter, op: Operation["op"], result: OperationOutcome | undefined): void {
  if (result === undefined) throw new TypeError("an operation has no result");
  if (result === null) writer.u8(Found.nothing);
  else if ("key" in result) writeEntry(writer.u8(Found.entry), result);
  else if (op !== "get") writeResult(writer, op, result);
  else throw new TypeError("the result does not match the operation get");
}

/**
 * @param branches the operations of the transaction
 * @returns the outcome, or why the transaction was rejected
 * @throws RangeError, TypeError if the bytes are not an outcome of this transaction
 */
export function decodeTransactionOutcome(
  branches: Branches,
  bytes: Uint8Array,
): TransactionOutcome | { readonly code: string; readonly message: string } {
  const reader = new ByteReader(bytes);
  const outcome = readRejected(reader) ?? readOutcome(reader, branches);
  reader.end();
  return outcome;
}

function readOutcome(reader: ByteReader, { success, failure }: Branches): TransactionOutcome {
  const succeeded = reader.u8() === 1;
  const revision = reader.u53();
  const results = (succeeded ? success : failure).map(({ op }) => readOperationOutcome(reader, op));
  return { succeeded, results, revision };
}

function readOperationOutcome(reader: ByteReader, op: Operation["op"]): OperationOutcome {
  if (op !== "get") return readResult(reader, op);
  const found = reader.u8();
  if (found > Found.entry) throw new RangeError(`unknown result of get: ${found}`);
  return found === Found.entry ? readEntry(reader) : null;
}

/** Writes the number of items as one byte, and then the items. */
function writeEach<Item>(
  writer: ByteWriter,
  items: readonly Item[],
  write: (writer: ByteWriter, item: Item) => void,
): void {
  if (items.length > TRANSACTION_LENGTH_MAX) throw tooLong(items.length);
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
  if (count > TRANSACTION_LENGTH_MAX) throw tooLong(count);
  for (let left = count; left > 0; left--) {
    const key = keys.next().value;
    if (key === undefined) throw new RangeError("the transaction has too few keys");
    items.push(read(reader, key));
  }
  return items;
}

const tooLong = (count: number): RangeError =>
  new RangeError(`a list in a transaction can have ${TRANSACTION_LENGTH_MAX} items, not ${count}`);
