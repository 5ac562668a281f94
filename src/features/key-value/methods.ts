/** The public methods for keys, on every backend. They check the options, and decode the values that a store returns. */

import { addAsyncStacks } from "../../base/api/async-stacks.ts";
import { checkNoOptions, checkOptions, rejectInvalid } from "../../base/api/options.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  LIST_OPTIONS,
  type ListOptions,
  READ_OPTIONS,
  type ReadOptions,
  WATCH_OPTIONS,
  type WatchOptions,
} from "../../client/options.ts";
import { type Counter, counterOf } from "../counter/client.ts";
import { checkWholePage } from "../shared/whole-list.ts";
import { type KeyValueStore, PUT_OPTIONS, type PutOptions } from "./client.ts";
import type { Expected } from "./commands.ts";
import { checkDeletedPrefix, checkWatchedKey } from "./prefixes.ts";
import type { Change, KeyValueEntry, KeyValuePage, KeyValueResults, OperationOutcome } from "./responses.ts";
import type { Comparable, Transaction, TransactionOperation, TransactionResult } from "./transactions.ts";
import { decodeItem, decodeItems } from "./values.ts";
import { watchKey } from "./watch-key.ts";

export abstract class KeyValueMethods {
  /** @internal The keys, with their values as they are stored. */
  readonly store: KeyValueStore;

  static {
    addAsyncStacks(KeyValueMethods.prototype);
  }

  /** @internal */
  constructor(store: KeyValueStore) {
    this.store = store;
  }

  /**
   * Reads a key. Returns null if it does not exist. `T` is the type that you expect, and is not checked.
   *
   * @example
   * ```ts
   * await client.put("users/7", { name: "ann" });
   * console.log((await client.get<{ name: string }>("users/7"))?.value.name); // ann
   * const nearby = await client.get("users/7", { consistency: "stale" });
   * ```
   */
  get<T = unknown>(key: string, options?: ReadOptions): Promise<KeyValueEntry<NoInfer<T>> | null> {
    return (
      rejectInvalid("get", options, READ_OPTIONS) ??
      this.store.get(key, options).then(decodeItem<KeyValueEntry<T> | null>)
    );
  }

  /**
   * Lists the keys with a prefix, in order.
   *
   * @example
   * ```ts
   * await client.put("colours/blue", "#00f");
   * for (const { key, value } of (await client.list("colours/")).entries) console.log(key, value); // colours/blue #00f
   * ```
   *
   * @throws ConclaveError `TOO_LARGE` above 10,000 keys or 2 MiB. Read such lists in pages, with `limit` and `after`
   */
  async list<T = unknown>(prefix: string, options: ListOptions = {}): Promise<KeyValuePage<NoInfer<T>>> {
    checkOptions("list", options, LIST_OPTIONS);
    const page = checkWholePage(await this.store.list(prefix, options), options.limit);
    return { ...page, entries: page.entries.map(decodeItem<KeyValueEntry<T>>) };
  }

  /**
   * Sets a key to a plain value. With `ttlMs` or `lease`, the key expires. Without these options, the key is
   * permanent, even if it had an expiry before.
   *
   * @example
   * ```ts
   * await client.put("greeting", "hello");
   * await client.put("users/7", { name: "ann" });
   * await client.put("photo", Uint8Array.of(0xff, 0xd8));
   * await client.put("sessions/7", "ann", { ttlMs: 60_000 });
   * ```
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the value is undefined or not plain, `LOST` if the lease has ended; see
   * also `ERROR_CODES`
   */
  put(key: string, value: unknown, options?: PutOptions): Promise<KeyValueResults["put"]> {
    return rejectInvalid("put", options, PUT_OPTIONS) ?? this.store.put(key, value, options);
  }

  /**
   * Deletes a key.
   *
   * @example
   * ```ts
   * await client.put("draft", "...");
   * const { existed } = await client.delete("draft");
   * console.log(existed); // true
   * ```
   */
  delete(key: string, options?: CallOptions): Promise<KeyValueResults["delete"]> {
    return rejectInvalid("delete", options, CALL_OPTIONS) ?? this.store.delete(key, options);
  }

  /**
   * Deletes all keys with a prefix in one atomic step, up to 10,000 keys. Watches receive a change for each key.
   *
   * @example
   * ```ts
   * await client.put("carts/ann/tea", 2);
   * await client.put("carts/ann/milk", 1);
   * const { deleted } = await client.deletePrefix("carts/ann/");
   * console.log(deleted); // 2
   * ```
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the prefix is empty or ends in a letter or digit, because "carts/7"
   * would also match "carts/70"; `TOO_LARGE` if more than 10,000 keys have the prefix. Then none is deleted.
   */
  async deletePrefix(prefix: string, options: CallOptions = {}): Promise<KeyValueResults["deletePrefix"]> {
    checkOptions("deletePrefix", options, CALL_OPTIONS);
    checkDeletedPrefix(prefix);
    return await this.store.deletePrefix(prefix, options);
  }

  /**
   * Compare-and-swap: sets a key like `put`, but only if the key has the expected value or revision. A key's revision
   * is the number of its most recent change. Expect revision 0 to set a key only if it does not exist. An object can
   * be expected only by its revision.
   *
   * @example
   * ```ts
   * const config = await client.get("config");
   * const { swapped } = await client.cas("config", { revision: config?.revision ?? 0 }, "v2");
   * if (!swapped) console.log("another client has changed the key");
   * ```
   *
   * @throws ConclaveError `WRONG_TYPE` if you expect "9" and the key has 9, or the reverse
   */
  cas(
    key: string,
    expected: Expected<Comparable>,
    value: unknown,
    options?: PutOptions,
  ): Promise<KeyValueResults["cas"]> {
    return rejectInvalid("cas", options, PUT_OPTIONS) ?? this.store.cas(key, expected, value, options);
  }

  /**
   * Adds to the integer in a key, and returns the sum. A key that does not exist counts as 0. `ttlMs` and `lease` apply
   * only if the key has no expiry yet. With `ttlMs: 60_000`, the key therefore counts the calls in the minute after the
   * first call.
   *
   * @example
   * ```ts
   * await client.put("stock/7", 10);
   * console.log((await client.increment("stock/7", -1)).value); // 9
   * ```
   *
   * @throws ConclaveError `NOT_A_NUMBER`
   */
  increment(key: string, by = 1, options?: PutOptions): Promise<KeyValueResults["increment"]> {
    return rejectInvalid("increment", options, PUT_OPTIONS) ?? this.store.increment(key, by, options);
  }

  /**
   * Appends a string to a string, or bytes to bytes. Returns the new size in bytes. The key keeps its expiry.
   *
   * @example
   * ```ts
   * await client.put("log", "a");
   * console.log((await client.append("log", ",b")).bytes); // 3
   * ```
   *
   * @throws ConclaveError `WRONG_TYPE`, `TOO_LARGE`
   */
  append(key: string, value: string | Uint8Array, options?: CallOptions): Promise<KeyValueResults["append"]> {
    return rejectInvalid("append", options, CALL_OPTIONS) ?? this.store.append(key, value, options);
  }

  /**
   * Compares keys, and then runs the operations of `then` or of `else`, all in one atomic step. The comparisons see the
   * state before the transaction. Each operation sees the changes of the operations before it. If an operation fails,
   * nothing is changed. A transaction can change a key only once.
   *
   * @example
   * ```ts
   * const { succeeded, results } = await client.transaction({
   *   if: [{ key: "leader", exists: false }, { key: "epoch", revision: { lessThan: 1_000_000 } }],
   *   then: [{ put: "leader", value: "me" }, { increment: "epoch" }],
   *   else: [{ get: "leader" }],
   * });
   * if (succeeded) console.log("epoch", results[1].value);
   * else console.log("the leader is", results[0]?.value);
   * ```
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE`, `RESPONSE_TOO_LARGE`, `NOT_A_NUMBER`, `WRONG_TYPE`
   */
  async transaction<
    const Then extends readonly TransactionOperation[] = readonly [],
    const Else extends readonly TransactionOperation[] = readonly [],
  >(transaction: Transaction<Then, Else>, options: CallOptions = {}): Promise<TransactionResult<Then, Else>> {
    checkOptions("transaction", options, CALL_OPTIONS);
    const outcome = await this.store.transaction(transaction, options);
    // The store's results have the values as they are stored, which their types don't show.
    const stored = outcome.results as readonly OperationOutcome[];
    const results = stored.map((result) => (result !== null && "key" in result ? decodeItem(result) : result));
    return { ...outcome, results } as typeof outcome;
  }

  /**
   * Yields every change of one key, as `watchPrefix` does for many keys. To continue after `get`, pass the key's
   * `revision` plus 1 as `fromRevision`, however old it is. If the key does not exist, take the `revision` of a `list`.
   *
   * @example
   * ```ts
   * const changes = client.watch<string>("orders/7");
   * await client.put("orders/7", "paid");
   * for await (const change of changes) if (change.type === "put" && change.value === "paid") break;
   * ```
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the key is empty or ends in "/"; otherwise like `watchPrefix`
   */
  watch<T = unknown>(key: string, options: WatchOptions = {}): AsyncIterableIterator<Change<NoInfer<T>>> {
    checkOptions("watch", options, WATCH_OPTIONS);
    checkWatchedKey(key);
    return decodeItems(watchKey(this.store, key, options));
  }

  /**
   * Yields every change of the keys with a prefix, once and in order, even if nodes fail. While your loop is busy, the
   * client buffers up to 8 MiB of changes.
   *
   * By default the watch starts with new changes, which include all writes that this client sends after the call. To
   * continue after a list or another watch, pass its revision plus 1 as `fromRevision`. The changes of one transaction
   * are yielded consecutively, and all but the last have `more: true`.
   *
   * @example
   * ```ts
   * const { entries, revision } = await client.list("prices/");
   * await client.put("prices/tea", 3);
   * for await (const change of client.watchPrefix("prices/", { fromRevision: revision + 1 })) {
   *   console.log(change.key, change.type); // prices/tea put
   *   break;
   * }
   * ```
   *
   * @throws ConclaveError `COMPACTED` if the reader is so slow that the cluster no longer keeps the next change.
   * `details.firstRevision` is then the oldest revision that is kept. Also `ABORTED`, `CLOSED`
   */
  watchPrefix<T = unknown>(prefix: string, options: WatchOptions = {}): AsyncIterableIterator<Change<NoInfer<T>>> {
    checkOptions("watchPrefix", options, WATCH_OPTIONS);
    return decodeItems(this.store.watchPrefix(prefix, options));
  }

  /**
   * Returns a counter: an integer that is stored in a key.
   *
   * @example
   * ```ts
   * const visits = await client.counter("visits").add();
   * ```
   */
  counter(key: string, ...rest: []): Counter {
    checkNoOptions("counter", rest);
    return addAsyncStacks(counterOf(this.store, key));
  }
}
