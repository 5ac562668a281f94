/** The change log of the key-value store, as watches read it. */

// @heavy @deno-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import {
  encodeCommand,
  encodeQuery,
  type KeyValueCommand,
  type Operation,
  type TransactionCommand,
} from "../../../src/features/key-value/commands.ts";
import { FEED_BOUNDS, KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { type Change, decodeChanges } from "../../../src/features/key-value/responses.ts";
import type { Value } from "../../../src/features/key-value/values.ts";
import type { FeedBounds } from "../../../src/machine/change-feed.ts";
import { HISTORY_PIECE } from "../../../src/machine/pieces.ts";
import type { ChangesPage } from "../../../src/transport/protocol/changes-page.ts";
import { CONTEXT } from "../../machine/apply-context.ts";
import { fromDisk } from "../../support/pieces.ts";
import { suite } from "../../support/suite.ts";

const test = suite("key-value: change log");

/** Encodes commands for the machine, and decodes the changes. */
class Store {
  readonly machine: KeyValueMachine;

  constructor(limits?: FeedBounds) {
    this.machine = new KeyValueMachine(limits);
  }
  do(command: KeyValueCommand | TransactionCommand): void {
    this.machine.apply(encodeCommand(command), CONTEXT);
  }
  put(key: string, value: Value = ""): void {
    this.do({ op: "put", key, value });
  }
  delete(key: string): void {
    this.do({ op: "delete", key });
  }
  transaction(...success: readonly Operation[]): void {
    const limits = { maxValueBytes: 1_000_000, maxBytes: 10_000_000 };
    this.machine.apply(encodeCommand({ op: "transaction", compare: [], success, failure: [], ...limits }), CONTEXT);
  }
  putAll(...keys: readonly string[]): void {
    this.transaction(...keys.map((key) => ({ op: "put" as const, key, value: "" })));
  }
  page(prefix: string, fromRevision = 1, limit = 1_000): ChangesPage<Change> {
    return decodeChanges(
      this.machine.query(encodeQuery({ op: "changes", prefix, isExact: false, fromRevision, limit })),
    );
  }
  changes(prefix: string, fromRevision = 1, limit = 1_000): readonly Change[] {
    const page = this.page(prefix, fromRevision, limit);
    if (page.type === "compacted") throw new Error(`compacted: ${page.firstRevision}`);
    return page.changes;
  }
  poll(prefix: string, fromRevision: number): ChangesPage<Change> | null {
    const response = this.machine.poll(
      encodeQuery({ op: "changes", prefix, isExact: false, fromRevision, limit: 1_000 }),
    );
    return response === null ? null : decodeChanges(response);
  }
  firstRevision(): number {
    const page = this.page("", 0);
    return page.type === "compacted" ? page.firstRevision : 0;
  }
}

test("the log has every change, with the new value of the key", () => {
  const store = new Store();
  store.put("a", 1);
  store.do({ op: "increment", key: "a", by: 2 });
  store.do({ op: "cas", key: "a", expected: { value: 3 }, value: Uint8Array.of(1) });
  store.do({ op: "append", key: "a", value: Uint8Array.of(2), maxValueBytes: 100 });
  store.delete("a");
  assert.equal(store.changes(""), [
    { type: "put", key: "a", value: 1, revision: 1 },
    { type: "put", key: "a", value: 3, revision: 2 },
    { type: "put", key: "a", value: Uint8Array.of(1), revision: 3 },
    { type: "put", key: "a", value: Uint8Array.of(1, 2), revision: 4 },
    { type: "delete", key: "a", revision: 5 },
  ]);
});

test("deletePrefix logs a change for each key, in the order of the keys", () => {
  const store = new Store();
  for (const key of ["b/2", "a", "b/1"]) store.put(key);
  store.do({ op: "deletePrefix", prefix: "b/" });
  assert.equal(store.changes("", 4), [
    { type: "delete", key: "b/1", revision: 4 },
    { type: "delete", key: "b/2", revision: 5 },
  ]);
});

test("rejected commands, failed swaps and deletions of missing keys are not logged", () => {
  const store = new Store();
  store.put("a", "text");
  store.delete("none");
  store.do({ op: "increment", key: "a", by: 1 });
  store.do({ op: "cas", key: "a", expected: { revision: 9 }, value: "x" });
  store.do({ op: "append", key: "a", value: "long", maxValueBytes: 1 });
  assert.equal(store.page(""), { type: "changes", changes: store.changes("", 1), nextRevision: 2 });
  assert.is(store.changes("").length, 1);
});

test("a page has only changes of keys with the prefix, and the revision from which the next page continues", () => {
  const store = new Store();
  for (const key of ["a/1", "b", "a/2", "b", "b"]) store.put(key);
  const page = store.page("a/", 2);
  assert.equal(page, {
    type: "changes",
    changes: [{ type: "put", key: "a/2", value: "", revision: 3 }],
    nextRevision: 6,
  });
  assert.equal(store.page("a/", 2, 1), { ...page, nextRevision: 4 }, "a full page continues after its last change");
  assert.equal(store.page("a/", 9), { type: "changes", changes: [], nextRevision: 9 }, "a later revision");
});

test("a poll waits for a change of its keys, or until changes of other keys have filled half of the history", () => {
  const store = new Store({ maxCount: 2_002, maxBytes: 1_000_000 });
  assert.is(store.poll("a", 1), null);
  assert.is(store.poll("a", 7), null);
  store.put("b");
  assert.is(store.poll("a", 1), null, "only another key has changed");
  store.put("a");
  assert.equal(store.poll("a", 1)?.type, "changes");
  for (let i = 0; i < 999; i++) store.put("b");
  assert.is(store.poll("a", 3), null);
  store.put("b");
  assert.equal(store.poll("a", 3), { type: "changes", changes: [], nextRevision: 1_003 });
});

test("a watch that has missed nothing continues after large changes of other keys, before they are dropped", () => {
  const store = new Store();
  for (let i = 0; i < 5_000; i++) store.put("b");
  let next = 5_001;
  for (let i = 0; i < 40; i++) {
    store.put("b", new Uint8Array(900_000));
    const page = store.poll("a", next);
    if (page?.type === "changes") next = page.nextRevision;
    else assert.is(page, null);
  }
  assert.ok(next > 5_030);
});

test("a waiting watch continues from a later revision when the quota shrinks the history", () => {
  const store = new Store();
  for (let i = 0; i < 10; i++) store.put("b");
  const notices: unknown[] = [];
  store.machine.onChange((notice) => notices.push(notice));
  store.machine.trim({ ...CONTEXT.quota.capacity, historyBytes: 4_000 }, () => CONTEXT);
  assert.equal(notices, [{ type: "progress", machine: "", nextRevision: 11 }]);
  assert.equal(store.poll("a", 1), { type: "changes", changes: [], nextRevision: 11 });
});

test("a poll for anything but changes is rejected", () => {
  const { machine } = new Store();
  for (const query of [encodeQuery({ op: "get", key: "k" }), Uint8Array.of(99)]) {
    assert.throws(() => machine.poll(query), /Only a query for changes/);
  }
});

test("the oldest changes are discarded above the limit, and a request for them gets the first revision that is kept", () => {
  const store = new Store({ maxCount: 3, maxBytes: 1_000 });
  for (let i = 1; i <= 5; i++) store.put(`k${i}`);
  assert.equal(store.page("k", 2), { type: "compacted", firstRevision: 3 });
  assert.equal(
    store.poll("none", 2),
    { type: "compacted", firstRevision: 3 },
    "even if no discarded change has the prefix",
  );
  assert.equal(
    store.changes("", 3).map(({ revision }) => revision),
    [3, 4, 5],
  );
});

test("a large change discards several older ones, and a change above the size limit is not kept itself", () => {
  const store = new Store({ maxCount: 100, maxBytes: 1_000 });
  for (let i = 1; i <= 5; i++) store.put("k", new Uint8Array(100));
  assert.is(store.firstRevision(), 1);
  store.put("k", "x".repeat(600));
  assert.is(store.firstRevision(), 4);
  store.put("k", "x".repeat(1_000));
  assert.is(store.firstRevision(), 8);
  assert.is(store.poll("k", 8), null);
  store.put("k");
  assert.is(store.changes("k", 8).length, 1);
});

test("the log keeps 65,536 changes, or 8 MiB", () => {
  const [many, large] = [new Store(), new Store()];
  for (let i = 0; i < 70_000; i++) many.put("k");
  assert.is(many.firstRevision(), 70_000 - 65_536 + 1);
  for (let i = 0; i < 20; i++) large.put("k", new Uint8Array(1024 * 1024));
  assert.is(large.firstRevision(), 14);
  assert.equal(FEED_BOUNDS, { maxCount: 65_536, maxBytes: 8 * 1024 * 1024 });
});

test("pages have limits for their size and for the changes that they skip, and together they have all changes", () => {
  const store = new Store();
  for (let i = 0; i < 25_000; i++)
    store.put(i % 100 === 0 ? `a${i}` : `b${i}`, i % 100 === 0 ? "x".repeat(10_000) : "");
  const revisions: number[] = [];
  let pages = 0;
  for (let from = 1; from <= 25_000; pages++) {
    const page = store.page("a", from, 10_000);
    if (page.type === "compacted") throw new Error("compacted");
    assert.ok(page.nextRevision > from && page.nextRevision <= from + 10_000);
    assert.ok(page.changes.length <= 30);
    revisions.push(...page.changes.map(({ revision }) => revision));
    from = page.nextRevision;
  }
  assert.equal(
    revisions,
    Array.from({ length: 250 }, (_, i) => 100 * i + 1),
  );
  assert.ok(pages < 20, `${pages}`);
});

test("each change of a transaction has its own revision, and all but the last have more: true", () => {
  const store = new Store();
  store.put("b");
  store.transaction({ op: "put", key: "a", value: "1" }, { op: "get", key: "a" }, { op: "delete", key: "none" });
  store.transaction(
    { op: "delete", key: "a" },
    { op: "increment", key: "n", by: 1 },
    { op: "append", key: "b", value: "!" },
  );
  store.put("b");
  assert.equal(store.changes("", 2), [
    { type: "put", key: "a", value: "1", revision: 2 },
    { type: "delete", key: "a", revision: 3, more: true },
    { type: "put", key: "n", value: 1, revision: 4, more: true },
    { type: "put", key: "b", value: "!", revision: 5 },
    { type: "put", key: "b", value: "", revision: 6 },
  ]);
});

test("the last change that a watch receives of a transaction does not have more: true, even if other keys follow", () => {
  const store = new Store();
  store.putAll("a/1", "b/1", "a/2", "b/2");
  const found = (prefix: string) => store.changes(prefix).map(({ key, more }) => `${key}${more === true ? " …" : ""}`);
  assert.equal(found("a/"), ["a/1 …", "a/2"]);
  assert.equal(found("b/"), ["b/1 …", "b/2"]);
  assert.equal(found("a/1"), ["a/1"]);
  assert.equal(found(""), ["a/1 …", "b/1 …", "a/2 …", "b/2"], "the log itself is unchanged");
});

test("a page never ends within a transaction, even if it exceeds the limits", () => {
  const store = new Store();
  const keys = Array.from({ length: 128 }, (_, i) => `k${i}`);
  store.put("k");
  store.putAll(...keys);
  store.put("k");
  assert.is(store.changes("k", 1, 1).length, 1);
  assert.equal(store.page("k", 2, 1), { type: "changes", changes: store.changes("k", 2, 128), nextRevision: 130 });
  assert.equal(store.page("none", 2, 1), { type: "changes", changes: [], nextRevision: 131 });
  assert.is(store.changes("k", 1, 2).length, 129);
  assert.is(store.changes("k", 100, 1).length, 30, "a page that starts within a transaction has the rest of it");

  const [large, far] = [new Store(), new Store()];
  large.transaction(...keys.map((key) => ({ op: "put" as const, key, value: "x".repeat(10_000) })));
  assert.is(large.changes("k").length, 128);
  for (let i = 0; i < 9_950; i++) far.put("other");
  far.putAll(...keys);
  far.put("k");
  const page = far.page("k");
  assert.equal(
    [page.type === "changes" && page.changes.length, "nextRevision" in page && page.nextRevision],
    [128, 10_079],
  );
});

test("the changes of a transaction are discarded together, and at once if they exceed the limits", () => {
  const store = new Store({ maxCount: 5, maxBytes: 1_000 });
  store.putAll("a", "b", "c");
  store.putAll("d", "e");
  assert.is(store.firstRevision(), 1);
  store.put("f");
  assert.is(store.firstRevision(), 4);
  store.putAll("g", "h", "i", "j");
  assert.is(store.firstRevision(), 6);
  store.putAll("1", "2", "3", "4", "5", "6");
  assert.is(store.firstRevision(), 17);
  store.put("k");
  assert.equal(store.changes("", 17).length, 1);
});

const step = fc.oneof(
  fc.record({ op: fc.constant("put" as const), key: fc.constantFrom("a", "b"), value: fc.string({ maxLength: 30 }) }),
  fc.record({ op: fc.constant("delete" as const), key: fc.constantFrom("a", "b") }),
  fc.record({ op: fc.constant("increment" as const), key: fc.constantFrom("a", "n"), by: fc.nat(3) }),
  fc.record({
    op: fc.constant("transaction" as const),
    compare: fc.constant([]),
    success: fc
      .subarray(["a", "b", "n", "x"])
      .map((keys) => keys.map((key) => ({ op: "put" as const, key, value: "v" }))),
    failure: fc.constant([]),
    maxValueBytes: fc.constant(100),
    maxBytes: fc.constant(1_000),
  }),
);

test.random("a restored machine has the same change log, and discards the same changes later", (runs) =>
  fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), fc.array(step, { maxLength: 20 }), async (before, after) => {
      const limits = { maxCount: 8, maxBytes: 300 };
      const [store, restored] = [new Store(limits), new Store(limits)];
      restored.put("old", "replaced by the snapshot");
      for (const one of before) store.do(one);
      await restored.machine.restore(fromDisk(store.machine.snapshot()));
      for (const one of [null, ...after]) {
        if (one !== null) for (const machine of [store, restored]) machine.do(one);
        for (let from = 0; from <= before.length + after.length + 1; from++) {
          assert.equal(restored.page("", from), store.page("", from));
        }
      }
      assert.equal([...restored.machine.snapshot()], [...store.machine.snapshot()]);
    }),
    { numRuns: runs(50) },
  ),
);

test("a snapshot has the change log at the time of the call, even if it changes while the pieces are read", () => {
  const store = new Store({ maxCount: 4, maxBytes: 1_000 });
  for (let i = 0; i < 6; i++) store.put("k", `${i}`);
  const atOnce = [...store.machine.snapshot()];
  const pieces = store.machine.snapshot();
  for (let i = 0; i < 6; i++) store.put("k", "later");
  assert.equal([...pieces], atOnce);
});

test("a snapshot without its history keeps the keys and the revision", async () => {
  const [store, restored] = [new Store(), new Store()];
  store.put("k");
  const pieces = [...store.machine.snapshot()].filter(([kind]) => kind !== HISTORY_PIECE);
  await restored.machine.restore(fromDisk(pieces));
  assert.equal([store.machine.hasHistory, restored.machine.hasHistory], [true, false]);
  const get = encodeQuery({ op: "get", key: "k" });
  assert.equal(restored.machine.query(get), store.machine.query(get));
});

test("a snapshot with missing entries or changes, or with pieces of another one, is rejected", async () => {
  const piecesAt = (revision: number): [Uint8Array, Uint8Array] => {
    const store = new Store();
    for (let i = 1; i <= revision; i++) store.put("k", `${i}`);
    const [entries = new Uint8Array(0), changes = new Uint8Array(0)] = store.machine.snapshot();
    return [entries, changes];
  };
  const [entries, changes] = piecesAt(4);
  const [oldEntries, oldChanges] = piecesAt(3);
  const store = new Store();
  store.put("k");
  for (const pieces of [
    [],
    [changes],
    [entries, oldEntries, changes],
    [entries, oldChanges],
    [entries, changes, changes],
    [entries, changes, Uint8Array.of(3, ...changes.subarray(1))],
  ]) {
    const failure = await store.machine.restore(fromDisk(pieces)).catch((error: unknown) => error);
    assert.instance(failure, RangeError);
    assert.is(store.changes("k").length, 1);
  }
});

test("a snapshot whose changes end within a transaction is rejected", async () => {
  const store = new Store();
  store.putAll("a", "b");
  const [entries = new Uint8Array(0), changes = new Uint8Array(0)] = store.machine.snapshot();
  // The last change ends with the kind of its value, and the length of the text, which is 0.
  const forged = changes.slice();
  forged.set([0x80], forged.byteLength - 5);
  assert.is(forged.byteLength, changes.byteLength);
  await store.machine.restore(fromDisk([entries, changes]));
  const failure = await store.machine.restore(fromDisk([entries, forged])).catch((error: unknown) => error);
  assert.match(String(failure), /RangeError: the last transaction is incomplete/);
});

test.run();
