/** Copies of a store, between clusters of Conclave and to etcd and back. */

import { readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { type CopyOptions, copyStore } from "../../../src/adapters/etcd/copy.ts";
import { connect } from "../../../src/adapters/etcd/index.ts";
import type { BaseClient } from "../../../src/features/base-client.ts";
import type { Value } from "../../../src/features/key-value/payloads.ts";
import { realEnvironment } from "../../../src/platform/runtime/real-environment.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { PROJECT, Running, scriptCommand, withCluster } from "../../end-to-end/cluster.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { EtcdCluster, NO_ETCD } from "./cluster.ts";

const test = suite("etcd: copy");

const contentOf = async (client: BaseClient): Promise<unknown> =>
  (await client.list("", { limit: 10_000 })).entries.map(({ key, value }) => [key, value]);

/** Starts a copy, and waits until each change follows. */
async function startCopy(source: BaseClient, target: CopyOptions["target"], options: Partial<CopyOptions> = {}) {
  const end = new AbortController();
  let copied: Promise<number> = Promise.resolve(0);
  const keys = await new Promise<number>((resolve, reject) => {
    const required = { environment: realEnvironment, source, target, replace: false, signal: end.signal };
    copied = copyStore({ ...required, onFollowing: resolve, ...options });
    copied.catch(reject);
  });
  const finish = (): Promise<number> => {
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
  await client.deletePrefix("k/1");
  await client.put("k/2", "changed");
  while ((await target.client.get("k/2"))?.value !== "changed");
  isWriting = false;
  await writer;
  assert.is(await copy.finish(), 91);
  assert.equal(await contentOf(target.client), await contentOf(client));
});

test.virtual("of a key that changes faster than the target writes, a copy writes only the newest values", async () => {
  await using source = await testCluster({ nodes: 1 });
  await using target = await testCluster({ nodes: 1 });
  let writes = 0;
  const slow = {
    list: target.client.list.bind(target.client),
    watch: target.client.watch.bind(target.client),
    delete: target.client.delete.bind(target.client),
    async put(key: string, value: Value) {
      writes++;
      await new Promise((resolve) => setTimeout(resolve, 20));
      return target.client.put(key, value);
    },
  };
  const copy = await startCopy(source.client, slow);
  await Promise.all(Array.from({ length: 1_000 }, () => source.client.increment("n")));
  await copy.finish();
  assert.is((await target.client.get("n"))?.value, "1000");
  assert.ok(writes < 100, `${writes} writes`);
});

test.virtual("a copy into a store with other keys fails, unless they are to be replaced", async () => {
  await using source = await testCluster({ nodes: 1 });
  await using target = await testCluster({ nodes: 1 });
  await source.client.put("new", "1");
  await target.client.put("old", "1");
  assert.is(await codeOf(startCopy(source.client, target.client)), "NOT_EMPTY");
  assert.equal(await contentOf(target.client), [["old", "1"]]);
  const copy = await startCopy(source.client, target.client, { replace: true });
  assert.is(await copy.finish(), 1);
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
  assert.is(await copy.finish(), 2);
  const { entries } = await target.client.list("");
  assert.equal(
    entries.map(({ key, ttlMs = 0 }) => [key, ttlMs > 50_000 && ttlMs <= 60_000]),
    [
      ["before", true],
      ["during", true],
    ],
  );
});

if (NO_ETCD !== null) test.skip("the command copies a cluster to etcd, and back", NO_ETCD);
else {
  test.slow(
    "the command copies a cluster to etcd while programs use it, and back, as the guide shows",
    () =>
      withCluster(1, async (cluster) => {
        await using etcd = await EtcdCluster.start(1);
        const [url = ""] = etcd.urls;
        const guide = readFileSync(path.join(PROJECT, "src", "adapters", "etcd", "README.md"), "utf8");
        const [typed = "", ...shown] = (/^```console\n\$ (.*?)^```/ms.exec(guide)?.[1] ?? "").trimEnd().split("\n");
        const client = await cluster.client();
        const other = await connect({ nodes: etcd.urls });
        const [runtime, script] = scriptCommand("conclave.ts");
        const start = (...args: readonly string[]): Running =>
          new Running(runtime, [...script, "copy", "--config", cluster.configFile, ...args], { NO_COLOR: "1" });

        await client.put("greeting", "hello");
        await client.put("bytes", Uint8Array.of(116, 101, 97));
        const there = start(...typed.replace("http://10.0.0.1:2379", url).split(" ").slice(3));
        await there.text(/press Ctrl-C/);
        await client.increment("visits");
        while ((await other.get("visits")) === null);
        await there.kill("SIGINT");
        assert.is((await there.exited).code, 0, there.errors);
        assert.equal(there.output.trimEnd().split("\n"), shown);
        assert.equal(await contentOf(other), await contentOf(client));

        await other.put("greeting", "from etcd");
        const back = start("--from-etcd", url, "--replace");
        await back.text(/press Ctrl-C/);
        await back.kill("SIGINT");
        assert.is((await back.exited).code, 0, back.errors);
        assert.is((await client.get("greeting"))?.value, "from etcd");
        await other.close();
      }),
    { timeoutMs: 90_000 },
  );
}

test.run();
