/**
 * Collections for short-lived items. A `Set` or `Map` would keep such items in memory for too long, because an old hash
 * table points to the new table that V8 replaces it with. Once an old table is in the old generation, all later tables
 * and their items survive until the next full garbage collection.
 */

class ListNode<T> {
  readonly item: T;
  before: ListNode<T> | null;
  after: ListNode<T> | null = null;
  isInList = true;

  constructor(item: T, before: ListNode<T> | null) {
    this.item = item;
    this.before = before;
  }
}

export type { ListNode };

/** A linked list, from which an item is removed by the node that `add` has returned. */
export class List<T> implements Iterable<T> {
  #first: ListNode<T> | null = null;
  #last: ListNode<T> | null = null;
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get first(): T | undefined {
    return this.#first?.item;
  }

  get firstNode(): ListNode<T> | null {
    return this.#first;
  }

  get lastNode(): ListNode<T> | null {
    return this.#last;
  }

  add(item: T): ListNode<T> {
    const node = new ListNode(item, this.#last);
    if (this.#last === null) this.#first = node;
    else this.#last.after = node;
    this.#last = node;
    this.#size++;
    return node;
  }

  /** Returns false if the node was removed before. It must belong to this list. */
  remove(node: ListNode<T>): boolean {
    if (!node.isInList) return false;
    const { before, after } = node;
    if (before === null) this.#first = after;
    else before.after = after;
    if (after === null) this.#last = before;
    else after.before = before;
    // A removed node in the old generation must not keep younger ones alive.
    node.before = null;
    node.after = null;
    node.isInList = false;
    this.#size--;
    return true;
  }

  /** The list must not change during the iteration. */
  *[Symbol.iterator](): Generator<T> {
    for (let node = this.#first; node !== null; node = node.after) yield node.item;
  }
}

/**
 * A map is replaced by a copy after this many additions, or after as many as it has entries if that is more. The copy
 * breaks the chain of old hash tables.
 */
const MIN_ADDED = 1_024;

/** Like a `Map`, with the same order of iteration. */
export class ShortLivedMap<Key, Value> {
  #map = new Map<Key, Value>();
  #added = 0;

  get size(): number {
    return this.#map.size;
  }

  get(key: Key): Value | undefined {
    return this.#map.get(key);
  }

  has(key: Key): boolean {
    return this.#map.has(key);
  }

  set(key: Key, value: Value): void {
    if (++this.#added > Math.max(MIN_ADDED, this.#map.size)) {
      this.#map = new Map(this.#map);
      this.#added = 0;
    }
    this.#map.set(key, value);
  }

  delete(key: Key): boolean {
    return this.#map.delete(key);
  }

  entries(): Iterable<[Key, Value]> {
    return this.#map.entries();
  }

  values(): IterableIterator<Value> {
    return this.#map.values();
  }

  clear(): void {
    this.#map = new Map();
    this.#added = 0;
  }
}

/** Like a `Set`, with the same order of iteration. */
export class ShortLivedSet<T> implements Iterable<T> {
  readonly #map = new ShortLivedMap<T, T>();

  get size(): number {
    return this.#map.size;
  }

  has(item: T): boolean {
    return this.#map.has(item);
  }

  add(item: T): void {
    this.#map.set(item, item);
  }

  delete(item: T): boolean {
    return this.#map.delete(item);
  }

  clear(): void {
    this.#map.clear();
  }

  /** Do not add items during the iteration, because adding can replace the underlying Map. */
  [Symbol.iterator](): Iterator<T> {
    return this.#map.values()[Symbol.iterator]();
  }
}
