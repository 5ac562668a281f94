/**
 * Undoes prototype pollution by the functions of machines and actors. With the name "__proto__" or "constructor" from a
 * client, `(all[name] ??= {})[field] = value` writes to `Object.prototype` or to `Object`.
 *
 * The built-in objects are compared before and after each function, so changes by the rest of the program stay. New
 * functions and getters are never removed. A client can send only data, so they must come from a package.
 *
 * Simpler defences do not work. Hiding inherited properties in the state misses arguments, strings and new objects.
 * Rejecting the names would reject ordinary texts, and freezing the built-in objects would break other packages. The
 * comparison runs for every input, because a function can decode a dangerous name from any data. That takes about 10 µs
 * each time.
 *
 * The code that compares and restores calls no method of a built-in object, because the method might have been
 * replaced.
 */

import { VIEW_TYPES } from "../codec/plain-value.ts";
import { warn } from "./warning.ts";

const { keys, hasOwn } = Object;

const PLAIN_TYPES = [Object, Function, Array, Map, Set, Date, String, Number, Boolean, BigInt];
const BINARY_TYPES = [ArrayBuffer, Reflect.getPrototypeOf(Uint8Array), ...VIEW_TYPES];

/**
 * Says whose code has run since the previous check. Writes of a "call" to a machine or actor are undone, and writes of
 * the "program" stay. For "unknown", only writes that no package would make are undone.
 */
export type Writer = "call" | "program" | "unknown";

/** The built-in objects as they were at the most recent check. */
interface Recorded {
  /** The constructors and prototypes of plain values. */
  readonly owners: readonly BuiltIn[];
  /**
   * The methods of these objects. They are checked too, because a write to `toString.call` would break most programs.
   */
  readonly methods: readonly BuiltIn[];
}

interface BuiltIn {
  readonly object: Record<string, unknown>;
  readonly prototype: object | null;
  readonly descriptors: Readonly<Record<string, PropertyDescriptor>>;
  /**
   * The number of enumerable properties. It reveals additions, because built-in properties are not enumerable, while
   * assigned properties are.
   */
  readonly enumerableCount: number;
  /** The properties that can be replaced or deleted. They repeat parts of `descriptors`, which are slow to read. */
  readonly properties: readonly Property[];
}

interface Property {
  readonly key: string;
  readonly value: unknown;
  readonly isAccessor: boolean;
}

let recorded: Recorded | null = null;

/**
 * Undoes or accepts the changes since the previous check. Never throws, because a command must have the same outcome on
 * all nodes.
 *
 * @param isQuick skips the search for properties that were added to methods. The next full check finds them
 */
export function checkBuiltIns(writer: Writer, isQuick = false): void {
  if (recorded !== null && isIntact(recorded, isQuick)) return;
  const undone = recorded === null || writer === "program" ? 0 : restore(recorded, writer);
  recorded = recordAll();
  if (undone === 0) return;
  const what = "A write to a built-in object, such as Object.prototype, was undone";
  warn("built-in-changed", `${what}. If clients choose the keys of an object, use a Map instead.`);
}

/**
 * Returns true if nothing has changed. It never leaves a loop early, because that would call the iterator's `return`,
 * which might be polluted.
 */
function isIntact({ owners, methods }: Recorded, isQuick: boolean): boolean {
  let isSame = true;
  for (const { object, prototype, enumerableCount, properties } of owners) {
    isSame &&= keys(object).length === enumerableCount && Reflect.getPrototypeOf(object) === prototype;
    for (const { key, value, isAccessor } of properties)
      isSame &&= isAccessor ? hasOwn(object, key) : object[key] === value;
  }
  // Detects a replaced prototype of a method by the missing `call`, `apply` or `bind`. That is faster than reading the
  // prototype.
  for (const { object, enumerableCount } of methods) {
    const { call, apply, bind } = object;
    isSame &&= typeof call === "function" && typeof apply === "function" && typeof bind === "function";
    isSame &&= isQuick || keys(object).length === enumerableCount;
  }
  return isSame;
}

/** Returns the number of writes that it has undone. */
function restore({ owners, methods }: Recorded, writer: Writer): number {
  let undone = 0;
  for (const owner of owners) {
    const undoesAll = writer === "call" || owner.object === Object.prototype;
    undone += restoreProperties(owner, undoesAll) + (undoesAll ? removeAdditions(owner) : 0);
  }
  for (const method of methods) undone += removeAdditions(method);
  return undone;
}

/** @param undoesAll if false, restores only functions that data has replaced */
function restoreProperties({ object, descriptors, properties }: BuiltIn, undoesAll: boolean): number {
  let undone = 0;
  for (const { key, value, isAccessor } of properties) {
    if (!isAccessor && object[key] === value) continue;
    const isPolluted = hasOwn(object, key)
      ? hasData(object, key) && (undoesAll || typeof value === "function")
      : undoesAll;
    if (isPolluted && Reflect.defineProperty(object, key, descriptors[key] as PropertyDescriptor)) undone++;
  }
  return undone;
}

function removeAdditions({ object, prototype, descriptors }: BuiltIn): number {
  let undone = 0;
  if (Reflect.getPrototypeOf(object) !== prototype && Reflect.setPrototypeOf(object, prototype)) undone++;
  for (const key of keys(object)) {
    if (!hasOwn(descriptors, key) && hasData(object, key) && Reflect.deleteProperty(object, key)) undone++;
  }
  return undone;
}

function hasData(object: object, key: string): boolean {
  const descriptor = Reflect.getOwnPropertyDescriptor(object, key);
  return descriptor !== undefined && hasOwn(descriptor, "value") && typeof descriptor.value !== "function";
}

function recordAll(): Recorded {
  const types: readonly unknown[] = [...PLAIN_TYPES, ...BINARY_TYPES];
  const owners = types.flatMap((type) => (typeof type === "function" ? [record(type), record(type.prototype)] : []));
  const methods = owners
    .flatMap(({ properties }) => properties)
    .flatMap(({ key, value }) => (key !== "constructor" && isNativeFunction(value) ? [record(value)] : []));
  return { owners, methods };
}

/**
 * Only native functions are checked, because the program's own functions can legitimately keep data on themselves, as a
 * spy of a test does. Proxies are excluded, because they might throw.
 */
const isNativeFunction = (value: unknown): value is object =>
  typeof value === "function" &&
  /^function (?!ProxyObject)\w+\(\) \{\s+\[native code\]/.test(Function.prototype.toString.call(value));

function record(object: object): BuiltIn {
  const descriptors = Object.getOwnPropertyDescriptors(object);
  const properties = Object.entries(descriptors).flatMap(([key, descriptor]): Property[] => {
    Object.setPrototypeOf(descriptor, null); // Otherwise the descriptor would inherit a polluted `get` or `set`.
    return descriptor.writable === false ? [] : [{ key, value: descriptor.value, isAccessor: "get" in descriptor }];
  });
  const prototype = Reflect.getPrototypeOf(object);
  return {
    object: object as BuiltIn["object"],
    prototype,
    descriptors,
    enumerableCount: keys(object).length,
    properties,
  };
}
