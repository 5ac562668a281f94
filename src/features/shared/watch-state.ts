/** Watches with an initial state: first everything that exists, then each change, in order and without a gap. */

import { retryUntilAvailable } from "../../base/async/retry.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { hasCode } from "../../base/errors.ts";
import { OWN_REQUEST } from "../../client/call.ts";
import type { ChangesOptions, Emission } from "../../client/machine-client.ts";
import type { ReadOptions } from "../../client/options.ts";
import type { KeyValueStore } from "../key-value/client.ts";
import { MAX_LIST_LIMIT } from "../key-value/commands.ts";
import type { Change as KeyChange, KeyValueEntry } from "../key-value/responses.ts";
import { lengthOf, type Value } from "../key-value/values.ts";

/** Some entries, in the order of their keys. */
export interface EntryPage<Entry> {
  readonly entries: readonly Entry[];
  /** True if more entries follow this page. */
  readonly more: boolean;
  /** The revision of the most recent change that the page includes. */
  readonly revision: number;
}

export interface WatchStateOptions<Entry, Change> {
  readonly environment: ClientEnvironment;
  /** Ends the wait between two attempts to read. `page` and `changes` have to use it as well. */
  readonly signal: AbortSignal | undefined;
  /** Reads the entries after a key. */
  page(after: string): Promise<EntryPage<Entry>>;
  changes(fromRevision: number): AsyncIterable<{ readonly revision: number; readonly change: Change }>;
}

export type StateUpdate<Entry, Change> =
  /** All entries. They replace everything that was reported before. */
  | { readonly type: "current"; readonly entries: readonly Entry[] }
  | { readonly type: "changed"; readonly change: Change };

type WithKey = { readonly key: string };

/** Reads all entries, page by page. */
export async function readPages<Entry extends WithKey>(
  page: (after: string) => Promise<EntryPage<Entry>>,
): Promise<{
  readonly entries: readonly Entry[];
  /** Returns the revision of the page whose range of keys covers this key. */
  readonly revisionOf: (key: string) => number;
  /** The revision of the first page. */
  readonly revision: number;
}> {
  const entries: Entry[] = [];
  const ends: { readonly key: string; readonly revision: number }[] = [];
  for (let after = ""; ;) {
    const { entries: some, more, revision } = await page(after);
    for (const entry of some) entries.push(entry);
    const last = some.at(-1)?.key;
    if (last === undefined || !more) {
      const revisionOf = (key: string): number => ends.find((end) => key <= end.key)?.revision ?? revision;
      return { entries, revisionOf, revision: ends[0]?.revision ?? revision };
    }
    ends.push({ key: last, revision });
    after = last;
  }
}

/**
 * Yields the current state, and then every change. If the cluster no longer keeps a change that is needed, yields the
 * current state again.
 *
 * @throws ConclaveError `ABORTED`, `CLOSED`
 */
export async function* watchState<Entry extends WithKey, Change extends WithKey>({
  environment,
  signal,
  page,
  changes,
}: WatchStateOptions<Entry, Change>): AsyncGenerator<StateUpdate<Entry, Change>, void, undefined> {
  for (;;) {
    const current = await readPages((after) => retryUntilAvailable(environment, () => page(after), signal));
    yield { type: "current", entries: current.entries };
    try {
      for await (const { revision, change } of changes(current.revision + 1)) {
        // The pages were read at different revisions. Skips a change that its key's page already included.
        if (revision > current.revisionOf(change.key)) yield { type: "changed", change };
      }
    } catch (error) {
      if (!hasCode(error, "COMPACTED")) throw error;
    }
  }
}

/**
 * Waits for the first change of a machine's topic after a revision. Returns null if the cluster no longer keeps the
 * changes since then: the caller has to ask for the state again.
 *
 * @throws ConclaveError `ABORTED`, `CLOSED`
 */
export async function nextChange<Change>(
  machine: { changes(options: ChangesOptions): AsyncIterable<Emission<Change>> },
  topic: string,
  revision: number,
  signal: AbortSignal | undefined,
): Promise<Change | null> {
  const options = { topic, fromRevision: revision + 1, ...(signal && { signal }) };
  try {
    for await (const { change } of machine.changes(options)) return change;
  } catch (error) {
    if (!hasCode(error, "COMPACTED")) throw error;
  }
  return null;
}

/** Watches the keys of a store with a prefix, see `watchState`. */
export function watchPrefix(
  environment: ClientEnvironment,
  store: Pick<KeyValueStore, "list" | "watchPrefix">,
  prefix: string,
  signal: AbortSignal | undefined,
): AsyncGenerator<StateUpdate<KeyValueEntry<Value>, KeyChange<Value>>, void, undefined> {
  const options = signal === undefined ? {} : { signal };
  return watchState({
    environment,
    signal,
    page: (after) => store.list(prefix, { ...OWN_REQUEST, ...options, after, limit: MAX_LIST_LIMIT }),
    changes: async function* (fromRevision) {
      for await (const change of store.watchPrefix(prefix, { ...options, fromRevision })) {
        yield { revision: change.revision, change };
      }
    },
  });
}

/** The number of keys in a first page. It is small because the sizes of the values are not known yet. */
export const FIRST_PAGE_LIMIT = 100;
const PAGE_BYTES = 4 * 1024 * 1024;

/**
 * Returns the number of keys to request for the next page, so that it has about 4 MiB, judging by these entries. etcd
 * can't limit a page by bytes. Small pages are slow, because etcd scans all remaining keys for each page.
 */
export function nextPageLimit(entries: readonly KeyValueEntry<Value>[]): number {
  const bytes = entries.reduce((sum, { key, value }) => sum + key.length + lengthOf(value), 1);
  return Math.min(Math.max(Math.floor((PAGE_BYTES * entries.length) / bytes), FIRST_PAGE_LIMIT), MAX_LIST_LIMIT);
}

/** Reads all keys of a store with a prefix. */
export const readPrefix = async (
  store: Pick<KeyValueStore, "list">,
  prefix: string,
  options: ReadOptions,
): Promise<readonly KeyValueEntry<Value>[]> =>
  (await readPages((after) => store.list(prefix, { ...options, after, limit: MAX_LIST_LIMIT }))).entries;
