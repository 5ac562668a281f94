/** The memory that the keys of a space take, for the quota, and the order in which a cache evicts them. */

import { COLON, sizeOfDeferred } from "../../machine/deferred-sizes.ts";
import type { Share } from "../../machine/quota.ts";
import { BINARY_BYTES, sizeOfText } from "../../machine/size.ts";
import { emptyTree, type Tree } from "../../platform/runtime/tree.ts";
import { hasTwoByteText, type StoredEntry } from "./plan.ts";
import { nameOf } from "./spaces.ts";

/** The object of an entry, and its place in the tree. */
const ENTRY_BYTES = 96;
/** A name, and for a cache its tree, and the place of an entry in that. */
const NAME_BYTES = 192;
const CACHE_BYTES = 384;
const CACHE_ENTRY_BYTES = 40;

export interface SpaceKind {
  /** "" for the users' store. */
  readonly name: string;
  /** Its keys are evicted when there is no room, instead of rejecting new ones. */
  readonly isCache?: boolean;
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
  /** Null in the users' store, whose keys have no names. */
  readonly #names: Map<string, Name> | null;
  /** In a space of caches: the names, the largest last. */
  readonly #caches: Tree<Name, undefined> | null;

  constructor(space: SpaceKind) {
    this.#space = space;
    this.#names = space.name === "" ? null : new Map();
    this.#caches = space.isCache === true ? emptyTree(compareNames) : null;
  }

  /** The size of all entries. The replica counts their timers and attachments. */
  get bytes(): number {
    return this.#bytes;
  }

  /** See `StateMachine.cacheBytes`. */
  get cacheBytes(): number {
    return this.#caches === null ? 0 : this.#bytes + this.#expiryBytes;
  }

  /** The next entry to evict: that of the largest cache which was written longest ago. */
  get oldestCached(): StoredEntry | undefined {
    const entries = this.#caches?.maxKey()?.entries;
    return entries?.get(entries.minKey() ?? 0);
  }

  /** Returns the size of an entry with its timer or attachment; 0 if there is none. */
  sizeOf(entry: StoredEntry | undefined): number {
    return entry === undefined ? 0 : this.#ownSizeOf(entry) + this.#expirySizeOf(entry);
  }

  /** Returns the name that a key belongs to; null in the users' store. */
  shareOf(key: string): Share | null {
    if (this.#names === null) return null;
    const name = nameOf(key);
    return this.#names.get(name) ?? { name, bytes: 0 };
  }

  add(entry: StoredEntry): void {
    this.#count(entry, 1)?.entries?.set(entry.revision, entry);
  }

  remove(entry: StoredEntry): void {
    this.#count(entry, -1)?.entries?.delete(entry.revision);
  }

  #count(entry: StoredEntry, sign: 1 | -1): Name | null {
    const bytes = sign * this.#ownSizeOf(entry);
    this.#bytes += bytes;
    if (this.#names === null) return null;
    const expiryBytes = sign * this.#expirySizeOf(entry);
    this.#expiryBytes += expiryBytes;
    return this.#resize(this.#names, nameOf(entry.key), bytes + expiryBytes);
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

  #ownSizeOf(entry: StoredEntry): number {
    const { key, value } = entry;
    const valueBytes =
      typeof value === "string" ? sizeOfText(value, hasTwoByteText(entry)) : BINARY_BYTES + value.byteLength;
    return ENTRY_BYTES + (this.#caches === null ? 0 : CACHE_ENTRY_BYTES) + sizeOfText(key) + valueBytes;
  }

  #expirySizeOf({ key, due }: StoredEntry): number {
    return due === undefined ? 0 : sizeOfDeferred(this.#space.name + COLON + key);
  }
}

const compareNames = (a: Name, b: Name): number =>
  a.bytes - b.bytes || (a.name < b.name ? -1 : Number(a.name > b.name));
