/**
 * An adapter for the package `express-rate-limit`: all processes count the requests together.
 *
 * @example
 * ```ts
 * import { rateLimit } from "express-rate-limit";
 * import { RateLimitStore } from "conclave/adapters/express-rate-limit";
 *
 * const limiter = rateLimit({ windowMs: 60_000, limit: 100, store: new RateLimitStore(client) });
 * ```
 */

import type { EtcdClient } from "../backends/etcd/client.ts";
import { addAsyncStacks } from "../base/api/async-stacks.ts";
import { checkOptions } from "../base/api/options.ts";
import { standardClock } from "../base/async/clock.ts";
import type { Client } from "../client.ts";
import { RATE_LIMITS } from "../features/key-value/spaces.ts";
import { type Window, Windows } from "../features/rate-limit/windows.ts";
import { toNumber } from "./shared/numbers.ts";

const DEFAULT_PREFIX = "express-rate-limit";

/** The number of requests in the current window, and the end of the window. */
interface ClientRateLimitInfo {
  readonly totalHits: number;
  readonly resetTime: Date | undefined;
}

/** Options of `RateLimitStore`. */
export interface RateLimitStoreOptions {
  /** Stores with the same prefix share their counters. Default: "express-rate-limit". */
  readonly prefix?: string;
}

/**
 * A store for `express-rate-limit`. Each limiter needs a store of its own, with its own prefix.
 *
 * @example
 * ```ts
 * import { RateLimitStore } from "conclave/adapters/express-rate-limit";
 *
 * const store = new RateLimitStore(client, { prefix: "logins" });
 * store.init({ windowMs: 60_000 });
 * console.log((await store.increment("10.0.0.7")).totalHits); // 1
 * ```
 */
export class RateLimitStore {
  /** All processes share the counters. */
  readonly localKeys = false;
  readonly prefix: string;
  readonly #windows: Windows;
  #windowMs = 60_000;

  static {
    addAsyncStacks(RateLimitStore.prototype);
  }

  constructor(client: Client | EtcdClient, options: RateLimitStoreOptions = {}) {
    checkOptions("RateLimitStore", options, { prefix: "string?" });
    const { prefix = DEFAULT_PREFIX } = options;
    this.#windows = new Windows(client.space(RATE_LIMITS), prefix || DEFAULT_PREFIX);
    this.prefix = prefix;
  }

  /** Called by `rateLimit`. */
  init({ windowMs }: { readonly windowMs: number }): void {
    this.#windowMs = toNumber(windowMs);
  }

  async get(key: unknown): Promise<ClientRateLimitInfo | undefined> {
    const window = await this.#windows.get(key);
    return window === null ? undefined : infoOf(window);
  }

  async increment(key: unknown): Promise<ClientRateLimitInfo> {
    return infoOf(await this.#windows.add(key, 1, this.#windowMs));
  }

  async decrement(key: unknown): Promise<void> {
    await this.#windows.takeBack(key);
  }

  async resetKey(key: unknown): Promise<void> {
    await this.#windows.delete(key);
  }

  /** Deletes the counters of all keys. */
  async resetAll(): Promise<void> {
    await this.#windows.clear();
  }

  /** Does nothing. It does not close the client, because the program might still use it. */
  shutdown(): void {}
}

const infoOf = ({ count, leftMs }: Window): ClientRateLimitInfo => ({
  totalHits: count,
  resetTime: leftMs === null ? undefined : new Date(standardClock.timeMs() + leftMs),
});
