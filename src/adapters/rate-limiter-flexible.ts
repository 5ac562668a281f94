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
import { ConclaveError } from "../base/errors.ts";
import type { Client } from "../client.ts";
import { RATE_LIMITS } from "../features/key-value/spaces.ts";
import { type Window, Windows } from "../features/rate-limit/windows.ts";
import { checkPackageVersion } from "../os/process/package-versions.ts";

/** A count, and its time to live in milliseconds. The time is -1 if the count does not expire. */
type Counter = readonly [count: number | null, ttlMs: number];

/** A number, or its text. */
type Amount = number | string;

/**
 * The commands of a Redis transaction that the package uses. The names with capital letters are those of node-redis,
 * and the others those of ioredis. A transaction has one key, and one of `set`, `incrby` and `get`.
 */
interface Transaction {
  set(key: string, count: Amount, expiry?: "EX" | { readonly EX: number }, seconds?: number): Transaction;
  /** Follows `set`. */
  pexpire(key: string, ttlMs: number): Transaction;
  pExpire(key: string, ttlMs: number): Transaction;
  incrby(key: string, by: Amount): Transaction;
  incrBy(key: string, by: Amount): Transaction;
  get(key: string): Transaction;
  pttl(key: string): Transaction;
  pTTL(key: string): Transaction;
  /** Returns a `Counter`. For ioredis, each of its fields is paired with an error. */
  exec(): Promise<readonly unknown[]>;
}

type Callback = (error: unknown, counter?: Counter) => void;

/** The commands of Redis that the package uses. */
interface StoreClient {
  readonly status: "ready";
  /**
   * Each limiter calls this in its constructor, with the script that `rlflxIncr` and `eval` imitate.
   *
   * @throws ConclaveError `NOT_SUPPORTED` for any other script
   */
  defineCommand(name: string, definition: { readonly lua: string }): void;
  /** Adds to a counter that expires. The arguments are a key, an amount and seconds. */
  rlflxIncr(args: readonly string[]): Promise<Counter>;
  /** The same, with the option `useRedis3AndLowerPackage`. */
  rlflxIncr(key: string, ...args: readonly [...Amount[], Callback]): void;
  /** The same, with the option `useRedisPackage`. */
  eval(
    lua: string,
    call: { readonly keys: readonly string[]; readonly arguments: readonly string[] },
  ): Promise<Counter>;
  multi(): Transaction;
  del(key: string): Promise<number>;
}

/** The scripts of `RateLimiterRedis` and of `RateLimiterValkey`, with single spaces. */
const SCRIPTS = [
  "redis.call('set', KEYS[1], 0, 'EX', ARGV[2], 'NX') local consumed = redis.call('incrby', KEYS[1], ARGV[1]) " +
    "local ttl = redis.call('pttl', KEYS[1]) if ttl == -1 then redis.call('expire', KEYS[1], ARGV[2]) " +
    "ttl = 1000 * ARGV[2] end return {consumed, ttl}",
  "server.call('set', KEYS[1], 0, 'EX', ARGV[2], 'NX') local consumed = server.call('incrby', KEYS[1], ARGV[1]) " +
    "local ttl = server.call('pttl', KEYS[1]) return {consumed, ttl}",
];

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
  const increment = async ([key, by, seconds]: readonly unknown[]): Promise<Counter> =>
    counterOf(await limiterOf(key).add(key, Number(by), Number(seconds) * 1_000));
  const rlflxIncr = (...args: readonly unknown[]): unknown => {
    if (args.length === 1) return increment(args[0] as readonly string[]);
    const callback = args.at(-1) as Callback;
    return increment(args).then((counter) => callback(null, counter), callback);
  };
  return {
    status: "ready",
    defineCommand: (_name, { lua }) => checkScript(lua),
    rlflxIncr: rlflxIncr as StoreClient["rlflxIncr"],
    eval: (_lua, call) => increment([...call.keys, ...call.arguments]),
    multi: () => createTransaction(limiterOf),
    del: async (key) => Number(await limiterOf(key).delete(key)),
  };
}

function checkScript(lua: string): void {
  if (SCRIPTS.includes(lua.trim().replaceAll(/\s+/g, " "))) return;
  throw new ConclaveError(
    "NOT_SUPPORTED",
    "Conclave can't run the Lua script of this limiter. Remove the option `customIncrTtlLuaScript`. If the limiter has " +
      "no such option, this version of rate-limiter-flexible has changed its script, so upgrade Conclave.",
  );
}

function createTransaction(limiterOf: (key: string) => Windows): Transaction {
  let run = (): Promise<Window | null> => Promise.resolve(null);
  let windowMs: number | null = null;
  let isNodeRedis = false;
  const use = (next: typeof run): Transaction => {
    run = next;
    return transaction;
  };
  const incrby: Transaction["incrby"] = (key, by) => use(() => limiterOf(key).add(key, Number(by), null));
  const pexpire: Transaction["pexpire"] = (_key, ttlMs) => {
    windowMs = ttlMs;
    return transaction;
  };
  const transaction: Transaction = {
    set: (key, count, expiry, seconds = typeof expiry === "object" ? expiry.EX : undefined) => {
      if (seconds !== undefined) pexpire(key, seconds * 1_000);
      return use(() => limiterOf(key).set(key, Number(count), windowMs));
    },
    pexpire,
    pExpire: pexpire,
    incrby,
    incrBy: incrby,
    get: (key) => use(() => limiterOf(key).get(key)),
    pttl: () => transaction,
    pTTL: () => {
      isNodeRedis = true;
      return transaction;
    },
    exec: async () => {
      const counter = counterOf(await run());
      return isNodeRedis ? counter : counter.map((field) => [null, field]);
    },
  };
  return transaction;
}

const counterOf = (window: Window | null): Counter => [window?.count ?? null, window?.leftMs ?? -1];
