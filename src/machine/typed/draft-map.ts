/** The draft of a Map. It records changes beside the Map of the state, and does not copy that. */

import { enter, isObject, type ValuePosition } from "../../platform/codec/plain-value.ts";
import { shallowSizeOf, sizeOf, sizeOfKey } from "../size.ts";
import { checkSize, DRAFT_MARKER, imitateNative, iteratorOf } from "./draft-collection.ts";
import { ABSENT, type DraftNode, type DraftTransaction, type Finalizer, NODE } from "./draft-node.ts";

/** Marks a deleted key in `#overrides`. */
const DELETED = ABSENT;

export class DraftMap extends Map<unknown, unknown> implements DraftNode {
  readonly #transaction: DraftTransaction;
  readonly #depth: number;
  readonly #base: Map<unknown, unknown>;
  /** For keys of the base: the draft of the value, a new value, or `DELETED`. */
  readonly #overrides = new Map<unknown, unknown>();
  readonly #added = new Map<unknown, unknown>();
  #deletedCount = 0;
  #isCleared = false;

  constructor(transaction: DraftTransaction, base: Map<unknown, unknown>, depth: number) {
    super();
    super.set(DRAFT_MARKER, DRAFT_MARKER);
    this.#transaction = transaction;
    this.#depth = depth;
    this.#base = base;
  }

  get [NODE](): DraftNode | null {
    return #base in this ? this : null;
  }

  get transaction(): DraftTransaction {
    return this.#transaction;
  }

  get base(): Map<unknown, unknown> {
    return this.#base;
  }

  get depth(): number {
    return this.#depth;
  }

  get draft(): object {
    return this;
  }

  override get size(): number {
    this.#transaction.checkRead();
    return (this.#isCleared ? 0 : this.#base.size - this.#deletedCount) + this.#added.size;
  }

  override has(key: unknown): boolean {
    this.#transaction.checkRead();
    return this.#isInBase(key) || this.#added.has(key);
  }

  override get(key: unknown): unknown {
    this.#transaction.checkRead();
    return this.#isInBase(key) ? this.#currentValue(key) : this.#added.get(key);
  }

  override set(key: unknown, value: unknown): this {
    this.#transaction.checkWrite();
    if (this.#isInBase(key)) this.#overrides.set(key, value);
    else this.#added.set(key, value);
    return this;
  }

  override delete(key: unknown): boolean {
    this.#transaction.checkWrite();
    if (!this.#isInBase(key)) return this.#added.delete(key);
    this.#overrides.set(key, DELETED);
    this.#deletedCount++;
    return true;
  }

  override clear(): void {
    this.#transaction.checkWrite();
    this.#added.clear();
    this.#overrides.clear();
    this.#isCleared = this.#base.size > 0;
  }

  override getOrInsert(key: unknown, value: unknown): unknown {
    if (!this.has(key)) this.set(key, value);
    return this.get(key);
  }

  override getOrInsertComputed(key: unknown, make: (key: unknown) => unknown): unknown {
    if (!this.has(key)) this.set(key, make(key === 0 ? 0 : key)); // Native Maps turn -0 into 0.
    return this.get(key);
  }

  override keys(): MapIterator<unknown> {
    return iteratorOf(this.#iterate((key) => key));
  }

  override values(): MapIterator<unknown> {
    return iteratorOf(this.#iterate((key) => this.get(key)));
  }

  override entries(): MapIterator<[unknown, unknown]> {
    return iteratorOf(this.#iterate((key) => [key, this.get(key)]));
  }

  override [Symbol.iterator](): MapIterator<[unknown, unknown]> {
    return this.entries();
  }

  override forEach(visit: (value: unknown, key: unknown, map: Map<unknown, unknown>) => void, self?: unknown): void {
    for (const [key, value] of this.entries()) visit.call(self, value, key, this);
  }

  current(): Map<unknown, unknown> {
    this.#transaction.checkRead();
    const map = new Map<unknown, unknown>();
    for (const [key, value] of this.#isCleared ? [] : this.#base) {
      const newValue = this.#overrides.has(key) ? this.#overrides.get(key) : value;
      if (newValue !== DELETED) map.set(key, newValue);
    }
    for (const [key, value] of this.#added) map.set(key, value);
    return map;
  }

  edits(): Iterable<readonly [unknown, unknown]> | null {
    if (this.#isCleared) return null;
    return this.#added.size === 0 ? this.#overrides : new Map([...this.#overrides, ...this.#added]);
  }

  finalize(finalizer: Finalizer, parent: ValuePosition | null): Map<unknown, unknown> {
    const base = this.#base;
    const isCleared = this.#isCleared;
    if (!isCleared && this.#overrides.size + this.#added.size === 0) return base;
    const at = enter(this, parent);
    const deleted: unknown[] = [];
    const set: [unknown, unknown][] = [];
    for (const [key, newValue] of this.#overrides) {
      at.key = key;
      if (newValue === DELETED) {
        deleted.push(key);
        finalizer.grow(-sizeOfKey(key) - sizeOf(base.get(key)));
        continue;
      }
      const old = base.get(key);
      const value = finalizer.value(newValue, at, old);
      if (!Object.is(value, old)) set.push([key, value]);
    }
    for (const [key, value] of this.#added) {
      at.key = key;
      set.push([finalizer.key(key, at), finalizer.value(value, at)]);
    }
    if (!isCleared && deleted.length === 0 && set.length === 0) return base;
    checkSize(this.size, at);
    if (isCleared) finalizer.grow(shallowSizeOf(base) - sizeOf(base));
    const apply = (): void => {
      if (isCleared) base.clear();
      for (const key of deleted) base.delete(key);
      for (const [key, value] of set) base.set(key, value);
    };
    finalizer.addChange({ collection: base, apply });
    return base;
  }

  #isInBase(key: unknown): boolean {
    return !this.#isCleared && this.#base.has(key) && this.#overrides.get(key) !== DELETED;
  }

  /** Returns the current value of a key of the base. */
  #currentValue(key: unknown): unknown {
    const newValue = this.#overrides.get(key);
    if (newValue !== undefined || this.#overrides.has(key)) return newValue;
    const value = this.#base.get(key);
    if (!isObject(value)) return value;
    const opened = this.#transaction.open(value, this.#depth + 1);
    this.#overrides.set(key, opened);
    return opened;
  }

  /** Iterates over the keys like a native Map, even if they change in between. */
  *#iterate<T>(pick: (key: unknown) => T): Generator<T, undefined> {
    this.#transaction.checkRead();
    if (!this.#isCleared) {
      for (const key of this.#base.keys()) {
        if (this.#isCleared) break;
        if (this.#overrides.get(key) !== DELETED) yield pick(key);
        this.#transaction.checkRead();
      }
    }
    for (const key of this.#added.keys()) {
      yield pick(key);
      this.#transaction.checkRead();
    }
  }
}

imitateNative(DraftMap, Map);
