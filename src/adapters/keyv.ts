/**
 * An adapter for the package `keyv`: a replicated store, which deletes expired values.
 *
 * @example
 * ```ts
 * import Keyv from "keyv";
 * import { keyvStore } from "conclave/adapters/keyv";
 *
 * const sessions = new Keyv({ store: keyvStore(client), ttl: 60_000 });
 * ```
 */

import type { Client } from "../client.ts";
import { caches } from "../features/cache/machine.ts";
import { ConclaveError, hasCode } from "../platform/errors.ts";
import { checkOptions } from "../platform/options.ts";

/** The options of `keyvStore`. */
export interface KeyvStoreOptions {
  /** Stores with the same space share their keys. Default "keyv". */
  readonly space?: string;
}

type ErrorListener = (error: ConclaveError) => void;

/**
 * A store for Keyv: `new Keyv({ store: keyvStore(client) })`. Values are strings: Keyv serializes them. The cluster deletes
 * them when they expire.
 *
 * @example
 * ```ts
 * import { KeyvStore } from "conclave/adapters/keyv";
 *
 * const store = new KeyvStore(client, { space: "pages" });
 * await store.set("start", "<h1>hello</h1>", 60_000);
 * console.log(await store.get("start")); // <h1>hello</h1>
 * ```
 */
export class KeyvStore {
  readonly opts: Readonly<Record<string, unknown>>;
  readonly #client: Client;
  readonly #space: string;
  #namespace: string | undefined;
  /** The number of Keyv instances that use this store: each of them adds a listener. */
  #instanceCount = 0;
  #hasSeveralNamespaces = false;

  constructor(client: Client, options: KeyvStoreOptions = {}) {
    checkOptions("keyvStore", options, { space: "string?" });
    const { space = "keyv" } = options;
    this.#client = client;
    this.#space = space;
    // Keyv has an `iterator` only for stores whose URL contains the name of one that it knows, such as etcd.
    this.opts = { dialect: "conclave", url: "conclave:etcd", space };
  }

  /** The namespace of the Keyv instance that uses this store. Keyv sets it, and puts it in front of the keys. */
  get namespace(): string | undefined {
    return this.#namespace;
  }

  set namespace(namespace: string | undefined) {
    if (this.#instanceCount > 1 && namespace !== this.#namespace) this.#hasSeveralNamespaces = true;
    this.#namespace = namespace;
  }

  get #caches() {
    return this.#client.machine(caches);
  }

  async get<Value>(key: string): Promise<Value | undefined> {
    const [value] = await this.getMany<Value>([key]);
    return value;
  }

  /** Reads all values in one step. If they are too large for one message, it reads them in several. */
  async getMany<Value>(keys: readonly string[]): Promise<(Value | undefined)[]> {
    try {
      const values = await this.#caches.get({ space: this.#space, keys });
      return values.map((value) => (value ?? undefined) as Value | undefined);
    } catch (error) {
      if (keys.length < 2 || !hasCode(error, "ANSWER_TOO_LARGE", "TOO_LARGE")) throw error;
      const half = Math.ceil(keys.length / 2);
      const first = await this.getMany<Value>(keys.slice(0, half));
      return [...first, ...(await this.getMany<Value>(keys.slice(half)))];
    }
  }

  async has(key: string): Promise<boolean> {
    return (await this.get(key)) !== undefined;
  }

  async hasMany(keys: readonly string[]): Promise<boolean[]> {
    return (await this.getMany(keys)).map((value) => value !== undefined);
  }

  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    await this.setMany([ttl === undefined ? { key, value } : { key, value, ttl }]);
    return true;
  }

  async setMany(entries: readonly { key: string; value: unknown; ttl?: number | undefined }[]): Promise<void> {
    const given = entries.map(({ key, value, ttl }) => ({ key, value: String(value), ttlMs: ttlMsOf(ttl) }));
    await this.#caches.set({ space: this.#space, entries: given });
  }

  async delete(key: string): Promise<boolean> {
    return (await this.#caches.delete({ space: this.#space, keys: [key] })) > 0;
  }

  async deleteMany(keys: readonly string[]): Promise<boolean> {
    return (await this.#caches.delete({ space: this.#space, keys })) > 0;
  }

  /**
   * Deletes all keys in the namespace, or all keys if there is none.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if Keyv instances with different namespaces share this store: Keyv does not say
   * which of them calls this
   */
  async clear(): Promise<void> {
    if (this.#hasSeveralNamespaces) {
      const message =
        "Can't clear a store that several namespaces share. Create one with keyvStore for each namespace.";
      throw new ConclaveError("INVALID_ARGUMENT", message);
    }
    await this.#caches.clear({ space: this.#space, prefix: this.#prefixOf(this.namespace) });
  }

  /** Yields all keys of a namespace with their values. */
  async *iterator<Value>(namespace?: string): AsyncGenerator<[string, Value], void, undefined> {
    const prefix = this.#prefixOf(namespace);
    for (let after = ""; ; ) {
      const page = await this.#caches.list({ space: this.#space, prefix, after });
      for (const { key, value } of page) yield [key, value as Value];
      const last = page.at(-1);
      if (last === undefined) return;
      after = last.key;
    }
  }

  /** Called by each Keyv instance. The listener is never called, because the methods reject with their errors. */
  on(_event: "error", _listener: ErrorListener): this {
    this.#instanceCount++;
    return this;
  }

  #prefixOf(namespace: string | undefined): string {
    return namespace === undefined || namespace === "" ? "" : `${namespace}:`;
  }
}

/** Returns null for values that do not expire; Keyv also uses 0 for them. @throws ConclaveError `INVALID_ARGUMENT` */
function ttlMsOf(ttl: number | undefined): number | null {
  const ttlMs = ttl ?? 0;
  if (typeof ttlMs === "number" && ttlMs >= 0 && ttlMs <= Number.MAX_SAFE_INTEGER) return ttlMs === 0 ? null : ttlMs;
  throw new ConclaveError("INVALID_ARGUMENT", `A time to live must be a number of milliseconds, not ${ttl}.`);
}

/**
 * Returns a store for Keyv. Each namespace needs a store of its own, so that `clear` deletes only its keys.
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
export const keyvStore = (client: Client, options: KeyvStoreOptions = {}): KeyvStore => new KeyvStore(client, options);
