/**
 * Transactions over a plain state. User code gets a draft, which behaves like ordinary objects, arrays, Maps and Sets.
 * The state itself changes only when the draft is committed. The cost depends on what was changed, not on the size of
 * the state.
 *
 * The state is a tree, in which no container occurs twice. Values that user code adds are therefore copied at the
 * commit. Parts of the state that were only moved are not copied.
 *
 * The packages immer 11 and mutative 2 are not used, because they copy a whole Map to change one entry. With 100,000
 * entries, that takes them 30 ms, and this code 0.02 ms.
 */

import {
  type Collection,
  type Container,
  checkPrimitive,
  copyOfLeaf,
  describeObject,
  elementOf,
  enter,
  isArray,
  isLeaf,
  isMap,
  isObject,
  isPlainObject,
  isSameLeaf,
  isSet,
  keysOf,
  notStorable,
  type PlainObject,
  rootPosition,
  setProperty,
  shallowCopyOf,
  type ValuePosition,
} from "../../platform/codec/plain-value.ts";
import { shallowSizeOf, sizeOf, sizeOfKey, updateSize } from "../size.ts";
import { DraftMap } from "./draft-map.ts";
import {
  type CollectionChange,
  type DraftNode,
  type DraftOptions,
  DraftTransaction,
  type Finalizer,
  nodeOf,
} from "./draft-node.ts";
import { DraftObject } from "./draft-object.ts";
import { DraftSet } from "./draft-set.ts";

export interface Draft<S> {
  readonly root: S;
  /**
   * Applies all changes to the state, and closes the draft. If it throws, nothing has changed.
   *
   * @param beforeChange is called for each Map and Set that is about to change in place
   * @param beforeCommit receives the growth of the state's size, see `size.ts`. It can throw to drop the changes
   * @returns the new root of the state
   * @throws TypeError if the draft contains a value that can't be stored
   */
  commit(beforeChange?: (collection: Collection) => void, beforeCommit?: (growth: number) => void): S;
  /** Closes the draft. From now on, reading and changing it throws. */
  close(): void;
}

/** @param root the root of a state: an object, array, Map or Set that contains only plain values */
export function openDraft<S>(root: S, options: DraftOptions): Draft<S> {
  const transaction = new DraftTransaction(options, open);
  const node = isObject(root) ? nodeOf(open(transaction, root, 1)) : null;
  if (node === null) throw new TypeError("a state is an object, an array, a Map or a Set");
  return {
    root: node.draft as S,
    commit: (beforeChange, beforeCommit) => {
      transaction.checkWrite();
      const commit = new Commit(transaction);
      const newRoot = commit.finalize(node, null);
      transaction.end();
      beforeCommit?.(commit.growth);
      commit.applyChanges(beforeChange);
      return newRoot as S;
    },
    close: () => transaction.end(),
  };
}

/**
 * Returns a deep copy of a value that may contain drafts. The copy contains none.
 *
 * @param name the name of the value in errors
 * @throws TypeError if the value is not plain
 */
export const plainCopy = <T>(value: T, name?: string): T =>
  PLAIN_COPIER.value(value, name === undefined ? null : rootPosition(name)) as T;

/** The options with which a value that may contain drafts is encoded. */
export const WITH_DRAFTS = { contentOf: (value: object): object => nodeOf(value)?.current() ?? value };

/** Like `plainCopy`, for a new state: keys of Maps and members of Sets must be primitive there. */
export const stateCopy = <S>(value: S): S => new Commit(null).value(value, null) as S;

function open(transaction: DraftTransaction, value: object, depth: number): object {
  if (value instanceof Map) return new DraftMap(transaction, value, depth);
  if (value instanceof Set) return new DraftSet(transaction, value, depth);
  if (!isLeaf(value)) return new DraftObject(transaction, value as PlainObject, depth).draft;
  return transaction.sharesLeaves ? value : copyOfLeaf(value);
}

/** Copies the parts of a container. */
interface Copier {
  /** See `WriteOptions.isTrusted`. */
  readonly isTrusted: boolean;
  value(value: unknown, at: ValuePosition | null): unknown;
  key(key: unknown, at: ValuePosition): unknown;
}

const PLAIN_COPIER: Copier = {
  isTrusted: false,
  value: (value, at) => {
    if (isObject(value)) return copyOf(value, WITH_DRAFTS.contentOf(value), at, PLAIN_COPIER);
    checkPrimitive(value, at);
    return value;
  },
  key: (key, at) => PLAIN_COPIER.value(key, at),
};

/** @param source the content of the value if that is a draft, and otherwise the value */
function copyOf(value: object, source: object, parent: ValuePosition | null, copier: Copier): unknown {
  if (isPlainObject(source)) {
    const at = enter(value, parent);
    const keys = copier.isTrusted ? Object.keys(source) : keysOf(source, at);
    const copy = shallowCopyOf(source);
    for (const key of keys) {
      at.key = key;
      const item = copy[key];
      const copied = copier.value(item, at);
      if (isObject(item)) setProperty(copy, key, copied);
    }
    return copy;
  }
  if (isArray(source)) {
    const at = enter(value, parent);
    const copy: unknown[] = [];
    for (let i = 0; i < source.length; i++) {
      at.key = i;
      copy.push(copier.value(elementOf(source, i, at), at));
    }
    return copy;
  }
  if (isMap(source)) {
    const at = enter(value, parent);
    const copy = new Map<unknown, unknown>();
    for (const [key, item] of source) {
      at.key = key;
      copy.set(copier.key(key, at), copier.value(item, at));
    }
    return copy;
  }
  if (isSet(source)) {
    const at = enter(value, parent);
    const copy = new Set<unknown>();
    for (const member of source) {
      at.key = member;
      copy.add(copier.key(member, at));
    }
    return copy;
  }
  if (isLeaf(source)) return copyOfLeaf(source);
  throw notStorable(parent, describeObject(source));
}

/**
 * Commits a transaction in two phases: first it creates and checks all new values, then it changes Maps and Sets in
 * place. The first phase also measures what is added and removed. Parts that were only moved cancel out.
 */
class Commit implements Finalizer {
  /** By how many bytes the state grows. Negative if it shrinks. */
  growth = 0;
  readonly isTrusted: boolean;
  readonly #transaction: DraftTransaction | null;
  readonly #changes: CollectionChange[] = [];
  /** The containers that stay in the state, and whose size changes. */
  readonly #resized: { readonly container: Container; readonly growth: number }[] = [];

  /** @param transaction null for a new state */
  constructor(transaction: DraftTransaction | null) {
    this.#transaction = transaction;
    this.isTrusted = transaction?.isTrusted === true;
  }

  finalize(node: DraftNode, at: ValuePosition | null): Container {
    const before = this.growth;
    const container = node.finalize(this, at);
    const growth = this.growth - before;
    if (growth !== 0 && container === node.base) this.#resized.push({ container, growth });
    return container;
  }

  value(value: unknown, at: ValuePosition | null, old?: unknown): unknown {
    if (!isObject(value)) {
      checkPrimitive(value, at);
      return this.#replace(old, value);
    }
    const node = nodeOf(value);
    if (node !== null && this.#canMoveTo(node, at)) {
      if (node.base !== old) this.growth += sizeOf(node.base) - sizeOf(old);
      return this.finalize(node, at);
    }
    if (node === null && isLeaf(value)) {
      if (this.#transaction?.sharesLeaves === true) return this.#replace(old, value);
      if (isObject(old) && isLeaf(old) && isSameLeaf(value, old)) return old;
    }
    return this.#replace(old, copyOf(value, node?.current() ?? value, at, this));
  }

  key(key: unknown, at: ValuePosition): unknown {
    if (isObject(key)) throw notStorable(at.parent, "an object as a key or member");
    checkPrimitive(key, at);
    this.growth += sizeOfKey(key);
    return key;
  }

  grow(bytes: number): void {
    this.growth += bytes;
  }

  addChange(change: CollectionChange): void {
    this.#changes.push(change);
  }

  applyChanges(beforeChange?: (collection: Collection) => void): void {
    for (const { collection } of this.#changes) beforeChange?.(collection);
    for (const change of this.#changes) change.apply();
    for (const { container, growth } of this.#resized) updateSize(container, growth);
  }

  /**
   * Counts the size of a new value in place of the old value. The values inside it were counted when they were copied.
   */
  #replace(old: unknown, value: unknown): unknown {
    this.growth += shallowSizeOf(value) - sizeOf(old);
    return value;
  }

  /**
   * Whether a container of the state can move to this position without being copied. It must not be in the new state
   * already. It must not be nested deeper than before either, because its content is not checked against the depth
   * limit again.
   */
  #canMoveTo(node: DraftNode, at: ValuePosition | null): boolean {
    const depth = at === null ? 0 : at.depth;
    return node.transaction === this.#transaction && !node.isFinalized && depth < node.depth;
  }
}
