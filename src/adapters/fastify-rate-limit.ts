/**
 * An adapter for the package `@fastify/rate-limit`: all processes count the requests together.
 *
 * @example
 * ```ts
 * import rateLimit from "@fastify/rate-limit";
 * import Fastify from "fastify";
 * import { rateLimitStore } from "conclave/adapters/fastify-rate-limit";
 *
 * const app = Fastify();
 * await app.register(rateLimit, { max: 100, timeWindow: 60_000, store: rateLimitStore(client, "shop") });
 * await app.close();
 * ```
 */

import type { EtcdClient } from "../backends/etcd/client.ts";
import { checkOptions } from "../base/api/options.ts";
import type { Client } from "../client.ts";
import { RATE_LIMITS } from "../features/key-value/spaces.ts";
import { type Window, Windows } from "../features/rate-limit/windows.ts";
import { checkPackageVersion } from "../os/process/package-versions.ts";
import { toNumber } from "./shared/numbers.ts";

type Callback = (error: Error | null, result?: { readonly current: number; readonly ttl: number }) => void;

/** The options of the plugin or of a route that concern the store. */
interface StoreOptions {
  readonly continueExceeding?: boolean;
  readonly exponentialBackoff?: boolean;
  readonly routeInfo?: { readonly method?: string | readonly string[]; readonly url?: string };
}

/** The methods that the plugin calls. */
interface Store {
  incr(key: unknown, callback: Callback, timeWindow: number, max: number): void;
  /** Reads a counter without counting a request. */
  read(key: unknown, callback: Callback): void;
  /** Refunds one request. */
  decr(key: unknown, callback: Callback): void;
  /** Returns the store of a route with its own limit. */
  child(options: object): Store;
}

/**
 * Returns a class for the option `store` of `@fastify/rate-limit`. It supports `continueExceeding` and
 * `exponentialBackoff`.
 *
 * @param name processes with the same name share their counters. It replaces the option `nameSpace`, which the plugin
 * does not pass to a store. As with Redis, applications that leave it out share one default
 *
 * @example
 * ```ts
 * import rateLimit from "@fastify/rate-limit";
 * import Fastify from "fastify";
 * import { rateLimitStore } from "conclave/adapters/fastify-rate-limit";
 *
 * const app = Fastify();
 * const store = rateLimitStore(client, "shop");
 * await app.register(rateLimit, { max: 100, timeWindow: 60_000, exponentialBackoff: true, store });
 * await app.close();
 * ```
 */
export function rateLimitStore(
  client: Client | EtcdClient,
  name = "fastify-rate-limit",
): new (
  options: StoreOptions,
) => Store {
  checkOptions("rateLimitStore", { name }, { name: "string" });
  checkPackageVersion("@fastify/rate-limit", "10"); // Earlier versions pass `max` in the place of `timeWindow`.
  const windows = new Windows(client.space(RATE_LIMITS), name);
  return class ClusterStore implements Store {
    readonly #options: StoreOptions;
    /** Each route with its own limit has its own counters. So have all calls of `createRateLimit` together. */
    readonly #windows: Windows;

    constructor(options: StoreOptions) {
      this.#options = options;
      const { routeInfo } = options;
      this.#windows = windows.child(routeInfo === undefined ? "" : `${routeInfo.method}${routeInfo.url}`);
    }

    incr(key: unknown, callback: Callback, timeWindow: number, max: number): void {
      respond(callback, this.#add(key, toNumber(timeWindow), toNumber(max)));
    }

    read(key: unknown, callback: Callback): void {
      respond(callback, this.#windows.get(key));
    }

    decr(key: unknown, callback: Callback): void {
      respond(callback, this.#windows.takeBack(key));
    }

    child(options: object): Store {
      return new ClusterStore(options);
    }

    async #add(key: unknown, windowMs: number, max: number): Promise<Window> {
      if (windowMs === 0) return { count: 1, leftMs: 0 };
      // The plugin does not check the options of a route, so these can be strings.
      const continueExceeding = String(this.#options.continueExceeding) === "true";
      const exponentialBackoff = String(this.#options.exponentialBackoff) === "true";
      const window = await this.#windows.add(key, 1, windowMs);
      const { count } = window;
      if (count <= max || !(continueExceeding || exponentialBackoff)) return window;
      const factor = continueExceeding ? 1 : 2 ** (count - max - 1);
      return { count, leftMs: await this.#windows.prolong(key, windowMs * factor) };
    }
  };
}

function respond(callback: Callback, result: Promise<Window | null>): void {
  result.then(
    (window) => callback(null, { current: window?.count ?? 0, ttl: window?.leftMs ?? 0 }),
    (error) => callback(error),
  );
}
