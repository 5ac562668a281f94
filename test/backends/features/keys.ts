/** The key-value store, and the features that are only its keys. */

import * as assert from "uvu/assert";
import type { Change, Comparison } from "../../../src/client.ts";
import { nextOf } from "../../features/clients.ts";
import { codeOf } from "../../support/network.ts";
import { callDuringFailover, type Feature } from "../feature.ts";

/** Comparisons, and whether they hold. `a` and `b` are the revisions of the text in "a" and of the bytes in "b". */
const comparisons = (a: number, b: number): readonly (readonly [Comparison, boolean])[] => [
  [{ key: "a", value: "1" }, true],
  [{ key: "a", value: "2" }, false],
  [{ key: "b", value: Uint8Array.of(7) }, true],
  [{ key: "b", value: "\u0007" }, false],
  [{ key: "none", value: "" }, false],
  [{ key: "a", value: { not: "2" } }, true],
  [{ key: "a", value: { not: "1" } }, false],
  [{ key: "a", value: 2 }, false],
  [{ key: "nine", value: 9 }, true],
  [{ key: "nine", value: "sold out" }, false],
  [{ key: "nine", value: { lessThan: 10 } }, true],
  [{ key: "nine", value: { lessThan: 9 } }, false],
  [{ key: "nine", value: { greaterThan: 19 } }, false],
  [{ key: "nine", value: { greaterThan: -10, lessThan: 9.5 } }, true],
  [{ key: "nine", value: { greaterThan: 8, lessThan: 10, not: 9 } }, false],
  [{ key: "none", value: { lessThan: 1 } }, false],
  [{ key: "flag", value: true }, true],
  [{ key: "flag", value: null }, false],
  [{ key: "flag", value: { not: false } }, true],
  [{ key: "b", revision: b }, true],
  [{ key: "b", revision: b - 1 }, false],
  [{ key: "none", revision: 0 }, true],
  [{ key: "b", revision: { not: b - 1 } }, true],
  [{ key: "b", revision: { lessThan: b + 1, greaterThan: b - 1 } }, true],
  [{ key: "b", revision: { lessThan: b } }, false],
  [{ key: "b", revision: { greaterThan: b } }, false],
  [{ key: "a", exists: true }, true],
  [{ key: "a", exists: false }, false],
  [{ key: "none", exists: true }, false],
  [{ key: "none", exists: false }, true],
  [{ key: "a", exists: true, value: "1", revision: a }, true],
  [{ key: "a", exists: true, value: "1", revision: a + 1 }, false],
  [{ key: "a", exists: true, value: "2", revision: a }, false],
  [{ key: "a", exists: false, value: "1", revision: a }, false],
];

export const keys: Feature = {
  title: "[keys](store-and-watch-keys.md): `get`, `put`, `list`, `cas`, `increment`, `append`, `delete`",
  addTests(test) {
    test("keys can be written, read, listed in pages, and deleted", async ([a, b]) => {
      assert.is(await a.get("k/1"), null);
      const values = ["", "tea", "ÿ𝄞\0", Uint8Array.of(), Uint8Array.of(116, 101, 97), Uint8Array.of(255, 0, 1, 128)];
      const revisions: number[] = [];
      for (const [i, value] of values.entries()) {
        const { revision } = await a.put(`k/${i}`, value);
        revisions.push(revision);
        assert.equal(await b.get(`k/${i}`), { key: `k/${i}`, value, revision });
        assert.ok((await a.cas(`k/${i}`, { value }, value)).swapped);
      }
      assert.equal(
        revisions,
        revisions.toSorted((one, other) => one - other),
      );
      await a.put("k", "before");
      await a.put("l", "after");
      const first = await b.list("k/", { limit: 4 });
      assert.equal([first.entries.map(({ key }) => key), first.more], [["k/0", "k/1", "k/2", "k/3"], true]);
      const second = await b.list("k/", { after: "k/3", consistency: "stale" });
      assert.equal([second.entries.map(({ value }) => value), second.more], [values.slice(4), false]);
      assert.is((await b.list("")).entries.length, values.length + 2);
      assert.is((await b.list("k/", { after: "k/9" })).entries.length, 0);
      assert.is(await codeOf(b.list("k/", { after: "3" })), "INVALID_ARGUMENT");
      assert.is((await b.delete("k/0")).existed, true);
      assert.is((await b.delete("k/0")).existed, false);
      assert.is((await b.deletePrefix("k/")).deleted, values.length - 1);
      assert.equal(
        (await b.list("")).entries.map(({ key }) => key),
        ["k", "l"],
      );
      await using _lock = await a.lock("door");
      assert.is((await b.store.deletePrefix("")).deleted, 2);
      assert.is(await b.tryLock("door"), null, "the store does not include locks");
    });

    test("deletePrefix rejects a prefix that is empty, or ends in a letter or digit of any script", async ([
      client,
    ]) => {
      const prefixes = ["", "carts/7", "carts/ann", "carts/é", "carts/e\u0301", "carts/東", "carts/٧", "carts/𐐀"];
      for (const prefix of prefixes) {
        await client.put(`${prefix}0`, "");
        assert.is(await codeOf(client.deletePrefix(prefix)), "INVALID_ARGUMENT", prefix);
      }
      assert.is((await client.list("")).entries.length, prefixes.length);
      for (const prefix of ["carts/7/", "carts:7:", "carts-7-"])
        assert.is((await client.deletePrefix(prefix)).deleted, 0);
    });

    test("a value is replaced only if it is the expected one, and numbers and strings can be extended", async ([
      a,
      b,
    ]) => {
      const { swapped, revision } = await a.cas("k", { revision: 0 }, "1");
      assert.ok(swapped);
      assert.not((await b.cas("k", { revision: 0 }, "2")).swapped);
      assert.not((await b.cas("k", { value: "2" }, "2")).swapped);
      assert.ok((await b.cas("k", { revision }, 5)).swapped);
      const sums = await Promise.all([a, b, a, b].map((client) => client.increment("k", 10)));
      assert.equal(sums.map(({ value }) => value).toSorted(), [15, 25, 35, 45]);
      assert.is((await a.append("text", "a")).bytes, 1);
      assert.is((await a.append("text", "é")).bytes, 3);
      assert.is((await a.get("text"))?.value, "aé");
      assert.is(await codeOf(a.increment("text")), "NOT_A_NUMBER");
      assert.is(await codeOf(a.append("text", Uint8Array.of(1))), "WRONG_TYPE");
      assert.is(await codeOf(a.put("k", "x".repeat(2 ** 20 + 1))), "TOO_LARGE");
      assert.is(await codeOf(a.put("k", undefined)), "INVALID_ARGUMENT");
      assert.is(await codeOf(a.put("k", "", { signal: AbortSignal.abort() })), "ABORTED");
    });
  },
};

export const transactions: Feature = {
  title: "[`transaction`](store-and-watch-keys.md)",
  addTests(test) {
    test("a transaction succeeds only if all fields of all comparisons hold", async ([client]) => {
      const a = await client.put("a", "1");
      const b = await client.put("b", Uint8Array.of(7));
      await Promise.all([client.put("nine", 9), client.put("flag", true)]);
      for (const [comparison, expected] of comparisons(a.revision, b.revision)) {
        const { succeeded } = await client.transaction({ if: [comparison] });
        assert.is(succeeded, expected, JSON.stringify(comparison));
      }
      const both = (one: Comparison, other: Comparison) => client.transaction({ if: [one, other] });
      const isB: Comparison = { key: "b", revision: b.revision };
      assert.ok((await both({ key: "a", value: "1" }, isB)).succeeded);
      assert.not((await both({ key: "a", value: "1" }, { key: "b", revision: b.revision - 1 })).succeeded);
      assert.not((await both({ key: "a", value: "2" }, isB)).succeeded);
    });

    test("a string that stands for a number, or a comparison with an object, is rejected", async ([client]) => {
      await Promise.all([client.put("text", "9"), client.put("number", 9), client.put("user", { name: "ann" })]);
      const compare = (key: string, value: unknown) => client.transaction({ if: [{ key, value } as Comparison] });
      assert.is(await codeOf(client.increment("text")), "NOT_A_NUMBER");
      assert.is(await codeOf(compare("text", { greaterThan: 19 })), "NOT_A_NUMBER");
      assert.is(await codeOf(compare("number", { greaterThan: "19" })), "INVALID_ARGUMENT");
      assert.is(await codeOf(compare("text", { not: 9 })), "WRONG_TYPE");
      assert.is(await codeOf(client.cas("text", { value: 9 }, 8)), "WRONG_TYPE");
      assert.is(await codeOf(client.cas("number", { value: "9" }, "8")), "WRONG_TYPE");
      assert.is(await codeOf(client.append("number", "0")), "WRONG_TYPE");
      assert.match(String(await compare("user", { name: "ann" }).catch(String)), /Compare its `revision`/);
      assert.is(await codeOf(client.cas("user", { value: { name: "ann" } as never }, null)), "INVALID_ARGUMENT");
      assert.ok((await client.cas("number", { value: 9 }, -0)).swapped);
      assert.ok((await client.cas("number", { value: 0 }, 1)).swapped);
    });

    test("a transaction changes all of its keys or none, and returns the results of its operations", async ([a, b]) => {
      await a.put("stock", 1);
      const buy = {
        if: [{ key: "stock", value: 1 }],
        then: [{ increment: "stock", by: -1 }, { put: "sold", value: "ann" }, { get: "sold" }, { delete: "none" }],
        else: [{ get: "stock" }],
      } as const;
      const outcomes = await Promise.all([a.transaction(buy), b.transaction(buy)]);
      const [sold] = outcomes.filter(({ succeeded }) => succeeded);
      const [late] = outcomes.filter(({ succeeded }) => !succeeded);
      assert.ok(sold?.succeeded === true && late?.succeeded === false);
      const [stock, , entry, deleted] = sold.results;
      assert.equal([stock.value, entry?.value, deleted.existed], [0, "ann", false]);
      assert.is(late.results[0]?.value, 0);
      await a.put("text", "no number");
      assert.is(
        await codeOf(a.transaction({ then: [{ put: "k", value: "v" }, { increment: "text" }] })),
        "NOT_A_NUMBER",
      );
      assert.is(await a.get("k"), null);
    });
  },
};

export const watches: Feature = {
  title: "[`watch`, `watchPrefix`](store-and-watch-keys.md)",
  addTests(test) {
    test("a watch of one key gets no change of a longer key, and rejects a prefix", async ([client]) => {
      const changes = client.watch("orders/7");
      await client.put("orders/70", "paid");
      await client.transaction({ then: ["orders/7", "orders/7/tea"].map((put) => ({ put, value: "paid" })) });
      await client.delete("orders/70");
      await client.delete("orders/7");
      const [first, second] = [await nextOf(changes), await nextOf(changes)];
      assert.equal([first.key, first.more, second.key, second.type], ["orders/7", undefined, "orders/7", "delete"]);
      for (const prefix of ["", "orders/"]) assert.throws(() => client.watch(prefix), /Call `watchPrefix`/);
    });

    test("a watch yields every change once and in order, also after the leader has failed", async ([a, b], {
      killLeader,
    }) => {
      const { revision } = await a.put("w/1", "1");
      await a.put("other", "1");
      const fromStart = b.watchPrefix("w/", { fromRevision: revision });
      const onlyNew = a.watchPrefix("w/");
      const next = nextOf(onlyNew);
      await a.put("w/2", "2");
      assert.is((await next).key, "w/2");
      assert.equal(await nextOf(fromStart), { type: "put", key: "w/1", value: "1", revision });
      await killLeader();
      await a.delete("w/1");
      await a.transaction({ then: [{ put: "w/3", value: "3" }, { delete: "w/2" }] });
      const changes: Change[] = [];
      while (changes.length < 4) changes.push(await nextOf(fromStart));
      assert.equal(
        changes.map(({ type, key, more = false }) => [type, key, more]),
        [
          ["put", "w/2", false],
          ["delete", "w/1", false],
          ["put", "w/3", true],
          ["delete", "w/2", false],
        ],
      );
      const waiting = fromStart.next();
      await fromStart.return?.();
      assert.is((await waiting).done, true);
      const end = new AbortController();
      const aborted = codeOf(b.watchPrefix("w/", { signal: end.signal }).next());
      end.abort();
      assert.is(await aborted, "ABORTED");
      const closed = codeOf(b.watchPrefix("w/").next());
      await b.close();
      assert.is(await closed, "CLOSED");
      assert.is(await codeOf(b.get("k")), "CLOSED");
    });
  },
};

export const expiry: Feature = {
  title: "[`ttlMs` of a key](store-and-watch-keys.md)",
  addTests(test) {
    test("a key is deleted after its time to live, unless a put replaces that, and watches see it", async ([a, b]) => {
      const changes = b.watchPrefix("", { fromRevision: (await a.list("")).revision + 1 });
      const ttlMs = 3_000;
      await a.put("kept", "1", { ttlMs });
      await a.put("kept", "2");
      await a.put("longer", "1", { ttlMs });
      await a.cas("longer", { value: "1" }, "2", { ttlMs: 60_000 });
      await a.put("put", "1", { ttlMs });
      await a.append("put", "2");
      await a.cas("cas", { revision: 0 }, "1", { ttlMs });
      await a.transaction({ then: [{ put: "transaction", value: "1", ttlMs }] });
      await a.increment("counter", 1, { ttlMs });
      const second = await b.increment("counter", 1, { ttlMs: 60_000 });
      assert.ok(second.value === 2 && Number(second.ttlMs) <= ttlMs, "the first increment has started the time");
      const expired: string[] = [];
      for await (const { type, key } of changes) if (type === "delete" && expired.push(key) === 4) break;
      assert.equal(expired.toSorted(), ["cas", "counter", "put", "transaction"]);
      const [kept, longer, other] = (await b.list("")).entries;
      assert.equal([kept?.key, kept?.ttlMs, longer?.key, other], ["kept", undefined, "longer", undefined]);
      assert.ok(Number(longer?.ttlMs) > ttlMs && Number(longer?.ttlMs) <= 60_000 - ttlMs / 2);
      for (const wrong of [0, -1, Number.NaN, Number.POSITIVE_INFINITY]) {
        assert.is(await codeOf(a.put("k", "", { ttlMs: wrong })), "INVALID_ARGUMENT");
        assert.is(await codeOf(a.transaction({ then: [{ increment: "k", ttlMs: wrong }] })), "INVALID_ARGUMENT");
      }
      await a.put("k", "", { ttlMs: Number.MAX_SAFE_INTEGER });
    });
  },
};

export const counters: Feature = {
  title: "[`counter`](store-and-watch-keys.md#count-across-processes)",
  addTests(test) {
    test("a counter has the sum of what all clients have added, also after a change of leader", async ([a], store) => {
      const { results, unknown } = await callDuringFailover(store, (client) => client.counter("visits").add());
      assert.is(new Set(results).size, results.length);
      const visits = a.counter("visits");
      const sum = await visits.get();
      assert.ok(sum >= 30 - unknown && sum <= 30, `the sum is ${sum}`);
      assert.is(await visits.add(-sum - 1), -1);
      await visits.reset();
      assert.is(await visits.get(), 0);
      await visits.reset(7);
      assert.is(await visits.add(0), 7);
      assert.is(await a.counter("none").get(), 0);
      await a.put("text", "1.5");
      assert.is(await codeOf(a.counter("text").get()), "NOT_A_NUMBER");
      assert.is(await codeOf(a.counter("text").reset(0.5)), "NOT_A_NUMBER");
    });
  },
};
