/** The interface of all drafts of one transaction, see `draft.ts`. */

import type { Container, ValuePosition } from "../../platform/codec/plain-value.ts";

/** The property under which a draft returns its `DraftNode`. User code can't access it. */
export const NODE = Symbol("draft");

/** Stands for the value of a key that a container does not have. */
export const ABSENT = Symbol("absent");

/** The draft of one container. It records changes without changing the container. */
export interface DraftNode {
  readonly transaction: DraftTransaction;
  /** The object that user code reads and changes. */
  readonly draft: object;
  /** The container in the state. */
  readonly base: Container;
  /** The nesting depth of the container, from 1 for the root. */
  readonly depth: number;
  /** Whether `finalize` was called: the container has its position in the new state. */
  readonly isFinalized: boolean;
  /** Returns the current content, which may contain drafts. The caller must not change it. */
  current(): Container;
  /**
   * Returns the keys whose values might differ from those in the base, with their values or `ABSENT`. The value of a
   * member of a Set is true. Null if all keys have to be compared.
   */
  edits(): Iterable<readonly [key: unknown, value: unknown]> | null;
  /**
   * Returns the container that the new state has at this position. That is the old container if nothing has changed, or
   * if it is a Map or Set, which changes in place. Otherwise it is a new container. The state does not change yet.
   */
  finalize(finalizer: Finalizer, at: ValuePosition | null): Container;
}

/** The first phase of a commit: creates, checks and measures the new values, and does not change the state. */
export interface Finalizer {
  /** Returns the value to store. @param old the value to replace @throws TypeError if it can't be stored */
  value(value: unknown, at: ValuePosition, old?: unknown): unknown;
  /** Returns a new key of a Map or member of a Set to store. @throws TypeError if it can't be stored */
  key(key: unknown, at: ValuePosition): unknown;
  /** Counts a change of the size that `value` and `key` do not see: deleted values, and properties. */
  grow(bytes: number): void;
  /** Registers a change of a Map or Set for the second phase. */
  addChange(change: CollectionChange): void;
}

/** A change of a Map or Set in place. */
export interface CollectionChange {
  readonly collection: Map<unknown, unknown> | Set<unknown>;
  /** Must not throw. */
  apply(): void;
}

/** Returns the node of a draft, or null for any other object. */
export function nodeOf(value: object): DraftNode | null {
  const node = (value as { readonly [NODE]?: DraftNode | null })[NODE] ?? null;
  // An object that inherits from a draft is not a draft.
  return node?.draft === value ? node : null;
}

/**
 * Returns what user code gets for an object in the state: a draft for a container. For a leaf, which is a `Date` or
 * binary data, it is a copy, unless `sharesLeaves` is set.
 */
export type Opener = (transaction: DraftTransaction, value: object, depth: number) => object;

export interface DraftOptions {
  readonly readonly: boolean;
  /** See `MachineOptions.sharesLeaves`. */
  readonly sharesLeaves?: boolean | undefined;
  /** See `WriteOptions.isTrusted`. */
  readonly isTrusted?: boolean | undefined;
}

export class DraftTransaction {
  readonly sharesLeaves: boolean;
  readonly isTrusted: boolean;
  readonly #isReadonly: boolean;
  readonly #opener: Opener;
  #hasEnded = false;

  constructor({ readonly, sharesLeaves = false, isTrusted = false }: DraftOptions, opener: Opener) {
    this.sharesLeaves = sharesLeaves;
    this.isTrusted = isTrusted;
    this.#isReadonly = readonly;
    this.#opener = opener;
  }

  open(value: object, depth: number): object {
    return this.#opener(this, value, depth);
  }

  /** @throws TypeError if the transaction has ended */
  checkRead(): void {
    if (this.#hasEnded) throw new TypeError("the state can't be used after the command or query has ended");
  }

  /** @throws TypeError if the transaction has ended or is read-only */
  checkWrite(): void {
    this.checkRead();
    if (this.#isReadonly) throw new TypeError("a query must not change the state");
  }

  end(): void {
    this.#hasEnded = true;
  }
}
