/**
 * Copies the keys of one store or key space while programs use it. First all keys are compared, and the keys that
 * differ are written. Then `copyChanges` can copy each later change. A change does not say when its key expires, or
 * whether it has a lease. A final comparison therefore sets the times to live, and deletes keys with leases, which
 * their owners put again.
 */

import { retryUntilAvailable } from "../../base/async/retry.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { ConclaveError, hasCode, messageOf } from "../../base/errors.ts";
import type { KeyValueStore } from "../../features/key-value/client.ts";
import { areEqual } from "../../features/key-value/plan.ts";
import type { KeyValueEntry } from "../../features/key-value/responses.ts";
import { decodeKeyValue, type Value } from "../../features/key-value/values.ts";
import { type EntryPage, FIRST_PAGE_LIMIT, nextPageLimit, readPages } from "../../features/shared/watch-state.ts";

export type Store = Pick<KeyValueStore, "list" | "watchPrefix" | "put" | "delete">;

export interface KeyCopyOptions {
  readonly environment: ClientEnvironment;
  readonly source: Store;
  readonly target: Store;
  /** Keys before this one are left out. */
  readonly firstKey: string;
}

export interface CopyComparison {
  /** The number of keys in the source, without those that are too large. */
  readonly keys: number;
  /** The number of keys that were missing or different in the target, plus the keys that only the target had. */
  readonly different: number;
  /** The keys that the target rejects because the key or its value is too large, each with the target's message. */
  readonly tooLarge: ReadonlyMap<string, string>;
  /** The revision of the source that the target now includes. */
  readonly revision: number;
}

export const MAX_WRITES = 64;
const PAGE_TIMEOUT_MS = 60_000;
/**
 * Times to live that differ by less than this count as equal, because etcd rounds them to seconds, and time passes
 * during the copy.
 */
const TTL_TOLERANCE_MS = 3_000;

type Content = Pick<KeyValueEntry<Value>, "value" | "ttlMs">;

const isLasting = ({ ttlMs, isLeased }: KeyValueEntry<Value>): boolean => ttlMs === undefined && isLeased !== true;

/** Retries a write, which must be idempotent. @throws ConclaveError `QUOTA_EXCEEDED` if the target is full */
export const retryWrite = (environment: ClientEnvironment, write: () => Promise<unknown>): Promise<unknown> =>
  retryUntilAvailable(environment, () =>
    write().catch((cause) => {
      if (!hasCode(cause, "DISK_FULL", "QUOTA_EXCEEDED")) throw cause;
      const message = `The new store is full. Free some space, and copy again with --replace. It reports: ${cause.message}`;
      throw new ConclaveError("QUOTA_EXCEEDED", message, { cause });
    }),
  );

/**
 * Writes to the target. Several keys are written at once. If a key changes again during its write, only its newest
 * value is written afterwards.
 */
class Writer {
  /** See `CopyComparison`. */
  readonly tooLarge = new Map<string, string>();
  readonly #options: KeyCopyOptions;
  /** The keys that are being written. */
  readonly #open = new Map<string, Promise<unknown>>();
  /** The values that are not being written yet; null for a deletion. */
  readonly #next = new Map<string, Content | null>();
  #error: unknown = null;

  constructor(options: KeyCopyOptions) {
    this.#options = options;
  }

  /** Resolves as soon as the next write can start. @throws the error of an earlier write */
  async write(key: string, value: Content | null): Promise<void> {
    while (this.#open.size >= MAX_WRITES && !this.#open.has(key)) await Promise.race(this.#open.values());
    if (this.#error !== null) throw this.#error;
    this.#next.set(key, value);
    if (this.#open.has(key)) return;
    const written = this.#writeNewest(key).catch((error) => {
      this.#error ??= error;
    });
    this.#open.set(key, written);
  }

  async #writeNewest(key: string): Promise<void> {
    try {
      for (let value = this.#next.get(key); value !== undefined; value = this.#next.get(key)) {
        this.#next.delete(key);
        await this.#send(key, value);
      }
    } finally {
      this.#open.delete(key);
    }
  }

  async #send(key: string, content: Content | null): Promise<void> {
    const { environment, target } = this.#options;
    try {
      // Repeating a write is safe, because the final comparison would find a late effect of the first attempt.
      await retryWrite(environment, async () =>
        content === null
          ? target.delete(key)
          : target.put(key, decodeKeyValue(key, content.value), { ttlMs: content.ttlMs }),
      );
    } catch (error) {
      if (!hasCode(error, "TOO_LARGE")) throw error;
      if (content === null) return;
      this.tooLarge.set(key, messageOf(error));
      await this.#send(key, null); // The target must not keep an older value.
    }
  }

  async finish(): Promise<void> {
    await Promise.all(this.#open.values());
    if (this.#error !== null) throw this.#error;
  }
}

/** Reads all keys of a store. Waits without a limit while the store is unreachable. */
export function readAll(
  environment: ClientEnvironment,
  store: Store,
): Promise<{ readonly entries: readonly KeyValueEntry<Value>[]; readonly revision: number }> {
  let limit = FIRST_PAGE_LIMIT;
  return readPages(async (after): Promise<EntryPage<KeyValueEntry<Value>>> => {
    const options = { after, limit, timeoutMs: PAGE_TIMEOUT_MS };
    const page = await retryUntilAvailable(environment, () => store.list("", options));
    limit = nextPageLimit(page.entries);
    return page;
  });
}

/** Writes the keys that are different in the target. */
export async function writeDifferences(options: KeyCopyOptions): Promise<CopyComparison> {
  const { environment, source, target, firstKey } = options;
  const writer = new Writer(options);
  const existing = new Map((await readAll(environment, target)).entries.map((entry) => [entry.key, entry]));
  const { entries: all, revision } = await readAll(environment, source);
  const entries = all.filter(({ key, isLeased }) => isLeased !== true && key >= firstKey);
  const different = new Set<string>();
  for (const entry of entries) {
    const copied = existing.get(entry.key);
    existing.delete(entry.key);
    const { ttlMs = Number.POSITIVE_INFINITY } = entry;
    const hasValue = copied !== undefined && copied.isLeased !== true && areEqual(copied.value, entry.value);
    if (hasValue && isLasting(copied) === isLasting(entry)) {
      // Only the time to live can still differ. It is corrected, but does not count as a difference, because time
      // passes while the stores are read.
      if (isLasting(entry) || Math.abs((copied.ttlMs ?? 0) - ttlMs) < TTL_TOLERANCE_MS) continue;
    } else if (ttlMs > TTL_TOLERANCE_MS) different.add(entry.key);
    await writer.write(entry.key, entry);
  }
  for (const entry of existing.values()) {
    if (isLasting(entry)) different.add(entry.key);
    await writer.write(entry.key, null);
  }
  await writer.finish();
  const { tooLarge } = writer;
  for (const key of tooLarge.keys()) different.delete(key);
  return { different: different.size, keys: entries.length - tooLarge.size, tooLarge, revision };
}

/** Writes each change after a revision, until the signal is aborted or the source no longer has the next change. */
export async function copyChanges(options: KeyCopyOptions, revision: number, signal: AbortSignal): Promise<void> {
  const writer = new Writer(options);
  try {
    for await (const change of options.source.watchPrefix("", { fromRevision: revision + 1, signal })) {
      if (change.key >= options.firstKey) await writer.write(change.key, change.type === "put" ? change : null);
    }
  } catch (error) {
    if (!signal.aborted && !hasCode(error, "COMPACTED")) throw error;
  }
  await writer.finish();
}
