/** The commands, queries and snapshots of the key-value machine. */

// @deno-in-full @bun-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import {
  type Expected,
  encodeCommand,
  encodeQuery,
  type KeyValueCommand,
  type KeyValueQuery,
  MAX_DELETED_KEYS,
  MAX_LIST_LIMIT,
} from "../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import {
  decodePage,
  decodeResult,
  type KeyValueEntry,
  type KeyValuePage,
} from "../../../src/features/key-value/responses.ts";
import type { Value } from "../../../src/features/key-value/values.ts";
import { CONTEXT } from "../../machine/apply-context.ts";
import { cpuMs } from "../../support/cpu-time.ts";
import { fromDisk } from "../../support/pieces.ts";
import { suite } from "../../support/suite.ts";

const test = suite("key-value: machine");
const bytes = (...values: number[]): Uint8Array => new Uint8Array(values);

/** Encodes commands for the machine, and decodes the results. The result of a rejected command is its code. */
class Store {
  readonly machine = new KeyValueMachine();

  do(command: KeyValueCommand): unknown {
    const result = decodeResult(
      command.op === "deleteFirst" ? "deletePrefix" : command.op,
      this.machine.apply(encodeCommand(command), CONTEXT),
    );
    return "code" in result ? result.code : result;
  }
  put(key: string, value: Value): unknown {
    return this.do({ op: "put", key, value });
  }
  delete(key: string): unknown {
    return this.do({ op: "delete", key });
  }
  deletePrefix(prefix: string): unknown {
    return this.do({ op: "deletePrefix", prefix });
  }
  cas(key: string, expected: Expected<Value>, value: Value): unknown {
    return this.do({ op: "cas", key, expected, value });
  }
  increment(key: string, by: number): unknown {
    return this.do({ op: "increment", key, by });
  }
  append(key: string, value: Value, maxValueBytes = 100): unknown {
    return this.do({ op: "append", key, value, maxValueBytes });
  }
  ask(query: KeyValueQuery): KeyValuePage {
    return decodePage(this.machine.query(encodeQuery(query)));
  }
  get(key: string): KeyValueEntry | undefined {
    return this.ask({ op: "get", key }).entries[0];
  }
  list(prefix: string, after = "", limit = 100): KeyValuePage {
    return this.ask({ op: "list", prefix, after, limit });
  }
  keys(prefix: string, after = "", limit = 100): string {
    const { entries, more } = this.list(prefix, after, limit);
    return entries.map(({ key }) => key).join(" ") + (more ? " …" : "");
  }
}

test("get returns the last value of a key, with its type and the revision of its last change", () => {
  const store = new Store();
  assert.equal(store.put("text", "värde"), { revision: 1 });
  assert.equal(store.put("bytes", bytes(0, 255)), { revision: 2 });
  assert.equal(store.put("text", ""), { revision: 3 });
  assert.equal(store.get("text"), { key: "text", value: "", revision: 3 });
  assert.equal(store.get("bytes"), { key: "bytes", value: bytes(0, 255), revision: 2 });
  assert.is(store.get("none"), undefined);
});

test("stored bytes do not share memory with commands and responses", () => {
  for (const convert of [(bytes: Uint8Array) => bytes, (bytes: Uint8Array) => Buffer.from(bytes)]) {
    const store = new Store();
    const message = convert(encodeCommand({ op: "put", key: "k", value: bytes(1, 2, 3) }));
    store.machine.apply(message, CONTEXT);
    message.fill(0);
    const response = store.machine.query(encodeQuery({ op: "get", key: "k" }));
    response.fill(0);
    assert.equal(store.get("k")?.value, bytes(1, 2, 3));
  }
});

test("delete returns whether the key existed, and uses a revision only if it did", () => {
  const store = new Store();
  store.put("k", "v");
  assert.equal(store.delete("k"), { existed: true, revision: 2 });
  assert.equal(store.delete("k"), { existed: false, revision: 2 });
  assert.is(store.get("k"), undefined);
});

test("deletePrefix deletes only the keys with the prefix, and returns their number", () => {
  const store = new Store();
  for (const key of ["a", "b", "b/1", "b/2", "b0", "c"]) store.put(key, "");
  assert.equal(store.deletePrefix("b/"), { deleted: 2, revision: 8 });
  assert.is(store.keys(""), "a b b0 c");
  assert.equal(store.deletePrefix("b/"), { deleted: 0, revision: 8 });
  assert.equal(store.deletePrefix(""), { deleted: 4, revision: 12 });
  assert.is(store.keys(""), "");
});

test("deletePrefix deletes at most 10,000 keys, and none if there are more", () => {
  const store = new Store();
  for (let i = 0; i <= MAX_DELETED_KEYS; i++) store.put(`k${i}`, "");
  assert.is(store.deletePrefix("k"), "TOO_LARGE");
  assert.equal(store.put("other", ""), { revision: MAX_DELETED_KEYS + 2 });
  store.delete("k0");
  assert.equal(store.deletePrefix("k"), { deleted: MAX_DELETED_KEYS, revision: 2 * MAX_DELETED_KEYS + 3 });
  assert.is(store.keys(""), "other");
});

test("thousands of attempts to delete too many keys in one log entry do not block a node for seconds", () => {
  const store = new Store();
  for (let i = 0; i <= 10_000; i++) store.put(`a/${i}`, "");
  const results = Array.from({ length: 4_096 }, () => store.deletePrefix("a/"));
  assert.is(results[0], "TOO_LARGE");
  assert.equal(new Set(results.slice(100)), new Set(["BUSY"]), "only the first attempts search the keys");
});

test("cas by value swaps only a key that has this value, of the same type", () => {
  const store = new Store();
  store.put("k", "1");
  assert.equal(store.cas("k", { value: "2" }, "3"), { swapped: false, revision: 1 });
  assert.equal(store.cas("k", { value: bytes(49) }, "3"), { swapped: false, revision: 1 });
  assert.equal(store.cas("k", { value: "1" }, bytes(1, 2)), { swapped: true, revision: 2 });
  assert.equal(store.cas("k", { value: bytes(1, 3) }, "x"), { swapped: false, revision: 2 });
  assert.equal(store.cas("k", { value: bytes(1) }, "x"), { swapped: false, revision: 2 });
  assert.equal(store.cas("k", { value: bytes(1, 2, 3) }, "x"), { swapped: false, revision: 2 });
  assert.equal(store.cas("k", { value: bytes(1, 2) }, "x"), { swapped: true, revision: 3 });
  assert.equal(store.cas("none", { value: "" }, "x"), { swapped: false, revision: 3 });
  assert.is(store.get("k")?.value, "x");
  assert.is(store.get("none"), undefined);
});

test("cas by revision swaps only a key with this revision, and 0 is the revision of a missing key", () => {
  const store = new Store();
  assert.equal(store.cas("k", { revision: 1 }, "a"), { swapped: false, revision: 0 });
  assert.equal(store.cas("k", { revision: 0 }, "a"), { swapped: true, revision: 1 });
  assert.equal(store.cas("k", { revision: 0 }, "b"), { swapped: false, revision: 1 });
  store.put("other", "x");
  assert.equal(store.cas("k", { revision: 2 }, "b"), { swapped: false, revision: 2 });
  assert.equal(store.cas("k", { revision: 1 }, "b"), { swapped: true, revision: 3 });
  store.delete("k");
  assert.equal(store.cas("k", { revision: 3 }, "c"), { swapped: false, revision: 4 });
  assert.equal(store.cas("k", { revision: 0 }, "c"), { swapped: true, revision: 5 });
});

test("increment starts at 0, accepts negative numbers, and stores the sum as a number", () => {
  const store = new Store();
  assert.equal(store.increment("n", 5), { value: 5, revision: 1 });
  assert.equal(store.increment("n", -7), { value: -2, revision: 2 });
  assert.equal(store.increment("n", 2), { value: 0, revision: 3 });
  assert.is(store.get("n")?.value, 0);
  store.put("n", -41);
  assert.equal(store.increment("n", -1), { value: -42, revision: 5 });
});

test("increment of a value that is not an integer changes nothing", () => {
  const store = new Store();
  for (const value of ["", "1", 1.5, 2 ** 53, bytes(49), { encoded: bytes(129) }]) {
    store.put("n", value);
    assert.is(store.increment("n", 1), "NOT_A_NUMBER", JSON.stringify(value));
    assert.equal(store.get("n")?.value, value);
  }
});

test("increment rejects sums and values that are not safe integers", () => {
  const store = new Store();
  const max = Number.MAX_SAFE_INTEGER;
  assert.equal(store.increment("n", max), { value: max, revision: 1 });
  assert.is(store.increment("n", 1), "NOT_A_NUMBER");
  assert.equal(store.increment("n", -max), { value: 0, revision: 2 });
  assert.equal(store.increment("n", -max), { value: -max, revision: 3 });
  assert.is(store.increment("n", -1), "NOT_A_NUMBER");
  for (const value of ["9007199254740993", "-9007199254740993", "9".repeat(400)]) {
    store.put("n", value);
    assert.is(store.increment("n", value.startsWith("-") ? 2 : -2), "NOT_A_NUMBER", value);
  }
});

test("append adds text to text and bytes to bytes, and creates a missing key", () => {
  const store = new Store();
  assert.equal(store.append("t", "a"), { bytes: 1, revision: 1 });
  assert.equal(store.append("t", "ü"), { bytes: 3, revision: 2 });
  assert.is(store.get("t")?.value, "aü");
  assert.equal(store.append("b", bytes(1)), { bytes: 1, revision: 3 });
  assert.equal(store.append("b", bytes(2, 3)), { bytes: 3, revision: 4 });
  assert.equal(store.get("b")?.value, bytes(1, 2, 3));
});

test("append of another type, or above the size limit, changes nothing", () => {
  const store = new Store();
  store.put("t", "text");
  store.put("b", bytes(1));
  assert.is(store.append("t", bytes(1)), "WRONG_TYPE");
  assert.is(store.append("b", "text"), "WRONG_TYPE");
  assert.is(store.append("t", "ü", 5), "TOO_LARGE");
  assert.is(store.append("new", "abc", 2), "TOO_LARGE");
  assert.equal(store.append("t", "ü", 6), { bytes: 6, revision: 3 });
  assert.equal(store.get("b"), { key: "b", value: bytes(1), revision: 2 });
  assert.is(store.get("new"), undefined);
});

test("thousands of appends to large values in one log entry do not block a node for seconds", () => {
  const store = new Store();
  const length = 1_000_000;
  store.put("text", "€".repeat(length / 4));
  store.put("bytes", new Uint8Array(length));
  const startMs = cpuMs();
  for (let i = 1; i <= 4_096; i++) {
    assert.equal(store.append("text", "ü", length), { bytes: (length / 4) * 3 + 2 * i, revision: 2 + i });
  }
  // This takes less than 0.1 s, and about 15 s if each append measures the text again.
  assert.ok(cpuMs() - startMs < 3_000);
  const results = Array.from({ length: 4_096 }, () => store.append("bytes", bytes(1), 2 * length));
  assert.equal(new Set(results.slice(100)), new Set(["BUSY"]), "only the first appends copy the bytes");
  const append = encodeCommand({ op: "append", key: "bytes", value: bytes(1), maxValueBytes: 2 * length });
  assert.not("code" in decodeResult("append", store.machine.apply(append, { ...CONTEXT, index: 1 })), "the next entry");
});

test("list returns the keys with a prefix in order, and continues after a key", () => {
  const store = new Store();
  for (const key of ["b/2", "b/10", "a", "b", "b/1", "c", "b0", "B/1"]) store.put(key, key);
  assert.is(store.keys(""), "B/1 a b b/1 b/10 b/2 b0 c");
  assert.is(store.keys("b/"), "b/1 b/10 b/2");
  assert.is(store.keys("b/", "b/1"), "b/10 b/2");
  assert.is(store.keys("b/", "b/11"), "b/2");
  assert.is(store.keys("b/", "a"), "b/1 b/10 b/2");
  assert.is(store.keys("b/", "b/2"), "");
  assert.is(store.keys("b/", "z"), "");
  assert.is(store.keys("none"), "");
  assert.equal(store.list("c").entries, [{ key: "c", value: "c", revision: 6 }]);
});

test("list returns whether there are more keys with the prefix", () => {
  const store = new Store();
  for (const key of ["a1", "a2", "a3", "b"]) store.put(key, "");
  assert.is(store.keys("a", "", 2), "a1 a2 …");
  assert.is(store.keys("a", "a2", 2), "a3");
  assert.is(store.keys("a", "", 3), "a1 a2 a3");
  assert.is(store.keys("", "", 3), "a1 a2 a3 …");
});

test("a page has at most 10,000 keys, even if the query allows more", () => {
  const store = new Store();
  for (let i = 0; i <= MAX_LIST_LIMIT; i++) store.put(`k${i}`, "");
  const { entries, more } = store.list("k", "", 2 ** 32 - 1);
  assert.equal([entries.length, more], [MAX_LIST_LIMIT, true]);
});

test("error messages truncate long keys", () => {
  const store = new Store();
  const key = "k".repeat(1_000_000);
  store.put(key, "no number");
  const result = decodeResult(
    "increment",
    store.machine.apply(encodeCommand({ op: "increment", key, by: 1 }), CONTEXT),
  );
  assert.ok("code" in result && result.message.length < 200);
});

test("pages have a size limit, and together they have all keys", () => {
  const store = new Store();
  const value = new Uint8Array(300_000);
  for (let i = 10; i < 40; i++) store.put(`k${i}`, value);
  const keys: string[] = [];
  for (let page = store.list("k"); ; page = store.list("k", keys.at(-1))) {
    assert.ok(page.entries.length <= 8);
    keys.push(...page.entries.map(({ key }) => key));
    if (!page.more) break;
  }
  assert.equal(
    keys,
    Array.from({ length: 30 }, (_, i) => `k${i + 10}`),
  );
});

test("a key can be any text", () => {
  const store = new Store();
  const keys = ["", "\0", "a\nb", "ключ", "鍵", "🔑", "🔑🔑", "\ufeff", "\uffff", "__proto__", "é", "e\u0301"];
  for (const [i, key] of keys.entries()) store.put(key, String(i));
  for (const [i, key] of keys.entries()) assert.is(store.get(key)?.value, String(i), JSON.stringify(key));
  assert.is(store.list("").entries.length, keys.length);
  assert.is(store.keys("🔑"), "🔑 🔑🔑");
});

test("an invalid command is rejected, and changes nothing", () => {
  const store = new Store();
  store.put("k", "v");
  const valid = encodeCommand({ op: "put", key: "k", value: "other" });
  for (const command of [
    bytes(),
    bytes(0),
    bytes(99, 0, 0, 0, 0),
    valid.subarray(0, -1),
    Buffer.concat([valid, bytes(0)]),
  ]) {
    const result = decodeResult("put", store.machine.apply(command, CONTEXT));
    assert.is("code" in result && result.code, "INVALID_ARGUMENT");
  }
  assert.equal(store.get("k"), { key: "k", value: "v", revision: 1 });
});

test("the response to an invalid query is an empty page", () => {
  assert.equal(decodePage(new Store().machine.query(bytes(1, 2))), {
    entries: [],
    more: false,
    revision: 0,
  });
});

test("a page has the revision of the whole store, whichever keys it has", () => {
  const store = new Store();
  for (const key of ["a", "b", "c"]) store.put(key, "");
  store.delete("a");
  for (const page of [store.list("b"), store.list("none"), store.list("", "", 1), store.ask({ op: "get", key: "a" })]) {
    assert.is(page.revision, 4);
  }
});

const key = fc.constantFrom("a", "b", "ab", "n", "");
const value: fc.Arbitrary<Value> = fc.oneof(
  fc.string({ maxLength: 4 }),
  fc.uint8Array({ maxLength: 4 }),
  fc.constant("7"),
);
const command: fc.Arbitrary<KeyValueCommand> = fc.oneof(
  fc.record({ op: fc.constant("put" as const), key, value }),
  fc.record({ op: fc.constant("delete" as const), key }),
  fc.record({ op: fc.constant("deletePrefix" as const), prefix: key }),
  fc.record({
    op: fc.constant("cas" as const),
    key,
    expected: fc.oneof(fc.record({ value }), fc.record({ revision: fc.nat(9) })),
    value,
  }),
  fc.record({ op: fc.constant("increment" as const), key, by: fc.maxSafeInteger() }),
  fc.record({ op: fc.constant("append" as const), key, value, maxValueBytes: fc.nat(12) }),
);

/** The entries, and the next revision. */
const contentOf = (store: Store): unknown => ({
  page: store.list(""),
  nextRevision: store.cas("", { revision: 0 }, ""),
});

test("a restored machine has the same state, and gives the same results to later commands", () =>
  fc.assert(
    fc.property(fc.array(command, { maxLength: 30 }), fc.array(command, { maxLength: 10 }), async (before, after) => {
      const [store, restored] = [new Store(), new Store()];
      restored.put("old", "replaced by the snapshot");
      for (const one of before) store.do(one);
      await restored.machine.restore(fromDisk(store.machine.snapshot()));
      assert.equal(restored.list(""), store.list(""));
      for (const one of after) assert.equal(restored.do(one), store.do(one));
      assert.equal(contentOf(restored), contentOf(store));
    }),
  ));

test("a snapshot has pieces of limited size, and the state at the time of the call", async () => {
  const store = new Store();
  for (let i = 0; i < 3000; i++) store.put(`key ${i}`, `value ${i}`.repeat(10));
  const before = store.list("", "", 5000);
  const pieces = store.machine.snapshot();
  store.put("key 1", "later");
  const iterator = pieces[Symbol.iterator]();
  const taken = [iterator.next().value];
  for (let i = 0; i < 3000; i += 2) store.delete(`key ${i}`);
  store.put("zzz", "later");
  for (let next = iterator.next(); next.done !== true; next = iterator.next()) taken.push(next.value);

  assert.ok(taken.length > 3);
  assert.ok(taken.every((piece) => piece.byteLength < 100_000));
  const restored = new Store();
  await restored.machine.restore(fromDisk(taken));
  assert.equal(restored.get("key 1")?.revision, 2);
  assert.is(restored.get("zzz"), undefined);
  assert.equal(restored.list("", "", 5000), before);
  assert.equal(restored.put("next", ""), { revision: 3001 });
});

const change = fc.record({ key: fc.nat(2_000), isDeleted: fc.boolean() });

test.random("changes while a snapshot is read affect the machine, but not the snapshot", (runs) =>
  fc.assert(
    fc.property(fc.array(fc.array(change, { maxLength: 400 }), { maxLength: 12 }), (between) => {
      const store = new Store();
      const expected = new Map<string, string>();
      const put = (key: string, value: string): void => {
        store.put(key, value);
        expected.set(key, value);
      };
      // Enough keys for some hundred nodes of the tree, and several pieces.
      for (let i = 0; i < 2_000; i++) put(`k${i}`, `first ${i}`.repeat(20));
      const atOnce = [...store.machine.snapshot()];
      const read: Uint8Array[] = [];
      const pieces = store.machine.snapshot()[Symbol.iterator]();
      for (const [i, changes] of between.entries()) {
        for (const { key, isDeleted } of changes) {
          if (!isDeleted) put(`k${key}`, `later ${i}`);
          else if (expected.delete(`k${key}`)) store.delete(`k${key}`);
        }
        const { done, value } = pieces.next();
        if (done !== true) read.push(value);
      }
      for (let next = pieces.next(); next.done !== true; next = pieces.next()) read.push(next.value);
      assert.ok(atOnce.length > 5);
      assert.ok(Buffer.concat(read).equals(Buffer.concat(atOnce)));
      const { entries } = store.list("", "", 10_000);
      assert.equal(new Map(entries.map(({ key, value }) => [key, value])), new Map([...expected].sort(byKey)));
    }),
    { numRuns: runs(30) },
  ),
);

const byKey = ([a]: readonly [string, string], [b]: readonly [string, string]): number => (a < b ? -1 : 1);

test("the snapshot of a store without keys has its revision", async () => {
  const [store, restored] = [new Store(), new Store()];
  store.put("k", "v");
  store.delete("k");
  await restored.machine.restore(fromDisk(store.machine.snapshot()));
  assert.equal(restored.put("k", "v"), { revision: 3 });
});

test("invalid snapshots are rejected, and change nothing", async () => {
  const store = new Store();
  store.put("k", "v");
  const [piece = bytes()] = store.machine.snapshot();
  for (const pieces of [[bytes(1)], [piece.subarray(0, -1)], [piece, bytes(1, 2, 3)]]) {
    assert.ok(
      (await store.machine.restore(fromDisk(pieces)).then(
        () => null,
        (error) => error,
      )) instanceof RangeError,
    );
    assert.equal(store.get("k"), { key: "k", value: "v", revision: 1 });
  }
});

test.run();
