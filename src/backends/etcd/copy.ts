/**
 * Moves the state of programs from one backend to another while the programs use it. The keys of the store are copied
 * first, and then each later change. The state of features is copied at the end, when the programs have stopped. Its
 * large parts are also copied at the start, so that little is left for the end.
 */

import { retryUntilAvailable } from "../../base/async/retry.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { BaseClient } from "../../features/base-client.ts";
import { Client } from "../../features/client.ts";
import type { KeyValueEntry } from "../../features/key-value/responses.ts";
import { CACHES, ONCE, RATE_LIMITS } from "../../features/key-value/spaces.ts";
import type { Value } from "../../features/key-value/values.ts";
import { limitOfKey, type RateLimitRequest } from "../../features/rate-limit/machine.ts";
import { isSharedKey } from "../../features/rate-limit/placement.ts";
import { readPages } from "../../features/shared/watch-state.ts";
import {
  type CopyComparison,
  copyChanges,
  type KeyCopyOptions,
  MAX_WRITES,
  readAll,
  retryWrite,
  type Store,
  writeDifferences,
} from "./copy-keys.ts";
import { describeTooLarge, findLeftBehind } from "./left-behind.ts";
import { KEY_START } from "./records.ts";

export interface CopyOptions {
  readonly environment: ClientEnvironment;
  readonly source: BaseClient;
  readonly target: { readonly store: Store } & Pick<BaseClient, "space" | "runBackend">;
  /** Deletes the keys of the target that the source does not have. By default, the target must be empty. */
  readonly replace: boolean;
  /** Continues even if the source has state that can't be moved. */
  readonly leaveBehind: boolean;
  /** Called when the target has all keys, and the copy starts to follow the changes. */
  onFollowing(keys: number): void;
  /** Ends the copy. Everything is then compared. */
  readonly signal: AbortSignal;
}

/** The numbers of things that the target now has. */
export interface Copied {
  readonly keys: number;
  readonly onceResults: number;
  readonly cacheEntries: number;
  readonly cronJobs: number;
  readonly rateLimits: number;
  /** A line for each thing that only the source has. */
  readonly leftBehind: readonly string[];
}

/** At the end, differences are written and compared again at most this many times. */
const MAX_PASSES = 5;
const COPY_AGAIN = "Other keys were copied. Remove these and copy again with --replace, or also use --leave-behind.";

/**
 * Copies until the signal is aborted, and resolves when the target has all that can be moved.
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if the target has other keys; `NOT_SUPPORTED` if something can't be moved;
 * `BUSY` if programs still write to the source at the end; `QUOTA_EXCEEDED` if the target is full
 */
export async function copyState(options: CopyOptions): Promise<Copied> {
  const { environment, source, target, replace, signal } = options;
  const spaceOf = (name: string): KeyCopyOptions => ({
    environment,
    source: source.space(name),
    target: target.space(name),
    firstKey: "",
  });
  const store = { environment, source: source.store, target: target.store, firstKey: KEY_START };
  const once = spaceOf(ONCE);
  const caches = spaceOf(CACHES);

  // These calls are not repeated, so that a wrong address is reported.
  for (const one of [store, once, caches]) {
    if ((await one.target.list("", { limit: 1 })).entries.length === 0 || replace) continue;
    const message =
      "The target already has keys, results of `runOnce` or entries of Keyv. Use --replace to delete them. " +
      "If they belong to other programs that use etcd, use --prefix.";
    throw new ConclaveError("INVALID_ARGUMENT", message);
  }
  await source.list("", { limit: 1 });
  const check = (lines: readonly string[], remedy: string): void => {
    if (lines.length === 0 || options.leaveBehind) return;
    throw new ConclaveError("NOT_SUPPORTED", `The new store can't carry ${lines.join("; ")}. ${remedy}`);
  };
  // Only a cluster of Conclave has features that another backend lacks.
  const findUnsupported = async (): Promise<string[]> =>
    source instanceof Client ? retryUntilAvailable(environment, () => findLeftBehind(source)) : [];
  check(await findUnsupported(), "Nothing was copied. Remove these, or use --leave-behind to copy the rest.");

  const copyKeys = () => Promise.all([writeDifferences(store), writeDifferences(once), writeDifferences(caches)]);
  const findTooLarge = ([keys, , entries]: readonly [CopyComparison, CopyComparison, CopyComparison]): string[] => [
    ...describeTooLarge("key", keys.tooLarge),
    ...describeTooLarge("entry of Keyv", entries.tooLarge),
  ];
  do {
    const first = await copyKeys();
    check(findTooLarge(first), COPY_AGAIN);
    options.onFollowing(first[0].keys);
    await copyChanges(store, first[0].revision, signal);
  } while (!signal.aborted);

  for (let pass = 0; pass < MAX_PASSES; pass++) {
    const [compared, runs] = await Promise.all([copyKeys(), copyRuns(options)]);
    const all = [...compared, runs];
    if (all.some(({ different }) => different > 0)) continue;
    const [keys = 0, onceResults = 0, cacheEntries = 0, cronJobs = 0] = all.map(({ keys }) => keys);
    const rateLimits = await copyRateLimits(options);
    const leftBehind = [...(await findUnsupported()), ...findTooLarge(compared)];
    check(leftBehind, COPY_AGAIN);
    return { keys, onceResults, cacheEntries, cronJobs, rateLimits, leftBehind };
  }
  throw new ConclaveError(
    "BUSY",
    "The stores differ, because programs still write to the old one, or the new one is too small for all entries of " +
      "Keyv. Stop the programs or raise the quota, and copy again with --replace.",
  );
}

/** Makes the calls, which must be idempotent, several at a time. */
async function callAll<Item>(
  environment: ClientEnvironment,
  items: readonly Item[],
  call: (item: Item) => Promise<unknown>,
): Promise<void> {
  for (let i = 0; i < items.length; i += MAX_WRITES) {
    await Promise.all(items.slice(i, i + MAX_WRITES).map((item) => retryWrite(environment, () => call(item))));
  }
}

/** Records the latest run of each cron job in the target, unless the target already has a later run. */
async function copyRuns({ environment, source, target }: CopyOptions): Promise<{ keys: number; different: number }> {
  const read = async ({ runBackend }: CopyOptions["target"]) => {
    const { entries } = await readPages(async (after) => {
      const { items, more } = await retryUntilAvailable(environment, () => runBackend.list(after));
      return { entries: items.map(({ name, doneMs }) => ({ key: name, doneMs })), more, revision: 0 };
    });
    return new Map(entries.map(({ key, doneMs }) => [key, Math.max(0, doneMs)]));
  };
  const existing = await read(target);
  const all = await read(source);
  const later = [...all].filter(([name, doneMs]) => doneMs > (existing.get(name) ?? -1));
  await callAll(environment, later, ([name, timeMs]) => target.runBackend.finish({ name, timeMs }));
  return { keys: all.size, different: later.length };
}

/**
 * Copies the rate limits, and returns their number. They can't be copied as plain keys, because a bucket's value
 * contains a time by the clock of its backend.
 */
async function copyRateLimits({ environment, source, target, replace }: CopyOptions): Promise<number> {
  const from = source.space(RATE_LIMITS);
  const to = target.space(RATE_LIMITS);
  if (replace) await retryUntilAvailable(environment, () => to.clear(""));
  const requestFor = async ({ key, value, ttlMs }: KeyValueEntry<Value>): Promise<RateLimitRequest | null> => {
    const limit = limitOfKey(key);
    if (limit === null) return { type: "set", count: Number.parseInt(String(value), 10) || 0, ttlMs: ttlMs ?? null };
    const level = Number(await from.update(key, { type: "level", limit } satisfies RateLimitRequest));
    return level === 0 ? null : { type: "fill", limit, level };
  };
  const entries = (await readAll(environment, from)).entries.filter(({ key }) => !isSharedKey(key));
  await callAll(environment, entries, async (entry) => {
    const request = await requestFor(entry);
    if (request !== null) await to.update(entry.key, request);
  });
  return entries.length;
}
