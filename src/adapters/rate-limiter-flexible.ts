/**
 * An adapter for the package `rate-limiter-flexible`: all processes count their calls together.
 *
 * @example
 * ```ts
 * import { RateLimiterRedis } from "rate-limiter-flexible";
 * import { rateLimitClient } from "conclave/adapters/rate-limiter-flexible";
 *
 * const limiter = new RateLimiterRedis({ storeClient: rateLimitClient(client), points: 5, duration: 60 });
 * const { remainingPoints } = await limiter.consume("ann", 2);
 * console.log(remainingPoints); // 3
 * ```
 */

import type { EtcdClient } from "../backends/etcd/client.ts";
import { checkOptions } from "../base/api/options.ts";
import type { Client } from "../client.ts";
import { RATE_LIMITS } from "../features/key-value/spaces.ts";
import { type Window, Windows } from "../features/rate-limit/windows.ts";
import { checkPackageVersion } from "../os/process/package-versions.ts";

/** The results of a Redis transaction, each with an error: a count, and its time to live in milliseconds. */
type Results = readonly (readonly [null, number | null])[];

/**
 * The commands of a Redis transaction that `RateLimiterRedis` uses. `pttl` always follows one of the other commands.
 */
interface Transaction {
  set(key: string, count: number, unit?: "EX", seconds?: number): Transaction;
  incrby(key: string, by: number): Transaction;
  get(key: string): Transaction;
  pttl(key: string): Transaction;
  exec(): Promise<Results>;
}

/** The commands of Redis that `RateLimiterRedis` uses. */
interface StoreClient {
  readonly status: "ready";
  /**
   * Does nothing. The package calls this to define `rlflxIncr` as a Lua script, but this object already has that
   * method.
   */
  defineCommand(): void;
  /** Adds to a counter that expires. Returns the count, and the time to live in milliseconds. */
  rlflxIncr(args: readonly string[]): Promise<readonly [number, number]>;
  multi(): Transaction;
  del(key: string): Promise<number>;
}

/**
 * Returns a client for the option `storeClient` of `RateLimiterRedis`, and of the classes that build on it. Each call
 * is one request to the cluster.
 *
 * @param name processes with the same name share their counters
 *
 * @example
 * ```ts
 * import { RateLimiterRedis } from "rate-limiter-flexible";
 * import { rateLimitClient } from "conclave/adapters/rate-limiter-flexible";
 *
 * const storeClient = rateLimitClient(client, "shop");
 * const logins = new RateLimiterRedis({ storeClient, keyPrefix: "login", points: 3, duration: 60, blockDuration: 600 });
 * await logins.consume("ann").catch(() => console.log("too many attempts"));
 * ```
 */
export function rateLimitClient(client: Client | EtcdClient, name = "rate-limiter-flexible"): StoreClient {
  checkOptions("rateLimitClient", { name }, { name: "string" });
  checkPackageVersion("rate-limiter-flexible", "3"); // Earlier versions pass other arguments to `rlflxIncr`.
  const windows = new Windows(client.space(RATE_LIMITS), name);
  // The package puts the `keyPrefix` of a limiter and a colon before each key.
  const limiterOf = (key: unknown): Windows =>
    typeof key === "string" && key.includes(":") ? windows.child(key.slice(0, key.indexOf(":"))) : windows;
  return {
    status: "ready",
    defineCommand: () => {},
    rlflxIncr: async ([key, by, seconds]) => {
      const { count, leftMs } = await limiterOf(key).add(key, Number(by), Number(seconds) * 1_000);
      return [count, leftMs ?? -1];
    },
    multi: () => {
      let run = (): Promise<Window | null> => Promise.resolve(null);
      const use = (next: typeof run): Transaction => {
        run = next;
        return transaction;
      };
      const transaction: Transaction = {
        set: (key, count, _unit, seconds) =>
          use(() => limiterOf(key).set(key, Number(count), seconds === undefined ? null : seconds * 1_000)),
        incrby: (key, by) => use(() => limiterOf(key).add(key, by, null)),
        get: (key) => use(() => limiterOf(key).get(key)),
        pttl: () => transaction,
        exec: async () => {
          const window = await run();
          return [
            [null, window?.count ?? null],
            [null, window?.leftMs ?? -1],
          ];
        },
      };
      return transaction;
    },
    del: async (key) => Number(await limiterOf(key).delete(key)),
  };
}
