/** The client for etcd: users, certificates, other programs, and what etcd does not have. */

// @heavy @long @full-tier

import * as assert from "uvu/assert";
import { EtcdCluster, NO_ETCD } from "../../../scripts/bench/etcd-cluster.ts";
import { connect, type EtcdOptions } from "../../../src/backends/etcd/index.ts";
import { type Client, ConclaveError } from "../../../src/client.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { createAuthority, hasOpenSsl } from "../../support/authority.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("etcd: client");

const base64 = (text: string): string => Buffer.from(text).toString("base64");
const addressOf = (port: number): string => `http://127.0.0.1:${port}`;

test("everything that etcd does not have is missing in the types, and fails at once with NOT_SUPPORTED", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  await using etcd = await connect({ nodes: [addressOf(1)] });
  const members = (object: object): string[] => {
    const prototype: object | null = Object.getPrototypeOf(object);
    return prototype === null || prototype === Object.prototype
      ? []
      : [...Object.getOwnPropertyNames(prototype), ...members(prototype)];
  };
  const missing: string[] = [];
  for (const name of new Set(members(cluster.client))) {
    try {
      Reflect.get(etcd, name);
    } catch (error) {
      assert.is((error as ConclaveError).code, "NOT_SUPPORTED");
      assert.match((error as ConclaveError).message, `client.${name}: etcd has no `);
      missing.push(name);
    }
    assert.ok(missing.includes(name) || name in etcd, name);
  }
  assert.is(
    missing.toSorted().join(" "),
    "accessToken actor actors cluster command leader machine messenger on presence publish query queue subscribe",
  );
  // @ts-expect-error the types have no queues
  const readQueue = (): unknown => etcd.queue;
  assert.throws(readQueue, (error: unknown) => error instanceof ConclaveError);
  assert.is(await codeOf(etcd.get("k", { node: "n1" })), "NOT_SUPPORTED");
  const onBoth = async (client: Pick<Client, "get" | "lock">): Promise<unknown> => client.get("k");
  assert.is(await onBoth(cluster.client), null);
});

test("invalid options and keys are rejected without a request", async () => {
  for (const nodes of [[], ["ws://127.0.0.1:1"], ["localhost"], undefined as unknown as string[]]) {
    assert.is(await codeOf(connect({ nodes })), "INVALID_ARGUMENT");
  }
  await using client = await connect({ nodes: [addressOf(1)] });
  for (const key of ["", "\0", "\x01locks/"]) {
    assert.is(await codeOf(client.put(key, "")), "INVALID_ARGUMENT");
    assert.is(await codeOf(client.get(key)), "INVALID_ARGUMENT");
    assert.is(await codeOf(client.increment(key)), "INVALID_ARGUMENT");
  }
});

test("calls fail with TIMEOUT if nothing responds, and the error says what was tried", async () => {
  await using client = await connect({ nodes: [addressOf(1)], timeoutMs: 3_000 });
  const error = await client.put("k", "v").catch((reason) => reason);
  assert.is(error.code, "TIMEOUT");
  assert.match(error.message, /127\.0\.0\.1:1: .*ECONNREFUSED/);
});

if (NO_ETCD !== null) test.skipSlow("users, certificates and other programs work with etcd", NO_ETCD);
else {
  test.slow("other programs can read and write the same keys, and clients with other prefixes can't", async () => {
    await using cluster = await EtcdCluster.start(1);
    await using all = await connect({ nodes: cluster.urls });
    await using shop = await connect({ nodes: cluster.urls, prefix: "shop/" });
    await cluster.request("kv/put", { key: base64("shop/tea"), value: base64("3") });
    assert.is((await shop.get("tea"))?.value, "3");
    await all.put("shop/tea", 4);
    await all.put("milk", "1");
    const keys = async (client: typeof all): Promise<string[]> => (await client.list("")).entries.map(({ key }) => key);
    assert.equal([await keys(all), await keys(shop)], [["milk", "shop/tea"], ["tea"]]);
    const { kvs } = await cluster.request<{ kvs: { value: string }[] }>("kv/range", { key: base64("shop/tea") });
    assert.is(kvs[0]?.value, btoa("\xff\x024"));
    await using lock = await all.lock("door");
    await using other = await shop.lock("door");
    assert.ok(lock.isHeld && other.isHeld, "the locks are different ones");
  });

  test.slow("a watch that starts before the oldest revision ends with COMPACTED", async () => {
    await using cluster = await EtcdCluster.start(1);
    await using client = await connect({ nodes: cluster.urls });
    for (let i = 0; i < 5; i++) await client.put("k", `${i}`);
    await cluster.request("kv/compaction", { revision: "5" });
    const error = await client
      .watchPrefix("k", { fromRevision: 2 })
      .next()
      .catch((reason) => reason);
    assert.equal([error.code, error.details], ["COMPACTED", { firstRevision: 5 }]);
    const { value } = await client.watchPrefix("k", { fromRevision: 5 }).next();
    assert.is(value?.revision, 5);
  });

  if (!hasOpenSsl) test.skipSlow("a client with a certificate and a user can connect", "this host has no openssl");
  else {
    test.slow(
      "a client needs a certificate and a user if etcd requires them, and has only the rights of the user",
      async () => {
        const createCertificate = createAuthority("etcd-authority");
        const { ca = "", ...own } = createCertificate("etcd-client", undefined, "/O=conclave");
        const named = createCertificate("etcd-named");
        await using cluster = await EtcdCluster.start(1, createCertificate("etcd-server"));
        const nodes = cluster.urls;
        const codeWith = async (options: Omit<EtcdOptions, "nodes">): Promise<string> => {
          await using client = await connect({ nodes, ...options });
          return await codeOf(client.put("mine/k", "v"));
        };
        const tls = { ca, ...own };
        const user = { name: "ann", password: "a" };
        assert.is(await codeWith({ timeoutMs: 2_000 }), "TIMEOUT");
        assert.match(await codeWith({ tls: { ca }, timeoutMs: 2_000 }), /TIMEOUT|UNKNOWN_OUTCOME/);
        await using open = await connect({ nodes, tls, user });
        await open.put("mine/k", "works without users as well");
        await cluster.requireUser("ann", "a", "mine/");
        assert.is(await codeWith({ tls }), "FORBIDDEN");
        assert.is(await codeWith({ tls: named, user }), "FORBIDDEN", "etcd rejects certificates with a name");
        assert.is(await codeWith({ tls, user: { name: "ann", password: "wrong" } }), "FORBIDDEN");
        await using ann = await connect({ nodes, tls, user, prefix: "mine/" });
        await ann.put("k", "v");
        await using _lock = await ann.lock("door", { ttlMs: 2_000 });
        await using outside = await connect({ nodes, tls, user });
        assert.is(await codeOf(outside.put("other", "v")), "FORBIDDEN");
        assert.is(await codeOf(outside.watchPrefix("other", { fromRevision: 1 }).next()), "FORBIDDEN");
      },
    );
  }
}

test.run();
