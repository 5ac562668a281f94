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
const ARRAY_LENGTH_MAX = 2 ** 32 - 1;

/** Copies an object or array. Arrays are treated like objects whose keys are numbers. */
const copyOf = (object: PlainObject): PlainObject =>
  Array.isArray(object) ? (object.slice() as unknown as PlainObject) : { ...object };

const isIndex = (key: string): boolean => Number(key) < ARRAY_LENGTH_MAX && String(Number(key) >>> 0) === key;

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
  /** The changed copy; null before the first change. It also contains the drafts of nested values. */
  #copy: PlainObject | null = null;
  /** The drafts of nested values, as long as there is no copy. */
  #opened: Map<PropertyKey, unknown> | null = null;
  /** False as long as the copy has the keys of the base. */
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
    if (!isObject(value) || !Object.hasOwn(latest, key)) return value;
    if (this.#copy !== null && value !== this.#base[key]) return value;
    return this.#opened?.get(key) ?? this.#open(key, value);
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
    return Reflect.deleteProperty(this.#writableCopy(), key);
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
    return this.#copy ?? (this.#opened === null ? this.#base : this.#withOpened());
  }

  finalize(finalizer: Finalizer, parent: ValuePosition | null): PlainObject {
    if (this.#copy === null && this.#opened === null) return this.#base;
    const at = enter(this.draft, parent);
    const latest = this.#copy ?? this.#base;
    let finalized = latest;
    for (const key of this.#changedKeys(at)) {
      at.key = key;
      const value = this.#opened === null ? latest[key] : this.#opened.get(key);
      const result = finalizer.value(value, at, Object.hasOwn(this.#base, key) ? this.#base[key] : undefined);
      if (Object.is(result, latest[key])) continue;
      if (finalized === latest) finalized = copyOf(latest);
      setProperty(finalized, key, result);
    }
    if (this.#hasOtherKeys) finalizer.grow(growthOfProperties(this.#base, finalized));
    return finalized;
  }

  /** Returns the keys whose values may have changed. */
  #changedKeys(at: ValuePosition): Iterable<PropertyKey> {
    const copy = this.#copy;
    if (copy === null) return this.#opened?.keys() ?? [];
    const changed: PropertyKey[] = [];
    if (Array.isArray(copy)) {
      for (let i = 0; i < copy.length; i++) {
        at.key = i;
        if (!this.#isUnchanged(i, elementOf(copy, i, at))) changed.push(i);
      }
      return changed;
    }
    for (const key of Object.keys(copy)) {
      if (this.#isUnchanged(key, copy[key])) continue;
      at.key = key;
      checkPrimitive(key, at);
      changed.push(key);
    }
    return changed;
  }

  /** Whether the value is that of the base, and has no draft that user code could have changed. */
  #isUnchanged(key: PropertyKey, value: unknown): boolean {
    return value === this.#base[key] && Object.hasOwn(this.#base, key);
  }

  /** Creates the draft of a nested value. */
  #open(key: PropertyKey, value: object): object {
    const opened = this.transaction.open(value, this.depth + 1);
    if (this.#copy !== null) setProperty(this.#copy, key, opened);
    else {
      this.#opened ??= new Map();
      this.#opened.set(key, opened);
    }
    return opened;
  }

  #write(key: PropertyKey, value: unknown): void {
    this.transaction.checkWrite();
    if (typeof key === "symbol") throw new TypeError(`a symbol as a key (${String(key)}) can't be stored`);
    if (Array.isArray(this.#base) && key !== "length" && !isIndex(String(key))) {
      throw new TypeError(`a property of an array (${key}) can't be stored`);
    }
    const latest = this.#copy ?? this.#base;
    if (!isObject(value) && Object.is(value, latest[key]) && Object.hasOwn(latest, key)) return;
    this.#hasOtherKeys ||= key === "length" || !Object.hasOwn(latest, key);
    setProperty(this.#writableCopy(), key, value);
  }

  /** Returns the copy, which may be changed. */
  #writableCopy(): PlainObject {
    if (this.#copy === null) {
      this.#copy = this.#withOpened();
      this.#opened = null;
    }
    return this.#copy;
  }

  #withOpened(): PlainObject {
    const copy = copyOf(this.#base);
    for (const [key, value] of this.#opened ?? []) setProperty(copy, key, value);
    return copy;
  }
}
