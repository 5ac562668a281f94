/**
 * Encodes the data, results and progress of jobs. Values behave as in JSON, as they do in BullMQ, except that Maps,
 * Sets, dates, bigints and binary data keep their types.
 *
 * The bytes are the output of `encodeValue`. They hold either the JSON text alone, or an array of the JSON text and the
 * values that JSON can't express. Within the text, a string that starts with `MARK` is a placeholder. It gives the
 * index of such a value, or marks its array as a Map or Set.
 *
 * Decoding does not trust the bytes, because any client could have written them. It never returns cycles or shared
 * references, so a small input can't become huge when a program copies or prints it.
 */

import { isDamagedPayload } from "../../platform/codec/payload.ts";
import { isLeaf, isObject, type PlainObject, setProperty } from "../../platform/codec/plain-value.ts";
import { decodeUntrusted, encodeValue } from "../../platform/codec/value-codec.ts";
import { ConclaveError, checkSize, convertArgument, messageOf } from "../../platform/errors.ts";
import { type JobData, MAX_DATA_BYTES, MAX_TEXT_LENGTH, type Stored } from "./records.ts";

const MARK = "\0";
const [MAP, SET] = [`${MARK}Map`, `${MARK}Set`];
/**
 * Bounds the numeric keys of Maps and Sets, because an attacker can choose numbers whose hashes collide, which makes
 * inserting them slow. See `value-codec.ts`. A bigint key costs as much time as 16 numbers.
 */
const MAX_NUMERIC_KEYS = 16_384;
const KEYS_PER_BIGINT = 16;
/** `JSON.parse` accepts any depth, but `JSON.stringify` and other recursive functions overflow the stack. */
const MAX_DEPTH = 500;

/**
 * Encodes a value as bytes.
 *
 * @param name names the value in error messages, such as "data"
 * @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE`
 */
export const encodeData = (name: string, value: unknown, maxBytes = MAX_DATA_BYTES): Uint8Array =>
  toBytes(name, toJson(name, value), maxBytes);

/** Like `encodeData`, but returns short JSON as text. */
export function encodeJobData(value: unknown): JobData {
  const json = toJson("data", value);
  return typeof json === "string" && json.length <= MAX_TEXT_LENGTH ? json : toBytes("data", json, MAX_DATA_BYTES);
}

/** Like `encodeJobData` and `encodeData`, for a value that is JSON text already. */
export const encodeJsonData = (json: string): JobData =>
  json.length <= MAX_TEXT_LENGTH ? json : toBytes("data", json, MAX_DATA_BYTES);
export const encodeJson = (name: string, json: string, maxBytes = MAX_DATA_BYTES): Uint8Array =>
  toBytes(name, json, maxBytes);

/**
 * Like `decodeData`, but returns JSON text. A part that JSON can't express becomes what `JSON.stringify` makes of it.
 *
 * @throws like `decodeData`; TypeError for a bigint
 */
export function decodeJson(name: string, data: Stored<JobData> | undefined): string | undefined {
  const text = data instanceof Uint8Array ? decodeUntrusted(data) : data;
  return typeof text === "string" ? text : JSON.stringify(decodeData(name, data));
}

/** Returns the JSON text of a value. Returns bytes instead if the value has parts that JSON can't express. */
const toJson = (name: string, value: unknown): JobData | undefined =>
  convertArgument(`The ${name} can't be stored: `, () => {
    if (typeof value === "function" || typeof value === "symbol") throw new TypeError(`it is a ${typeof value}`);
    const converter = new Converter();
    const text = JSON.stringify(converter.convert(value, ""));
    checkDepth(text ?? "");
    if (!converter.hasMarks) return text;
    const marked = encodeValue([text, ...converter.values]);
    decodeData(name, marked); // Rejects now what a worker could not decode later, such as too many numeric keys.
    return marked;
  });

function toBytes(name: string, json: JobData | undefined, maxBytes: number): Uint8Array {
  const bytes = typeof json === "object" ? json : encodeValue(json);
  checkSize(name, bytes.byteLength, maxBytes);
  return bytes;
}

/** The result of a job, or why it can't be stored. */
export interface EncodedResult {
  readonly result?: Uint8Array;
  readonly resultError?: string;
}

export const resultNotStored = (id: string, why: string): ConclaveError =>
  new ConclaveError("RESULT_NOT_STORED", `Job "${id}" is completed, but its result is missing: ${why}`);

export function encodeResult(returned: unknown): EncodedResult {
  try {
    return returned === undefined ? {} : { result: encodeData("result", returned) };
  } catch (error) {
    return { resultError: messageOf(error) };
  }
}

/** @param name such as `data of job "7"` */
export const damagedError = (name: string): ConclaveError =>
  new ConclaveError(
    "DATA_CORRUPT",
    `The ${name} was damaged on the disk, and no node has an intact copy. Add the job again, and check the disk.`,
  );

/**
 * Decodes the result of `encodeData` or `encodeJobData`.
 *
 * @param name names the value in error messages, such as `data of job "7"`
 * @throws ConclaveError `BAD_MESSAGE`; `DATA_CORRUPT` if the cluster has no intact copy
 */
export function decodeData<T>(name: string, data: Stored<JobData> | undefined): T {
  if (isDamagedPayload(data)) throw damagedError(name);
  try {
    const decoded = data instanceof Uint8Array ? decodeUntrusted(data) : data;
    if (decoded === undefined) return undefined as T;
    const [text, ...values] = Array.isArray(decoded) ? decoded : [decoded];
    if (typeof text !== "string") throw new TypeError("it has no JSON text");
    checkDepth(text);
    return Array.isArray(decoded) ? (parseMarked(text, values) as T) : JSON.parse(text);
  } catch (cause) {
    throw new ConclaveError("BAD_MESSAGE", `The ${name} is invalid: ${messageOf(cause)}`, { cause });
  }
}

/** Like `decodeData`, but does not throw. Returns `[data, null]`, or `[undefined, message]` if the data is invalid. */
export function readData<T>(
  name: string,
  data: Stored<JobData> | undefined,
): readonly [data: T, problem: string | null] {
  try {
    return [decodeData<T>(name, data), null];
  } catch (error) {
    return [undefined as T, messageOf(error)];
  }
}

/**
 * Copies a value for `JSON.stringify`, with placeholders for the parts that JSON can't express. A replacer function
 * can't do this, because it sees a `Buffer` only after `toJSON` has converted it.
 */
class Converter {
  readonly values: unknown[] = [];
  hasMarks = false;
  readonly #ancestors = new Set<object>();

  convert(given: unknown, key: string): unknown {
    const toJson = isObject(given) && !isLeaf(given) ? (given as PlainObject)["toJSON"] : undefined;
    const value: unknown = typeof toJson === "function" ? toJson.call(given, key) : given;
    if (typeof value === "string") return value.startsWith(MARK) ? this.#mark(MARK + value) : value;
    if (isAttachable(value)) return this.#mark(`${MARK}${this.values.push(value) - 1}`);
    if (!isObject(value)) return typeof value === "function" ? undefined : value;
    if (this.#ancestors.has(value)) throw new TypeError(`it has a cycle, at "${key}"`);
    this.#ancestors.add(value);
    const copy = this.#copy(value, key);
    this.#ancestors.delete(value);
    return copy;
  }

  #copy(value: object, key: string): unknown {
    const convertAll = (all: Iterable<unknown>): unknown[] => Array.from(all, (one, i) => this.convert(one, `${i}`));
    if (Array.isArray(value)) return convertAll(value);
    if (value instanceof Map) return [this.#mark(MAP), ...convertAll(value)];
    if (value instanceof Set) return [this.#mark(SET), ...convertAll(value)];
    if (value instanceof Number || value instanceof String || value instanceof Boolean) {
      return this.convert(value.valueOf(), key);
    }
    const copy: PlainObject = {};
    for (const [name, property] of Object.entries(value)) setProperty(copy, name, this.convert(property, name));
    return copy;
  }

  #mark(text: string): string {
    this.hasMarks = true;
    return text;
  }
}

const isAttachable = (value: unknown): boolean => typeof value === "bigint" || (isObject(value) && isLeaf(value));

function checkDepth(json: string): void {
  if (json.length <= 2 * MAX_DEPTH) return;
  for (let i = 0, depth = 0, isInString = false; i < json.length; i++) {
    const char = json[i];
    if (char === "\\") i++;
    else if (char === '"') isInString = !isInString;
    else if (isInString) continue;
    else if (char === "]" || char === "}") depth--;
    else if (char === "[" || char === "{") depth++;
    if (depth > MAX_DEPTH) throw new RangeError(`it is nested more than ${MAX_DEPTH} levels deep`);
  }
}

function parseMarked(text: string, values: unknown[]): unknown {
  /** Counts the Map and Set markers that were read, but not yet found at the start of an array. Must end at 0. */
  let openMarks = 0;
  let numericKeys = 0;
  const count = (key: unknown): void => {
    numericKeys += typeof key === "number" ? 1 : typeof key === "bigint" ? KEYS_PER_BIGINT : 0;
    if (numericKeys <= MAX_NUMERIC_KEYS) return;
    throw new RangeError(`Maps and Sets can have at most ${MAX_NUMERIC_KEYS} numbers as keys: use text, or an array`);
  };
  const reviveMark = (mark: string): unknown => {
    if (mark[1] === MARK) return mark.slice(1);
    if (mark === MAP || mark === SET) {
      openMarks++;
      return mark === MAP ? Map : Set;
    }
    const index = Number(mark.slice(1));
    const value = values[index];
    if (!isAttachable(value)) throw new TypeError("it refers to a value that is missing, invalid or already used");
    values[index] = undefined;
    return value;
  };
  const parsed: unknown = JSON.parse(text, (_, value) => {
    if (typeof value === "string" && value.startsWith(MARK)) return reviveMark(value);
    if (!Array.isArray(value) || (value[0] !== Map && value[0] !== Set)) return value;
    openMarks--;
    const entries = value.slice(1);
    for (const entry of entries) count(value[0] === Map ? entry[0] : entry);
    return value[0] === Map ? new Map(entries) : new Set(entries);
  });
  if (openMarks > 0) throw new TypeError("it has a Map or Set without an array");
  return parsed;
}
