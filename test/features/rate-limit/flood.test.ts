/** Rate limiters with too many keys, and with keys of any type, in a cluster with the smallest quota. */

// @slow

import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import * as assert from "uvu/assert";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { rateLimitStore } from "../../../src/adapters/fastify-rate-limit.ts";
import { rateLimitClient } from "../../../src/adapters/rate-limiter-flexible.ts";
import { ONCE, RATE_LIMITS } from "../../../src/features/key-value/spaces.ts";
import { Windows } from "../../../src/features/rate-limit/windows.ts";
import type { Client } from "../../../src/index.ts";
import { codeOf } from "../../support/network.ts";
import { type Nodes, peersOf, withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("rate limiter: floods");

const QUOTA_BYTES = 4 * 1024 * 1024;
/** About twice as many keys as fit into the cluster of `startNearlyFull`. */
const FLOOD = 1_600;
const LIMIT = 3;
const WINDOW_MS = 60_000;

/** Returns whether a call is allowed. */
type Take = (key: unknown) => Promise<boolean>;

/** Each creates limiters that have the same name, as far as its package allows that. */
const KINDS = {
  rateLimiter: (client, id) => {
    const limiter = client.rateLimiter("buckets", { limit: LIMIT, windowMs: WINDOW_MS + id });
    return async (key) => (await limiter.take(key)).allowed;
  },
  "express-rate-limit": (client, id) => {
    const store = new RateLimitStore(client, { prefix: `express ${id}` });
    store.init({ windowMs: WINDOW_MS });
    return async (key) => (await store.increment(key)).totalHits <= LIMIT;
  },
  "@fastify/rate-limit": (client, id) => {
    const store = new (rateLimitStore(client, "fastify-rate-limit"))({}).child({
      routeInfo: { method: "GET", url: `/${id}` },
    });
    return (key) =>
      new Promise((resolve, reject) =>
        store.incr(key, (error, at) => (at ? resolve(at.current <= LIMIT) : reject(error)), WINDOW_MS, LIMIT),
      );
  },
  "rate-limiter-flexible": (client, id) => {
    const options = { keyPrefix: `limiter ${id}`, points: LIMIT, duration: WINDOW_MS / 1_000 };
    const limiter = new RateLimiterRedis({ storeClient: rateLimitClient(client), ...options });
    return (key) =>
      limiter.consume(key as string).then(
        () => true,
        (reason) => (reason instanceof RateLimiterRes ? false : Promise.reject(reason)),
      );
  },
} satisfies Record<string, (client: Client, id: number) => Take>;

const start = async (hosts: Nodes, quotaBytes = QUOTA_BYTES): Promise<Client> =>
  (await hosts.start("n1", { peers: peersOf("n1"), quotaBytes })).client;

/** Leaves a tenth of the quota free. */
async function startNearlyFull(hosts: Nodes): Promise<Client> {
  const client = await start(hosts);
  for (let i = 0; i < 7; i++) await client.put(`${i}`, "x".repeat(QUOTA_BYTES / 10));
  for (let i = 0; i < 19; i++) await client.space(ONCE).put(`${i}`, "x".repeat(QUOTA_BYTES / 100));
  return client;
}

/** Returns how many of the calls with a key are allowed. */
async function countAllowed(take: Take, key: unknown, calls = LIMIT + 1): Promise<number> {
  return (await Promise.all(Array.from({ length: calls }, () => take(key)))).filter(Boolean).length;
}

async function flood(take: Take, prefix: string, callsPerKey: number, count = FLOOD): Promise<void> {
  for (let first = 0; first < count; first += 200) {
    await Promise.all(Array.from({ length: 200 }, (_, i) => countAllowed(take, `${prefix} ${first + i}`, callsPerKey)));
  }
}

for (const [kind, create] of Object.entries(KINDS)) {
  test(`a flood of ${kind} takes only free memory, resets no limit, spares other limiters, and ends with its windows`, () =>
    withNodes({}, async (hosts) => {
      const client = await startNearlyFull(hosts);
      const [take, other] = [create(client, 1), create(client, 2)];
      assert.is(await countAllowed(take, "victim"), LIMIT);
      await other("ann");

      await flood(take, "once", 1);
      assert.is(await countAllowed(take, "victim"), 0);
      assert.is(await countAllowed(take, "visitor"), LIMIT);

      await flood(take, "twice", 2);
      assert.is(await countAllowed(take, "victim"), 0);
      assert.ok((await countAllowed(take, "late victim")) <= LIMIT);
      assert.equal([await countAllowed(other, "ann"), await countAllowed(other, "bob")], [LIMIT - 1, LIMIT]);
      const { entries } = await client.space(RATE_LIMITS).list("", { limit: 1_000 });
      assert.ok(entries.length < FLOOD / 2, `${entries.length} keys`);

      await sleep(WINDOW_MS + 11_000);
      assert.is((await client.space(RATE_LIMITS).list("")).entries.length, 0);
      assert.is(await countAllowed(take, "late victim"), LIMIT);
    }));
}

test("flooded limiters go on in a cluster whose state is above its quota", () =>
  withNodes({}, async (hosts) => {
    const before = await start(hosts, 2 * QUOTA_BYTES);
    for (let i = 0; i < 10; i++) await before.put(`${i}`, "x".repeat(QUOTA_BYTES / 10));
    await hosts.stop("n1");
    const client = await start(hosts);
    await sleep(5_000);
    assert.is(await codeOf(client.put("more", "")), "QUOTA_EXCEEDED");
    for (const create of Object.values(KINDS)) {
      const take = create(client, 1);
      assert.is(await countAllowed(take, "victim"), LIMIT);
      await flood(take, "once", 1, 200);
      assert.is(await countAllowed(take, "visitor"), LIMIT);
      await flood(take, "twice", 2, 200);
      assert.equal([await countAllowed(take, "victim"), await countAllowed(take, "late victim")], [0, 0]);
    }
  }));

test("a key that was merged into a shared counter keeps its count and its window, and cannot lower that counter", () =>
  withNodes({}, async (hosts) => {
    const windows = new Windows((await startNearlyFull(hosts)).space(RATE_LIMITS), "logins");
    const { count } = await windows.add("victim", 5, 10_000);
    await windows.prolong("victim", WINDOW_MS);
    await flood(async (key) => (await windows.set(key, 1, 10_000)).count > 0, "blocked", 1, 1_000);
    await windows.takeBack("victim");
    assert.not(await windows.delete("victim"));
    await windows.set("victim", 0, 1);
    await sleep(20_000);
    assert.is((await windows.get("victim"))?.count, count);
    assert.is((await windows.add("victim", 1, WINDOW_MS)).count, count + 1);
    assert.is((await windows.add("victim", -2, WINDOW_MS)).count, count - 1, "its own counter can be lowered");
    await sleep(WINDOW_MS - 19_000);
    assert.is(await windows.get("victim"), null);
  }));

test("keys of any type are counted, distinct ones separately, and long ones are stored as short ones", () =>
  withNodes({}, async (hosts) => {
    const client = await start(hosts);
    const long = "x".repeat(100_000);
    const strings = ["", "42", "null", "\0", "\0\0", "a\ud83d", "a\ud83e", "a\ufffd", `${long}a`, `${long}b`];
    /** @param hasTypes adds keys that have the same text as another key, which the adapters count together */
    const createKeys = (hasTypes: boolean): unknown[] => {
      const cycle: unknown[] = [];
      cycle.push(cycle);
      const bare = (id: number): unknown => Object.assign(Object.create(null), { id });
      const objects = [{}, { id: 1 }, { id: "1" }, bare(2), bare(3), { toString: 1 }];
      const instances = [1, 2].flatMap((n) => [new Date(n * 1_000), new URL(`http://host${n}`), new Set([n])]);
      const deep = JSON.parse("[".repeat(12_000) + "]".repeat(12_000));
      const twins = [42, 42n, [42], null, [], cycle, new Date(1_001)];
      return [
        ...strings,
        undefined,
        Symbol("a"),
        Symbol("b"),
        ...objects,
        ...instances,
        deep,
        ...(hasTypes ? twins : []),
      ];
    };
    for (const [kind, create] of Object.entries(KINDS)) {
      const take = create(client, 1);
      // `rate-limiter-flexible` stringifies keys.
      const getKeys = () => (kind === "rate-limiter-flexible" ? strings : createKeys(!kind.includes("rate-limit")));
      for (const key of getKeys()) assert.is(await countAllowed(take, key, LIMIT), LIMIT, kind);
      for (const key of getKeys()) assert.not(await take(key), kind);
    }
    const { entries } = await client.space(RATE_LIMITS).list("", { limit: 1_000 });
    assert.ok(entries.every(({ key }) => key.length < 120));
  }));

test("an update without the name of a limiter is rejected, because it could write outside of that name", () =>
  withNodes({}, async (hosts) => {
    const space = (await start(hosts)).space(RATE_LIMITS);
    assert.is(await codeOf(space.update("name", { type: "read" })), "INVALID_ARGUMENT");
    assert.is(await space.update("name\0key", { type: "read" }), null);
  }));

test.run();
