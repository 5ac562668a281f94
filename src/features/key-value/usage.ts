/** The memory that the keys of a space take, for the quota, and the order in which they are evicted. */

import { deferredId, sizeOfDeferred } from "../../machine/deferred-sizes.ts";
import type { Share } from "../../machine/quota.ts";
import { BINARY_BYTES, sizeOfText } from "../../machine/size.ts";
import { emptyTree, type Tree } from "../../platform/runtime/collections/tree.ts";
import { nameOf } from "../shared/checks.ts";
import { hasTwoByteText, type StoredEntry } from "./plan.ts";
import { groupOf } from "./spaces.ts";

/** The memory of an entry's object, and of its slot in the tree. */
const ENTRY_BYTES = 96;
/** Memory estimates: a `Name` object, the eviction tree of a cache, and one entry's slot in that tree. */
const NAME_BYTES = 192;
const CACHE_BYTES = 384;
const CACHE_ENTRY_BYTES = 40;

export interface SpaceKind {
  /** "" for the program's own key-value store. */
  readonly name: string;
  /** If true, old keys are evicted when the space is full, and new keys are never rejected. */
  readonly isCache?: boolean;
  /** Set if the space bounds each `Group` of keys by itself. Returns true for an entry that may be evicted. */
  readonly isEvictable?: (entry: StoredEntry) => boolean;
}

/** The keys that have the same prefix up to their last separator. */
export interface Group {
  bytes: number;
  count: number;
  /** The keys that may be evicted, by their revision. */
  readonly evictable: Tree<number, string>;
}

/** The entries of a key before and after a change. */
export interface Replacement {
  readonly key: string;
  readonly before: StoredEntry | undefined;
  readonly after: StoredEntry | undefined;
  /** The bytes by which the memory grows. `expiryGrowth` is the part that the key's timer or lease attachment takes. */
  readonly growth: number;
  readonly expiryGrowth: number;
}

interface Name extends Share {
  bytes: number;
  /** In a cache: the entries by their revision. */
  readonly entries: Tree<number, StoredEntry> | null;
}

export class SpaceUsage {
  readonly #space: SpaceKind;
  #bytes = 0;
  #expiryBytes = 0;
  /**
   * The memory of each name, such as a cache. Null in the program's own store, whose keys do not start with names.
   */
  readonly #names: Map<string, Name> | null;
  /** The caches, sorted by size with the largest last. Null unless this is the space of caches. */
  readonly #caches: Tree<Name, undefined> | null;
  readonly #groups = new Map<string, Group>();

  constructor(space: SpaceKind) {
    this.#space = space;
    this.#names = space.name === "" ? null : new Map();
    this.#caches = space.isCache === true ? emptyTree(compareNames) : null;
  }

  /** The memory of all entries, without their timers and lease attachments, which the replicated state counts. */
  get bytes(): number {
    return this.#bytes;
  }

  /** See `StateMachine.cacheBytes`. */
  get cacheBytes(): number {
    return this.#caches === null ? 0 : this.#bytes + this.#expiryBytes;
  }

  /** The next entry to evict, which is the least recently written entry of the largest cache. */
  get oldestCached(): StoredEntry | undefined {
    const entries = this.#caches?.maxKey()?.entries;
    return entries?.get(entries.minKey() ?? 0);
  }

  /** Measures a change of a key. An entry is undefined if the key does not exist. */
  measure(key: string, before: StoredEntry | undefined, after: StoredEntry | undefined): Replacement {
    const added = Number(after !== undefined) - Number(before !== undefined);
    const expiring = Number(after?.due !== undefined) - Number(before?.due !== undefined);
    const isOrdered = this.#caches !== null || this.#space.isEvictable !== undefined;
    const keyBytes = added === 0 ? 0 : ENTRY_BYTES + (isOrdered ? CACHE_ENTRY_BYTES : 0) + sizeOfText(key);
    const expiryGrowth = expiring === 0 ? 0 : expiring * sizeOfDeferred(deferredId(this.#space.name, key));
    const growth = added * keyBytes + sizeOfValue(after) - sizeOfValue(before) + expiryGrowth;
    return { key, before, after, growth, expiryGrowth };
  }

  /** Returns the name that a key belongs to, such as a cache, with its memory; null in the program's own store. */
  shareOf(key: string): Share | null {
    if (this.#names === null) return null;
    const name = nameOf(key);
    return this.#names.get(name) ?? { name, bytes: 0 };
  }

  /** Returns the group of a key. It is empty unless the space has `isEvictable`. */
  getGroup(key: string): Group {
    return this.#groups.get(groupOf(key)) ?? { bytes: 0, count: 0, evictable: emptyTree() };
  }

  /** Counts a change that was made. */
  record(replacement: Replacement): void {
    const { key, before, after, growth, expiryGrowth } = replacement;
    if (this.#space.isEvictable !== undefined) this.#recordInGroup(replacement);
    this.#bytes += growth - expiryGrowth;
    this.#expiryBytes += expiryGrowth;
    const entries = this.#names === null ? null : this.#resize(this.#names, nameOf(key), growth).entries;
    if (before !== undefined) entries?.delete(before.revision);
    if (after !== undefined) entries?.set(after.revision, after);
  }

  #recordInGroup({ key, before, after, growth }: Replacement): void {
    const group = this.getGroup(key);
    const countBefore = this.#groups.size;
    group.bytes += growth;
    group.count += Number(after !== undefined) - Number(before !== undefined);
    if (before !== undefined) group.evictable.delete(before.revision);
    if (after !== undefined && this.#space.isEvictable?.(after) === true) group.evictable.set(after.revision, key);
    if (group.count === 0) this.#groups.delete(groupOf(key));
    else this.#groups.set(groupOf(key), group);
    this.#bytes += (this.#groups.size - countBefore) * (NAME_BYTES + CACHE_BYTES);
  }

  #resize(names: Map<string, Name>, text: string, growth: number): Name {
    const caches = this.#caches;
    const name = names.get(text) ?? { name: text, bytes: 0, entries: caches === null ? null : emptyTree() };
    const countBefore = names.size;
    caches?.delete(name);
    name.bytes += growth;
    if (name.bytes === 0) names.delete(text);
    else {
      names.set(text, name);
      caches?.set(name, undefined);
    }
    this.#bytes += (names.size - countBefore) * (NAME_BYTES + (caches === null ? 0 : CACHE_BYTES));
    return name;
  }
}

function sizeOfValue(entry: StoredEntry | undefined): number {
  if (entry === undefined) return 0;
  const { value } = entry;
  return typeof value === "string" ? sizeOfText(value, hasTwoByteText(entry)) : BINARY_BYTES + value.byteLength;
}

const compareNames = (a: Name, b: Name): number =>
  a.bytes - b.bytes || (a.name < b.name ? -1 : Number(a.name > b.name));
