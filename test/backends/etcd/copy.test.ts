/** Copies of a store, between clusters of Conclave and to etcd and back. */

// @heavy @full-tier

import { readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { EtcdCluster, NO_ETCD } from "../../../scripts/bench/etcd-cluster.ts";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { keyvStore } from "../../../src/adapters/keyv.ts";
import { type Copied, type CopyOptions, copyState } from "../../../src/backends/etcd/copy.ts";
import { connect, type EtcdClient } from "../../../src/backends/etcd/index.ts";
import type { BaseClient } from "../../../src/features/base-client.ts";
import { RATE_LIMITS } from "../../../src/features/key-value/spaces.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import { type Client, defineActor } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { PROJECT, Running, scriptCommand, withCluster } from "../../end-to-end/cluster.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { Tape } from "../../support/tape.ts";

const test = suite("etcd: copy");

const contentOf = async (client: BaseClient): Promise<unknown> =>
  (await client.list("", { limit: 10_000 })).entries.map(({ key, value }) => [key, value]);

/** Starts a copy, and waits until each change follows. */
async function startCopy(source: BaseClient, target: CopyOptions["target"], options: Partial<CopyOptions> = {}) {
  const end = new AbortController();
  let copied: Promise<Copied>;
  const keys = await new Promise<number>((resolve, reject) => {
    const required = { environment: realEnvironment, source, target, replace: false, leaveBehind: false };
    copied = copyState({ ...required, signal: end.signal, onFollowing: resolve, ...options });
    copied.catch(reject);
  });
  const finish = (): Promise<Copied> => {
    end.abort();
    return copied;
  };
  return { keys, finish };
}

test.virtual("a copy has all keys, and the changes that programs make while it runs", async () => {
  await using source = await testCluster({ nodes: 1 });
  await using target = await testCluster({ nodes: 1 });
  const { client } = source;
  for (let i = 0; i < 100; i++) await client.put(`k/${i}`, i % 2 === 0 ? `${i}` : Uint8Array.of(i));
  let isWriting = true;
  const writer = (async () => {
    while (isWriting) {
      await client.increment("writes");
      await client.delete("last");
      await client.put("last", "text");
    }
  })();
  const copy = await startCopy(client, target.client);
  assert.ok(copy.keys >= 100);
  await client.store.deletePrefix("k/1");
  await client.put("k/2", "changed");
  while ((await target.client.get("k/2"))?.value !== "changed");
  isWriting = false;
  await writer;
  assert.is((await copy.finish()).keys, 91);
  assert.equal(await contentOf(target.client), await contentOf(client));
});

test.virtual("of a key that changes faster than the target writes, a copy writes only the newest values", async () => {
  await using source = await testCluster({ nodes: 1 });
  await using target = await testCluster({ nodes: 1 });
  let writes = 0;
  const { store, space, runBackend } = target.client;
  const slow = {
    list: store.list.bind(store),
    watchPrefix: store.watchPrefix.bind(store),
    delete: store.delete.bind(store),
    async put(key: string, value: unknown) {
      writes++;
      await new Promise((resolve) => setTimeout(resolve, 20));
      return target.client.put(key, value);
    },
  };
  const copy = await startCopy(source.client, { store: slow, space, runBackend });
  await Promise.all(Array.from({ length: 1_000 }, () => source.client.increment("n")));
  await copy.finish();
  assert.is((await target.client.get("n"))?.value, 1000);
  assert.ok(writes < 100, `${writes} writes`);
});

test.virtual("a copy into a store with other keys fails, unless they are to be replaced", async () => {
  await using source = await testCluster({ nodes: 1 });
  await using target = await testCluster({ nodes: 1 });
  await source.client.put("new", "1");
  await target.client.put("old", "1");
  assert.is(await codeOf(startCopy(source.client, target.client)), "INVALID_ARGUMENT");
  assert.equal(await contentOf(target.client), [["old", "1"]]);
  const copy = await startCopy(source.client, target.client, { replace: true });
  assert.is((await copy.finish()).keys, 1);
  assert.equal(await contentOf(target.client), [["new", "1"]]);
});

test.virtual("a copy keeps the times to live of keys, and leaves out keys with leases", async () => {
  await using source = await testCluster({ nodes: 1 });
  await using target = await testCluster({ nodes: 1 });
  const { client } = source;
  const lease = await client.lease();
  const putBoth = async (name: string): Promise<void> => {
    await client.put(`${name} leased`, "", { lease });
    await client.put(name, "", { ttlMs: 60_000 });
  };
  await putBoth("before");
  const copy = await startCopy(client, target.client);
  await putBoth("during");
  while ((await target.client.get("during")) === null);
  assert.is((await copy.finish()).keys, 2);
  const { entries } = await target.client.list("");
  assert.equal(
    entries.map(({ key, ttlMs = 0 }) => [key, ttlMs > 50_000 && ttlMs <= 60_000]),
    [
      ["before", true],
      ["during", true],
    ],
  );
});

const DAY_MS = 86_400_000;
const SCHEDULE = { cron: "@daily", timeZone: "UTC", missed: "skip", data: Uint8Array.of(0), priority: 0 } as const;
const LIMIT = { limit: 1, windowMs: DAY_MS };

/** Uses each feature that both backends have. Returns what it finds of earlier uses. */
async function useFeatures(client: Client | EtcdClient, name: string): Promise<unknown> {
  const windows = new RateLimitStore(client);
  windows.init({ windowMs: DAY_MS });
  const cache = keyvStore(client);
  const found = {
    isFirstRun: await client.runOnce(name, () => {}, { rememberMs: 86_400_000 }),
    cached: await cache.get(name),
    run: (await client.runBackend.claim({ name, timeMs: 1_000, owner: `${Math.random()}`, mayBeFirst: true })).type,
    isAllowed: (await client.rateLimiter("api", LIMIT).take(name)).allowed,
    hits: (await windows.increment(name)).totalHits,
  };
  await cache.set(name, "cached", DAY_MS);
  return found;
}
const usedAgain = (hits: number) => ({ isFirstRun: false, cached: "cached", run: "done", isAllowed: false, hits });

test.virtual("a copy has the results of once, the caches, the last runs and the rate limits", async () => {
  await using source = await testCluster({ nodes: 1 });
  await useFeatures(source.client, "before");
  await new Promise((resolve) => setTimeout(resolve, 10_000));
  await using target = await testCluster({ nodes: 1 });
  const copy = await startCopy(source.client, target.client);
  await useFeatures(source.client, "during");
  const counts = { keys: 0, onceResults: 2, cacheEntries: 2, cronJobs: 2, rateLimits: 4, leftBehind: [] };
  assert.equal(await copy.finish(), counts);
  for (const name of ["before", "during"]) assert.equal(await useFeatures(target.client, name), usedAgain(2));
  const { retryAfterMs } = await target.client.rateLimiter("api", LIMIT).take("before");
  assert.ok(Math.abs(DAY_MS - 10_000 - retryAfterMs) < 5_000, "the bucket has the level that it had");
});

test.virtual("a copy names what it can't move, and fails before it copies unless it has leaveBehind", async () => {
  const page = defineActor({
    name: "page",
    state: () => ({ visits: 0 }),
    methods: { visit: ({ state }) => ++state.visits },
  });
  await using source = await testCluster({ nodes: 1, actors: [page], machine: () => new Tape() });
  await using target = await testCluster({ nodes: 1 });
  const { client } = source;
  await client.put("k", "v");
  await client.put("\x01k", "v");
  await client.queue("mails").push("now");
  await client.queue("mails").push("later", { delayMs: DAY_MS });
  await client
    .machine(queues)
    .schedule({ ...SCHEDULE, queue: "reports", id: "daily", timeMs: Date.now() + DAY_MS, gapMs: DAY_MS });
  await client.actor(page, "home").visit();
  await client.command(Uint8Array.of(1));
  await client.space(RATE_LIMITS).put("api\0window\0#3", "7");
  const lines = [
    'queue "mails": 2 jobs',
    'queue "reports": the schedule "daily"',
    'actors of the type "page": 1 with a saved state',
    "the state of the option `machine`",
    'key "\\u0001k": in etcd, a key must not be empty, nor begin with the byte 0x00 or 0x01',
    'rate limiter "api": the counters that keys share after a flood',
  ];
  const error = await startCopy(client, target.client).catch((reason) => reason);
  assert.is(error.code, "NOT_SUPPORTED");
  for (const line of [...lines, "--leave-behind"]) assert.match(error.message, line);
  assert.equal(await contentOf(target.client), []);
  const copy = await startCopy(client, target.client, { leaveBehind: true });
  assert.equal((await copy.finish()).leftBehind, lines);
  assert.equal(await contentOf(target.client), [["k", "v"]]);
});

test.virtual("a copy names the values that are too large for the target, and keeps no older one", async () => {
  await using source = await testCluster({ nodes: 1 });
  await using target = await testCluster({ nodes: 1, config: { limits: { maxValueBytes: 1_000 } } });
  const large = "v".repeat(100_000);
  await source.client.put("grows", "v");
  await source.client.put("small", "v");
  await keyvStore(source.client).set("page", large);
  const error = await startCopy(source.client, target.client).catch((reason) => reason);
  assert.is(error.code, "NOT_SUPPORTED");
  assert.match(error.message, 'entry of Keyv "keyv\\u0000:page": ');
  const copy = await startCopy(source.client, target.client, { replace: true, leaveBehind: true });
  await source.client.put("grows", large);
  const { keys, cacheEntries, leftBehind } = await copy.finish();
  const names = leftBehind.map((line) => line.split(": ")[0]);
  assert.equal([keys, cacheEntries, names], [1, 0, ['key "grows"', 'entry of Keyv "keyv\\u0000:page"']]);
  assert.equal(await contentOf(target.client), [["small", "v"]]);
});

test.virtual("a copy fails at its end if a job was added while it followed the changes", async () => {
  await using source = await testCluster({ nodes: 1 });
  await using target = await testCluster({ nodes: 1 });
  const copy = await startCopy(source.client, target.client);
  await source.client.queue("mails").push("hello");
  assert.match((await copy.finish().catch((reason) => reason)).message, 'queue "mails": 1 job. ');
});

if (NO_ETCD !== null) test.skipSlow("the command copies a cluster to etcd, and back", NO_ETCD);
else {
  test.slow(
    "the command copies a cluster to etcd while programs use it, and back, as the guide shows",
    () =>
      withCluster(1, async (cluster) => {
        await using etcd = await EtcdCluster.start(1);
        const [url = ""] = etcd.urls;
        const guide = readFileSync(path.join(PROJECT, "src/guides/how-to/use-etcd.md"), "utf8");
        const [typed = "", ...shown] = (/^```console\n\$ (.*?)^```/ms.exec(guide)?.[1] ?? "").trimEnd().split("\n");
        const client = await cluster.client();
        const other = await connect({ nodes: etcd.urls });
        const [runtime, script] = scriptCommand("conclave.ts");
        const start = (...args: readonly string[]): Running =>
          new Running(runtime, [...script, "copy", "--config", cluster.configFile, ...args], { NO_COLOR: "1" });

        await client.put("greeting", "hello");
        await client.put("bytes", Uint8Array.of(116, 101, 97));
        await useFeatures(client, "there");
        await client.queue("mails").push("hello", { id: "1" });
        const refused = start("--to-etcd", url);
        assert.is((await refused.exited).code, 1);
        assert.match(refused.errors, 'carry queue "mails": 1 job. Nothing was copied.');
        await client.machine(queues).remove({ queue: "mails", id: "1", scope: "job" });
        const there = start(
          ...typed
            .replace("http://10.0.0.1:2379", url)
            .replace(/^.* copy /, "")
            .split(" "),
        );
        await there.text(/press Ctrl-C/);
        await client.increment("visits");
        while ((await other.get("visits")) === null);
        await there.kill("SIGINT");
        assert.is((await there.exited).code, 0, there.errors);
        assert.equal(there.output.trimEnd().split("\n"), shown);
        assert.equal(await contentOf(other), await contentOf(client));
        assert.equal(await useFeatures(other, "there"), usedAgain(2));

        await useFeatures(other, "back");
        await other.put("greeting", "from etcd");
        const back = start("--from-etcd", url, "--replace");
        await back.text(/press Ctrl-C/);
        await back.kill("SIGINT");
        assert.is((await back.exited).code, 0, back.errors);
        assert.is((await client.get("greeting"))?.value, "from etcd");
        assert.equal(await useFeatures(client, "there"), usedAgain(3));
        assert.equal(await useFeatures(client, "back"), usedAgain(2));

        await etcd.request("maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE", memberID: "1" });
        const full = start("--to-etcd", url, "--prefix", "full/");
        assert.is((await full.exited).code, 1);
        assert.match(full.errors, /The new store is full.*alarm disarm/s);
        await other.close();
      }),
    { timeoutMs: 90_000 },
  );
}

test.run();
