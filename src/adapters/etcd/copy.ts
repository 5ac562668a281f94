/**
 * Copies the key-value store of one backend to another while programs use it. First all keys are compared, and the different ones
 * written; then each change follows. At the end, all keys are compared again. Changes do not say when a key expires,
 * so that comparison also sets the times to live, and deletes keys with leases: their owners put them again.
 */

import type { BaseClient } from "../../features/base-client.ts";
import type { KeyValueEntry } from "../../features/key-value/answers.ts";
import { LIST_LIMIT_MAX } from "../../features/key-value/payloads.ts";
import { areEqual } from "../../features/key-value/plan.ts";
import { type EntryPage, readPages } from "../../features/shared/watch-state.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { retryUntilAvailable } from "../../platform/retry.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";

type Store = Pick<BaseClient, "list" | "watch" | "put" | "delete">;

export interface CopyOptions {
  readonly environment: ClientEnvironment;
  readonly source: Store;
  readonly target: Store;
  /** Deletes the keys of the target that the source does not have. By default, the target must be empty. */
  readonly replace: boolean;
  /** Called when the target has all keys, and each further change follows. */
  onFollowing(keys: number): void;
  /** Ends the copy. All keys are then compared. */
  readonly signal: AbortSignal;
}

const WRITES_MAX = 64;
/** About the size of a page. Etcd limits only the number of its keys, and for each page looks at all keys after it. */
const PAGE_BYTES = 4 * 1024 * 1024;
const PAGE_MIN = 100;
const PAGE_TIMEOUT_MS = 60_000;
/** At the end, keys that are different are written and compared again at most so often. */
const PASSES_MAX = 5;

type Content = Pick<KeyValueEntry, "value" | "ttlMs">;

const isLasting = ({ ttlMs, isLeased }: KeyValueEntry): boolean => ttlMs === undefined && isLeased !== true;

/** Writes to the target: many keys at once, and of each key only the newest value. */
class Writer {
  readonly #options: CopyOptions;
  /** The keys that are being written. */
  readonly #open = new Map<string, Promise<unknown>>();
  /** The values that are not being written yet; null for a deletion. */
  readonly #next = new Map<string, Content | null>();
  #error: unknown = null;

  constructor(options: CopyOptions) {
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

/**
 * Copies until the signal is aborted, and returns the number of keys when both stores have the same ones.
 *
 * @throws ConclaveError `NOT_EMPTY` if the target has other keys; `BUSY` if programs still write to the source at the end
 */
export async function copyStore(options: CopyOptions): Promise<number> {
  const { environment, source, target, replace, signal } = options;
  const writer = new Writer(options);
  const readAll = (store: Store) => {
    let limit = PAGE_MIN;
    return readPages(async (after): Promise<EntryPage<KeyValueEntry>> => {
      const options = { after, limit, timeoutMs: PAGE_TIMEOUT_MS };
      const page = await retryUntilAvailable(environment, () => store.list("", options));
      const bytes = page.entries.reduce((sum, { key, value }) => sum + key.length + value.length, 1);
      limit = Math.floor((PAGE_BYTES * page.entries.length) / bytes);
      limit = Math.min(Math.max(limit, PAGE_MIN), LIST_LIMIT_MAX);
      return page;
    });
  };

  /** Writes the keys that are different in the target. */
  const writeDifferences = async () => {
    const present = new Map((await readAll(target)).entries.map((entry) => [entry.key, entry]));
    const { entries: all, revision } = await readAll(source);
    const entries = all.filter(({ isLeased }) => isLeased !== true);
    // Keys with a time to live are always written, and do not count: they expire while the stores are compared.
    let different = 0;
    for (const entry of entries) {
      const copied = present.get(entry.key);
      present.delete(entry.key);
      if (isLasting(entry) && copied !== undefined && isLasting(copied) && areEqual(copied.value, entry.value))
        continue;
      if (isLasting(entry)) different++;
      await writer.write(entry.key, entry);
    }
    for (const entry of present.values()) {
      if (isLasting(entry)) different++;
      await writer.write(entry.key, null);
    }
    await writer.finish();
    return { different, keys: entries.length, revision };
  };

  if (!replace && (await target.list("", { limit: 1 })).entries.length > 0) {
    throw new ConclaveError("NOT_EMPTY", "The target has keys already. Use --replace to replace them.");
  }
  for (let isFollowing = true; isFollowing; ) {
    const { keys, revision } = await writeDifferences();
    options.onFollowing(keys);
    try {
      for await (const change of source.watch("", { fromRevision: revision + 1, signal })) {
        await writer.write(change.key, change.type === "put" ? change : null);
      }
    } catch (error) {
      // After changes were missed, all keys are compared again.
      if (!signal.aborted && !hasCode(error, "COMPACTED")) throw error;
    }
    isFollowing = !signal.aborted;
  }
  await writer.finish();
  for (let pass = 0; pass < PASSES_MAX; pass++) {
    const { different, keys } = await writeDifferences();
    if (different === 0) return keys;
  }
  throw new ConclaveError(
    "BUSY",
    "The stores differ, because programs still write to the old one. Stop them, and copy again.",
  );
}
