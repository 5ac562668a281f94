/** The key spaces whose keys are evicted when memory is short: those of caches and of rate limiters. */

import { addToCount } from "../../base/collections/counts.ts";
import type { MachineWarning } from "../../machine/warnings.ts";
import { firstNameOf, SEPARATOR } from "../shared/checks.ts";
import type { StoredEntry, Write } from "./plan.ts";
import { CACHES } from "./spaces.ts";
import { type EvictionOrder, type Group, oldestOf, type SpaceKind, type SpaceUsage } from "./usage.ts";

/** The space of a feature. Its functions run on every node, so they must be deterministic. */
export interface Space extends SpaceKind {
  readonly eviction?: Eviction;
  /**
   * Reads and writes keys within a single command, like a script in Redis. The space must have `eviction`, so that no
   * write fails.
   *
   * @param args come from a client, so the function has to check them
   * @returns the result for the client
   * @throws to reject the command with `INVALID_ARGUMENT`. It must not throw after its first write
   */
  readonly update?: (key: string, args: unknown, context: UpdateContext) => unknown;
}

interface Eviction extends EvictionOrder {
  /** Deletes one key of a group. It may write a key of a higher rank instead. */
  evict(group: Group, context: UpdateContext): void;
}

/** The view of a key space that the functions of a `Space` get. */
export interface UpdateContext {
  /** The cluster's `elapsedMs`. */
  readonly nowMs: number;
  readonly quotaBytes: number;
  find(key: string): StoredEntry | undefined;
  write(write: Write): void;
  warn(warning: MachineWarning): void;
}

/** Returns the cache of a key: the `space` of its store for Keyv, and its namespace, which ends at a colon. */
function cacheOf(key: string): string {
  const end = key.indexOf(":", key.indexOf(SEPARATOR));
  return end < 0 ? firstNameOf(key) : key.slice(0, end);
}

/** Returns a name such as "keyv:pages", or only the space for a store without a namespace. */
const describeCache = (cache: string): string => cache.split(SEPARATOR).filter(Boolean).join(":");

/** A cache loses its least recently written key. */
export const CACHE_SPACE: Space = {
  name: CACHES,
  eviction: {
    kind: "caches",
    rankCount: 1,
    groupOf: cacheOf,
    groupOfVersion1: firstNameOf,
    rankOf: () => 0,
    evict: (cache, { write }) => write({ key: (oldestOf(cache, 0) as StoredEntry).key, value: null }),
  },
};

/**
 * The maximum number of keys that are evicted after one log entry. The limit is exceeded only as far as necessary to
 * offset the growth that this log entry has caused.
 */
const MAX_EVICTED = 10_000;

/** Evicts keys of the largest groups until the space has at most `maxBytes`, and warns about each name. */
export function evictKeys(
  { kind, evict }: Eviction,
  usage: SpaceUsage,
  { maxBytes, bytesBefore }: { readonly maxBytes: number; readonly bytesBefore: number },
  context: UpdateContext,
): void {
  const counts = new Map<string, number>();
  for (let count = 0; usage.evictableBytes > maxBytes; count++) {
    if (count >= MAX_EVICTED && usage.evictableBytes <= bytesBefore) break;
    const group = usage.largestGroup as Group;
    evict(group, context);
    addToCount(counts, kind === "caches" ? describeCache(group.name) : firstNameOf(group.name), 1);
  }
  const type = kind === "caches" ? "cache-full" : "rate-limiter-full";
  for (const [name, count] of counts) context.warn({ type, name, count });
}
