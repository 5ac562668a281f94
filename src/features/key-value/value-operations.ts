/** Operations on the values of keys: comparing, incrementing and appending. */

import { type KeyValueEntry, type Rejected, type Value, valueBytes } from "./payload-parts.ts";

/** Longer texts are measured only once. */
const MEASURED_LENGTH_MIN = 1_024;
const textSizes = new WeakMap<KeyValueEntry, number>();

/** Returns the size of the value. Measuring a long text takes milliseconds, so that of each entry is remembered. */
export function entryValueBytes(entry: KeyValueEntry): number {
  const { value } = entry;
  if (typeof value !== "string" || value.length < MEASURED_LENGTH_MIN) return valueBytes(value);
  const bytes = textSizes.get(entry) ?? valueBytes(value);
  textSizes.set(entry, bytes);
  return bytes;
}

/** Remembers the size of the value of a new entry. */
export function rememberValueBytes(entry: KeyValueEntry, bytes: number): void {
  if (entry.value.length >= MEASURED_LENGTH_MIN) textSizes.set(entry, bytes);
}

/** Quotes a key for an error message, and truncates it if it is long. */
export const quoteKey = (key: string): string => `"${key.length > 64 ? `${key.slice(0, 64)}…` : key}"`;

/** Text is never equal to bytes. */
export function areEqual(a: Value, b: Value): boolean {
  if (typeof a === "string" || typeof b === "string") return a === b;
  return a.byteLength === b.byteLength && a.every((byte, i) => byte === b[i]);
}

/**
 * Returns a number below 0 if `a` comes before `b`, 0 if they are equal, and a number above 0 otherwise. Text is compared by
 * UTF-16 units, like keys. Text and bytes can't be compared: the result is NaN.
 */
export function compareValues(a: Value, b: Value): number {
  if (typeof a === "string" && typeof b === "string") return a < b ? -1 : a > b ? 1 : 0;
  if (typeof a === "string" || typeof b === "string") return Number.NaN;
  const length = Math.min(a.byteLength, b.byteLength);
  for (let i = 0; i < length; i++) {
    const difference = (a[i] ?? 0) - (b[i] ?? 0);
    if (difference !== 0) return difference;
  }
  return a.byteLength - b.byteLength;
}

/** Adds to the value of a key. A key that does not exist counts as 0. */
export function addToValue(key: string, value: Value | undefined, by: number): number | Rejected {
  const number = parseValue(value ?? "0");
  const sum = number + by;
  if (Number.isSafeInteger(number) && Number.isSafeInteger(sum)) return sum;
  return { code: "NOT_A_NUMBER", message: `${quoteKey(key)} plus ${by} is not a safe integer.` };
}

/** Returns NaN if the value is not an integer. Does not read all of a long text. */
const parseValue = (value: Value): number =>
  typeof value === "string" && /^-?\d{1,100}$/.test(value) ? Number(value) : Number.NaN;

/** The most work that the commands of one log entry can cause. It blocks the event loop of the node. */
const WORK_BYTES_MAX = 64 * 1024 * 1024;

/** The work of the commands in a log entry, as far as it is out of proportion to their size: the bytes that they copy. */
export class Work {
  /** The index of the log entry. */
  readonly index: number;
  #bytes = 0;

  constructor(index: number) {
    this.index = index;
  }

  /** Returns false if the limit is reached: the command has to be rejected with `TOO_MUCH_WORK`. */
  add(bytes: number): boolean {
    if (this.#bytes + bytes > WORK_BYTES_MAX) return false;
    this.#bytes += bytes;
    return true;
  }
}

export const TOO_MUCH_WORK: Rejected = {
  code: "BUSY",
  message: "Too many commands that concern large values or many keys were sent at the same time.",
};

/** Appends to the value of an entry, and returns the new value with its size. A key that does not exist counts as empty. */
export function appendToValue(
  key: string,
  entry: KeyValueEntry | undefined,
  suffix: Value,
  valueBytesMax: number,
  work: Work,
): { readonly value: Value; readonly bytes: number } | Rejected {
  if (entry !== undefined && (typeof entry.value === "string") !== (typeof suffix === "string")) {
    const types = typeof entry.value === "string" ? "text, not bytes" : "bytes, not text";
    return { code: "WRONG_TYPE", message: `Only ${types}, can be appended to ${quoteKey(key)}.` };
  }
  const bytes = valueBytes(suffix) + (entry === undefined ? 0 : entryValueBytes(entry));
  if (bytes <= valueBytesMax) {
    if (entry === undefined) return { value: suffix, bytes };
    if (typeof suffix === "string" || work.add(bytes)) return { value: concatenate(entry.value, suffix), bytes };
    return TOO_MUCH_WORK;
  }
  const message = `${quoteKey(key)} would have ${bytes} bytes after the append. The limit is ${valueBytesMax}.`;
  return { code: "TOO_LARGE", message };
}

function concatenate(a: Value, b: Value): Value {
  if (typeof a === "string" || typeof b === "string") return `${a}${b}`;
  const all = new Uint8Array(a.byteLength + b.byteLength);
  all.set(a);
  all.set(b, a.byteLength);
  return all;
}
