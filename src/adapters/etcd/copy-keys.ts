/**
 * Copies the keys of one store or key space while programs use it. All keys are compared, and the different ones
 * written; then each change can follow. Changes do not say when a key expires, so a last comparison sets the times to
 * live, and deletes keys with leases: their owners put them again.
 */

import type { KeyValueEntry } from "../../features/key-value/answers.ts";
import type { KeyValueStore } from "../../features/key-value/client.ts";
import { LIST_LIMIT_MAX } from "../../features/key-value/payloads.ts";
import { areEqual } from "../../features/key-value/plan.ts";
import { type EntryPage, readPages } from "../../features/shared/watch-state.ts";
import { hasCode } from "../../platform/errors.ts";
import { retryUntilAvailable } from "../../platform/retry.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";

export type Store = Pick<KeyValueStore, "list" | "watch" | "put" | "delete">;

export interface KeyCopyOptions {
  readonly environment: ClientEnvironment;
  readonly source: Store;
  readonly target: Store;
  /** Keys before this one are left out. */
  readonly firstKey: string;
}

export interface Comparison {
  /** The number of keys in the source. */
  readonly keys: number;
  /** The number of those that the target did not have in the same way, and of those that only the target had. */
  readonly different: number;
  /** The revision of the source that the target now includes. */
  readonly revision: number;
}

export const WRITES_MAX = 64;
/** About the size of a page. Etcd limits only the number of its keys, and for each page looks at all keys after it. */
const PAGE_BYTES = 4 * 1024 * 1024;
const PAGE_MIN = 100;
const PAGE_TIMEOUT_MS = 60_000;
/** Times to live that differ by less count as the same: etcd rounds them to seconds, and they pass during the copy. */
const TTL_TOLERANCE_MS = 3_000;

type Content = Pick<KeyValueEntry, "value" | "ttlMs">;

const isLasting = ({ ttlMs, isLeased }: KeyValueEntry): boolean => ttlMs === undefined && isLeased !== true;

/** Writes to the target: many keys at once, and of each key only the newest value. */
class Writer {
  readonly #options: KeyCopyOptions;
  /** The keys that are being written. */
  readonly #open = new Map<string, Promise<unknown>>();
  /** The values that are not being written yet; null for a deletion. */
  readonly #next = new Map<string, Content | null>();
  #error: unknown = null;

  constructor(options: KeyCopyOptions) {
    this.#options = options;
  }

  /** Resolves as soon as there is room for the next write. @throws the error of an earlier one */
  async write(key: string, value: Content | null): Promise<void> {
    while (this.#open.size >= WRITES_MAX && !this.#open.has(key)) await Promise.race(this.#open.values());
    if (this.#error !== null) throw this.#error;
    this.#next.set(key, value);
    if (this.#open.has(key)) return;
    const written = this.#writeNewest(key).catch((error) => {
      this.#error ??= error;
    });
    this.#open.set(key, written);
  }

  async #writeNewest(key: string): Promise<void> {
    const { environment, target } = this.#options;
    try {
      for (let value = this.#next.get(key); value !== undefined; value = this.#next.get(key)) {
        const newest = value;
        this.#next.delete(key);
        // Repeating a write is safe: a late effect of the first one would be found at the end.
        await retryUntilAvailable(environment, async () =>
          newest === null ? target.delete(key) : target.put(key, newest.value, { ttlMs: newest.ttlMs }),
        );
      }
    } finally {
      this.#open.delete(key);
    }
  }

  async finish(): Promise<void> {
    await Promise.all(this.#open.values());
    if (this.#error !== null) throw this.#error;
  }
}

/** Reads all keys of a store, however long that is away. */
export function readAll(
  environment: ClientEnvironment,
  store: Store,
): Promise<{ readonly entries: readonly KeyValueEntry[]; readonly revision: number }> {
  let limit = PAGE_MIN;
  return readPages(async (after): Promise<EntryPage<KeyValueEntry>> => {
    const options = { after, limit, timeoutMs: PAGE_TIMEOUT_MS };
    const page = await retryUntilAvailable(environment, () => store.list("", options));
    const bytes = page.entries.reduce((sum, { key, value }) => sum + key.length + value.length, 1);
    limit = Math.floor((PAGE_BYTES * page.entries.length) / bytes);
    limit = Math.min(Math.max(limit, PAGE_MIN), LIST_LIMIT_MAX);
    return page;
  });
}

/** Writes the keys that are different in the target. */
export async function writeDifferences(options: KeyCopyOptions): Promise<Comparison> {
  const { environment, source, target, firstKey } = options;
  const writer = new Writer(options);
  const present = new Map((await readAll(environment, target)).entries.map((entry) => [entry.key, entry]));
  const { entries: all, revision } = await readAll(environment, source);
  const entries = all.filter(({ key, isLeased }) => isLeased !== true && key >= firstKey);
  let different = 0;
  for (const entry of entries) {
    const copied = present.get(entry.key);
    present.delete(entry.key);
    const { ttlMs = Number.POSITIVE_INFINITY } = entry;
    const hasValue = copied !== undefined && copied.isLeased !== true && areEqual(copied.value, entry.value);
    if (hasValue && isLasting(copied) === isLasting(entry)) {
      // Only the time may be wrong. That does not count, because it passes while the stores are read.
      if (isLasting(entry) || Math.abs((copied.ttlMs ?? 0) - ttlMs) < TTL_TOLERANCE_MS) continue;
    } else if (ttlMs > TTL_TOLERANCE_MS) different++;
    await writer.write(entry.key, entry);
  }
  for (const entry of present.values()) {
    if (isLasting(entry)) different++;
    await writer.write(entry.key, null);
  }
  await writer.finish();
  return { different, keys: entries.length, revision };
}

/** Writes each change after a revision, until the signal is aborted or the source no longer has the next change. */
export async function followChanges(options: KeyCopyOptions, revision: number, signal: AbortSignal): Promise<void> {
  const writer = new Writer(options);
  try {
    for await (const change of options.source.watch("", { fromRevision: revision + 1, signal })) {
      if (change.key >= options.firstKey) await writer.write(change.key, change.type === "put" ? change : null);
    }
  } catch (error) {
    if (!signal.aborted && !hasCode(error, "COMPACTED")) throw error;
  }
  await writer.finish();
}
