/**
 * Checks the options of public functions at run time, because JavaScript programs have no compiler to find a misspelt
 * name.
 */

import { isDateObject, isObject, isPlainObject } from "../codec/plain-value.ts";
import { isTemporal } from "../codec/temporal.ts";
import { invalidArgument } from "../errors.ts";
import { redact } from "../redact.ts";

interface TypesByName {
  string: string;
  number: number;
  boolean: boolean;
  null: null;
  function: CallableFunction | NewableFunction;
  AbortSignal: AbortSignal;
  Promise: Promise<unknown>;
  "string[]": readonly string[];
  "number[]": readonly number[];
  "object[]": readonly object[];
}

type NameIn<Value> = { [Name in keyof TypesByName]: Value extends TypesByName[Name] ? Name : never }[keyof TypesByName];
type TypeName<Value> = Value extends unknown ? ([NameIn<Value>] extends [never] ? "object" : NameIn<Value>) : never;

/**
 * The type of an option as text, such as "string or number". "unknown" accepts every value, and is for the program's
 * own data.
 */
type OptionType<Value> = unknown extends Value
  ? "unknown"
  : TypeName<Value> | `${TypeName<Value>} or ${TypeName<Value>}`;

/**
 * Describes an option in more detail: a list of the allowed strings, a table for a nested object, or a table for the
 * items of an array.
 */
type Structure<Value> = [Value] extends [string]
  ? readonly Value[]
  : [Value] extends [readonly (infer Item)[]]
    ? { readonly "[]": OptionTypes<Item> }
    : OptionTypes<Value>;

/**
 * A table with the type of each option, such as `{ id: "string", ttlMs: "number?" }`. Options with a question mark or a
 * `Structure` are optional. Errors never mention an option whose type starts with "internal". The compiler rejects a table that does not match `Options`.
 */
export type OptionTypes<Options> = {
  readonly [Name in keyof Required<Options>]: undefined extends Options[Name]
    ? `${"" | "internal "}${OptionType<Exclude<Options[Name], undefined>>}?` | Structure<NonNullable<Options[Name]>>
    : OptionType<Options[Name]>;
};

type Type = string | readonly string[] | Table;

interface Table {
  readonly [name: string]: Type;
}

/**
 * Checks that options have only known names, that none is missing, and that each has its type. It also rejects NaN,
 * and timestamps as durations. Ranges are left to the caller. Allocates nothing for valid options without nested ones.
 *
 * @param owner the name of the function, for error messages
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function checkOptions<Options extends object>(
  owner: string,
  options: Options,
  types: OptionTypes<NoInfer<Options>>,
): void {
  checkTable(owner, "", options, types as Table);
}

/**
 * Returns the error of `checkOptions` as a rejected promise, or null if the options are valid or omitted. It is for
 * functions that return the promise of another call, where `async` would cost an extra promise.
 */
export function rejectInvalid<Options>(
  owner: string,
  options: Options | undefined,
  types: OptionTypes<NoInfer<Options>>,
): Promise<never> | null {
  try {
    if (options !== undefined) checkTable(owner, "", options, types as Table);
    return null;
  } catch (error) {
    return Promise.reject(error);
  }
}

/**
 * Rejects an options object in a function that takes none. Callers might pass options by mistake, because similar
 * functions take them.
 *
 * @param rest the arguments after the last parameter
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function checkNoOptions(owner: string, [options]: readonly unknown[]): void {
  if (typeOf(options) === "object") throw invalidArgument(`${owner} has no options.`);
}

/**
 * Returns a rejected promise if the `close` of a node or client got options, as a worker's `close` does, and otherwise
 * null. Other arguments are allowed, because `close` is often the listener of an event.
 */
export function rejectCloseOptions([options]: readonly unknown[]): Promise<never> | null {
  if (!isObject(options) || !isPlainObject(options)) return null;
  return Promise.reject(
    invalidArgument("close has no options. To limit its time, pass `maxCloseMs` to `join` or `connect`."),
  );
}

/** As a time, a number in this range is between 2020 and 2065. Delays of 50 or 100 years, which mean "never", are not. */
const MIN_TIME_LIKE_MS = 1.6e12;
const MAX_TIME_LIKE_MS = 3e12;

const isTimeLike = (ms: number): boolean => ms > MIN_TIME_LIKE_MS && ms < MAX_TIME_LIKE_MS;

/**
 * Rejects a duration that is NaN, or that is a timestamp.
 *
 * @param name such as "`durationMs` of queue.pause", for error messages
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function checkDuration(name: string, ms: number, remedy = "Subtract the current time from it."): void {
  if (Number.isNaN(ms)) throw invalidArgument(`${name} must not be NaN.`);
  if (!isTimeLike(ms)) return;
  throw invalidArgument(`${name} is ${ms}, which is over 50 years, and looks like the time since 1970. ${remedy}`);
}

/** @param prefix the path of nested options, such as "tls." */
function checkTable(owner: string, prefix: string, options: unknown, types: Table): void {
  const actual = isDateObject(options) || (isObject(options) && isTemporal(options)) ? "a date" : typeOf(options);
  if (actual !== "object") {
    const subject = prefix === "" ? "The options" : `The option "${prefix.slice(0, -1)}"`;
    const known = getPublicNames(types).join(", ");
    throw invalidArgument(`${subject} of ${owner} must be an object { ${known} }, not ${actual}.`);
  }
  const values = options as Readonly<Record<string, unknown>>;
  for (const name in values) {
    if (Object.hasOwn(types, name) && !isMistakenlyInternal(values[name], types[name])) continue;
    const advice = suggestName(name, getPublicNames(types));
    throw invalidArgument(`Unknown option "${prefix}${redact(name)}" of ${owner}. ${advice}`);
  }
  for (const name in types) {
    const value = values[name];
    const type = types[name] ?? "";
    checkValue(owner, prefix + name, value, type);
    if (typeof value === "number" && type !== "unknown" && type !== "unknown?")
      checkNumber(owner, prefix + name, value, types);
  }
}

const isInternal = (type: Type | undefined): type is string => typeof type === "string" && type.startsWith("internal");

const getPublicNames = (types: Table): string[] => Object.keys(types).filter((name) => !isInternal(types[name]));

/** Detects a program's option that only shares its name with an internal one, such as `environment: "production"`. */
const isMistakenlyInternal = (value: unknown, type: Type | undefined): boolean =>
  isInternal(type) && value !== undefined && !hasType(value, type);

function checkValue(owner: string, name: string, value: unknown, type: Type): void {
  if (value === undefined) {
    if (typeof type === "string" && !type.endsWith("?"))
      throw invalidArgument(`The option "${name}" of ${owner} is missing.`);
  } else if (typeof type === "string") {
    if (hasType(value, type)) return;
    const actual = Array.isArray(value) ? `[${[...new Set(value.map(typeOf))].join(", ")}]` : typeOf(value);
    throw invalidArgument(
      `The option "${name}" of ${owner} must have the type ${type.replace("?", "")}, not ${actual}.`,
    );
  } else if (isList(type)) {
    checkValue(owner, name, value, "string");
    if (type.includes(value as string)) return;
    throw invalidArgument(
      `The option "${name}" of ${owner} can't be "${redact(value as string)}". ${suggestName(value as string, type)}`,
    );
  } else if ("[]" in type) {
    checkValue(owner, name, value, "object[]");
    for (const [i, item] of (value as unknown[]).entries()) checkValue(owner, `${name}[${i}]`, item, type["[]"]);
  } else checkTable(owner, `${name}.`, value, type);
}

/** Rejects NaN, and a timestamp in an option that is a duration. The names of such options end in "Ms". */
function checkNumber(owner: string, name: string, value: number, types: Table): void {
  if (!Number.isNaN(value) && !(isTimeLike(value) && name.endsWith("Ms"))) return;
  const remedy = name === "delayMs" && "at" in types ? 'Pass a time as `at`, or `Infinity` for "never".' : undefined;
  checkDuration(`\`${name}\` of ${owner}`, value, remedy);
}

const isList: (type: Type) => type is readonly string[] = Array.isArray;

function hasType(value: unknown, type: string): boolean {
  if (type.startsWith("unknown")) return true;
  if (!type.includes("[]")) return type.includes(typeOf(value));
  return Array.isArray(value) ? haveType(value, type) : type.startsWith(`${typeOf(value)} or `);
}

const haveType = (items: readonly unknown[], type: string): boolean =>
  items.every((item) => type.includes(typeOf(item)));

function typeOf(value: unknown): string {
  if (typeof value !== "object") return typeof value;
  if (value === null) return "null";
  if (Array.isArray(value)) return "array";
  // Avoid `instanceof AbortSignal`, because test runners and polyfills have their own classes for signals.
  if ("aborted" in value && "addEventListener" in value) return "AbortSignal";
  return value instanceof Promise ? "Promise" : "object";
}

/** Returns a sentence that suggests the name that was probably meant. If no name is similar, returns `advice`. */
export function suggestName(
  word: string,
  names: readonly string[],
  advice = `The known names are ${names.join(", ")}.`,
): string {
  const nearest = names.find((name) => name === OUR_NAMES.get(word)) ?? nearestName(word, names);
  return nearest === null ? advice : `Did you mean "${nearest}"?`;
}

/** Our names for options that have another name elsewhere, mostly in BullMQ. `timeoutMs` only limits a call. */
const OUR_NAMES = new Map([
  ["timeout", "maxRunMs"],
  ["timeoutMs", "maxRunMs"],
  ["max", "limit"],
  ["duration", "windowMs"],
  ["jobId", "id"],
]);

/**
 * Returns the name that was probably meant, or null if none is similar. A prefix of a name counts as a match, and case
 * is ignored.
 */
export function nearestName(word: string, names: readonly string[]): string | null {
  // A word of this length is too far from each name, and its distance would take long to compute.
  if (names.every((name) => word.length > 2 * name.length)) return null;
  const lower = word.toLowerCase();
  const distanceTo = (name: string): number => (word !== "" && name.startsWith(lower) ? 0 : editDistance(lower, name));
  const [nearest] = names
    .map((name) => ({ name, distance: distanceTo(name.toLowerCase()) }))
    .sort((a, b) => a.distance - b.distance);
  return nearest !== undefined && nearest.distance < word.length / 2 ? nearest.name : null;
}

/** The number of characters to insert, delete, replace, or swap with their neighbour (Damerau-Levenshtein distance). */
function editDistance(a: string, b: string): number {
  let earlier: number[] = [];
  let row = Array.from({ length: b.length + 1 }, (_, i) => i);
  for (const [i, character] of [...a].entries()) {
    const next = [i + 1];
    for (let j = 1; j <= b.length; j++) {
      const replace = (row[j - 1] ?? 0) + (character === b[j - 1] ? 0 : 1);
      const isSwap = i > 0 && character === b[j - 2] && a[i - 1] === b[j - 1];
      const swap = isSwap ? (earlier[j - 2] ?? 0) + 1 : replace;
      next.push(Math.min(replace, swap, (row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1));
    }
    earlier = row;
    row = next;
  }
  return row.at(-1) ?? 0;
}
