/** Leases. */

import * as assert from "uvu/assert";
import { nextOf } from "../../features/clients.ts";
import { codeOf } from "../../support/network.ts";
import type { Feature } from "../feature.ts";

export const leases: Feature = {
  title: "[`lease`](store-and-watch-keys.md#remove-keys-when-their-process-dies)",
  addTests(test) {
    test("the end of a lease deletes the keys that were last put with it", async ([a, b], { killLeader }) => {
      const [lease, other] = [await a.lease({ ttlMs: 20_000 }), await a.lease({ ttlMs: 20_000 })];
      for (const key of ["put", "kept", "moved"]) await a.put(key, 1, { lease });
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
      const changes = b.watchPrefix("put", { fromRevision: revision + 1 });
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
