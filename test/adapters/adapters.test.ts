/** The adapters, with the packages that they are for. */

// @every-runtime @other-packages

import Keyv from "keyv";
import * as assert from "uvu/assert";
import { keyvStore } from "../../src/adapters/keyv.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { codeOf } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { KEYV_CONFIG, KEYV_TESTS } from "./keyv-behaviour.ts";

const test = virtualSuite("adapters");

for (const [name, body] of Object.entries(KEYV_TESTS)) {
  test(`Keyv: ${name}`, async () => {
    await using cluster = await testCluster({ nodes: 1, config: KEYV_CONFIG, onEvent() {} });
    await body(Keyv, cluster.client);
  });
}

test("Keyv reads values that are too large for one response in several parts", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const store = keyvStore(cluster.client);
  const value = "x".repeat(20_000);
  const keys = Array.from({ length: 600 }, (_, i) => `key ${String(i).padStart(3, "0")}`);
  const entries = keys.map((key) => ({ key, value }));
  for (const half of [entries.slice(0, 300), entries.slice(300)]) await store.setMany(half);
  const seen: string[] = [];
  for await (const [key, found] of store.iterator()) {
    assert.is(found, value);
    seen.push(key);
  }
  assert.equal(seen, keys);
  assert.equal(
    await store.getMany([...keys, "none"]),
    [...keys, "none"].map((key) => (key === "none" ? undefined : value)),
  );
  const missing = Array.from({ length: 10_000 }, (_, i) => `${i}`.padStart(1_000, "-"));
  assert.ok((await store.hasMany(missing)).every((exists) => !exists));
});

test("Keyv lists and clears more values than one command of the store can delete", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const [store, other] = [keyvStore(cluster.client), keyvStore(cluster.client, { space: "keyv2" })];
  await store.setMany(Array.from({ length: 10_001 }, (_, i) => ({ key: `${i}`, value: "" })));
  await other.set("key", "kept");
  const count = async (): Promise<number> => {
    let entries = 0;
    for await (const _ of store.iterator()) entries++;
    return entries;
  };
  assert.is(await count(), 10_001);
  await store.clear();
  assert.equal([await count(), await other.get("key")], [0, "kept"]);
});

test("Keyv's time to live is a number of milliseconds or its text, and values with 0 do not expire", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const store = keyvStore(cluster.client);
  for (const ttl of [-1, "1h" as never]) {
    assert.is(await codeOf(store.set("key", "value", ttl)), "INVALID_ARGUMENT", String(ttl));
    assert.is(await codeOf(store.setMany([{ key: "key", value: "value", ttl }])), "INVALID_ARGUMENT", String(ttl));
  }
  assert.not(await store.has("key"));
  const endless = [0, "0", "", Number.NaN];
  await store.setMany(endless.map((ttl, i) => ({ key: `${i}`, value: "value", ttl: ttl as never })));
  await store.set("other", "value", "20" as never);
  while (await store.has("other")) await sleep(10);
  assert.equal(await store.hasMany(Object.keys(endless)), [true, true, true, true]);
});

test("values that Keyv could not replace or delete during an outage are gone afterwards", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const open = (namespace: string): Keyv => new Keyv({ store: keyvStore(cluster.client), namespace });
  const [keyv, cleared] = [open("sessions"), open("pages")];
  const keys = ["set", "setMany", "delete", "deleteMany", "again", "kept"];
  for (const one of [keyv, cleared]) await one.setMany(keys.map((key) => ({ key, value: "old" })));
  cluster.kill("n1");
  const errors: unknown[] = [];
  for (const one of [keyv, cleared]) one.on("error", (error) => errors.push(error));
  await Promise.all([
    keyv.set("set", "new"),
    keyv.setMany([{ key: "setMany", value: "new" }]),
    keyv.delete("delete"),
    keyv.deleteMany(["deleteMany"]),
    keyv.set("again", "new"),
    keyv.get("kept"),
    cleared.clear(),
  ]);
  assert.is(errors.length, 7);
  await sleep(20_000);
  await cluster.restart("n1");
  const [found] = await Promise.all([keyv.getMany(keys.slice(0, 5)), keyv.set("again", "newest")]);
  assert.equal([...found, await cleared.get("kept")], Array.from({ length: 6 }));
  await sleep(10_000);
  assert.equal(await open("sessions").getMany(keys), [undefined, undefined, undefined, undefined, "newest", "old"]);
  assert.not(await open("pages").has("kept"));
});

test("a write of Keyv that fails does not delete the value of a later write", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const store = keyvStore(cluster.client);
  const large = "x".repeat(2 ** 21);
  await Promise.allSettled([
    store.set("a", large),
    store.set("a", "new"),
    store.set("b", "old"),
    store.set("b", large),
  ]);
  assert.equal(await keyvStore(cluster.client).getMany(["a", "b"]), ["new", undefined]);
});

test.run();
