/** The adapters for the rate limiters of other packages. */

import type { AddressInfo, Server } from "node:net";
import fastifyPlugin from "@fastify/rate-limit";
import { rateLimit } from "express-rate-limit";
import Fastify, { type FastifyInstance } from "fastify";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import * as assert from "uvu/assert";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { rateLimitStore } from "../../../src/adapters/fastify-rate-limit.ts";
import { rateLimitClient } from "../../../src/adapters/rate-limiter-flexible.ts";
import type { Client } from "../../../src/index.ts";
import type { Feature } from "../feature.ts";

const { default: express } = await import("express" as string); // It has no types.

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

export const expressRateLimit: Feature = {
  title: "[`express-rate-limit`](replace-redis.md#rate-limiters)",
  addTests(test) {
    test(
      "Express apps share the limit of express-rate-limit",
      async (clients) => {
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
      },
      { isReal: true },
    );
  },
};

async function startFastify(client: Client, name: string): Promise<FastifyInstance> {
  const app = Fastify({ forceCloseConnections: true });
  await app.register(fastifyPlugin, { max: 3, timeWindow: 60_000, store: rateLimitStore(client, name) });
  app.get("/", () => "hello");
  app.get("/own", { config: { rateLimit: { max: 1 } } }, () => "hello");
  await app.listen({ port: 0, host: "127.0.0.1" });
  return app;
}

export const fastifyRateLimit: Feature = {
  title: "[`@fastify/rate-limit`](replace-redis.md#rate-limiters)",
  addTests(test) {
    test(
      "Fastify apps share the limits of @fastify/rate-limit, and routes with own limits count by themselves",
      async (clients) => {
        const apps = await Promise.all(clients.map((client) => startFastify(client, "shared")));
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
      { isReal: true },
    );
  },
};

export const rateLimiterFlexible: Feature = {
  title: "[`rate-limiter-flexible`](replace-redis.md#rate-limiters)",
  addTests(test) {
    test("the methods of rate-limiter-flexible work with shared counters", async (clients) => {
      const [one, other] = clients.map(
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
  },
};
