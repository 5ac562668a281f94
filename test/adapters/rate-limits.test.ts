/** The adapters for rate limits, with the packages that they are for. */

// @other-packages

import fastifyRateLimit from "@fastify/rate-limit";
import Fastify from "fastify";
import {
  RateLimiterMemory,
  RateLimiterRedis,
  RateLimiterRedisNonAtomic,
  RateLimiterRes,
  RateLimiterValkey,
} from "rate-limiter-flexible";
import * as assert from "uvu/assert";
import { RateLimitStore } from "../../src/adapters/express-rate-limit.ts";
import { rateLimitStore } from "../../src/adapters/fastify-rate-limit.ts";
import { rateLimitClient } from "../../src/adapters/rate-limiter-flexible.ts";
import type { Client } from "../../src/index.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("adapters: rate limits");

/** Connects two clients, as two processes would do. */
const connectTwo = (cluster: TestCluster): Promise<readonly [Client, Client]> =>
  Promise.all([cluster.connect({ timeoutMs: 60_000 }), cluster.connect({ timeoutMs: 60_000 })]);

test("the options `continueExceeding` and `exponentialBackoff` of @fastify/rate-limit extend the window", async () => {
  await using cluster = await testCluster();
  const [client] = await connectTwo(cluster);
  const ttls = async (options: object): Promise<number[]> => {
    const store = new (rateLimitStore(client, JSON.stringify(options)))(options);
    const results: number[] = [];
    for (let i = 0; i < 4; i++) {
      await sleep(20);
      const ttl = await new Promise<number>((resolve, reject) =>
        store.incr("key", (error, result) => (error === null ? resolve(result?.ttl ?? 0) : reject(error)), 10_000, 1),
      );
      results.push(ttl);
    }
    return results;
  };
  const isShorter = (ttl: number | undefined): boolean => ttl !== undefined && ttl < 10_000;
  assert.ok((await ttls({})).slice(1).every(isShorter));
  assert.equal(await ttls({ continueExceeding: true }), [10_000, 10_000, 10_000, 10_000]);
  assert.equal(await ttls({ exponentialBackoff: true }), [10_000, 10_000, 20_000, 40_000]);
});

test("@fastify/rate-limit can read a counter, and take back a request", async () => {
  await using cluster = await testCluster();
  const [client] = await connectTwo(cluster);
  const store = new (rateLimitStore(client, "refund"))({});
  const call = (method: "incr" | "read" | "decr"): Promise<number | undefined> =>
    new Promise((resolve) => store[method]("key", (_error, result) => resolve(result?.current), 60_000, 5));
  const counts: (number | undefined)[] = [];
  for (const method of ["read", "incr", "incr", "decr", "read", "decr", "decr"] as const)
    counts.push(await call(method));
  assert.equal(counts, [0, 1, 2, 1, 1, 0, 0]);
});

test("rate-limiter-flexible starts again after the duration, and uses the insurance while there is no cluster", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const client = await cluster.connect({ timeoutMs: 200 });
  const insuranceLimiter = new RateLimiterMemory({ points: 1, duration: 60 });
  const storeClient = rateLimitClient(client);
  const limiter = new RateLimiterRedis({ storeClient, points: 1, duration: 1, insuranceLimiter });
  await limiter.consume("ann");
  assert.instance(await limiter.consume("ann").catch((reason: unknown) => reason), RateLimiterRes);
  await sleep(1_010);
  assert.is((await limiter.consume("ann")).consumedPoints, 1);
  cluster.kill("n1");
  assert.is((await limiter.consume("ann")).remainingPoints, 0);
  assert.instance(await limiter.consume("ann").catch((reason: unknown) => reason), RateLimiterRes);
});

for (const [Limiter, option] of [
  [RateLimiterRedis, {}],
  [RateLimiterRedis, { useRedisPackage: true }],
  [RateLimiterRedis, { useRedis3AndLowerPackage: true }],
  [RateLimiterRedisNonAtomic, {}],
  [RateLimiterRedisNonAtomic, { useRedisPackage: true }],
  [RateLimiterValkey, {}],
] as const) {
  test(`${Limiter.name} with ${JSON.stringify(option)} has the results that it has with Redis`, async () => {
    await using cluster = await testCluster({ nodes: 1 });
    const open = (duration: number) =>
      new Limiter({ storeClient: rateLimitClient(cluster.client), points: 5, duration, ...option });
    const [one, other, endless] = [open(60), open(60), open(0)];
    const results = [
      await one.get("ann"),
      await one.consume("ann", 2),
      await other.consume("ann", "2" as never),
      await other.consume("ann", 2).catch((reason: RateLimiterRes) => reason),
      await one.set("bob", 3, 20).then(() => other.get("bob")),
      await one.block("eve", 2 ** 31).then(() => other.get("eve")),
      await endless.consume("kim").then(() => endless.consume("kim", "2" as never)),
    ];
    assert.equal(
      results.map((result) => result && [result.consumedPoints, Math.round(result.msBeforeNext / 10_000) * 10 + 0]),
      [null, [2, 60], [4, 60], [6, 60], [3, 20], [6, 2_147_483_650], [3, 0]],
    );
    assert.equal([await one.delete("ann"), await other.delete("ann")], [true, false]);
  });
}

test("a limiter of rate-limiter-flexible with its own script is rejected when it is created", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const options = { storeClient: rateLimitClient(cluster.client), points: 5, duration: 60 };
  for (const useRedisPackage of [false, true]) {
    const create = () => new RateLimiterRedis({ ...options, useRedisPackage, customIncrTtlLuaScript: "return {0, 0}" });
    assert.throws(create, /Remove the option `customIncrTtlLuaScript`/);
  }
});

test("express-rate-limit can have a string as `windowMs`, and keys with the same text share a counter", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const store = new RateLimitStore(cluster.client, { prefix: "" });
  store.init({ windowMs: "60000" as never });
  const hits: number[] = [];
  for (const key of [7, "7", ["7"], { toString: () => "7" }, { id: 1 }, { id: 2 }, { toString: 1 }]) {
    hits.push((await store.increment(key)).totalHits);
  }
  assert.equal(hits, [1, 2, 3, 4, 1, 1, 1]);
  await store.resetKey(7);
  assert.is(await store.get("7"), undefined);
  await sleep(60_010);
  assert.is(await store.get({ id: 1 }), undefined);
});

test.real(
  "applications, routes and decorators of Fastify count by themselves, also with strings for numbers",
  async () => {
    await using cluster = await testCluster({ nodes: 1 });
    const statusesOf = async (name: string, urls: readonly string[]): Promise<number[]> => {
      await using app = Fastify();
      const strings = { max: () => "1" as never, timeWindow: () => "60000" as never };
      await app.register(fastifyRateLimit, { ...strings, store: rateLimitStore(cluster.client, name) });
      app.get("/", () => "hello");
      app.get("/decorated", { config: { rateLimit: false }, preHandler: app.rateLimit({ max: 1 }) }, () => "hello");
      app.get("/unlimited", { config: { rateLimit: { timeWindow: 0 } } }, () => "hello");
      const statuses: number[] = [];
      for (const url of urls) statuses.push((await app.inject(url)).statusCode);
      return statuses;
    };
    assert.equal(await statusesOf("shop", ["/", "/", "/decorated", "/decorated"]), [200, 429, 200, 429]);
    assert.equal(await statusesOf("blog", ["/", "/unlimited", "/unlimited"]), [200, 200, 200]);
  },
);

test.run();
