/** Tests that must pass with every supported version of Keyv. */

import type KeyvClass from "keyv";
import * as assert from "uvu/assert";
import { keyvStore } from "../../src/adapters/keyv.ts";
import type { Client } from "../../src/index.ts";
import { sleep } from "../support/virtual-time.ts";

async function entriesOf(keyv: KeyvClass): Promise<unknown[]> {
  const entries: unknown[] = [];
  for await (const entry of keyv.iterator?.(undefined) ?? []) entries.push(entry);
  return entries;
}

/** The tests need a cluster with this configuration. */
export const KEYV_CONFIG = { quotaBytes: 4 * 2 ** 20 };

export const KEYV_TESTS: Readonly<Record<string, (Keyv: typeof KeyvClass, client: Client) => Promise<void>>> = {
  "no method reads or deletes the values of another namespace": async (Keyv, client) => {
    // Keyv 5 puts the namespace in front of each key, unless `useKeyPrefix` is false. Keyv 6 never does.
    for (const useKeyPrefix of [true, false]) {
      const namespaces = [undefined, "a", "ab", ...(useKeyPrefix ? [] : ["a:b"])];
      const all = namespaces.map((namespace) => {
        const options = { store: keyvStore(client), namespace, useKeyPrefix: useKeyPrefix && namespace !== undefined };
        return new Keyv(options as never);
      });
      for (const [i, keyv] of all.entries()) {
        await keyv.set("one", i);
        await keyv.setMany([{ key: "two", value: i }]);
      }
      for (const [i, keyv] of all.entries()) {
        assert.equal([await keyv.get("one"), await keyv.getMany(["two", "b:one"])], [i, [i, undefined]]);
        assert.equal(await keyv.hasMany(["one", "ab:one", "ab:ab:one"]), [true, false, false]);
        assert.equal(await entriesOf(keyv), Object.entries({ one: i, two: i }));
        assert.is(await keyv.delete("one"), true);
        await keyv.clear();
        assert.equal([await keyv.has("two"), await entriesOf(keyv)], [false, []]);
      }
    }
  },

  "a namespace that fills the memory evicts no value of a smaller namespace": async (Keyv, client) => {
    const open = (namespace?: string, useKeyPrefix = true) =>
      new Keyv({ store: keyvStore(client), namespace, useKeyPrefix } as never);
    const small = [open("sessions"), open(undefined, false), open("pages:small", false)];
    const pages = open("pages");
    for (const keyv of small) await keyv.set("ann", "logged in");
    for (let i = 0; i < 45; i++) await pages.set(`${i}:en`, "x".repeat(100_000));
    assert.equal(await pages.hasMany(["0:en", "44:en"]), [false, true]);
    assert.equal(await Promise.all(small.map((keyv) => keyv.has("ann"))), [true, true, true]);
  },

  "instances that share a store get their own values or an error": async (Keyv, client) => {
    for (const [i, [first, second]] of [
      [{ namespace: "a" }, { namespace: "b" }],
      [{}, { namespace: "b" }],
      [
        { namespace: "a", useKeyPrefix: false },
        { namespace: "b", useKeyPrefix: false },
      ],
    ].entries()) {
      const store = keyvStore(client, { space: `shared ${i}` });
      const all = [first, second].map((options) => new Keyv({ store, ...options }));
      const errors: string[] = [];
      for (const keyv of all) keyv.on("error", ({ message }) => errors.push(message));
      for (const [value, keyv] of all.entries()) await keyv.set("key", value);
      const hasKeyPrefix = "opts" in (all[0] as object) && i < 2;
      assert.is(errors.length, hasKeyPrefix ? 0 : 2);
      for (const keyv of all) await keyv.clear();
      assert.match(errors.at(-1) ?? "", /Call keyvStore for each instance/);
      const values = await Promise.all(all.map((keyv) => keyv.get("key").catch(() => undefined)));
      assert.equal(values, hasKeyPrefix ? [0, 1] : [undefined, undefined]);
      assert.equal(await entriesOf(all[0] as KeyvClass).catch(() => []), []);
    }
  },

  "instances with the same namespace can share a store": async (Keyv, client) => {
    const store = keyvStore(client);
    const [first, second] = [new Keyv({ store, namespace: "a" }), new Keyv({ store, namespace: "a" })];
    await first.set("key", 1);
    assert.equal([await second.get("key"), await entriesOf(first)], [1, [["key", 1]]]);
  },

  "clear deletes the current namespace after a change of the namespace": async (Keyv, client) => {
    const keyv = new Keyv({ store: keyvStore(client), namespace: "old" });
    await keyv.set("key", 1);
    keyv.namespace = "new";
    await keyv.set("key", 2);
    await keyv.clear();
    assert.is(await keyv.get("key"), undefined);
    keyv.namespace = "old";
    assert.is(await keyv.get("key"), 1);
  },

  "the cluster deletes the values of set and setMany after their time to live": async (Keyv, client) => {
    const store = keyvStore(client);
    const keyv = new Keyv({ store, ttl: 200 });
    await keyv.set("long", 1, 600_000);
    await keyv.set("short", 1);
    await keyv.setMany([{ key: "brief", value: 1 }]);
    const count = async (): Promise<number> => {
      let entries = 0;
      for await (const _ of store.iterator()) entries++;
      return entries;
    };
    while ((await count()) > 1) await sleep(10);
    assert.is(await keyv.get("long"), 1);
  },

  "a write that is rejected deletes the old value": async (Keyv, client) => {
    const [keyv, other] = [new Keyv({ store: keyvStore(client) }), new Keyv({ store: keyvStore(client) })];
    keyv.on("error", () => {});
    await keyv.setMany(["a", "b", "c", "d"].map((key) => ({ key, value: "old" })));
    const large = "x".repeat(2 ** 20);
    assert.is(await keyv.set("a", large), false);
    await keyv.setMany([
      { key: "b", value: large },
      { key: "c", value: "new" },
    ]);
    assert.equal(await other.getMany(["a", "b", "c", "d"]), [undefined, undefined, undefined, "old"]);
  },

  "a time to live can be any number of years": async (Keyv, client) => {
    const keyv = new Keyv({ store: keyvStore(client) });
    for (const ttl of [2e12, Number.MAX_SAFE_INTEGER, Number.POSITIVE_INFINITY]) {
      await keyv.setMany([{ key: "many", value: `${ttl}`, ttl }]);
      assert.equal([await keyv.set("one", 1, ttl), await keyv.get("many")], [true, `${ttl}`]);
    }
  },

  "deleteMany returns the result that this version of Keyv declares": async (Keyv, client) => {
    const keyv = new Keyv({ store: keyvStore(client) });
    await keyv.set("a", 1);
    const isKeyv5 = "opts" in keyv;
    assert.equal(await keyv.deleteMany(["a", "none"]), isKeyv5 ? true : [true, false]);
    assert.equal(await keyv.deleteMany(["none"]), isKeyv5 ? false : [false]);
  },

  "a value that Keyv has not serialized causes an error, and is not stored": async (Keyv, client) => {
    const keyv = new Keyv({ store: keyvStore(client), serialize: undefined, serialization: false } as never);
    const codes: unknown[] = [];
    keyv.on("error", ({ code }) => codes.push(code));
    assert.equal([await keyv.set("key", {}), await keyv.setMany([{ key: "key", value: {} }])], [false, [false]]);
    assert.equal([codes, await keyv.has("key")], [["INVALID_ARGUMENT", "INVALID_ARGUMENT"], false]);
  },
};
