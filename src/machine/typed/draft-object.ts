/** The draft of an object or array: a proxy that copies it when it is first changed. */

import {
  checkPrimitive,
  elementOf,
  enter,
  isObject,
  type PlainObject,
  setProperty,
  shallowCopyOf,
  type ValuePosition,
} from "../../platform/codec/plain-value.ts";
import { shallowSizeOf, sizeOf } from "../size.ts";
import { type DraftNode, type DraftTransaction, type Finalizer, NODE } from "./draft-node.ts";

const ATTRIBUTES = ["writable", "enumerable", "configurable"] as const;
const MAX_ARRAY_LENGTH = 2 ** 32 - 1;

/** Copies an object or array. Arrays are treated like objects whose keys are numbers. */
const copyOf = (object: PlainObject): PlainObject =>
  Array.isArray(object) ? (object.slice() as unknown as PlainObject) : shallowCopyOf(object);

const isIndex = (key: string): boolean => Number(key) < MAX_ARRAY_LENGTH && String(Number(key) >>> 0) === key;

/** @throws TypeError if the array has a hole */
function checkElements(array: readonly unknown[], at: ValuePosition): void {
  for (let i = 0; i < array.length; i++) {
    at.key = i;
    elementOf(array, i, at);
  }
}

/** Returns the change of the size by added and deleted properties, without the values that were added or replaced. */
function growthOfProperties(before: PlainObject, after: PlainObject): number {
  let growth = shallowSizeOf(after) - shallowSizeOf(before);
  if (Array.isArray(before) && Array.isArray(after)) {
    for (let i = after.length; i < before.length; i++) growth -= sizeOf(before[i]);
  } else for (const key of Object.keys(before)) if (!Object.hasOwn(after, key)) growth -= sizeOf(before[key]);
  return growth;
}

export class DraftObject implements DraftNode, ProxyHandler<PlainObject> {
  readonly transaction: DraftTransaction;
  readonly draft: PlainObject;
  readonly depth: number;
  isFinalized = false;
  readonly #base: PlainObject;
  /** The base with the values that user code has written; null before the first change. */
  #copy: PlainObject | null = null;
  /**
   * The values that were written, and the drafts of nested values that were read. Only these properties can have
   * changed. If an array was shortened, some keys might lie beyond its end.
   */
  #touched: Map<PropertyKey, unknown> | null = null;
  /** False as long as `#copy` has the same keys as `#base`. */
  #hasOtherKeys = false;

  constructor(transaction: DraftTransaction, base: PlainObject, depth: number) {
    this.transaction = transaction;
    this.depth = depth;
    this.#base = base;
    this.draft = new Proxy(base, this);
  }

  get base(): PlainObject {
    return this.#base;
  }

  get(_: PlainObject, key: PropertyKey): unknown {
    if (key === NODE) return this;
    this.transaction.checkRead();
    const latest = this.#copy ?? this.#base;
    const value = latest[key];
    if (!isObject(value)) return value;
    const touched = this.#touched?.get(key);
    if (touched !== undefined) return touched;
    if (!Object.hasOwn(latest, key)) return key === "__proto__" ? undefined : value;
    return this.#touch(key, this.transaction.open(value, this.depth + 1));
  }

  set(_: PlainObject, key: PropertyKey, value: unknown): boolean {
    if (key === "__proto__" && !Object.hasOwn(this.#copy ?? this.#base, key)) {
      this.transaction.checkWrite();
      throw new TypeError("__proto__ can't be set: use a Map if keys may be anything");
    }
    this.#write(key, value);
    return true;
  }

  defineProperty(_: PlainObject, key: PropertyKey, property: PropertyDescriptor): boolean {
    this.transaction.checkWrite();
    const old = Object.getOwnPropertyDescriptor(this.#copy ?? this.#base, key);
    const isPlain = ATTRIBUTES.every((attribute) => property[attribute] ?? old?.[attribute] ?? false);
    if (!isPlain || "get" in property || "set" in property) {
      throw new TypeError(`an accessor, hidden or read-only property (${String(key)}) can't be stored`);
    }
    if ("value" in property || old === undefined) this.#write(key, property.value);
    return true;
  }

  deleteProperty(_: PlainObject, key: PropertyKey): boolean {
    this.transaction.checkWrite();
    if (!Object.hasOwn(this.#copy ?? this.#base, key)) return true;
    this.#hasOtherKeys = true;
    this.#copy ??= copyOf(this.#base);
    this.#touched?.delete(key);
    return Reflect.deleteProperty(this.#copy, key);
  }

  has(_: PlainObject, key: PropertyKey): boolean {
    this.transaction.checkRead();
    return Reflect.has(this.#copy ?? this.#base, key);
  }

  ownKeys(): (string | symbol)[] {
    this.transaction.checkRead();
    return Reflect.ownKeys(this.#copy ?? this.#base);
  }

  getOwnPropertyDescriptor(object: PlainObject, key: PropertyKey): PropertyDescriptor | undefined {
    this.transaction.checkRead();
    const property = Object.getOwnPropertyDescriptor(this.#copy ?? this.#base, key);
    return property && { ...property, value: this.get(object, key) };
  }

  setPrototypeOf(): boolean {
    this.transaction.checkWrite();
    throw new TypeError("objects in the state can't have another prototype");
  }

  preventExtensions(): boolean {
    this.transaction.checkWrite();
    throw new TypeError("objects in the state can't be frozen");
  }

  current(): PlainObject {
    this.transaction.checkRead();
    const latest = this.#copy ?? this.#base;
    if (this.#touched === null) return latest;
    const current = copyOf(latest);
    for (const [key, value] of this.#touched) if (Object.hasOwn(latest, key)) setProperty(current, key, value);
    return current;
  }

  edits(): Iterable<readonly [unknown, unknown]> | null {
    if (this.#hasOtherKeys) return null;
    const touched = this.#touched ?? [];
    return Array.isArray(this.#base) ? Array.from(touched, ([key, value]) => [Number(key), value]) : touched;
  }

  finalize(finalizer: Finalizer, parent: ValuePosition | null): PlainObject {
    this.isFinalized = true;
    const base = this.#base;
    const touched = this.#touched;
    if (this.#copy === null && touched === null) return base;
    const at = enter(this.draft, parent);
    if (this.#hasOtherKeys && Array.isArray(this.#copy)) checkElements(this.#copy, at);
    if (touched !== null) for (const [key, value] of touched) this.#finalizeProperty(key, value, finalizer, at);
    const finalized = this.#copy ?? base;
    if (this.#hasOtherKeys) finalizer.grow(growthOfProperties(base, finalized));
    return finalized;
  }

  /**
   * Writes the final value of a property into `#copy`. The draft still reads the same afterwards, because `#touched`
   * hides `#copy`. That matters if user code has also put this draft at another position.
   */
  #finalizeProperty(key: PropertyKey, value: unknown, finalizer: Finalizer, at: ValuePosition): void {
    const base = this.#base;
    at.key = key;
    if (this.#hasOtherKeys) {
      if (!Object.hasOwn(this.#copy ?? base, key)) return;
      checkPrimitive(key, at);
    }
    const old = !this.#hasOtherKeys || Object.hasOwn(base, key) ? base[key] : undefined;
    const result = finalizer.value(value, at, old);
    if (!isObject(result) || (this.#copy === null && result === old)) return;
    this.#copy ??= copyOf(base);
    setProperty(this.#copy, key, result);
  }

  #write(key: PropertyKey, value: unknown): void {
    this.transaction.checkWrite();
    if (typeof key === "symbol") throw new TypeError(`a symbol as a key (${String(key)}) can't be stored`);
    const isLength = key === "length" && Array.isArray(this.#base);
    if (Array.isArray(this.#base) && !isLength && !isIndex(String(key))) {
      throw new TypeError(`a property of an array (${key}) can't be stored`);
    }
    const latest = this.#copy ?? this.#base;
    const isPresent = Object.hasOwn(latest, key);
    if (isPresent && !isObject(value) && Object.is(value, latest[key])) return;
    this.#hasOtherKeys ||= isLength || !isPresent;
    this.#copy ??= copyOf(latest);
    setProperty(this.#copy, key, value);
    if (!isLength) this.#touch(key, value);
  }

  #touch(key: PropertyKey, value: unknown): unknown {
    this.#touched ??= new Map();
    this.#touched.set(key, value);
    return value;
  }
}
