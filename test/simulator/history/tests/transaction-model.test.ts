/** The model of the key-value store accepts the transactions of the real store, and nothing else. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import type { Comparison, TransactionOperation } from "../../../../src/client.ts";
import { suite } from "../../../support/suite.ts";
import type { Call } from "../history.ts";
import {
  getObservedRevisions,
  getStoreSpan,
  type KeyValueOperation,
  type KeyValueResult,
  keyValueModel,
} from "../key-value-model.ts";
import { checkLinearizability } from "../linearizability.ts";
import { checkClientOrder, checkRealTimeOrder } from "../order.ts";
import { accepts, createSequence, rejects, type Step, Store } from "./key-value-histories.ts";
import { changeResult, createHistory, getEndOrders, isLinearizable, schedules } from "./random-histories.ts";

const test = suite("testing: key-value model: transactions");

type Transaction = Omit<KeyValueOperation & { readonly op: "transaction" }, "op">;
const transaction = (
  given: Transaction,
  succeeded: boolean,
  results: readonly KeyValueResult[],
  revision: number,
): Step => [
  { op: "transaction", ...given },
  { succeeded, results, revision },
];
const unknown = (given: Transaction): Step => [{ op: "transaction", ...given }, "unknown"];
const put = (key: string, value: string, revision: number): Step => [{ op: "put", key, value }, { revision }];
const unknownPut = (key: string, value: string): Step => [{ op: "put", key, value }, "unknown"];
const get = (key: string, value: string | number, revision: number): Step => [
  { op: "get", key },
  { value, revision },
];
const getNothing = (key: string): Step => [{ op: "get", key }, null];

const swap: Transaction = {
  if: [{ key: "x", value: "1" }],
  then: [
    { put: "x", value: "2" },
    { delete: "y" },
    { get: "x" },
    { increment: "n", by: 3 },
    { append: "t", value: "ü" },
  ],
  else: [{ get: "x" }, { get: "none" }],
};

test("each operation has its own result, and each change its own revision", () => {
  const responses = [{ revision: 6 }, { existed: true, revision: 7 }, { value: "2", revision: 6 }];
  const more = [
    { value: 3, revision: 8 },
    { bytes: 2, revision: 9 },
  ];
  const before = [put("x", "1", 3), put("y", "1", 4)];
  const valid = transaction(swap, true, [...responses, ...more], 9);
  accepts(...before, valid, get("x", "2", 6), getNothing("y"), get("n", 3, 8), get("t", "ü", 9), put("x", "3", 10));
  rejects(...before, valid, get("x", "1", 3));
  rejects(...before, valid, get("y", "1", 4));
  rejects(...before, valid, put("y", "1", 9));
  rejects(...before, transaction(swap, true, [...responses, ...more], 10));
  rejects(...before, transaction(swap, true, responses, 7));
  rejects(...before, transaction(swap, true, [...responses, ...more.toReversed()], 9));
  rejects(...before, transaction(swap, true, [{ revision: 5 }, ...responses.slice(1), ...more], 9));
  rejects(put("x", "1", 3), transaction(swap, true, [...responses, ...more], 9));
  rejects(...before, put("n", "x", 5), transaction(swap, true, [...responses, ...more], 9));
});

test("the comparisons determine whether `then` or `else` is performed", () => {
  const elsePerformed = (value: string): Step => transaction(swap, false, [{ value, revision: 3 }, null], 8);
  accepts(put("x", "7", 3), elsePerformed("7"), get("x", "7", 3), put("x", "2", 9));
  rejects(put("x", "1", 3), elsePerformed("1"));
  rejects(put("x", "7", 3), transaction(swap, false, [{ value: "7", revision: 4 }, null], 8));
  rejects(put("x", "7", 3), transaction(swap, false, [null, null], 8));
  rejects(put("x", "7", 3), elsePerformed("7"), put("y", "2", 8));
  rejects(put("x", "7", 9), transaction(swap, false, [{ value: "7", revision: 9 }, null], 8));
  rejects(transaction(swap, false, [], 8));
  rejects([{ op: "transaction", ...swap }, { revision: 8 }]);
  rejects([{ op: "transaction", ...swap }, null]);
});

/** The key "x" has the value "5" and the revision 7. The key "none" does not exist. */
const COMPARISONS: readonly (readonly [Comparison, boolean])[] = [
  [{ key: "x", value: "5" }, true],
  [{ key: "x", value: Uint8Array.of(53) }, false],
  [{ key: "x", value: { not: "5" } }, false],
  [{ key: "x", value: { not: Uint8Array.of(53) } }, true],
  [{ key: "none", value: { not: "5" } }, false],
  [{ key: "x", revision: 7 }, true],
  [{ key: "x", revision: 6 }, false],
  [{ key: "x", revision: { not: 7 } }, false],
  [{ key: "x", revision: { not: 6 } }, true],
  [{ key: "x", revision: { lessThan: 8, greaterThan: 6 } }, true],
  [{ key: "x", revision: { lessThan: 7 } }, false],
  [{ key: "x", revision: { greaterThan: 7 } }, false],
  [{ key: "none", revision: 0 }, true],
  [{ key: "none", revision: { lessThan: 1 } }, true],
  [{ key: "x", exists: true }, true],
  [{ key: "none", exists: true }, false],
  [{ key: "none", exists: false }, true],
  [{ key: "x", exists: true, value: "5", revision: 7 }, true],
  [{ key: "x", exists: true, value: "5", revision: 8 }, false],
];

test("every comparison is evaluated as documented", () => {
  for (const [comparison, expected] of COMPARISONS) {
    const compare = (succeeded: boolean): Step => transaction({ if: [comparison] }, succeeded, [], 8);
    accepts(put("x", "5", 7), compare(expected));
    rejects(put("x", "5", 7), compare(!expected));
  }
  const both = {
    if: [
      { key: "x", value: "5" },
      { key: "y", exists: true },
    ],
  };
  accepts(put("x", "5", 7), transaction(both, false, [], 7), put("y", "", 8), transaction(both, true, [], 8));
  rejects(put("x", "5", 7), transaction(both, true, [], 7));
});

test("the keys of a transaction are checked together", () => {
  const reads: Transaction = { then: [{ get: "x" }, { get: "y" }] };
  const seen = (x: number, y: number, revision: number): Step =>
    transaction(
      reads,
      true,
      [
        { value: "", revision: x },
        { value: "", revision: y },
      ],
      revision,
    );
  accepts(put("x", "", 1), put("y", "", 2), seen(1, 2, 2), put("x", "", 3), seen(3, 2, 3));
  rejects(put("x", "", 1), put("y", "", 2), put("x", "", 3), seen(1, 2, 3));
  const finding = checkLinearizability(
    keyValueModel,
    createSequence(put("z", "", 5), put("y", "", 2), put("x", "", 1), seen(9, 2, 9)),
  );
  assert.is(finding?.key, "x, y");
});

test("a transaction with an unknown outcome takes effect completely, or not at all", () => {
  const write: Transaction = {
    then: [
      { put: "x", value: "2" },
      { put: "y", value: "2" },
    ],
  };
  const start = [put("x", "1", 1), put("y", "1", 2)];
  accepts(...start, unknown(write), get("x", "1", 1), get("y", "1", 2));
  accepts(...start, unknown(write), get("x", "2", 3), get("y", "2", 4));
  accepts(...start, unknown(write), get("x", "1", 1), get("y", "2", 4), get("x", "2", 3));
  rejects(...start, unknown(write), get("y", "2", 4), get("x", "1", 1));
  const impossible: Transaction = { then: [{ put: "x", value: "2" }, { increment: "y" }] };
  rejects(put("y", "text", 1), unknown(impossible), get("x", "2", 2));
  rejects(...start, unknown({ ...write, if: [{ key: "x", value: "2" }] }), get("x", "2", 3));
});

test("a comparison with an unknown revision may succeed or fail, and restricts the revision", () => {
  const compare = (revision: NonNullable<Comparison["revision"]>, succeeded: boolean, at: number): Step =>
    transaction({ if: [{ key: "x", revision }] }, succeeded, [], at);
  accepts(unknownPut("x", "1"), compare({ lessThan: 5 }, true, 9), get("x", "1", 4));
  rejects(unknownPut("x", "1"), compare({ lessThan: 5 }, true, 9), get("x", "1", 5));
  accepts(unknownPut("x", "1"), compare({ lessThan: 5 }, false, 9), get("x", "1", 5));
  rejects(unknownPut("x", "1"), compare({ lessThan: 5 }, false, 9), get("x", "1", 4));
  rejects(unknownPut("x", "1"), compare({ greaterThan: 5 }, true, 9), get("x", "1", 5));
  rejects(unknownPut("x", "1"), compare({ greaterThan: 5 }, false, 9), get("x", "1", 6));
  accepts(unknownPut("x", "1"), compare(5, true, 9), get("x", "1", 5));
  rejects(unknownPut("x", "1"), compare({ not: 5 }, false, 9), get("x", "1", 6));
  rejects(unknownPut("x", "1"), compare({ greaterThan: 5 }, false, 9), compare({ lessThan: 6 }, false, 9));
  rejects(unknownPut("x", "1"), compare({ lessThan: 1 }, false, 9), get("x", "1", 10));
});

test("the result of a transaction contains the revisions of the store, and of its keys", () => {
  const write = transaction(
    { then: [{ put: "x", value: "" }, { delete: "y" }] },
    true,
    [{ revision: 4 }, { existed: false, revision: 4 }],
    4,
  );
  const checkOrder = (...steps: readonly Step[]) => checkClientOrder(createSequence(...steps), getStoreSpan);
  assert.is(checkOrder(put("z", "", 3), write, put("z", "", 5)), null);
  assert.ok(checkOrder(put("z", "", 4), write) !== null);
  assert.ok(checkOrder(write, put("z", "", 4)) !== null);
  assert.equal(getStoreSpan(write[0], write[1] as KeyValueResult), { before: 3, after: 4 });
  const reads = { op: "transaction", else: [{ get: "x" }, { delete: "y" }, { get: "z" }] } as const;
  const results = [{ value: "", revision: 2 }, { existed: true, revision: 9 }, null];
  assert.equal(getObservedRevisions(reads, { succeeded: false, results, revision: 9 }), [
    ["x", 2],
    ["y", 9],
  ]);
});

test("different transactions have different descriptions", () => {
  const operations = [{ get: "x" }] as const;
  const descriptions = [{ then: operations }, { else: operations }, {}, { if: [{ key: "x", exists: true }] }].map(
    (one) => keyValueModel.describeOperation({ op: "transaction", ...one }),
  );
  assert.is(new Set(descriptions).size, descriptions.length);
  assert.is(descriptions[0], 'transaction {"then":[{"get":"x"}]}');
});

const key = fc.constantFrom("x", "y", "z");
const sequence = fc.constantFrom<string | Uint8Array>("a", Uint8Array.of(1));
const value = fc.oneof(fc.constantFrom(1, 2), sequence);
const relations = <T>(of: fc.Arbitrary<T>) =>
  fc.oneof(of, fc.record({ not: of }), fc.record({ lessThan: fc.nat(8) }), fc.record({ greaterThan: fc.nat(8) }));
const comparison: fc.Arbitrary<Comparison> = fc.oneof(
  fc.record({ key, value: relations(value) }),
  fc.record({ key, revision: relations(fc.nat(8)) }),
  fc.record({ key, exists: fc.boolean() }),
);
const one = fc.oneof(
  fc.record({ get: key }),
  fc.record({ put: key, value }),
  fc.record({ delete: key }),
  fc.record({ increment: key, by: fc.integer({ min: -2, max: 2 }) }),
  fc.record({ append: key, value: sequence }),
) as fc.Arbitrary<TransactionOperation>;
const changed = (operation: TransactionOperation): unknown =>
  operation.get === undefined ? Object.values(operation)[0] : operation;
const operations = fc.uniqueArray(one, { maxLength: 3, selector: changed });
const operation: fc.Arbitrary<KeyValueOperation> = fc.oneof(
  fc.record({ op: fc.constant("get" as const), key }),
  fc.record({ op: fc.constant("put" as const), key, value }),
  fc.record({ op: fc.constant("delete" as const), key }),
  fc.record({ op: fc.constant("cas" as const), key, expected: fc.record({ revision: fc.nat(6) }), value }),
  fc.record({
    op: fc.constant("transaction" as const),
    if: fc.array(comparison, { maxLength: 2 }),
    then: operations,
    else: operations,
  }),
);
/** Histories of the real store. */
const histories = (maxCalls: number): fc.Arbitrary<Call<KeyValueOperation, KeyValueResult>[]> =>
  schedules(operation, maxCalls).map((schedule) => {
    const store = new Store();
    return createHistory(schedule, (next) => store.perform(next));
  });

test.random("every history of the real store is linearizable", (runs) =>
  fc.assert(
    fc.property(histories(25), (calls) => {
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
  // Checked separately, unrelated keys could have revisions that contradict each other.
  const wholeStore = { ...keyValueModel, keyOf: () => "store" };
  const changes = fc.record({ by: fc.constantFrom(-1, 1, 2), at: fc.nat(3), part: fc.nat(3), value });
  await fc.assert(
    fc.property(histories(5), fc.nat(), changes, (correct, choice, { by, at, part, value }) => {
      const calls = changeResult(correct, choice, (before) => {
        if (before === null) return { value, revision: at };
        const { results = [], succeeded = false } = before;
        if (part === 0) return { ...before, revision: before.revision + by };
        if (part === 1) return { ...before, succeeded: !succeeded };
        if (part === 2) return { ...before, results: results.slice(1) };
        const other = (one: KeyValueResult): KeyValueResult =>
          one === null ? { value, revision: at } : { ...one, revision: one.revision + by };
        return { ...before, results: results.map((one, i) => (i === at ? other(one) : one)) };
      });
      const isCorrect = isLinearizable(keyValueModel, calls, getEndOrders(calls).at(-1) ?? 0);
      assert.is(checkLinearizability(wholeStore, calls) === null, isCorrect);
      if (isCorrect) counts.accepted++;
      else counts.rejected++;
    }),
    { numRuns: runs(2_000) },
  );
  assert.ok(counts.accepted > 20 && counts.rejected > 20, JSON.stringify(counts));
});

test.run();
