/** Leases, and the registry of services. */

import * as assert from "uvu/assert";
import { nextOf, whenAborted } from "../../features/clients.ts";
import { codeOf } from "../../support/network.ts";
import type { Feature } from "../feature.ts";

export const leases: Feature = {
  title: "[`lease`](store-and-watch-keys.md#remove-keys-when-their-process-dies)",
  addTests(test) {
    test("the end of a lease deletes the keys that were last put with it", async ([a, b], { killLeader }) => {
      const [lease, other] = [await a.lease({ ttlMs: 20_000 }), await a.lease({ ttlMs: 20_000 })];
      for (const key of ["put", "kept", "moved"]) await a.put(key, "1", { lease });
      await a.cas("cas", { revision: 0 }, "1", { lease });
      await a.transaction({
        then: [
          { put: "transaction", value: "1", lease },
          { increment: "counter", lease },
        ],
      });
      await b.increment("counter");
      await a.increment("put", 1, { lease: other });
      await b.put("kept", "2");
      const { revision } = await a.put("moved", "2", { lease: other });
      assert.equal(await b.get("moved"), { key: "moved", value: "2", revision, isLeased: true });
      assert.is(await codeOf(a.put("k", "", { lease, ttlMs: 1_000 })), "INVALID_ARGUMENT");
      assert.is(await codeOf(b.put("k", "", { lease })), "INVALID_ARGUMENT", "the lease of another client");
      const both = [
        { increment: "k", lease },
        { increment: "l", lease: other },
      ];
      assert.is(await codeOf(a.transaction({ then: both })), "INVALID_ARGUMENT");
      await killLeader();
      const changes = b.watch("put", { fromRevision: revision + 1 });
      await lease.release();
      assert.is((await nextOf(changes)).type, "delete");
      await changes.return?.();
      assert.is(await codeOf(a.put("late", "", { lease })), "LOST");
      const keys = async (): Promise<string[]> => (await b.list("")).entries.map(({ key }) => key);
      assert.equal(await keys(), ["kept", "moved"]);
      await a.close();
      assert.equal(await keys(), ["kept"]);
    });
  },
};

export const registry: Feature = {
  title: "[`register`, `instances`, `watchInstances`](find-services.md)",
  addTests(test) {
    test("a watch of a service yields all instances after each change", async ([a, b, c], { killLeader }) => {
      const updates = c.watchInstances("search");
      assert.equal(await nextOf(updates), []);
      const options = { ttlMs: 20_000 }; // Longer than an election.
      const first = await a.register("search", { id: "1", address: "ws://one", meta: { zone: "x" }, ...options });
      const one = { id: "1", address: "ws://one", meta: { zone: "x" }, fencingToken: first.fencingToken };
      assert.equal(await nextOf(updates), [one]);
      await killLeader();
      const second = await b.register("search", { address: "ws://two", ...options });
      const two = { id: second.id, address: "ws://two", meta: null, fencingToken: second.fencingToken };
      assert.equal((await nextOf(updates)).length, 2);
      assert.equal(new Set(await c.instances("search")), new Set([one, two]));
      assert.equal(await c.instances("search/1"), []);
      assert.equal((await c.list("")).entries, [], "the store does not include instances");
      await first.update({ zone: "y" });
      assert.equal(
        (await nextOf(updates)).find(({ id }) => id === "1"),
        { ...one, meta: { zone: "y" } },
      );
      await first.unregister();
      assert.ok(first.signal.aborted);
      assert.is(await codeOf(first.update(1)), "LOST");
      assert.equal(await nextOf(updates), [two]);
      await b.close();
      assert.equal(await nextOf(updates), []);
      assert.ok(second.signal.aborted);
      assert.is(await codeOf(a.register("search", { id: "", address: "x" })), "INVALID_ARGUMENT");
    });

    test("the signal of an instance is aborted when another process registers its id", async ([a, b]) => {
      const old = await a.register("search", { id: "1", address: "ws://old", ttlMs: 300 });
      const next = await b.register("search", { id: "1", address: "ws://new", ttlMs: 300 });
      assert.is(((await whenAborted(old.signal)) as { code: string }).code, "LOST");
      assert.is(await codeOf(old.update(1)), "LOST");
      assert.not(old.isListed);
      assert.ok(next.isListed);
      assert.is((await a.instances("search"))[0]?.address, "ws://new");
    });
  },
};
