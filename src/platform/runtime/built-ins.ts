/**
 * Undoes prototype pollution by the functions of machines and actors. With the name "__proto__" or "constructor" from a
 * client, `(all[name] ??= {})[field] = value` writes to `Object.prototype` or to `Object`.
 *
 * The built-in objects are compared before and after each function, so changes by the rest of the program stay. New
 * functions and getters always stay, because a client can only send data: they come from a package that was loaded.
 *
 * Hiding inherited values from the state is not enough: arguments, strings and new objects have them, too. Rejecting the
 * names would reject ordinary texts, and freezing the built-in objects would break other packages.
 *
 * The code that compares and restores calls no method of a built-in object, because that may have been replaced.
 */

import { isObject, VIEW_TYPES } from "../codec/plain-value.ts";
import { warn } from "./warning.ts";

const { keys, hasOwn } = Object;

/** The names that lead to constructors, prototypes and the most used methods. A word in a sentence is not a path. */
const INHERITED_NAME = /__proto__|(?<!\w ?)(constructor|toString|valueOf|hasOwnProperty)(?! ?\w)/i;

/** The functions that wait at an `await`, and those among them whose guard has seen an `INHERITED_NAME`. */
const waiting = { all: 0, withName: 0 };

/** Runs the functions of one machine or actor. */
export class BuiltInGuard {
  /** The input has had an `INHERITED_NAME`. This stays true, because a function may have stored the name. */
  #hasName = false;

  /** Looks at arguments or a loaded state, before a function gets them. Returns the same value. */
  inspect<T>(input: T): T {
    this.#hasName ||= hasInheritedName(input);
    return input;
  }

  /**
   * Runs a function, and undoes its writes to built-in objects. It throws no error for them, because a command must have the same
   * outcome on all replicas.
   */
  run<T>(run: () => T): T {
    check(this.#hasName, findWaitingWriter());
    try {
      return run();
    } finally {
      check(this.#hasName, "call");
    }
  }

  /** Like `run`, and if the function returns a promise, also undoes its writes until that has settled. */
  runAsync<T>(run: () => T): T {
    const hasName = this.#hasName;
    const end = (): void => {
      check(hasName, findWaitingWriter());
      countWaiting(-1, hasName);
    };
    return this.run(() => {
      let result: T | undefined;
      countWaiting(1, hasName);
      try {
        result = hasName && awaitHook !== null ? awaitHook.run(run) : run();
        return result;
      } finally {
        if (result instanceof Promise) result.then(end, end);
        else countWaiting(-1, hasName);
      }
    });
  }
}

/** Undoes the writes of functions that still wait, before other code works with the built-in objects. */
export function restoreBuiltIns(): void {
  if (waiting.withName > 0) check(true, "call");
}

function countWaiting(change: 1 | -1, hasName: boolean): void {
  waiting.all += change;
  if (!hasName) return;
  restoreBuiltIns(); // The hook needs built-in methods.
  waiting.withName += change;
  if (waiting.withName > 0) awaitHook ??= startAwaitHook();
  else {
    awaitHook?.stop();
    awaitHook = null;
  }
}

/** Restores the built-in objects at each `await` of the functions that it runs. */
interface AwaitHook {
  run<T>(run: () => T): T;
  stop(): void;
}

/** A hook slows down all promises of the process, so it exists only while a function with an `INHERITED_NAME` waits. */
let awaitHook: AwaitHook | null = null;

/** Returns null in Bun, which has no promise hooks. There, the next turn of a mailbox restores. */
function startAwaitHook(): AwaitHook | null {
  const builtin = globalThis.process?.getBuiltinModule;
  if (builtin === undefined || "Bun" in globalThis) return null;
  const isInFunction = new (builtin("node:async_hooks").AsyncLocalStorage)<true>();
  const stopHook = builtin("node:v8").promiseHooks.onAfter(() => isInFunction.getStore() && restoreBuiltIns());
  return {
    run: (run) => isInFunction.run(true, run),
    stop: () => {
      stopHook();
      isInFunction.disable();
    },
  };
}

function hasInheritedName(value: unknown): boolean {
  if (typeof value === "string") return INHERITED_NAME.test(value);
  if (!isObject(value) || ArrayBuffer.isView(value)) return false;
  if (Array.isArray(value)) return value.some(hasInheritedName);
  return hasInheritedName(value instanceof Map || value instanceof Set ? [...value] : Object.entries(value));
}

/**
 * The code that has run since the last check. While a function waits, the program runs too. If the function has no name
 * that leads to built-in objects, the writer is "unknown", and only writes that no package makes are undone.
 */
type Writer = "call" | "program" | "unknown";

function findWaitingWriter(): Writer {
  if (waiting.withName > 0) return "call";
  return waiting.all > 0 ? "unknown" : "program";
}

/** Returns constructors with their prototypes. */
const listObjects = (...types: readonly unknown[]): readonly object[] =>
  types.flatMap((type) => (typeof type === "function" ? [type, type.prototype] : []));

/** Built-in objects that are checked together. */
interface Group {
  readonly objects: readonly object[];
  /** The methods of these objects are checked, too: a write to `toString.call` would break most programs. */
  readonly methodOwners: readonly object[];
  /** As they were at the last check. */
  builtIns: readonly BuiltIn[] | null;
}

/** Always checked, which takes about 3 µs. */
const common: Group = {
  objects: listObjects(Object, Function, Array),
  methodOwners: [Object.prototype, Array.prototype],
  builtIns: null,
};

const BINARY_TYPES = [ArrayBuffer, Reflect.getPrototypeOf(Uint8Array), ...VIEW_TYPES];
const OTHER_OBJECTS = listObjects(Map, Set, Date, String, Number, Boolean, BigInt, ...BINARY_TYPES);

/** Checked only for input with an `INHERITED_NAME`, because that takes four times as long. */
const others: Group = {
  objects: OTHER_OBJECTS,
  methodOwners: [Object, Array, Function.prototype, ...OTHER_OBJECTS],
  builtIns: null,
};

function check(hasName: boolean, writer: Writer): void {
  const isCommonIntact = isGroupIntact(common);
  const areOthersIntact = !(hasName || waiting.withName > 0) || isGroupIntact(others);
  if (isCommonIntact && areOthersIntact) return;
  let undone = 0;
  if (writer !== "program") undone += restoreGroup(common, writer);
  if (writer === "call" && !areOthersIntact) undone += restoreGroup(others, writer);
  if (!isCommonIntact) common.builtIns = recordGroup(common);
  if (!areOthersIntact) others.builtIns = recordGroup(others);
  if (undone === 0) return;
  const what = "A write to a built-in object, such as Object.prototype, was undone";
  warn("built-in-changed", `${what}. Keep names from clients in a Map.`);
}

interface BuiltIn {
  readonly object: Record<string, unknown>;
  readonly isMethod: boolean;
  readonly prototype: object | null;
  readonly descriptors: Readonly<Record<string, PropertyDescriptor>>;
  /** Built-in properties are not enumerable, and assigned ones are. */
  readonly enumerableCount: number;
  /** The properties that can be replaced or deleted. They repeat parts of `descriptors`, which are slow to read. */
  readonly properties: readonly Property[];
}

interface Property {
  readonly key: string;
  readonly value: unknown;
  readonly isAccessor: boolean;
}

/** Leaves no loop early, because that would call a polluted `return` of the iterator. */
function isGroupIntact({ builtIns }: Group): boolean {
  let isIntact = builtIns !== null;
  for (const { object, prototype, enumerableCount, properties } of builtIns ?? []) {
    isIntact &&= keys(object).length === enumerableCount && Reflect.getPrototypeOf(object) === prototype;
    for (const property of properties) isIntact &&= hasProperty(object, property);
  }
  return isIntact;
}

const hasProperty = (object: BuiltIn["object"], { key, value, isAccessor }: Property): boolean =>
  isAccessor ? hasOwn(object, key) : object[key] === value;

/** Returns the number of writes that it has undone. */
function restoreGroup({ builtIns }: Group, writer: Writer): number {
  let undone = 0;
  for (const builtIn of builtIns ?? []) {
    const undoesAll = writer === "call" || builtIn.isMethod || builtIn.object === Object.prototype;
    undone += restoreProperties(builtIn, undoesAll) + (undoesAll ? removeAdditions(builtIn) : 0);
  }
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

function recordGroup({ objects, methodOwners }: Group): readonly BuiltIn[] {
  const methods = methodOwners
    .flatMap((owner) => record(owner, false).properties)
    .flatMap(({ key, value }) => (key !== "constructor" && isNativeFunction(value) ? [record(value, true)] : []));
  return [...objects.map((object) => record(object, false)), ...methods];
}

/** The program's own functions may keep data on themselves: a spy counts its calls. */
const isNativeFunction = (value: unknown): value is object =>
  typeof value === "function" && Function.prototype.toString.call(value).includes("[native code]");

function record(object: object, isMethod: boolean): BuiltIn {
  const descriptors = Object.getOwnPropertyDescriptors(object);
  const properties = Object.entries(descriptors).flatMap(([key, descriptor]): Property[] => {
    Object.setPrototypeOf(descriptor, null); // It would inherit a polluted `get` or `set`.
    return descriptor.writable === false ? [] : [{ key, value: descriptor.value, isAccessor: "get" in descriptor }];
  });
  const prototype = Reflect.getPrototypeOf(object);
  return {
    object: object as BuiltIn["object"],
    isMethod,
    prototype,
    descriptors,
    enumerableCount: keys(object).length,
    properties,
  };
}
