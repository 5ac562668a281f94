/** Transactions on the key-value machine. */

// @deno-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import {
  type Condition,
  encodeCommand,
  encodeQuery,
  MAX_TRANSACTION_BYTES,
  type Operation,
  type TransactionCommand,
} from "../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import {
  type Change,
  decodeChanges,
  decodePage,
  decodeTransactionOutcome,
  type KeyValueEntry,
} from "../../../src/features/key-value/responses.ts";
import type { Value } from "../../../src/features/key-value/values.ts";
import { CONTEXT } from "../../machine/apply-context.ts";
import { suite } from "../../support/suite.ts";
import { TransactionModel } from "./transaction-model.ts";

const test = suite("key-value: machine transactions");
const bytes = (...values: number[]): Uint8Array => new Uint8Array(values);

type Parts = Partial<Omit<TransactionCommand, "op">>;
const LIMITS = { maxValueBytes: 100, maxBytes: 1_000 };

const transaction = (parts: Parts): TransactionCommand => ({
  op: "transaction",
  compare: [],
  success: [],
  failure: [],
  ...LIMITS,
  ...parts,
});

/** Encodes transactions for the machine, and decodes their outcomes. The outcome of a rejected transaction is its code. */
class Store {
  readonly machine = new KeyValueMachine();

  do(parts: Parts): unknown {
    const command = transaction(parts);
    const outcome = decodeTransactionOutcome(command, this.machine.apply(encodeCommand(command), CONTEXT));
    return "code" in outcome ? outcome.code : outcome;
  }
  /** Runs operations, and returns their results. */
  results(...success: readonly Operation[]): unknown {
    const outcome = this.do({ success });
    return typeof outcome === "object" && outcome !== null && "results" in outcome ? outcome.results : outcome;
  }
  /** Returns true if all conditions hold. */
  holds(...compare: readonly Condition[]): boolean {
    const outcome = this.do({ compare });
    return typeof outcome === "object" && outcome !== null && "succeeded" in outcome && outcome.succeeded === true;
  }
  put(key: string, value: Value): void {
    this.machine.apply(encodeCommand({ op: "put", key, value }), CONTEXT);
  }
  entries(): readonly KeyValueEntry[] {
    return decodePage(this.machine.query(encodeQuery({ op: "list", prefix: "", after: "", limit: 1_000 }))).entries;
  }
  changes(prefix = "", fromRevision = 1, limit = 1_000): readonly Change[] {
    const query = encodeQuery({ op: "changes", prefix, isExact: false, fromRevision, limit });
    const page = decodeChanges(this.machine.query(query));
    return page.type === "changes" ? page.changes : [];
  }
}

const put = (key: string, value: Value): Operation => ({ op: "put", key, value });
const get = (key: string): Operation => ({ op: "get", key });
const remove = (key: string): Operation => ({ op: "delete", key });
const increment = (key: string, by: number): Operation => ({ op: "increment", key, by });
const append = (key: string, value: Value): Operation => ({ op: "append", key, value });

test("a transaction runs the first operations if all conditions hold, and the others if not", () => {
  const store = new Store();
  store.put("a", "1");
  const success = [put("a", "2")];
  const failure = [get("a")];
  const holds: Condition = { key: "a", relation: "equal", value: "1" };
  const fails: Condition = { key: "a", relation: "equal", revision: 9 };
  assert.equal(store.do({ compare: [holds, fails], success, failure }), {
    succeeded: false,
    results: [{ key: "a", value: "1", revision: 1 }],
    revision: 1,
  });
  assert.equal(store.do({ compare: [holds], success, failure }), {
    succeeded: true,
    results: [{ revision: 2 }],
    revision: 2,
  });
  assert.equal(store.do({ success: [remove("a")] }), {
    succeeded: true,
    results: [{ existed: true, revision: 3 }],
    revision: 3,
  });
  assert.equal(store.do({}), { succeeded: true, results: [], revision: 3 });
});

test("an operation has the same result as the command with its name, and its own revision", () => {
  const store = new Store();
  store.put("b", "x");
  assert.equal(
    store.results(put("a", "1"), remove("b"), increment("n", 5), append("t", "ü"), remove("none"), get("t")),
    [
      { revision: 2 },
      { existed: true, revision: 3 },
      { value: 5, revision: 4 },
      { bytes: 2, revision: 5 },
      { existed: false, revision: 5 },
      { key: "t", value: "ü", revision: 5 },
    ],
  );
  assert.equal(store.entries(), [
    { key: "a", value: "1", revision: 2 },
    { key: "n", value: 5, revision: 4 },
    { key: "t", value: "ü", revision: 5 },
  ]);
});

test("operations see the changes of earlier operations, and conditions see the state before the transaction", () => {
  const store = new Store();
  store.put("a", "old");
  store.put("b", "old");
  const outcome = store.do({
    compare: [
      { key: "a", relation: "equal", value: "old" },
      { key: "b", relation: "not", revision: 0 },
    ],
    success: [get("a"), put("a", "new"), get("a"), remove("b"), get("b"), get("none")],
  });
  assert.equal(outcome, {
    succeeded: true,
    results: [
      { key: "a", value: "old", revision: 1 },
      { revision: 3 },
      { key: "a", value: "new", revision: 3 },
      { existed: true, revision: 4 },
      null,
      null,
    ],
    revision: 4,
  });
});

test("revisions are compared as numbers, and a missing key has revision 0", () => {
  const store = new Store();
  for (const key of ["other", "k"]) store.put(key, "");
  for (const [revision, equal, less, greater] of [
    [1, false, false, true],
    [2, true, false, false],
    [3, false, true, false],
  ] as const) {
    assert.is(store.holds({ key: "k", relation: "equal", revision }), equal);
    assert.is(store.holds({ key: "k", relation: "not", revision }), !equal);
    assert.is(store.holds({ key: "k", relation: "less", revision }), less);
    assert.is(store.holds({ key: "k", relation: "greater", revision }), greater);
  }
  assert.ok(store.holds({ key: "none", relation: "equal", revision: 0 }));
  assert.ok(store.holds({ key: "none", relation: "less", revision: 1 }));
  assert.not(store.holds({ key: "none", relation: "greater", revision: 0 }));
  assert.not(store.holds({ key: "none", relation: "not", revision: 0 }));
});

const RELATIONS = ["equal", "not", "less", "greater"] as const;

test("numbers are ordered by their size", () => {
  const numbers = [-10, -9, 0, 0.5, 9, 10, 1e21];
  for (const value of numbers) {
    const store = new Store();
    store.put("k", value);
    for (const other of numbers) {
      const found = RELATIONS.map((relation) => store.holds({ key: "k", relation, value: other }));
      assert.equal(found, [value === other, value !== other, value < other, value > other], `${value} ${other}`);
    }
  }
});

test("values other than numbers are only equal or unequal", () => {
  const values: Value[] = ["", "a", "\x01", bytes(), bytes(1), { encoded: bytes(1) }, { encoded: bytes(2) }];
  for (const value of values) {
    const store = new Store();
    store.put("k", value);
    for (const other of [...values, 1]) {
      assert.is(store.holds({ key: "k", relation: "equal", value: other }), value === other);
      assert.is(store.holds({ key: "k", relation: "not", value: other }), value !== other);
      assert.is(store.do({ compare: [{ key: "k", relation: "less", value: other }] }), "NOT_A_NUMBER");
    }
  }
});

test("no condition on the value of a missing key holds", () => {
  const store = new Store();
  for (const relation of ["equal", "not", "less", "greater"] as const) {
    for (const value of ["", "x", bytes()]) assert.not(store.holds({ key: "none", relation, value }));
  }
});

for (const [what, code, operation] of [
  ["increments text", "NOT_A_NUMBER", increment("text", 1)],
  ["appends bytes to text", "WRONG_TYPE", append("text", bytes(1))],
  ["makes a value too large", "TOO_LARGE", append("text", "x".repeat(100))],
  ["changes a key twice", "INVALID_ARGUMENT", put("a", "3")],
  ["puts and deletes a key", "INVALID_ARGUMENT", remove("a")],
] as const) {
  test(`a transaction that ${what} is rejected with ${code}, and changes nothing`, () => {
    const store = new Store();
    store.put("text", "t");
    store.put("old", "o");
    const before = store.entries();
    const all = [put("a", "1"), remove("old"), put("b", "2"), operation];
    assert.is(store.do({ success: all }), code);
    assert.is(store.do({ compare: [{ key: "a", relation: "not", revision: 0 }], failure: all }), code);
    assert.equal(store.entries(), before);
    assert.is(store.changes().length, 2);
    assert.equal(store.do({}), { succeeded: true, results: [], revision: 2 });
  });
}

test("operations that do not run can't make a transaction fail", () => {
  const store = new Store();
  store.put("text", "t");
  assert.equal(store.do({ success: [put("a", "1")], failure: [increment("text", 1)] }), {
    succeeded: true,
    results: [{ revision: 2 }],
    revision: 2,
  });
});

test("the bytes that a transaction writes and reads have limits, even if the command allows more", () => {
  const store = new Store();
  for (const key of ["a", "b", "c"]) store.put(key, "x".repeat(90));
  const grow = [append("a", "y"), append("b", "y"), append("c", "y")];
  assert.is(store.do({ success: grow, maxBytes: 275 }), "TOO_LARGE");
  assert.is(store.changes().length, 3);
  assert.is(store.do({ success: [get("a"), get("b"), get("c"), put("d", "")], maxBytes: 272 }), "RESPONSE_TOO_LARGE");
  assert.is(store.changes().length, 3);
  assert.is(typeof store.do({ success: [get("a"), get("b"), get("c")], maxBytes: 273 }), "object");
  assert.is(typeof store.do({ success: grow, maxBytes: 276 }), "object");

  store.put("large", new Uint8Array(MAX_TRANSACTION_BYTES / 4));
  const unlimited = { maxValueBytes: Number.MAX_SAFE_INTEGER, maxBytes: Number.MAX_SAFE_INTEGER };
  assert.is(store.do({ success: Array(128).fill(get("large")), ...unlimited }), "RESPONSE_TOO_LARGE");
  const copies = Array.from({ length: 5 }, (_, i) => append("large", bytes(i)));
  assert.is(store.do({ success: copies.slice(0, 2), ...unlimited }), "INVALID_ARGUMENT");
});

test("bytes that a transaction stores do not share memory with the command", () => {
  const store = new Store();
  const message = encodeCommand(transaction({ success: [put("k", bytes(1, 2, 3))] }));
  store.machine.apply(message, CONTEXT);
  message.fill(0);
  assert.equal(store.entries(), [{ key: "k", value: bytes(1, 2, 3), revision: 1 }]);
});

const key = fc.constantFrom("a", "b", "ab", "n");
const value: fc.Arbitrary<Value> = fc.oneof(
  fc.constantFrom<Value>(7, -1, "7", "x", ""),
  fc.string({ maxLength: 3 }),
  fc.uint8Array({ maxLength: 2 }),
);
const relation = fc.constantFrom(...RELATIONS);
const condition: fc.Arbitrary<Condition> = fc.oneof(
  fc.record({ key, relation, value }),
  fc.record({ key, relation, revision: fc.nat(12) }),
);
const operation: fc.Arbitrary<Operation> = fc.oneof(
  fc.record({ op: fc.constant("get" as const), key }),
  fc.record({ op: fc.constant("put" as const), key, value }),
  fc.record({ op: fc.constant("delete" as const), key }),
  fc.record({ op: fc.constant("increment" as const), key, by: fc.integer({ min: -9, max: 9 }) }),
  fc.record({ op: fc.constant("append" as const), key, value }),
);
const command = fc
  .record({
    compare: fc.array(condition, { maxLength: 2 }),
    success: fc.array(operation, { maxLength: 4 }),
    failure: fc.array(operation, { maxLength: 4 }),
    maxValueBytes: fc.constantFrom(1, 1, 100),
  })
  .map(transaction);

test.random("random transactions have the same outcomes as in a simple model", async (runs) => {
  const seen = new Set<string>();
  await fc.assert(
    fc.property(fc.array(command, { maxLength: 12 }), (commands) => {
      const [store, model] = [new Store(), new TransactionModel()];
      for (const one of commands) {
        const expected = model.do(one);
        assert.equal(store.do(one), expected);
        assert.equal(store.entries(), model.entries());
        seen.add(
          typeof expected === "string" ? expected : (expected as { succeeded: boolean }).succeeded ? "then" : "else",
        );
      }
      assert.equal(store.changes(), model.changes);
    }),
    { numRuns: runs(2_000) },
  );
  for (const what of ["then", "else", "INVALID_ARGUMENT", "NOT_A_NUMBER", "WRONG_TYPE", "TOO_LARGE"]) {
    assert.ok(seen.has(what), what);
  }
});

test.run();
