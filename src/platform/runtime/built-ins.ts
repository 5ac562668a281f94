/**
 * Undoes prototype pollution by the functions of machines and actors. With the name "__proto__" or "constructor" from a
 * client, `(all[name] ??= {})[field] = value` writes to `Object.prototype` or to `Object`.
 *
 * Hiding inherited values from the state is not enough: arguments, strings and new objects have them, too, and functions
 * that compare values need `constructor`. Freezing the prototypes would break programs that assign `toString`.
 */

import { encodeText } from "../codec/bytes.ts";
import { VIEW_TYPES } from "../codec/plain-value.ts";
import { warn } from "./warning.ts";

/** Checking these takes about 2 µs. */
const COMMON_TYPES = [Object, Function, Array];
/** Checking these takes four times as long. Only code that follows a path from a client reaches them. */
const OTHER_TYPES = [Map, Set, Date, String, Number, Boolean, BigInt, ArrayBuffer, ...VIEW_TYPES];
/** Each path from a plain value to a constructor or prototype has one of these names. */
const INHERITED_NAMES = ["__proto__", "constructor"].map(encodeText);

/** A constructor or prototype that plain values inherit, as it was at first. */
interface BuiltIn {
  readonly object: Record<string, unknown>;
  readonly prototype: object | null;
  /** The properties that can be replaced or deleted. */
  readonly properties: readonly Property[];
}

/** It repeats parts of the descriptor, which is slow to read because it has no prototype. */
interface Property {
  readonly key: string;
  readonly descriptor: PropertyDescriptor;
  readonly value: unknown;
  readonly isAccessor: boolean;
}

let builtIns: readonly BuiltIn[] | null = null;
/** A call has contained one of `INHERITED_NAMES`. It may have been stored, so this stays true. */
let checksAllTypes = false;

/** Looks at the encoded arguments of a call before it runs: if they could lead to `OTHER_TYPES`, those are checked, too. */
export function noteArguments(bytes: Uint8Array): void {
  if (checksAllTypes || !INHERITED_NAMES.some((name) => contains(bytes, name))) return;
  checksAllTypes = true;
  const others = record([...OTHER_TYPES, Object.getPrototypeOf(Uint8Array)]);
  builtIns = [...(builtIns ?? record(COMMON_TYPES)), ...others];
}

function contains(bytes: Uint8Array, part: Uint8Array): boolean {
  for (let at = 0; at + part.length <= bytes.length; at++) {
    let length = 0;
    while (length < part.length && bytes[at + length] === part[length]) length++;
    if (length === part.length) return true;
  }
  return false;
}

/** Runs a function, and then undoes its writes to the constructors and prototypes of plain values. */
export function keepBuiltIns<T>(run: () => T): T {
  builtIns ??= record(COMMON_TYPES);
  try {
    return run();
  } finally {
    restoreBuiltIns();
  }
}

/**
 * Undoes writes of data since the first `keepBuiltIns`. Functions stay: they come from polyfills, not from clients. It
 * does not throw, because the write may be that of other code, and a command must have the same outcome on all replicas.
 */
export function restoreBuiltIns(): void {
  let isPolluted = false;
  for (const builtIn of builtIns ?? []) if (restore(builtIn)) isPolluted = true;
  if (!isPolluted) return;
  warn(
    "built-in-changed",
    "A write to a built-in object, such as Object.prototype, was undone. Keep names from clients in a Map.",
  );
}

/** Returns true if the object had changed. Calls no method that may have been replaced. */
function restore({ object, prototype, properties }: BuiltIn): boolean {
  let hasChanged = Reflect.getPrototypeOf(object) !== prototype && Reflect.setPrototypeOf(object, prototype);
  // Built-in properties are not enumerable, and assigned ones are.
  for (const key in object) {
    if (typeof object[key] !== "function" && Reflect.deleteProperty(object, key)) hasChanged = true;
  }
  for (const { key, descriptor, value, isAccessor } of properties) {
    const isIntact = isAccessor ? hasOwn(object, key) : isMethod(object, key, value);
    if (!isIntact && Reflect.defineProperty(object, key, descriptor)) hasChanged = true;
  }
  return hasChanged;
}

const { hasOwn } = Object;

/** After a `delete`, the object may inherit another function with that name. */
const isMethod = (object: BuiltIn["object"], key: string, value: unknown): boolean =>
  object[key] === value || (typeof object[key] === "function" && hasOwn(object, key));

function record(types: readonly unknown[]): readonly BuiltIn[] {
  const objects = new Set<BuiltIn["object"]>(
    types.flatMap((type) => (typeof type === "function" ? [type, type.prototype] : [])),
  );
  return [...objects].map((object) => {
    const properties = Object.entries(Object.getOwnPropertyDescriptors(object))
      .map(([key, descriptor]): Property => {
        Object.setPrototypeOf(descriptor, null); // It would inherit a polluted `get` or `set`.
        return { key, descriptor, value: descriptor.value, isAccessor: descriptor.get !== undefined };
      })
      .filter(({ descriptor, isAccessor }) => descriptor.writable === true || isAccessor);
    for (const { value } of properties) {
      // There are too many methods to check each time, and no program adds properties to them.
      if (typeof value === "function" && !objects.has(value as never)) Object.preventExtensions(value);
    }
    return { object, prototype: Reflect.getPrototypeOf(object), properties };
  });
}
