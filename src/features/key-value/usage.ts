/** The memory that the keys of a space take, for the quota, and the order in which they are evicted. */

import { emptyTree, type Tree } from "../../base/collections/tree.ts";
import { deferredId, sizeOfDeferred } from "../../machine/deferred-sizes.ts";
import type { EvictableKind, Share } from "../../machine/quota.ts";
import { BINARY_BYTES, sizeOfText } from "../../machine/size.ts";
import { firstNameOf } from "../shared/checks.ts";
import { hasTwoByteText, type StoredEntry } from "./plan.ts";
import { isEncoded, lengthOf } from "./values.ts";

/** The memory of an entry's object, and of its slot in the tree. */
const ENTRY_BYTES = 96;
/** Memory estimates: a number on the heap, and the object around an encoded value. */
const NUMBER_BYTES = 16;
const WRAPPER_BYTES = 32;
/** Memory estimates: a `Group` object, one of its trees, and one entry's slot in such a tree. */
const GROUP_BYTES = 192;
const RANK_BYTES = 384;
const RANKED_ENTRY_BYTES = 40;

export interface SpaceKind {
  /** "" for the program's own key-value store. */
  readonly name: string;
  /** Set if the space never rejects a key, and evicts keys when memory is short. */
  readonly eviction?: EvictionOrder;
}

/** The largest group of a space loses its keys first. Within a group, the keys are sorted by rank and by revision. */
export interface EvictionOrder {
  readonly kind: Exclude<EvictableKind, "failures">;
  readonly rankCount: number;
  groupOf(key: string): string;
  /** Replaces `groupOf` until cluster version 2 is activated. */
  groupOfVersion1?(key: string): string;
  rankOf(entry: StoredEntry): number;
}

/** The keys of one name, such as a cache, or of one result of `EvictionOrder.groupOf`. */
export interface Group extends Share {
  bytes: number;
  /** For each rank, its entries by their revision. Empty unless the space evicts keys. */
  readonly ranks: readonly Tree<number, StoredEntry>[];
}

/** Returns the least recently written entry of a rank. */
export const oldestOf = ({ ranks }: Group, rank: number): StoredEntry | undefined =>
  ranks[rank]?.get(ranks[rank].minKey() ?? 0);

/** The entries of a key before and after a change. */
export interface Replacement {
  readonly key: string;
  readonly before: StoredEntry | undefined;
  readonly after: StoredEntry | undefined;
  /** The bytes by which the memory grows. `expiryGrowth` is the part that the key's timer or lease attachment takes. */
  readonly growth: number;
  readonly expiryGrowth: number;
}

export class SpaceUsage {
  /** True once a space with `groupOfVersion1` has left that version. */
  readonly isRegrouped: boolean;
  readonly #space: SpaceKind;
  #bytes = 0;
  #expiryBytes = 0;
  /** Empty in the program's own store, whose keys do not start with names. */
  readonly #groups = new Map<string, Group>();
  /** The groups, with the largest last. Null unless the space evicts keys. */
  readonly #bySize: Tree<Group, undefined> | null;

  constructor(space: SpaceKind, isRegrouped = false) {
    this.isRegrouped = isRegrouped;
    this.#space = space;
    this.#bySize = space.eviction === undefined ? null : emptyTree(compareGroups);
  }

  /** The memory of all entries, without their timers and lease attachments, which the replicated state counts. */
  get bytes(): number {
    return this.#bytes;
  }

  /** See `RawMachine.evictableBytes`. */
  get evictableBytes(): number {
    return this.#bySize === null ? 0 : this.#bytes + this.#expiryBytes;
  }

  /** The group that loses the next key. */
  get largestGroup(): Group | undefined {
    return this.#bySize?.maxKey();
  }

  /** Measures a change of a key. An entry is undefined if the key does not exist. */
  measure(key: string, before: StoredEntry | undefined, after: StoredEntry | undefined): Replacement {
    const added = Number(after !== undefined) - Number(before !== undefined);
    const expiring = Number(after?.due !== undefined) - Number(before?.due !== undefined);
    const keyBytes = added === 0 ? 0 : ENTRY_BYTES + (this.#bySize === null ? 0 : RANKED_ENTRY_BYTES) + sizeOfText(key);
    const expiryGrowth = expiring === 0 ? 0 : expiring * sizeOfDeferred(deferredId(this.#space.name, key));
    const growth = added * keyBytes + sizeOfValue(after) - sizeOfValue(before) + expiryGrowth;
    return { key, before, after, growth, expiryGrowth };
  }

  /** Returns the group of a key with its memory; null in the program's own store. */
  groupOf(key: string): Group | null {
    const { name: space, eviction } = this.#space;
    if (space === "") return null;
    const earlierName = this.isRegrouped ? undefined : eviction?.groupOfVersion1?.(key);
    const name = earlierName ?? eviction?.groupOf(key) ?? firstNameOf(key);
    const known = this.#groups.get(name);
    return known ?? { name, bytes: 0, ranks: Array.from({ length: eviction?.rankCount ?? 0 }, () => emptyTree()) };
  }

  /** Returns the usage of the same entries in the groups of cluster version 2. Adding them by revision is fastest. */
  regroup(): SpaceUsage {
    const usage = new SpaceUsage(this.#space, true);
    for (const rank of this.#groups.values().flatMap(({ ranks }) => ranks)) {
      for (const entry of rank.values()) usage.record(usage.measure(entry.key, undefined, entry));
    }
    return usage;
  }

  /** Counts a change that was made. */
  record({ key, before, after, growth, expiryGrowth }: Replacement): void {
    this.#bytes += growth - expiryGrowth;
    this.#expiryBytes += expiryGrowth;
    const group = this.groupOf(key);
    if (group === null) return;
    if (growth !== 0) this.#resize(group, growth);
    const { eviction } = this.#space;
    if (eviction === undefined) return;
    if (before !== undefined) group.ranks[eviction.rankOf(before)]?.delete(before.revision);
    if (after !== undefined) group.ranks[eviction.rankOf(after)]?.set(after.revision, after);
  }

  #resize(group: Group, growth: number): void {
    const countBefore = this.#groups.size;
    this.#bySize?.delete(group);
    group.bytes += growth;
    if (group.bytes === 0) this.#groups.delete(group.name);
    else {
      this.#groups.set(group.name, group);
      this.#bySize?.set(group, undefined);
    }
    this.#bytes += (this.#groups.size - countBefore) * (GROUP_BYTES + group.ranks.length * RANK_BYTES);
  }
}

function sizeOfValue(entry: StoredEntry | undefined): number {
  if (entry === undefined) return 0;
  const { value } = entry;
  if (typeof value === "string") return sizeOfText(value, hasTwoByteText(entry));
  if (typeof value === "number") return NUMBER_BYTES;
  return BINARY_BYTES + (isEncoded(value) ? WRAPPER_BYTES : 0) + lengthOf(value);
}

const compareGroups = (a: Group, b: Group): number =>
  a.bytes - b.bytes || (a.name < b.name ? -1 : Number(a.name > b.name));
