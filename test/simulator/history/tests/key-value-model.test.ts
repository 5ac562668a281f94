/** The model of the key-value store accepts what the real store returns, and nothing else. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { suite } from "../../../support/suite.ts";
import { type Call, History } from "../history.ts";
import { getStoreSpan, type KeyValueOperation, type KeyValueResult, keyValueModel } from "../key-value-model.ts";
import { checkLinearizability } from "../linearizability.ts";
import { checkClientOrder, checkRealTimeOrder } from "../order.ts";
import { accepts, createSequence, rejects, type Step, Store } from "./key-value-histories.ts";
import { changeResult, createHistory, getEndOrders, isLinearizable, schedules } from "./random-histories.ts";

const test = suite("testing: key-value model");

const key = "k";

const put = (value: string, revision: number): Step => [{ op: "put", key, value }, { revision }];
const get = (value: string, revision: number): Step => [
  { op: "get", key },
  { value, revision },
];
const getNothing: Step = [{ op: "get", key }, null];
const unknown = (operation: KeyValueOperation): Step => [operation, "unknown"];
const unknownPut = (value: string): Step => unknown({ op: "put", key, value });

test("a get returns the value and the revision of the last change", () => {
  accepts(getNothing, put("1", 3), get("1", 3), put("2", 7), get("2", 7));
  rejects(put("1", 3), getNothing);
  rejects(put("1", 3), get("2", 3));
  rejects(put("1", 3), get("1", 4));
  rejects(put("1", 3), put("2", 7), get("2", 3));
  rejects(get("1", 3));
});

test("each change of a key has a higher revision than the one before", () => {
  rejects(put("1", 3), put("2", 3));
  rejects(put("1", 3), put("2", 2));
  rejects(
    [
      { op: "delete", key },
      { existed: false, revision: 5 },
    ],
    put("1", 5),
  );
});

test("a delete returns whether the key existed, and the revision of the store if it did not", () => {
  accepts(
    put("1", 3),
    [
      { op: "delete", key },
      { existed: true, revision: 4 },
    ],
    getNothing,
  );
  accepts(
    put("1", 3),
    [
      { op: "delete", key },
      { existed: true, revision: 4 },
    ],
    put("2", 5),
  );
  accepts(
    [
      { op: "delete", key },
      { existed: false, revision: 0 },
    ],
    getNothing,
  );
  rejects(put("1", 3), [
    { op: "delete", key },
    { existed: false, revision: 3 },
  ]);
  rejects([
    { op: "delete", key },
    { existed: true, revision: 3 },
  ]);
  rejects(
    put("1", 3),
    [
      { op: "delete", key },
      { existed: true, revision: 4 },
    ],
    get("1", 3),
  );
  rejects(put("1", 3), [
    { op: "delete", key },
    { existed: true, revision: 3 },
  ]);
});

const cas = (expected: string | number, value: string, swapped: boolean, revision: number): Step => [
  { op: "cas", key, expected: typeof expected === "string" ? { value: expected } : { revision: expected }, value },
  { swapped, revision },
];

test("a cas by value succeeds if and only if the key has this value", () => {
  accepts(put("1", 3), cas("1", "2", true, 4), get("2", 4));
  accepts(put("1", 3), cas("x", "2", false, 9), get("1", 3), put("3", 10));
  rejects(put("1", 3), cas("x", "2", true, 4));
  rejects(put("1", 3), cas("1", "2", false, 3));
  rejects(put("1", 3), cas("x", "2", false, 9), get("2", 10));
  rejects(put("1", 3), cas("x", "2", false, 9), put("3", 9));
  rejects(put("1", 3), cas("x", "2", false, 2));
  rejects(cas("", "2", true, 1));
});

test("a cas by revision succeeds if and only if the key has this revision, which is 0 if it does not exist", () => {
  accepts(cas(0, "1", true, 1), cas(0, "2", false, 1), cas(1, "2", true, 2));
  rejects(put("1", 3), cas(3, "2", false, 3));
  rejects(put("1", 3), cas(2, "2", true, 4));
  rejects(put("1", 3), cas(0, "2", true, 4));
});

test("an increment returns the sum, and an append the length in bytes", () => {
  const increment = (by: number, value: number, revision: number): Step => [
    { op: "increment", key, by },
    { value, revision },
  ];
  const append = (value: string, bytes: number, revision: number): Step => [
    { op: "append", key, value },
    { bytes, revision },
  ];
  accepts(increment(5, 5, 1), increment(-7, -2, 2), increment(0, -2, 3));
  rejects(increment(5, 5, 1), get("5", 1));
  rejects(increment(5, 5, 1), append("0", 2, 2));
  rejects(increment(5, 5, 1), increment(1, 5, 2));
  rejects(put("one", 1), increment(1, 1, 2));
  accepts(append("ü", 2, 1), append("€", 5, 2), get("ü€", 2));
  rejects(append("ü", 2, 1), append("€", 3, 2));
  rejects(append("a", 1, 1), append("a", 2, 2), get("a", 2));
});

test("a text and its bytes are different values", () => {
  const bytes = (...list: number[]) => Uint8Array.from(list);
  const start: Step = [{ op: "put", key, value: bytes(1, 2) }, { revision: 1 }];
  accepts(
    start,
    [
      { op: "append", key, value: bytes(3) },
      { bytes: 3, revision: 2 },
    ],
    [
      { op: "get", key },
      { value: bytes(1, 2, 3), revision: 2 },
    ],
  );
  rejects(start, [
    { op: "get", key },
    { value: bytes(1, 3), revision: 1 },
  ]);
  rejects(start, [
    { op: "get", key },
    { value: bytes(1), revision: 1 },
  ]);
  rejects(start, [
    { op: "get", key },
    { value: "\u0001\u0002", revision: 1 },
  ]);
  rejects(start, [
    { op: "append", key, value: "3" },
    { bytes: 3, revision: 2 },
  ]);
  rejects(put('{"bytes":[1]}', 1), [
    { op: "get", key },
    { value: bytes(1), revision: 1 },
  ]);
});

test("a change with an unknown outcome has an unknown revision until a result contains it", () => {
  accepts(put("1", 3), unknownPut("2"), get("2", 9), get("2", 9), get("2", 9));
  rejects(put("1", 3), unknownPut("2"), get("2", 9), get("2", 8));
  rejects(put("1", 3), unknownPut("2"), get("2", 3));
  accepts(put("1", 3), unknownPut("2"), get("1", 3), put("3", 4), get("3", 4));
  rejects(put("1", 3), unknownPut("2"), get("2", 9), put("3", 9));
});

test("a change with an unknown outcome needs a revision between those of the known changes", () => {
  accepts(put("1", 3), unknownPut("2"), cas("x", "3", false, 6), get("2", 6));
  rejects(put("1", 3), unknownPut("2"), get("2", 7), cas("x", "3", false, 6));
  accepts(unknownPut("2"), cas(0, "3", false, 6), get("2", 6));
  rejects(unknownPut("2"), cas(0, "3", false, 6), get("2", 7));
  rejects(put("1", 3), unknownPut("x"), cas("x", "3", true, 4));
  accepts(put("1", 3), unknownPut("x"), cas("x", "3", true, 5));
});

test("a cas by revision may succeed or fail if the revision of the key is unknown", () => {
  accepts(unknownPut("1"), cas(4, "2", true, 5), get("2", 5));
  accepts(unknownPut("1"), cas(4, "2", false, 4), get("1", 3));
  rejects(unknownPut("1"), get("1", 3), cas(4, "2", true, 5));
  accepts(unknownPut("1"), unknown({ op: "cas", key, expected: { revision: 4 }, value: "2" }), get("2", 5));
  rejects(unknownPut("1"), unknown({ op: "cas", key, expected: { revision: 4 }, value: "2" }), get("2", 4));
});

test("an operation that the store rejects changes nothing, even if its outcome is unknown", () => {
  accepts(put("one", 1), unknown({ op: "increment", key, by: 1 }), get("one", 1));
  accepts(put("one", 1), unknown({ op: "append", key, value: Uint8Array.of(1) }), get("one", 1));
  rejects(put("one", 1), unknown({ op: "increment", key, by: 1 }), get("NaN", 2));
  const tooFar = unknown({ op: "increment", key, by: Number.MAX_SAFE_INTEGER });
  accepts(put("1", 1), tooFar, get("1", 1));
  rejects(put("1", 1), tooFar, get(String(Number.MAX_SAFE_INTEGER + 1), 2));
});

test("a result with the fields of another operation is rejected", () => {
  rejects([{ op: "get", key }, { revision: 0 }]);
  rejects([
    { op: "delete", key },
    { swapped: false, revision: 0 },
  ]);
  rejects(put("1", 1), [{ op: "put", key, value: "2" }, null]);
});

test("a violation is explained with the operations and their results", () => {
  assert.is(
    checkLinearizability(keyValueModel, createSequence(put("1", 3), cas("1", "2", true, 4), get("1", 3)))?.explanation,
    [
      'Not linearizable: no order of these calls of "k" explains the result marked with >.',
      '  1..2  a  put "k" "1" -> {"revision":3}',
      '  3..4  a  cas "k" {"value":"1"} "2" -> {"swapped":true,"revision":4}',
      '> 5..6  a  get "k" -> {"value":"1","revision":3}',
      'Possible states before it: "k" is "2" (revision 4), the revision of the store is at least 4',
    ].join("\n"),
  );
});

test("bytes are described as an array", () => {
  assert.is(keyValueModel.describeOperation({ op: "put", key, value: Uint8Array.of(1, 2) }), 'put "k" {"bytes":[1,2]}');
});

test("revisions determine the order of concurrent calls, which shortens the search", () => {
  const history = new History<KeyValueOperation, KeyValueResult>();
  const calls = Array.from({ length: 16 }, (_, i) => {
    const call = history.invoke(`c${i}`, { op: "put", key, value: `${i}` });
    return { end: () => call.ok({ revision: i + 1 }) };
  });
  for (const { end } of calls.reverse()) end();
  history.invoke("a", { op: "get", key }).ok({ value: "15", revision: 16 });
  assert.is(checkLinearizability(keyValueModel, history.calls, { maxSteps: 100 }), null);
  assert.is(
    checkLinearizability({ ...keyValueModel, mustPrecede: () => false }, history.calls, { maxSteps: 100 })?.type,
    "undecided",
  );
});

test("checkClientOrder compares the revisions of different keys", () => {
  const checkOrder = (...steps: readonly Step[]) => checkClientOrder(createSequence(...steps), getStoreSpan);
  const other: Step = [{ op: "put", key: "other", value: "" }, { revision: 4 }];
  assert.is(checkOrder(put("1", 3), other, put("2", 5)), null);
  assert.ok(checkOrder(put("1", 3), put("2", 5), other) !== null);
  assert.ok(checkOrder(other, put("1", 4)) !== null);
  assert.is(checkOrder(other, cas("x", "2", false, 4), put("1", 5)), null);
  assert.ok(checkOrder(other, cas("x", "2", false, 3)) !== null);
  assert.is(checkOrder(other, get("1", 3), getNothing), null, "the revision of another key may be older");
  assert.ok(checkOrder(get("1", 4), other) !== null, "the store has reached the revision of the key");
});

const keys = fc.constantFrom("k", "other");
const value = fc.oneof(fc.constantFrom("1", "2", "x"), fc.constantFrom(Uint8Array.of(1), Uint8Array.of(2, 3)));
const expected = fc.oneof(fc.record({ value }), fc.record({ revision: fc.nat(6) }));
const operation: fc.Arbitrary<KeyValueOperation> = fc.oneof(
  { weight: 3, arbitrary: fc.record({ op: fc.constant("get" as const), key: keys }) },
  { weight: 2, arbitrary: fc.record({ op: fc.constant("put" as const), key: keys, value }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant("delete" as const), key: keys }) },
  { weight: 2, arbitrary: fc.record({ op: fc.constant("cas" as const), key: keys, expected, value }) },
  {
    weight: 1,
    arbitrary: fc.record({ op: fc.constant("increment" as const), key: keys, by: fc.integer({ min: -2, max: 2 }) }),
  },
  { weight: 1, arbitrary: fc.record({ op: fc.constant("append" as const), key: keys, value }) },
);
/** Histories of the real store. */
const histories = (maxCalls: number): fc.Arbitrary<Call<KeyValueOperation, KeyValueResult>[]> =>
  schedules(operation, maxCalls).map((schedule) => {
    const store = new Store();
    return createHistory(schedule, (next) => store.perform(next));
  });

test.random("every history of the real store is linearizable", (runs) =>
  fc.assert(
    fc.property(histories(30), (calls) => {
      assert.is(checkLinearizability(keyValueModel, calls)?.explanation, undefined);
      assert.is(
        checkRealTimeOrder(calls, () => "store", getStoreSpan),
        null,
      );
    }),
    { numRuns: runs(500) },
  ),
);

test.random("after a result was changed, the check agrees with one that tries every order", async (runs) => {
  const counts = { accepted: 0, rejected: 0 };
  const results = fc.oneof(
    fc.constant(null),
    fc.record({ revision: fc.nat(6) }),
    fc.record({ value, revision: fc.nat(6) }),
    fc.record({ existed: fc.boolean(), revision: fc.nat(6) }),
    fc.record({ swapped: fc.boolean(), revision: fc.nat(6) }),
  );
  await fc.assert(
    fc.property(histories(6), fc.nat(), fc.boolean(), results, (correct, choice, onlyRevision, result) => {
      const one = correct.filter(({ operation }) => operation.op !== "transaction" && operation.key === "k");
      const calls = changeResult(one, choice, (before) =>
        onlyRevision && before !== null && result !== null ? { ...before, revision: result.revision } : result,
      );
      const isCorrect = isLinearizable(keyValueModel, calls, getEndOrders(calls).at(-1) ?? 0);
      assert.is(checkLinearizability(keyValueModel, calls) === null, isCorrect);
      if (isCorrect) counts.accepted++;
      else counts.rejected++;
    }),
    { numRuns: runs(2_000) },
  );
  assert.ok(counts.accepted > 20 && counts.rejected > 20, JSON.stringify(counts));
});

test.run();
