/** The adapters for rate limits, with the packages that they are for. */

import type { AddressInfo, Server } from "node:net";
import fastifyRateLimit from "@fastify/rate-limit";
import { rateLimit } from "express-rate-limit";
import Fastify, { type FastifyInstance } from "fastify";
import { RateLimiterMemory, RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import * as assert from "uvu/assert";
import { RateLimitStore } from "../../src/adapters/express-rate-limit.ts";
import { rateLimitStore } from "../../src/adapters/fastify-rate-limit.ts";
import { rateLimitClient } from "../../src/adapters/rate-limiter-flexible.ts";
import type { Client } from "../../src/index.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const { default: express } = await import("express" as string); // It has no types.

const test = virtualSuite("adapters: rate limits");

/** Connects two clients, as two processes would do. */
const connectTwo = (cluster: TestCluster): Promise<readonly [Client, Client]> =>
  Promise.all([cluster.connect({ timeoutMs: 60_000 }), cluster.connect({ timeoutMs: 60_000 })]);

/** Returns the status codes of requests that are sent one after the other, to each address in turn. */
async function statusesOf(count: number, urls: readonly string[]): Promise<number[]> {
  const statuses: number[] = [];
  for (let i = 0; i < count; i++) {
    const response = await fetch(urls[i % urls.length] ?? "");
    await response.text();
    statuses.push(response.status);
  }
  return statuses;
}

test.real("two Express apps share the limit of express-rate-limit", async () => {
  await using cluster = await testCluster();
  const clients = await connectTwo(cluster);
  const stores = clients.map((client) => new RateLimitStore(client));
  const servers = await Promise.all(
    stores.map(async (store) => {
      const app = express();
      app.use(rateLimit({ windowMs: 60_000, limit: 4, store, skipFailedRequests: true, legacyHeaders: true }));
      app.get("/", (_request: unknown, response: { send(text: string): void }) => response.send("hello"));
      const server: Server = app.listen(0, "127.0.0.1");
      await new Promise((resolve) => server.once("listening", resolve));
      return server;
    }),
  );
  const urls = servers.map((server) => `http://127.0.0.1:${(server.address() as AddressInfo).port}/`);
  // A failed request does not count.
  assert.equal(await statusesOf(1, [`${urls[0]}missing`]), [404]);
  assert.equal(await statusesOf(6, urls), [200, 200, 200, 200, 429, 429]);
  const [store, other] = stores;
  const info = await store?.get("127.0.0.1");
  const leftMs = Number(info?.resetTime) - Date.now();
  assert.ok(leftMs > 0 && leftMs <= 60_000);
  await other?.resetKey("127.0.0.1");
  assert.equal(await statusesOf(1, urls), [200]);
  await other?.resetAll();
  assert.is(await store?.get("127.0.0.1"), undefined);
  for (const server of servers) server.close();
});

async function startFastify(client: Client, name: string, options: object = {}): Promise<FastifyInstance> {
  const app = Fastify({ forceCloseConnections: true });
  await app.register(fastifyRateLimit, { max: 3, timeWindow: 60_000, store: rateLimitStore(client, name), ...options });
  app.get("/", () => "hello");
  app.get("/own", { config: { rateLimit: { max: 1 } } }, () => "hello");
  await app.listen({ port: 0, host: "127.0.0.1" });
  return app;
}

test.real(
  "two Fastify apps share the limits of @fastify/rate-limit, and routes with own limits count by themselves",
  async () => {
    await using cluster = await testCluster();
    const apps = await Promise.all((await connectTwo(cluster)).map((client) => startFastify(client, "shared")));
    const urls = apps.map((app) => app.listeningOrigin);
    assert.equal(await statusesOf(5, urls), [200, 200, 200, 429, 429]);
    assert.equal(
      await statusesOf(
        2,
        urls.map((url) => `${url}/own`),
      ),
      [200, 429],
    );
    for (const app of apps) await app.close();
  },
);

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

test("the methods of rate-limiter-flexible work with shared counters", async () => {
  await using cluster = await testCluster();
  const [one, other] = (await connectTwo(cluster)).map(
    (client) =>
      new RateLimiterRedis({ storeClient: rateLimitClient(client), points: 5, duration: 60, blockDuration: 600 }),
  );
  assert.ok(one !== undefined && other !== undefined);
  assert.is(await one.get("ann"), null);
  const first = await one.consume("ann", 2);
  assert.equal([first.consumedPoints, first.remainingPoints, first.isFirstInDuration], [2, 3, true]);
  assert.ok(first.msBeforeNext > 50_000 && first.msBeforeNext <= 60_000);
  assert.is((await other.penalty("ann", 2)).consumedPoints, 4);
  assert.is((await other.reward("ann")).consumedPoints, 3);
  assert.is((await other.get("ann"))?.consumedPoints, 3);
  const rejected = await other.consume("ann", 3).catch((reason: unknown) => reason);
  assert.ok(rejected instanceof RateLimiterRes && rejected.msBeforeNext === 600_000);
  assert.ok(Number((await one.get("ann"))?.msBeforeNext) > 500_000);
  assert.ok(await one.delete("ann"));
  assert.not(await other.delete("ann"));
  await one.set("bob", 4, 0);
  assert.equal([(await other.get("bob"))?.consumedPoints, (await other.get("bob"))?.msBeforeNext], [4, -1]);
  await one.block("eve", 60);
  assert.instance(await other.consume("eve").catch((reason: unknown) => reason), RateLimiterRes);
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
