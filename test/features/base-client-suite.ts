/** The tests of all backends: a program behaves the same with each of them. */

import * as assert from "uvu/assert";
import { type Change, type Comparison, ConclaveError, type Settings } from "../../src/client.ts";
import type { BaseClient } from "../../src/features/base-client.ts";
import { codeOf } from "../support/network.ts";
import type { Suite } from "../support/suite.ts";
import { nextOf, whenAborted } from "./clients.ts";

export type AnyClient = BaseClient & { close(): Promise<void> };
type Clients = readonly [AnyClient, AnyClient, AnyClient];

/** Runs a test with three clients of an empty store, and a function that ends the leader's process. */
export type WithClients = (body: (clients: Clients, killLeader: () => Promise<void>) => Promise<void>) => Promise<void>;

interface App {
  readonly theme: string;
  readonly pageSize: number;
  readonly owners: readonly string[];
}

/** Comparisons with text in "a" and bytes in "b", whose revisions are `a` and `b`, and whether they hold. */
const comparisons = (a: number, b: number): readonly (readonly [Comparison, boolean])[] => [
  [{ key: "a", value: "1" }, true],
  [{ key: "a", value: "2" }, false],
  [{ key: "b", value: Uint8Array.of(7) }, true],
  [{ key: "b", value: "\u0007" }, false],
  [{ key: "none", value: "" }, false],
  [{ key: "a", value: { not: "2" } }, true],
  [{ key: "a", value: { not: "1" } }, false],
  [{ key: "a", value: { lessThan: "10" } }, true],
  [{ key: "a", value: { lessThan: "1" } }, false],
  [{ key: "b", value: { greaterThan: Uint8Array.of(6, 255) } }, true],
  [{ key: "b", value: { greaterThan: Uint8Array.of(7) } }, false],
  [{ key: "a", value: { greaterThan: "0", lessThan: "2" } }, true],
  [{ key: "a", value: { greaterThan: "0", lessThan: "2", not: "1" } }, false],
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

export function addSharedTests(test: Suite | Suite["slow"], withClients: WithClients): void {
  test("keys can be written, read, listed in pages, and deleted", () =>
    withClients(async ([a, b]) => {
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
      assert.is((await b.list("k/", { after: "l" })).entries.length, 0);
      assert.is((await b.delete("k/0")).existed, true);
      assert.is((await b.delete("k/0")).existed, false);
      assert.is((await b.deletePrefix("k/")).deleted, values.length - 1);
      assert.equal(
        (await b.list("")).entries.map(({ key }) => key),
        ["k", "l"],
      );
      await using _lock = await a.lock("door");
      assert.is((await b.deletePrefix("")).deleted, 2);
      assert.is(await b.tryLock("door"), null, "the store does not include locks");
    }));

  test("a value is replaced only if it is the expected one, and numbers and texts can be extended", () =>
    withClients(async ([a, b]) => {
      const { swapped, revision } = await a.cas("k", { revision: 0 }, "1");
      assert.ok(swapped);
      assert.not((await b.cas("k", { revision: 0 }, "2")).swapped);
      assert.not((await b.cas("k", { value: "2" }, "2")).swapped);
      assert.ok((await b.cas("k", { revision }, "5")).swapped);
      const sums = await Promise.all([a, b, a, b].map((client) => client.increment("k", 10)));
      assert.equal(sums.map(({ value }) => value).toSorted(), [15, 25, 35, 45]);
      assert.is((await a.append("text", "a")).bytes, 1);
      assert.is((await a.append("text", "é")).bytes, 3);
      assert.is((await a.get("text"))?.value, "aé");
      assert.is(await codeOf(a.increment("text")), "NOT_A_NUMBER");
      assert.is(await codeOf(a.append("text", Uint8Array.of(1))), "WRONG_TYPE");
      assert.is(await codeOf(a.put("k", "x".repeat(2 ** 20 + 1))), "TOO_LARGE");
      assert.is(await codeOf(a.put("k", 5 as unknown as string)), "INVALID_ARGUMENT");
      assert.is(await codeOf(a.put("k", "", { signal: AbortSignal.abort() })), "ABORTED");
    }));

  test("a transaction succeeds only if all fields of all comparisons hold", () =>
    withClients(async ([client]) => {
      const a = await client.put("a", "1");
      const b = await client.put("b", Uint8Array.of(7));
      for (const [comparison, expected] of comparisons(a.revision, b.revision)) {
        const { succeeded } = await client.transaction({ if: [comparison] });
        assert.is(succeeded, expected, JSON.stringify(comparison));
      }
      const both = (one: Comparison, other: Comparison) => client.transaction({ if: [one, other] });
      const isB: Comparison = { key: "b", revision: b.revision };
      assert.ok((await both({ key: "a", value: "1" }, isB)).succeeded);
      assert.not((await both({ key: "a", value: "1" }, { key: "b", revision: b.revision - 1 })).succeeded);
      assert.not((await both({ key: "a", value: "2" }, isB)).succeeded);
    }));

  test("a transaction changes all of its keys or none, and returns the results of its operations", () =>
    withClients(async ([a, b]) => {
      await a.put("stock", "1");
      const buy = {
        if: [{ key: "stock", value: "1" }],
        then: [{ increment: "stock", by: -1 }, { put: "sold", value: "ann" }, { get: "sold" }, { delete: "none" }],
        else: [{ get: "stock" }],
      } as const;
      const outcomes = await Promise.all([a.transaction(buy), b.transaction(buy)]);
      const [sold] = outcomes.filter(({ succeeded }) => succeeded);
      const [late] = outcomes.filter(({ succeeded }) => !succeeded);
      assert.ok(sold?.succeeded === true && late?.succeeded === false);
      const [stock, , entry, deleted] = sold.results;
      assert.equal([stock.value, entry?.value, deleted.existed], [0, "ann", false]);
      assert.is(late.results[0]?.value, "0");
      await a.put("text", "no number");
      assert.is(
        await codeOf(a.transaction({ then: [{ put: "k", value: "v" }, { increment: "text" }] })),
        "NOT_A_NUMBER",
      );
      assert.is(await a.get("k"), null);
    }));

  test("a watch yields every change once and in order, also after the leader has failed", () =>
    withClients(async ([a, b], killLeader) => {
      const { revision } = await a.put("w/1", "1");
      await a.put("other", "1");
      const fromStart = b.watch("w/", { fromRevision: revision });
      const onlyNew = a.watch("w/");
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
      const aborted = codeOf(b.watch("w/", { signal: end.signal }).next());
      end.abort();
      assert.is(await aborted, "ABORTED");
      const closed = codeOf(b.watch("w/").next());
      await b.close();
      assert.is(await closed, "CLOSED");
      assert.is(await codeOf(b.get("k")), "CLOSED");
    }));

  test("waiting clients are notified when they get the lock, and do not have to wait for their next renewal", () =>
    withClients(async (clients) => {
      const ttlMs = 3_600_000; // Renewed after a third of this time.
      const callers = clients.flatMap((client) => Array.from({ length: 20 }, () => client));
      let released = 0;
      const lockOnce = async (client: AnyClient): Promise<void> => {
        await using _lock = await client.lock("door", { ttlMs });
        released++;
      };
      await Promise.all(callers.map(lockOnce));
      assert.is(released, callers.length);
    }));

  test("a lock can be acquired only when it is free", () =>
    withClients(async ([a, b]) => {
      const lock = await a.lock("door");
      assert.is(await b.tryLock("door"), null);
      assert.is(await codeOf(b.lock("door", { signal: AbortSignal.abort() })), "ABORTED");
      const end = new AbortController();
      const waiting = codeOf(b.lock("door", { signal: end.signal }));
      end.abort();
      assert.is(await waiting, "ABORTED");
      await lock.release();
      assert.ok(lock.signal.aborted);
      assert.not(lock.isHeld);
      const next = await b.tryLock("door");
      assert.ok((next?.token ?? 0) > lock.token);
      assert.is(await codeOf(a.semaphore("s", { permits: 0 })), "INVALID_ARGUMENT");
    }));

  test("a client that is closed releases its locks", () =>
    withClients(async ([a, b]) => {
      const lock = await a.lock("door", { ttlMs: 60_000 });
      const next = b.lock("door");
      await a.close();
      assert.ok(lock.signal.aborted);
      assert.ok((await next).token > lock.token);
    }));

  test("a client can acquire a reentrant lock again, and releases it with the last release", () =>
    withClients(async ([a, b]) => {
      const [outer, inner] = await Promise.all([
        a.lock("door", { reentrant: true }),
        a.lock("door", { reentrant: true }),
      ]);
      assert.is(outer.token, inner.token);
      await inner.release();
      await inner.release();
      assert.ok(outer.isHeld);
      assert.is(await b.tryLock("door"), null);
      await outer.release();
      assert.ok(await b.tryLock("door"));
    }));

  test("the error for an argument that is out of range has its name and its limits", () =>
    withClients(async ([a]) => {
      const calls = [
        () => a.lock("door", { ttlMs: 1 }),
        () => a.elect("chief", { ttlMs: 1 }),
        () => a.lease({ ttlMs: 1 }),
      ];
      for (const call of calls) {
        const error = await call().catch((thrown: unknown) => thrown);
        assert.ok(error instanceof ConclaveError);
        assert.is(error.code, "INVALID_ARGUMENT");
        assert.is(error.message, "ttlMs must be a number from 10 to 86400000, not 1.");
      }
    }));

  test("a semaphore has at most as many holders as permits", () =>
    withClients(async ([a, b, c]) => {
      const options = { permits: 2 };
      const [first] = await Promise.all([a.semaphore("s", options), b.semaphore("s", options)]);
      let isGranted = false;
      const third = c.semaphore("s", options).then((permit) => {
        isGranted = true;
        return permit;
      });
      assert.is(await codeOf(c.semaphore("s", { permits: 3 })), "INVALID_ARGUMENT");
      assert.not(isGranted);
      await first.release();
      assert.ok((await third).token > first.token);
    }));

  test("a watch of an election yields the current leader first, and then every change", () =>
    withClients(async ([a, b, c]) => {
      const first = await a.elect("chief", { value: { at: "a" } });
      const leaders = c.watchElection("chief");
      assert.equal(await nextOf(leaders), { token: first.token, value: { at: "a" } });
      await first.proclaim("still a");
      assert.equal(await nextOf(leaders), { token: first.token, value: "still a" });
      await first.release();
      assert.is(await nextOf(leaders), null);
      const second = await b.elect("chief", { value: "b" });
      assert.equal(await nextOf(leaders), { token: second.token, value: "b" });
      assert.is(await codeOf(first.proclaim("late")), "LOST");
      await leaders.return?.();
      const others = c.watchElection("without a leader");
      assert.is(await nextOf(others), null);
      await others.return?.();
    }));

  test("a key is deleted after its time to live, unless a put replaces that, and watches see it", () =>
    withClients(async ([a, b]) => {
      const changes = b.watch("", { fromRevision: (await a.list("")).revision + 1 });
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
    }));

  test("the end of a lease deletes the keys that were last put with it", () =>
    withClients(async ([a, b], killLeader) => {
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
    }));

  test("a watch of a service yields all instances after each change", () =>
    withClients(async ([a, b, c], killLeader) => {
      const updates = c.watchInstances("search");
      assert.equal(await nextOf(updates), []);
      const options = { ttlMs: 20_000 }; // Longer than an election.
      const first = await a.register("search", { id: "1", address: "ws://one", meta: { zone: "x" }, ...options });
      const one = { id: "1", address: "ws://one", meta: { zone: "x" }, token: first.token };
      assert.equal(await nextOf(updates), [one]);
      await killLeader();
      const second = await b.register("search", { address: "ws://two", ...options });
      const two = { id: second.id, address: "ws://two", meta: null, token: second.token };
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
    }));

  test("the signal of an instance is aborted when another process registers its id", () =>
    withClients(async ([a, b]) => {
      const old = await a.register("search", { id: "1", address: "ws://old", ttlMs: 300 });
      const next = await b.register("search", { id: "1", address: "ws://new", ttlMs: 300 });
      assert.is(((await whenAborted(old.signal)) as { code: string }).code, "LOST");
      assert.is(await codeOf(old.update(1)), "LOST");
      assert.not(old.isListed);
      assert.ok(next.isListed);
      assert.is((await a.instances("search"))[0]?.address, "ws://new");
    }));

  test("settings keep their types, and can be read together", () =>
    withClients(async ([a, b]) => {
      const settings: Settings<App> = a.settings<App>("app/");
      assert.is(await settings.get("theme"), null);
      await settings.set("theme", "true");
      await settings.set("pageSize", 50);
      await settings.set("owners", ["ann", "bob"]);
      await a.put("application", "no setting");
      await b.put("app/more", "no JSON");
      const others = b.settings<App & { more: string }>("app/");
      assert.equal(await others.all(), { theme: "true", pageSize: 50, owners: ["ann", "bob"], more: "no JSON" });
      assert.equal(await others.get("owners"), ["ann", "bob"]);
      assert.ok(await settings.delete("theme"));
      assert.not(await settings.delete("theme"));
      assert.is(await settings.get("theme"), null);
      const untyped = a.settings("other/");
      assert.is(await codeOf(untyped.set("f", () => {})), "INVALID_ARGUMENT");
      assert.is(await codeOf(untyped.set("n", 1n)), "INVALID_ARGUMENT");
    }));

  test("a watch yields all settings first, and then every change, also after a change of leader", () =>
    withClients(async ([a, b], killLeader) => {
      const settings = a.settings<App>("app/");
      await settings.set("theme", "dark");
      const changes = b.settings<App>("app/").watch();
      assert.equal(await nextOf(changes), { type: "current", values: { theme: "dark" } });
      await settings.set("pageSize", 50);
      await killLeader();
      await a.put("other", "1");
      await settings.set("pageSize", 60);
      await settings.delete("theme");
      assert.equal(await nextOf(changes), { type: "set", key: "pageSize", value: 50 });
      assert.equal(await nextOf(changes), { type: "set", key: "pageSize", value: 60 });
      assert.equal(await nextOf(changes), { type: "deleted", key: "theme" });
      await changes.return?.();
      const end = new AbortController();
      const others = b.settings("app/").watch({ signal: end.signal });
      await nextOf(others);
      const failing = codeOf(others.next());
      end.abort();
      assert.is(await failing, "ABORTED");
    }));

  test("settings that are too large for one message are read in several parts", () =>
    withClients(async ([a]) => {
      const settings = a.settings<Record<string, string>>("large/");
      const text = "x".repeat(900_000);
      for (let i = 0; i < 10; i++) await settings.set(`${i}`, text);
      const all = await settings.all();
      assert.is(Object.keys(all).length, 10);
      assert.is(all["9"], text);
    }));
}
