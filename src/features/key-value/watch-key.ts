/**
 * Watches one key from a revision. Programs read a key, and watch from its revision plus 1. That revision is the key's
 * most recent change, which can be much older than the changes that the store keeps.
 */

import { hasCode } from "../../base/errors.ts";
import { closableIterator } from "../../client/closable-iterator.ts";
import type { WatchOptions } from "../../client/options.ts";
import type { KeyValueStore } from "./client.ts";
import type { Change } from "./responses.ts";
import type { Value } from "./values.ts";

type Changes = AsyncIterableIterator<Change<Value>>;

/** Like `store.watch`, but does not fail with `COMPACTED` if the key still has the revision before `fromRevision`. */
export function watchKey(store: KeyValueStore, key: string, options: WatchOptions): Changes {
  const { fromRevision } = options;
  if (fromRevision === undefined) return store.watch(key, options);
  async function* follow(first: Changes, signal: AbortSignal): AsyncGenerator<Change<Value>, void, undefined> {
    let hasChanged = false;
    try {
      for await (const change of first) {
        hasChanged = true;
        yield change;
      }
    } catch (error) {
      if (hasChanged || !hasCode(error, "COMPACTED")) throw error;
      // Unlike `get`, a list has the revision of the whole store.
      const { entries, revision } = await store.list(key, { limit: 1, signal });
      if (entries[0]?.key !== key || entries[0].revision + 1 !== fromRevision) throw error;
      yield* store.watch(key, { ...options, fromRevision: revision + 1, signal });
    }
  }
  return closableIterator(options.signal, (signal) => follow(store.watch(key, { ...options, signal }), signal));
}
