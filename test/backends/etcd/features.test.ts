/** `runOnce`, cron jobs, Keyv and rate limits with what etcd lacks: repeated writes, exact times to live, and a clock. */

// @full-tier

import * as assert from "uvu/assert";
import { EtcdCluster, NO_ETCD } from "../../../scripts/bench/etcd-cluster.ts";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { keyvStore } from "../../../src/adapters/keyv.ts";
import { connect, type EtcdClient } from "../../../src/backends/etcd/index.ts";
import { CACHES } from "../../../src/features/key-value/spaces.ts";
import { ScheduledJob } from "../../../src/features/schedule/client.ts";
import { nextOf } from "../../features/clients.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { FaultyProxy, isWrite } from "./proxy.ts";

const REMEMBER = { rememberMs: 86_400_000 };

const test = suite("etcd: features");
const HOUR_MS = 3_600_000;

interface Setup {
  /** Reaches etcd through the proxy. */
  readonly client: EtcdClient;
  readonly other: EtcdClient;
  readonly proxy: FaultyProxy;
  readonly cluster: EtcdCluster;
}

let starting: Promise<EtcdCluster> | null = null;
let prefixes = 0;

function add(name: string, body: (setup: Setup) => Promise<void>): void {
  if (NO_ETCD !== null) return void test.skipSlow(name, NO_ETCD);
  const run = async (): Promise<void> => {
    starting ??= EtcdCluster.start(1);
    const cluster = await starting;
    const options = { prefix: `${prefixes++}/`, timeoutMs: 30_000 };
    using proxy = await FaultyProxy.start(cluster.urls[0] ?? "");
    await using client = await connect({ ...options, nodes: [proxy.url] });
    await using other = await connect({ ...options, nodes: cluster.urls });
    await body({ client, other, proxy, cluster });
  };
  test.slow(name, run, { timeoutMs: 90_000 });
}
test.after(async () => (await starting)?.close());

const FAULTS = ["lose-response", "deliver-late"] as const;

add("once runs its job once and returns true, whichever of its requests is lost or late", async (setup) => {
  const { client, other, proxy } = setup;
  for (const fault of FAULTS) {
    for (let failing = 0, count = 1; failing < count; failing++) {
      count = 0;
      proxy.faultOf = () => (count++ === failing ? fault : null);
      let runs = 0;
      const name = `${fault} ${failing}`;
      assert.is(await client.runOnce(name, () => runs++, REMEMBER), true, name);
      await proxy.deliverLate();
      assert.equal([await other.runOnce(name, () => runs++, REMEMBER), runs], [false, 1], name);
    }
  }
});

add("a cron job makes each run once, whichever of its requests is lost or late", async ({ client, other, proxy }) => {
  const next = (afterMs: number): number => afterMs + 1;
  for (const options of [{}, { mayOverlap: false }, { repeat: true }, { missed: "all" }] as const) {
    for (const fault of FAULTS) {
      for (let failing = 0, count = 1; failing < count; failing++) {
        count = 0;
        proxy.faultOf = () => (count++ === failing ? fault : null);
        const name = `${JSON.stringify(options)} ${fault} ${failing}`;
        const runs: number[] = [];
        const job = {
          ...options,
          name,
          next,
          run: ({ scheduledAt: timeMs }: { readonly scheduledAt: number }) => runs.push(timeMs),
        };
        await new ScheduledJob({ ...job, client }).runDue(1_000);
        assert.equal(runs, [1_000], name);
        await proxy.deliverLate();
        await new ScheduledJob({ ...job, client: other }).runDue(1_000);
        assert.equal(runs, [1_000], name);
      }
    }
  }
});

add("a process whose clock is ahead of etcd's can't claim a later run", async ({ client, proxy }) => {
  proxy.clockOffsetMs = -HOUR_MS;
  const request = { name: "report", owner: "a", mayBeFirst: true };
  const claim = await client.runBackend.claim({ ...request, timeMs: Date.now() });
  assert.ok(claim.type === "early" && claim.leftMs > HOUR_MS / 2);
  assert.is((await client.runBackend.claim({ ...request, timeMs: Date.now() - 2 * HOUR_MS })).type, "due");
});

add("keys of features end at their time, although their leases last longer", async ({ client, proxy }) => {
  const cache = keyvStore(client);
  const windows = new RateLimitStore(client);
  windows.init({ windowMs: HOUR_MS });
  const use = async (): Promise<unknown> => [
    await client.runOnce("job", () => {}, { rememberMs: HOUR_MS }),
    (await windows.increment("ann")).totalHits,
    await cache.get("a"),
  ];
  await cache.setMany(["a", "b"].map((key) => ({ key, value: key, ttl: HOUR_MS })));
  await cache.set("c", "stays");
  assert.equal(
    [await use(), await use()],
    [
      [true, 1, "a"],
      [false, 2, "a"],
    ],
  );
  proxy.clockOffsetMs = HOUR_MS + 2_000;
  assert.equal(await use(), [true, 1, undefined]);
  assert.is(await cache.delete("a"), false);
  assert.is((await client.space(CACHES).list("", { limit: 1 })).entries[0]?.value, "stays");
});

add("keys of features share their leases, and get a new one if that was revoked", async ({ client, cluster }) => {
  const leases = async (): Promise<string[]> =>
    (await cluster.request<{ leases?: { ID: string }[] }>("lease/leases", {})).leases?.map(({ ID }) => ID) ?? [];
  const before = await leases();
  const cache = keyvStore(client);
  await Promise.all(Array.from({ length: 100 }, (_, i) => cache.set(`${i % 10}`, "v", 24 * HOUR_MS + i)));
  const added = (await leases()).filter((id) => !before.includes(id));
  assert.ok(added.length <= 2, `${added.length} leases`);
  for (const ID of added) await cluster.request("lease/revoke", { ID });
  await cache.set("k", "v", 24 * HOUR_MS).catch(() => cache.set("k", "v", 24 * HOUR_MS));
  assert.is(await cache.get("k"), "v");
});

add("calls of several clients for one key of a rate limiter are exact, and share writes", async (setup) => {
  const { client, other, proxy } = setup;
  let requests = 0;
  proxy.faultOf = () => {
    requests++;
    return null;
  };
  const limiters = [client, other].map((one) => one.rateLimiter("api", { limit: 700, windowMs: 300 * 24 * HOUR_MS }));
  const results = await Promise.all(Array.from({ length: 1_000 }, (_, i) => limiters[i % 2]?.take("ann")));
  const remaining = results.flatMap((result) => (result?.allowed === true ? [result.remaining] : []));
  assert.equal([remaining.length, new Set(remaining).size], [700, 700]);
  assert.ok(requests < 20, `${requests} requests`);
});

add("a client whose responses are slow gets its turn at a key that another one uses all the time", async (setup) => {
  const { client, other, proxy } = setup;
  const limit = { limit: 100_000, windowMs: 300 * 24 * HOUR_MS };
  proxy.faultOf = () => 150;
  let isDone = false;
  const slow = client
    .rateLimiter("api", limit)
    .take()
    .finally(() => (isDone = true));
  const fast = async (): Promise<number> => {
    let count = 0;
    for (; !isDone; count++) await other.rateLimiter("api", limit).take();
    return count;
  };
  const [{ allowed }, count] = await Promise.all([slow, fast()]);
  const { remaining } = await other.rateLimiter("api", limit).take(undefined, 0);
  assert.equal([allowed, remaining], [true, limit.limit - count - 1]);
});

add("a call of a rate limiter whose response is lost fails with UNKNOWN_OUTCOME, and counts once", async (setup) => {
  const { client, other, proxy } = setup;
  const limit = { limit: 10, windowMs: 24 * HOUR_MS };
  const limiter = client.rateLimiter("api", limit);
  void proxy.failNext(isWrite, "lose-response");
  const calls = [limiter.take(), limiter.take("", 11), limiter.take(undefined, 1, { signal: AbortSignal.abort() })];
  assert.equal(await Promise.all(calls.map(codeOf)), ["UNKNOWN_OUTCOME", "INVALID_ARGUMENT", "ABORTED"]);
  assert.is((await other.rateLimiter("api", limit).take()).remaining, 8);

  const ended = new AbortController();
  void proxy.failNext(isWrite, "hold-response").then(() => ended.abort());
  assert.is(await codeOf(limiter.take("ann", 1, { signal: ended.signal })), "UNKNOWN_OUTCOME");
});

add("the keys of features are in no list or watch of the key-value store", async ({ client }) => {
  const changes = client.watchPrefix("");
  await client.runOnce("job", () => {}, REMEMBER);
  await keyvStore(client).set("k", "v");
  await client.rateLimiter("api", { limit: 1, windowMs: HOUR_MS }).take();
  await client.runBackend.finish({ name: "report", timeMs: 1 });
  assert.is((await client.store.deletePrefix("")).deleted, 0);
  await client.put("mine", "");
  assert.equal([(await nextOf(changes)).key, (await client.list("")).entries.length], ["mine", 1]);
  await changes.return?.();
});

add("no prefix of the key-value store reaches the locks and the keys of features", async ({ client }) => {
  assert.is(await codeOf(client.deletePrefix("\x01")), "INVALID_ARGUMENT");
  assert.is(await codeOf(client.list("\x01locks/")), "INVALID_ARGUMENT");
  assert.throws(() => client.watchPrefix("\x01"), /must not be empty/);
});

add("a list passes many keys that have expired with few requests", async ({ client, proxy }) => {
  const entries = Array.from({ length: 200 }, (_, i) => ({
    key: `${1_000 + i}`,
    value: "",
    ttl: i < 190 ? HOUR_MS : 0,
  }));
  await keyvStore(client).setMany(entries);
  proxy.clockOffsetMs = 2 * HOUR_MS;
  let requests = 0;
  proxy.faultOf = () => {
    requests++;
    return null;
  };
  const page = await client.space(CACHES).list("", { limit: 2 });
  assert.equal([page.entries.map(({ key }) => key), page.more], [["keyv\x00:1190", "keyv\x00:1191"], true]);
  assert.ok(requests < 10, `${requests} requests`);
});

add("a key of another program that is not UTF-8 ends a list and a watch with a remedy", async ({ cluster }) => {
  await using client = await connect({ nodes: cluster.urls, prefix: "bytes/", timeoutMs: 30_000 });
  await cluster.request("kv/put", { key: btoa("bytes/\xff") });
  assert.is(await codeOf(client.list("")), "BAD_MESSAGE");
  assert.is(await codeOf(client.watchPrefix("", { fromRevision: 1 }).next()), "BAD_MESSAGE");
});

add("a request beyond a limit of etcd fails with TOO_LARGE, and not with an error that passes", async ({ other }) => {
  // The limits of etcd itself, and of its gRPC server.
  for (const length of [1_000_000, 1_048_570]) {
    const then = ["a", "b"].map((put) => ({ put, value: "v".repeat(length) }));
    assert.is(await codeOf(other.transaction({ then })), "TOO_LARGE");
  }
});

add("the iterator of Keyv reads large values in small pages, also if etcd rejects one", async (setup) => {
  const { client, other, proxy } = setup;
  const value = "v".repeat(30_000);
  await keyvStore(other).setMany(Array.from({ length: 50 }, (_, i) => ({ key: `${i}`, value })));
  const limits: number[] = [];
  const rejection = { code: 8, message: "grpc: received message larger than max (9000348 vs. 4194304)" };
  proxy.faultOf = ({ body }) => (limits.push(JSON.parse(body).limit) === 1 ? rejection : null);
  let count = 0;
  for await (const _ of keyvStore(client).iterator()) count++;
  assert.is(count, 50);
  assert.ok(Math.max(...limits) < 200, `${limits}`);
});

test.run();
