/** The adapters for rate limits, with the packages that they are for. */

// @other-packages

import { RateLimiterMemory, RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import * as assert from "uvu/assert";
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

test.run();
