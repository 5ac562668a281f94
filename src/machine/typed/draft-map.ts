/** The draft of a Map. It records changes beside the Map of the state, and does not copy that Map. */

import { enter, isObject, type ValuePosition } from "../../platform/codec/plain-value.ts";
import { shallowSizeOf, sizeOf, sizeOfKey } from "../size.ts";
import { checkSize, DRAFT_MARKER, imitateNative, iteratorOf } from "./draft-collection.ts";
import { ABSENT, type DraftNode, type DraftTransaction, type Finalizer, NODE } from "./draft-node.ts";

/** Marks a deleted key in `#overrides`. */
const DELETED = ABSENT;
/** A shared Map that stays empty. It saves allocations, because most drafts need at most one of their two Maps. */
const NONE = new Map<unknown, unknown>();

export class DraftMap extends Map<unknown, unknown> implements DraftNode {
  readonly #transaction: DraftTransaction;
  readonly #depth: number;
  readonly #base: Map<unknown, unknown>;
  /** For keys of the base: the draft of the value, a new value, or `DELETED`. */
  #overrides = NONE;
  #added = NONE;
  #deletedCount = 0;
  #isCleared = false;
  #isFinalized = false;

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

  get isFinalized(): boolean {
    return this.#isFinalized;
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
    const override = this.#overrides.get(key);
    if (override === DELETED || this.#isCleared) return this.#added.get(key);
    if (override !== undefined || this.#overrides.has(key)) return override;
    const value = this.#base.get(key);
    if (value === undefined) return this.#added.get(key);
    return isObject(value) ? this.#override(key, this.#transaction.open(value, this.#depth + 1)) : value;
  }

  override set(key: unknown, value: unknown): this {
    this.#transaction.checkWrite();
    if (this.#isInBase(key)) this.#override(key, value);
    else {
      if (this.#added === NONE) this.#added = new Map();
      this.#added.set(key, value);
    }
    return this;
  }

  override delete(key: unknown): boolean {
    this.#transaction.checkWrite();
    if (!this.#isInBase(key)) return this.#added.delete(key);
    this.#override(key, DELETED);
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
    this.#isFinalized = true;
    const base = this.#base;
    const isCleared = this.#isCleared;
    if (!isCleared && this.#overrides.size + this.#added.size === 0) return base;
    const at = enter(this, parent);
    const writes: { readonly key: unknown; readonly value: unknown }[] = [];
    for (const [key, newValue] of this.#overrides) {
      at.key = key;
      if (newValue === DELETED) {
        writes.push({ key, value: DELETED });
        finalizer.grow(-sizeOfKey(key) - sizeOf(base.get(key)));
        continue;
      }
      const old = base.get(key);
      const value = finalizer.value(newValue, at, old);
      if (!Object.is(value, old)) writes.push({ key, value });
    }
    for (const [key, value] of this.#added) {
      at.key = key;
      writes.push({ key: finalizer.key(key, at), value: finalizer.value(value, at) });
    }
    if (!isCleared && writes.length === 0) return base;
    checkSize(this.size, at);
    if (isCleared) finalizer.grow(shallowSizeOf(base) - sizeOf(base));
    const apply = (): void => {
      if (isCleared) base.clear();
      for (const { key, value } of writes) {
        if (value === DELETED) base.delete(key);
        else base.set(key, value);
      }
    };
    finalizer.addChange({ collection: base, apply });
    return base;
  }

  #isInBase(key: unknown): boolean {
    return !this.#isCleared && this.#base.has(key) && this.#overrides.get(key) !== DELETED;
  }

  #override(key: unknown, value: unknown): unknown {
    if (this.#overrides === NONE) this.#overrides = new Map();
    this.#overrides.set(key, value);
    return value;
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
