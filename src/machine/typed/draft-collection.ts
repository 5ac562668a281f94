/** Helpers for `DraftMap` and `DraftSet`. */

import { MAX_COLLECTION_SIZE, notStorable, type ValuePosition } from "../../platform/codec/plain-value.ts";

/**
 * The only entry in the underlying Map or Set of a draft. `structuredClone` and `console.log` read that, and not the
 * draft's methods. Because of the symbol, cloning throws instead of returning an empty Map, and printing shows that
 * this is a draft.
 */
export const DRAFT_MARKER = Symbol("draft of the state");

/** An iterator like that of a Map or Set. Leaving a loop does not close it, as it would close a generator. */
class DraftIterator<T> {
  readonly #steps: Generator<T, undefined>;

  constructor(steps: Generator<T, undefined>) {
    this.#steps = steps;
  }

  next(): IteratorResult<T, undefined> {
    return this.#steps.next();
  }
}

Object.setPrototypeOf(DraftIterator.prototype, Object.getPrototypeOf(Object.getPrototypeOf([].values())));

export const iteratorOf = <T>(steps: Generator<T, undefined>): MapIterator<T> & SetIterator<T> =>
  new DraftIterator(steps) as unknown as MapIterator<T> & SetIterator<T>;

/** @throws TypeError if a Map or Set of this size is too large for some runtimes */
export function checkSize(size: number, at: ValuePosition): void {
  if (size > MAX_COLLECTION_SIZE) throw notStorable(at.parent, `more than ${MAX_COLLECTION_SIZE} keys or members`);
}

/**
 * Gives drafts the constructor of the native class. Methods that the native class has and the draft does not, as in
 * newer runtimes, throw: they would read the underlying Map or Set, which lacks the entries.
 */
export function imitateNative(draft: { readonly prototype: object }, native: typeof Map | typeof Set): void {
  const define = (key: PropertyKey, value: unknown): void =>
    void Object.defineProperty(draft.prototype, key, { value, writable: true, configurable: true });
  define("constructor", native);
  for (const key of Reflect.ownKeys(native.prototype)) {
    const method = Object.getOwnPropertyDescriptor(native.prototype, key)?.value;
    if (typeof method !== "function" || Object.hasOwn(draft.prototype, key)) continue;
    define(key, () => {
      throw new TypeError(`${native.name}.prototype.${String(key)} is not supported in the state of a machine`);
    });
  }
}
