/**
 * An adapter for the package `keyv`, 5 or 6: a replicated store, which deletes expired values.
 *
 * @example
 * ```ts
 * import Keyv from "keyv";
 * import { keyvStore } from "conclave/adapters/keyv";
 *
 * const sessions = new Keyv({ store: keyvStore(client), ttl: 60_000 });
 * ```
 */

import type { EtcdClient } from "../backends/etcd/client.ts";
import { addAsyncStacks } from "../base/api/async-stacks.ts";
import { checkOptions } from "../base/api/options.ts";
import { type ConclaveError, invalidArgument } from "../base/errors.ts";
import type { Client } from "../client.ts";
import type { KeySpace } from "../features/key-value/client.ts";
import { MAX_TRANSACTION_LENGTH } from "../features/key-value/commands.ts";
import { CACHES, prefixOf } from "../features/key-value/spaces.ts";
import type { TransactionOperation } from "../features/key-value/transactions.ts";
import { FIRST_PAGE_LIMIT, nextPageLimit } from "../features/shared/watch-state.ts";
import { FailedWrites } from "./keyv/failed-writes.ts";
import { toNumber } from "./shared/numbers.ts";

/** The options of `keyvStore`. */
export interface KeyvStoreOptions {
  /** Stores with the same space and namespace share their keys. Default "keyv". */
  readonly space?: string;
}

/** The maximum number of concurrent calls that one method makes. The client sends them together. */
const MAX_CALLS = 1_000;
/**
 * The maximum total length of keys and values that `setMany` puts in one transaction, in UTF-16 units. A longer entry
 * gets a transaction of its own.
 */
const MAX_TRANSACTION_TEXT = 100_000;

/** A longer time to live means "never". The cluster would reject some such times, because they look like timestamps. */
const MAX_TTL_MS = 50 * 365 * 24 * 60 * 60 * 1_000;

const IS_SHARED =
  "Several namespaces share this store, and Keyv does not say which of them calls. Call keyvStore for each instance.";

type ErrorListener = (error: ConclaveError) => void;

interface Entry {
  readonly key: string;
  readonly value: unknown;
  readonly ttl?: number | undefined;
}

export type { KeyvStore };

/**
 * A store for Keyv, as `keyvStore` returns it. Values are strings, because Keyv serializes them. The cluster deletes a
 * value when it expires. When the cluster's memory quota is full, it also evicts the least recently written values
 * of the largest namespace. etcd evicts nothing.
 *
 * If a write fails, the store deletes the old value as soon as it can, and does not return that value until then.
 *
 * Keyv 6 uses this store through its bridge for the interface of Keyv 5, so both versions pass a relative `ttl`.
 */
class KeyvStore {
  /** Keyv sets this. Each namespace has its own keys. So does a store without a namespace. */
  namespace: string | undefined = undefined;
  readonly #store: KeySpace;
  /** The prefix of the keys of all namespaces, in the key space that all caches share. */
  readonly #spacePrefix: string;
  /** The number of instances of Keyv that use this store, and the namespaces of all but the most recent one. */
  #instanceCount = 0;
  readonly #earlierNamespaces = new Set<string>();
  #isKeyv5 = false;
  readonly #errorListeners: ErrorListener[] = [];
  readonly #failedWrites = new FailedWrites((key) => this.#store.delete(key));
  /** By the prefix of the namespace. */
  readonly #failedClears = new FailedWrites((prefix) => this.#store.clear(prefix));

  static {
    addAsyncStacks(KeyvStore.prototype);
  }

  /** @internal Use `keyvStore`. */
  constructor(client: Client | EtcdClient, options: KeyvStoreOptions = {}) {
    checkOptions("keyvStore", options, { space: "string?" });
    const { space = "keyv" } = options;
    this.#store = client.space(CACHES);
    this.#spacePrefix = prefixOf(space);
  }

  /** Keyv 5 reads this in its constructor. Keyv 6 never does, which tells the two versions apart. */
  get opts(): Readonly<Record<string, unknown>> {
    this.#isKeyv5 = true;
    // Keyv 5 offers `iterator` only if the store's URL contains the name of a store that it knows, such as etcd.
    return { dialect: "conclave", url: "conclave:etcd" };
  }

  /**
   * Returns the prefix of the caller's namespace. The store applies it, because Keyv 6 leaves that to the store, and so
   * does Keyv 5 without `useKeyPrefix`. The namespace is encoded, so that "a" does not contain "a:b". The
   * cluster finds the namespace in this prefix, see `features/key-value/eviction.ts`.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if several namespaces share this store, and the key does not begin with one
   */
  #prefixOf(key = ""): string {
    const { namespace = "" } = this;
    const others = [...this.#earlierNamespaces].filter((one) => one !== namespace);
    const isOfKey = (one: string): boolean => this.#isKeyv5 && key.startsWith(`${one}:`);
    const found = others.length === 0 ? namespace : [...others, namespace].find(isOfKey);
    if (found === undefined) throw invalidArgument(IS_SHARED);
    return `${this.#spacePrefix}${encodeURIComponent(found)}:`;
  }

  async get<Value>(key: string): Promise<Value | undefined> {
    try {
      return await this.#read<Value>(key);
    } catch (error) {
      // Keyv 5 emits the errors of other methods, but treats this one as a miss.
      if (this.#isKeyv5) for (const listener of this.#errorListeners) listener(error as ConclaveError);
      throw error;
    }
  }

  async #read<Value>(key: string): Promise<Value | undefined> {
    const prefix = this.#prefixOf(key);
    if (this.#isStale(prefix, prefix + key)) return undefined;
    return (await this.#store.get(prefix + key))?.value as Value | undefined;
  }

  #isStale(prefix: string, storedKey: string): boolean {
    return this.#failedWrites.isStale(storedKey) || this.#failedClears.isStale(prefix);
  }

  getMany<Value>(keys: readonly string[]): Promise<(Value | undefined)[]> {
    return mapInGroups(keys, (key) => this.#read<Value>(key));
  }

  async has(key: string): Promise<boolean> {
    return (await this.#read(key)) !== undefined;
  }

  async hasMany(keys: readonly string[]): Promise<boolean[]> {
    return (await this.getMany(keys)).map((value) => value !== undefined);
  }

  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    const stored = this.#prefixOf(key) + key;
    await this.#failedWrites.guard([stored], () => this.#store.put(stored, textOf(value), { ttlMs: ttlMsOf(ttl) }));
    return true;
  }

  /** Sets the values in transactions of up to 128 values. If one transaction fails, all these keys lose their values. */
  async setMany(entries: readonly Entry[]): Promise<void> {
    // A transaction can change a key only once.
    const byKey = new Map(entries.map((entry) => [this.#prefixOf(entry.key) + entry.key, entry]));
    await this.#failedWrites.guard([...byKey.keys()], () => this.#putAll(byKey));
  }

  async #putAll(entries: ReadonlyMap<string, Entry>): Promise<void> {
    const transactions: TransactionOperation[][] = [];
    let length = 0;
    for (const [key, { value, ttl }] of entries) {
      const put = { put: key, value: textOf(value), ttlMs: ttlMsOf(ttl) };
      const last = transactions.at(-1);
      const added = put.put.length + put.value.length;
      const fits = last !== undefined && last.length < MAX_TRANSACTION_LENGTH && length + added <= MAX_TRANSACTION_TEXT;
      if (fits) last.push(put);
      else transactions.push([put]);
      length = fits ? length + added : added;
    }
    await mapInGroups(transactions, (then) => this.#store.transaction({ then }));
  }

  async delete(key: string): Promise<boolean> {
    const stored = this.#prefixOf(key) + key;
    return (await this.#failedWrites.guard([stored], () => this.#store.delete(stored))).existed;
  }

  /** Returns for each key whether it existed. For Keyv 5, returns whether any key existed. */
  async deleteMany(keys: readonly string[]): Promise<boolean[] & boolean> {
    const stored = keys.map((key) => this.#prefixOf(key) + key);
    const deleteAll = () => mapInGroups(stored, async (key) => (await this.#store.delete(key)).existed);
    const existed = await this.#failedWrites.guard(stored, deleteAll);
    return (this.#isKeyv5 ? existed.includes(true) : existed) as never;
  }

  /** Deletes all keys of the namespace. */
  async clear(): Promise<void> {
    const prefix = this.#prefixOf();
    await this.#failedClears.guard([prefix], () => this.#store.clear(prefix));
  }

  /**
   * Yields all keys of the namespace with their values. If several namespaces share this store, only the most recent
   * instance of Keyv 5 can iterate. This is a getter, because each instance reads it once, in its constructor.
   */
  get iterator(): <Value>() => AsyncGenerator<[string, Value], void, undefined> {
    const count = this.#instanceCount;
    const getKeyPrefix = (): string => (count === this.#instanceCount ? `${this.namespace}:` : "");
    return addAsyncStacks({ iterate: <Value>() => this.#iterate<Value>(getKeyPrefix()) }).iterate;
  }

  async *#iterate<Value>(keyPrefix: string): AsyncGenerator<[string, Value], void, undefined> {
    const prefix = this.#prefixOf(keyPrefix);
    for (let after = "", limit = FIRST_PAGE_LIMIT; ;) {
      const { entries, more } = await this.#store.list(prefix, { after, limit });
      for (const { key, value } of entries)
        if (!this.#isStale(prefix, key)) yield [key.slice(prefix.length), value as Value];
      const last = entries.at(-1);
      if (last === undefined || !more) return;
      after = last.key;
      limit = nextPageLimit(entries);
    }
  }

  /** Each instance of Keyv calls this before it sets `namespace`. */
  on(_event: "error", listener: ErrorListener): this {
    this.#errorListeners.push(listener);
    if (this.#instanceCount++ > 0) this.#earlierNamespaces.add(this.namespace ?? "");
    return this;
  }
}

function textOf(value: unknown): string {
  if (typeof value === "string") return value;
  throw invalidArgument("The store for Keyv accepts only strings. Give Keyv a serializer that returns a string.");
}

/** As in the store for Redis, a value with a `ttl` of 0, NaN or "" does not expire. */
function ttlMsOf(ttl: number | undefined): number | undefined {
  const ttlMs = toNumber(ttl);
  return !ttlMs || ttlMs > MAX_TTL_MS ? undefined : ttlMs;
}

async function mapInGroups<Item, Result>(
  items: readonly Item[],
  call: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (let i = 0; i < items.length; i += MAX_CALLS) {
    results.push(...(await Promise.all(items.slice(i, i + MAX_CALLS).map(call))));
  }
  return results;
}

/**
 * Returns a store for Keyv. Each instance of Keyv needs a store of its own.
 *
 * @example
 * ```ts
 * import Keyv from "keyv";
 * import { keyvStore } from "conclave/adapters/keyv";
 *
 * const keyv = new Keyv({ store: keyvStore(client), ttl: 60_000 });
 * await keyv.set("user/7", { name: "ann" });
 * console.log(await keyv.get("user/7")); // { name: 'ann' }
 * ```
 */
export const keyvStore = (client: Client | EtcdClient, options: KeyvStoreOptions = {}): KeyvStore =>
  new KeyvStore(client, options);
