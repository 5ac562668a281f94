/** The draft of an object or array: a proxy that copies it when it is first changed. */

import {
  checkPrimitive,
  elementOf,
  enter,
  isObject,
  type PlainObject,
  setProperty,
  type ValuePosition,
} from "../../platform/codec/plain-value.ts";
import { shallowSizeOf, sizeOf } from "../size.ts";
import { type DraftNode, type DraftTransaction, type Finalizer, NODE } from "./draft-node.ts";

const ATTRIBUTES = ["writable", "enumerable", "configurable"] as const;
const MAX_ARRAY_LENGTH = 2 ** 32 - 1;

/** Copies an object or array. Arrays are treated like objects whose keys are numbers. */
const copyOf = (object: PlainObject): PlainObject =>
  Array.isArray(object) ? (object.slice() as unknown as PlainObject) : { ...object };

const isIndex = (key: string): boolean => Number(key) < MAX_ARRAY_LENGTH && String(Number(key) >>> 0) === key;

/** @throws TypeError if an array has a hole, or a key of an object can't be stored */
function checkKeys(object: PlainObject, at: ValuePosition): void {
  if (Array.isArray(object)) {
    for (let i = 0; i < object.length; i++) {
      at.key = i;
      elementOf(object, i, at);
    }
  } else for (at.key of Object.keys(object)) checkPrimitive(at.key, at);
}

/** Returns the change of the size by added and deleted properties, without the values that were added or replaced. */
function growthOfProperties(before: PlainObject, after: PlainObject): number {
  const deleted =
    Array.isArray(before) && Array.isArray(after)
      ? before.slice(after.length)
      : Object.keys(before).flatMap((key) => (Object.hasOwn(after, key) ? [] : [before[key]]));
  return deleted.reduce<number>((sum, value) => sum - sizeOf(value), shallowSizeOf(after) - shallowSizeOf(before));
}

export class DraftObject implements DraftNode, ProxyHandler<PlainObject> {
  readonly transaction: DraftTransaction;
  readonly draft: PlainObject;
  readonly depth: number;
  readonly #base: PlainObject;
  /** The base with the values that user code has written; null before the first change. */
  #copy: PlainObject | null = null;
  /** The written values and the drafts of nested ones: only these can have changed. Their keys may be deleted. */
  #touched: Map<PropertyKey, unknown> | null = null;
  /** False as long as the copy has the keys of the base. */
  #hasOtherSecrets = false;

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
    if (!Object.hasOwn(latest, key)) return key === "__proto__" ? undefined : value;
    return this.#touched?.get(key) ?? this.#touch(key, this.transaction.open(value, this.depth + 1));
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
    this.#hasOtherSecrets = true;
    this.#copy ??= copyOf(this.#base);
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
    if (this.#hasOtherSecrets) return null;
    const touched = this.#touched ?? [];
    return Array.isArray(this.#base) ? Array.from(touched, ([key, value]) => [Number(key), value]) : touched;
  }

  finalize(finalizer: Finalizer, parent: ValuePosition | null): PlainObject {
    const base = this.#base;
    const latest = this.#copy ?? base;
    if (latest === base && this.#touched === null) return base;
    const at = enter(this.draft, parent);
    if (this.#hasOtherSecrets) checkKeys(latest, at);
    let finalized = latest;
    for (const [key, value] of this.#touched ?? []) {
      if (this.#hasOtherSecrets && !Object.hasOwn(latest, key)) continue;
      at.key = key;
      const result = finalizer.value(value, at, Object.hasOwn(base, key) ? base[key] : undefined);
      if (Object.is(result, latest[key])) continue;
      // The draft may be used again at another position, so it must not change.
      if (finalized === latest) finalized = copyOf(latest);
      setProperty(finalized, key, result);
    }
    if (this.#hasOtherSecrets) finalizer.grow(growthOfProperties(base, finalized));
    return finalized;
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
    this.#hasOtherSecrets ||= isLength || !isPresent;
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
