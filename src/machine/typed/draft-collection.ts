/** Helpers for `DraftMap` and `DraftSet`. */

import { MAX_COLLECTION_SIZE, notStorable, type ValuePosition } from "../../platform/codec/plain-value.ts";

/**
 * The only entry in the native Map or Set that a draft extends. `structuredClone` and `console.log` read that native
 * content, and do not call the draft's methods. Because of this symbol, cloning throws instead of returning an empty
 * Map, and printing shows that the object is a draft.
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
 * Gives drafts the `constructor` of the native class. A newer runtime might have native methods that the draft does not
 * override. Such methods are made to throw, because they would read the native content, which lacks the draft's
 * entries.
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
