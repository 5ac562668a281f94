/**
 * Computes the changes of a command or transaction without making them, so that a command that fails changes nothing.
 * The state machine and the backend for etcd both use this code.
 */

import { asNodeBuffer, isNodeBuffer, isSameBytes } from "../../base/codec/bytes.ts";
import { isTwoByteText } from "../../machine/size.ts";
import {
  type Condition,
  type Expiry,
  MAX_TRANSACTION_BYTES,
  type Operation,
  type TransactionCommand,
  valueBytes,
} from "./commands.ts";
import type { KeyValueEntry, OperationOutcome, Rejected, TransactionOutcome } from "./responses.ts";
import { isEncoded, lengthOf, quoteKey, type Value } from "./values.ts";

/** A key as the store keeps it. */
export interface StoredEntry {
  readonly key: string;
  readonly value: Value;
  readonly revision: number;
  /** The cluster's elapsed time at which the key expires, or "lease" if it ends with a lease. Undefined for never. */
  readonly due?: number | "lease" | undefined;
}

/** Returns `{ ttlMs }` with the time until a key expires, at least 1 ms. Returns `{}` if it has no time to live. */
const ttlOf = (due: StoredEntry["due"], nowMs: number): { readonly ttlMs?: number } =>
  typeof due === "number" ? { ttlMs: Math.max(1, Math.ceil(due - nowMs)) } : {};

/** Returns an entry as clients see it. */
export function toKeyValueEntry({ key, value, revision, due }: StoredEntry, nowMs: number): KeyValueEntry<Value> {
  if (due === undefined) return { key, value, revision };
  return { key, value, revision, ...(due === "lease" ? { isLeased: true } : ttlOf(due, nowMs)) };
}

/** A change to make. It gets the next revision. */
export interface Write {
  readonly key: string;
  /** Null deletes the key. */
  readonly value: Value | null;
  /** The new expiry of the key. "keep" leaves the current expiry, and undefined removes it. */
  readonly expiry?: Expiry | "keep" | undefined;
  /** The size of the value, if it is known. */
  readonly bytes?: number;
  /** See `hasTwoByteText`. Set if it is known. */
  readonly isTwoByte?: boolean | undefined;
}

/** Returns when a key expires after a write. */
export const dueAfter = (
  expiry: Write["expiry"],
  before: StoredEntry | undefined,
  nowMs: number,
): StoredEntry["due"] => (expiry === "keep" ? before?.due : typeof expiry === "number" ? nowMs + expiry : expiry);

/** The state of the store before a command. */
export interface PlanContext {
  /** The current entries of the command's keys, without expired keys. */
  readonly entries: { get(key: string): StoredEntry | undefined };
  readonly revision: number;
  /** The current time, on the scale of `StoredEntry.due`. */
  readonly nowMs: number;
  readonly work: EntryWork;
}

type ChangingOperation = Exclude<Operation, { readonly op: "get" }>;

/** Returns the change of an operation, and its result without the revision. */
export function planWrite(
  operation: ChangingOperation,
  current: StoredEntry | undefined,
  maxValueBytes: number,
  { nowMs, work }: Pick<PlanContext, "nowMs" | "work">,
): (Write & { readonly result: object }) | Rejected {
  const { op, key } = operation;
  const kept = current?.due === undefined ? undefined : "keep";
  switch (op) {
    case "put":
      return { key, value: operation.value, expiry: operation.expiry, result: {} };
    case "delete":
      return { key, value: null, result: { existed: current !== undefined } };
    case "increment": {
      const sum = addToValue(key, current?.value, operation.by);
      if (typeof sum !== "number") return sum;
      const expiry = kept ?? operation.expiry;
      const result = { value: sum, ...ttlOf(dueAfter(expiry, current, nowMs), nowMs) };
      return { key, value: sum, expiry, result };
    }
    case "append": {
      const appended = appendToValue(key, current, operation.value, maxValueBytes, work);
      if ("code" in appended) return appended;
      return { ...appended, key, expiry: kept, result: { bytes: appended.bytes } };
    }
  }
}

export class TransactionPlan {
  /** The changes to make if `run` succeeds, in order. */
  readonly writes: Write[] = [];
  readonly #command: TransactionCommand;
  readonly #context: PlanContext;
  readonly #maxBytes: number;
  /** The keys that earlier operations have changed; null if they have deleted the key. */
  readonly #changed = new Map<string, StoredEntry | null>();
  #revision: number;
  #writtenBytes = 0;
  #readBytes = 0;

  constructor(command: TransactionCommand, context: PlanContext) {
    this.#command = command;
    this.#context = context;
    this.#revision = context.revision;
    this.#maxBytes = Math.min(command.maxBytes, MAX_TRANSACTION_BYTES);
  }

  /**
   * Runs the transaction, and collects its changes in `writes`. If it is rejected, the caller must discard `writes`.
   * Call this only once.
   */
  run(): TransactionOutcome | Rejected {
    const { compare, success, failure } = this.#command;
    const { entries } = this.#context;
    for (const condition of compare) {
      const mismatch = findTypeMismatch(condition, entries.get(condition.key));
      if (mismatch !== null) return mismatch;
    }
    const succeeded = compare.every((condition) => holds(condition, entries.get(condition.key)));
    const results: OperationOutcome[] = [];
    for (const operation of succeeded ? success : failure) {
      const result = operation.op === "get" ? this.#read(operation.key) : this.#change(operation);
      if (result !== null && "code" in result) return result;
      results.push(result);
    }
    return { succeeded, results, revision: this.#revision };
  }

  #read(key: string): OperationOutcome | Rejected {
    const entry = this.#entry(key);
    if (entry === null) return null;
    this.#readBytes += valueBytes(key) + entryValueBytes(entry);
    if (this.#readBytes > this.#maxBytes) return tooLarge("RESPONSE_TOO_LARGE", "read", this.#maxBytes);
    return toKeyValueEntry(entry, this.#context.nowMs);
  }

  #change(operation: ChangingOperation): OperationOutcome | Rejected {
    const { key } = operation;
    // etcd has the same rule. The first of two changes would be visible only to watches.
    if (this.#changed.has(key)) {
      const message = `A transaction can change a key only once, but this one changes ${quoteKey(key)} twice.`;
      return { code: "INVALID_ARGUMENT", message };
    }
    const current = this.#entry(key) ?? undefined;
    const write = planWrite(operation, current, this.#command.maxValueBytes, this.#context);
    if ("code" in write) return write;
    const { value, expiry, result, isTwoByte, bytes = valueBytes(value ?? "") } = write;
    if (value !== null || current !== undefined) {
      this.#revision++;
      this.#writtenBytes += valueBytes(key) + bytes;
      this.writes.push({ key, value, expiry, bytes, isTwoByte });
    }
    if (this.#writtenBytes > this.#maxBytes) return tooLarge("TOO_LARGE", "write", this.#maxBytes);
    const due = dueAfter(expiry, current, this.#context.nowMs);
    const entry = value === null ? null : { key, value, revision: this.#revision, due };
    if (entry !== null) rememberValueBytes(entry, bytes);
    this.#changed.set(key, entry);
    return { ...result, revision: this.#revision };
  }

  /** Returns the entry of a key, including the changes of earlier operations in this transaction. */
  #entry(key: string): StoredEntry | null {
    const changed = this.#changed.get(key);
    return changed === undefined ? (this.#context.entries.get(key) ?? null) : changed;
  }
}

export const isOrdering = (condition: Condition): boolean =>
  "value" in condition && (condition.relation === "less" || condition.relation === "greater");

/** Rejects a comparison of values whose types the program has probably confused, such as "9" with 9. */
export function findTypeMismatch(condition: Condition, entry: StoredEntry | undefined): Rejected | null {
  if (entry === undefined || !("value" in condition)) return null;
  const { key, value } = entry;
  if (isOrdering(condition)) return typeof value === "number" ? null : notANumber(key);
  if (!isNumberAndItsText(value, condition.value) && !isNumberAndItsText(condition.value, value)) return null;
  const stored = JSON.stringify(value);
  const given = JSON.stringify(condition.value);
  const problem = `${quoteKey(key)} has the value ${stored}, but is compared with ${given}.`;
  return { code: "WRONG_TYPE", message: `${problem} Use a number on both sides, or a string on both sides.` };
}

const isNumberAndItsText = (number: Value, text: Value): boolean =>
  typeof number === "number" && typeof text === "string" && text === `${number}`;

export function holds(condition: Condition, entry: StoredEntry | undefined): boolean {
  const { relation } = condition;
  if ("revision" in condition) return isInRelation(relation, (entry?.revision ?? 0) - condition.revision);
  // A key that does not exist has no value: no comparison holds, not even "not".
  if (entry === undefined) return false;
  const left = entry.value;
  const right = condition.value;
  if (typeof left === "number" && typeof right === "number") return isInRelation(relation, left - right);
  return !isOrdering(condition) && areEqual(left, right) === (relation === "equal");
}

/** @param difference 0 if both sides are equal, below 0 if the left one is less */
function isInRelation(relation: Condition["relation"], difference: number): boolean {
  switch (relation) {
    case "equal":
      return difference === 0;
    case "not":
      return difference !== 0;
    case "less":
      return difference < 0;
    case "greater":
      return difference > 0;
  }
}

const tooLarge = (code: "TOO_LARGE" | "RESPONSE_TOO_LARGE", verb: "read" | "write", maxBytes: number): Rejected => ({
  code,
  message: `The transaction would ${verb} more than ${maxBytes} bytes. Split it into smaller transactions.`,
});

/** The size of a string with at least this length is cached, because measuring it is slow. */
const MIN_MEASURED_LENGTH = 1_024;
const textSizes = new WeakMap<StoredEntry, number>();
const twoByteStrings = new WeakMap<StoredEntry, boolean>();

/**
 * Returns the size of an entry's value in bytes. Caches the size of a long string, which takes milliseconds to measure.
 */
export function entryValueBytes(entry: StoredEntry): number {
  const { value } = entry;
  if (typeof value !== "string" || value.length < MIN_MEASURED_LENGTH) return valueBytes(value);
  const bytes = textSizes.get(entry) ?? valueBytes(value);
  textSizes.set(entry, bytes);
  return bytes;
}

/**
 * Returns true if the value is a string that takes two bytes for each character. Uses a cached result if there is one,
 * because scanning a string that `append` has built makes the engine copy it.
 */
export function hasTwoByteText(entry: StoredEntry): boolean {
  const { value } = entry;
  const known = lengthOf(value) < MIN_MEASURED_LENGTH ? undefined : twoByteStrings.get(entry);
  return known ?? (typeof value === "string" && isTwoByteText(value));
}

/** Caches the size of a long value, and whether it is a two-byte string. */
export function rememberValueBytes(entry: StoredEntry, bytes: number, isTwoByte?: boolean): void {
  if (lengthOf(entry.value) < MIN_MEASURED_LENGTH) return;
  textSizes.set(entry, bytes);
  if (isTwoByte !== undefined) twoByteStrings.set(entry, isTwoByte);
}

/** Values of different kinds, such as text and bytes, are never equal. */
export function areEqual(a: Value, b: Value): boolean {
  if (isEncoded(a) && isEncoded(b)) return isSameBytes(a.encoded, b.encoded);
  return a instanceof Uint8Array && b instanceof Uint8Array ? isSameBytes(a, b) : a === b;
}

/** Adds to the value of a key. A key that does not exist counts as 0. */
function addToValue(key: string, value: Value = 0, by: number): number | Rejected {
  if (typeof value !== "number") return notANumber(key);
  if (Number.isSafeInteger(value) && Number.isSafeInteger(value + by)) return value + by;
  return { code: "NOT_A_NUMBER", message: `${quoteKey(key)} plus ${by} is not a safe integer.` };
}

const notANumber = (key: string): Rejected => ({
  code: "NOT_A_NUMBER",
  message: `The value of ${quoteKey(key)} is not a number. Store a number in this key, such as 10 and not "10".`,
});

/** The maximum number of bytes that the commands of one log entry may copy, because copying blocks the event loop. */
const MAX_WORK_BYTES = 64 * 1024 * 1024;

/**
 * Counts the work that the commands of one log entry cause, as bytes copied. A small command can cause much work:
 * appending one byte to a large binary value copies the whole value.
 */
export class EntryWork {
  /** The index of the log entry. */
  readonly index: number;
  #bytes = 0;

  constructor(index: number) {
    this.index = index;
  }

  /** Adds work. Returns false if it would exceed the limit, and the caller must then reject with `TOO_MUCH_WORK`. */
  add(bytes: number): boolean {
    if (this.#bytes + bytes > MAX_WORK_BYTES) return false;
    this.#bytes += bytes;
    return true;
  }
}

export const TOO_MUCH_WORK: Rejected = {
  code: "BUSY",
  message: "Too many commands that concern large values or many keys were sent at the same time. Try again.",
};

/** Returns the value after an append, with its size. A key that does not exist counts as empty. */
function appendToValue(
  key: string,
  entry: StoredEntry | undefined,
  suffix: Value,
  maxValueBytes: number,
  work: EntryWork,
): { readonly value: Value; readonly bytes: number; readonly isTwoByte?: boolean } | Rejected {
  const start = entry?.value ?? suffix;
  if (!isSequence(start) || !isSequence(suffix) || typeof start !== typeof suffix) {
    const rule = "Only a string can be appended to a string, and bytes to bytes.";
    return { code: "WRONG_TYPE", message: `This value can't be appended to ${quoteKey(key)}. ${rule}` };
  }
  const bytes = valueBytes(suffix) + (entry === undefined ? 0 : entryValueBytes(entry));
  if (bytes <= maxValueBytes) {
    if (entry === undefined) return { value: suffix, bytes };
    if (typeof suffix !== "string" && !work.add(bytes)) return TOO_MUCH_WORK;
    // Caches the measurements on the old entry too. It stays if the command is rejected, and must not be scanned again.
    rememberValueBytes(entry, entryValueBytes(entry), hasTwoByteText(entry));
    const isTwoByte = typeof suffix === "string" && (hasTwoByteText(entry) || isTwoByteText(suffix));
    return { value: concatenate(start, suffix), bytes, isTwoByte };
  }
  const message = `${quoteKey(key)} would have ${bytes} bytes after the append.`;
  return { code: "TOO_LARGE", message: `${message} The limit, which \`maxValueBytes\` sets, is ${maxValueBytes}.` };
}

/**
 * Concatenates two strings. Engines represent `a + b` as a link to both parts, which costs 60 bytes for each append. To
 * bound that waste, `join` makes a flat copy whenever the string has grown by about a 64th.
 */
function concatenateText(a: string, b: string): string {
  const shift = Math.max(0, 25 - Math.clz32(a.length));
  return a.length >> shift === (a.length + b.length) >> shift ? a + b : [a, b].join("");
}

const isSequence = (value: Value): value is string | Uint8Array => typeof value !== "number" && !isEncoded(value);

function concatenate(a: string | Uint8Array, b: string | Uint8Array): Value {
  if (typeof a === "string" || typeof b === "string") return concatenateText(`${a}`, `${b}`);
  const all = new Uint8Array(a.byteLength + b.byteLength);
  all.set(a);
  all.set(b, a.byteLength);
  return isNodeBuffer(a) ? asNodeBuffer(all) : all;
}
