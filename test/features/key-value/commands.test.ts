/** The encoding of the commands, queries and responses of the key-value machine. */

// @deno-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { ByteWriter } from "../../../src/base/codec/bytes.ts";
import {
  type Condition,
  decodeCommand,
  decodeQuery,
  encodeCommand,
  encodeQuery,
  type KeyValueCommand,
  type KeyValueQuery,
  MAX_TRANSACTION_LENGTH,
  type Operation,
  type TransactionCommand,
  valueBytes,
} from "../../../src/features/key-value/commands.ts";
import {
  type Change,
  decodeChanges,
  decodePage,
  decodeResult,
  decodeTransactionOutcome,
  encodeChanges,
  encodePage,
  encodeRejected,
  encodeResult,
  encodeTransactionOutcome,
  type KeyValuePage,
  type OperationOutcome,
  type TransactionOutcome,
} from "../../../src/features/key-value/responses.ts";
import type { Value } from "../../../src/features/key-value/values.ts";
import type { ChangesPage } from "../../../src/transport/protocol/changes-page.ts";
import {
  assertHandlesRandomBytes,
  assertInvalid,
  assertTruncationsInvalid,
  record,
} from "../../base/codec/invalid-bytes.ts";
import { suite } from "../../support/suite.ts";

const test = suite("key-value: commands");

const text = fc.string({ unit: "binary", maxLength: 12 });
const value: fc.Arbitrary<Value> = fc.oneof(
  text,
  fc.uint8Array({ maxLength: 12 }),
  fc.double({ noNaN: true, noDefaultInfinity: true }),
  record({ encoded: fc.uint8Array({ maxLength: 12 }) }),
);
const integer = fc.maxSafeInteger().map((one) => (Object.is(one, -0) ? 0 : one));
const expected = fc.oneof(record({ value }), record({ revision: fc.maxSafeNat() }));
const command: fc.Arbitrary<KeyValueCommand> = fc.oneof(
  record({ op: fc.constant("put" as const), key: text, value }),
  record({ op: fc.constant("delete" as const), key: text }),
  record({ op: fc.constant("deletePrefix" as const), prefix: text }),
  record({ op: fc.constant("cas" as const), key: text, expected, value }),
  record({ op: fc.constant("increment" as const), key: text, by: integer }),
  record({ op: fc.constant("append" as const), key: text, value, maxValueBytes: fc.maxSafeNat() }),
);
const relation = fc.constantFrom("equal" as const, "not" as const, "less" as const, "greater" as const);
const condition: fc.Arbitrary<Condition> = fc.oneof(
  record({ key: text, relation, value }),
  record({ key: text, relation, revision: fc.maxSafeNat() }),
);
const operation: fc.Arbitrary<Operation> = fc.oneof(
  record({ op: fc.constant("get" as const), key: text }),
  record({ op: fc.constant("put" as const), key: text, value }),
  record({ op: fc.constant("delete" as const), key: text }),
  record({ op: fc.constant("increment" as const), key: text, by: integer }),
  record({ op: fc.constant("append" as const), key: text, value }),
);
const transaction: fc.Arbitrary<TransactionCommand> = record({
  op: fc.constant("transaction" as const),
  compare: fc.array(condition, { maxLength: 3 }),
  success: fc.array(operation, { maxLength: 3 }),
  failure: fc.array(operation, { maxLength: 3 }),
  maxValueBytes: fc.maxSafeNat(),
  maxBytes: fc.maxSafeNat(),
});
const query: fc.Arbitrary<KeyValueQuery> = fc.oneof(
  record({ op: fc.constant("get" as const), key: text }),
  record({ op: fc.constant("list" as const), prefix: text, after: text, limit: fc.nat(2 ** 32 - 1) }),
  record({
    op: fc.constant("changes" as const),
    prefix: text,
    isExact: fc.boolean(),
    fromRevision: fc.maxSafeNat(),
    limit: fc.nat(2 ** 32 - 1),
  }),
);
const page: fc.Arbitrary<KeyValuePage<Value>> = record({
  entries: fc.array(record({ key: text, value, revision: fc.maxSafeNat() }), { maxLength: 5 }),
  more: fc.boolean(),
  revision: fc.maxSafeNat(),
});
const change = fc
  .oneof(
    record({ type: fc.constant("put" as const), key: text, value, revision: fc.maxSafeNat() }),
    record({ type: fc.constant("delete" as const), key: text, revision: fc.maxSafeNat() }),
  )
  .chain((one) => fc.constantFrom(one, { ...one, more: true as const }));
const changesPage: fc.Arbitrary<ChangesPage<Change<Value>>> = fc.oneof(
  record({
    type: fc.constant("changes" as const),
    changes: fc.array(change, { maxLength: 5 }),
    nextRevision: fc.maxSafeNat(),
  }),
  record({ type: fc.constant("compacted" as const), firstRevision: fc.maxSafeNat() }),
);
const revision = fc.maxSafeNat();

/** Generates results of an operation. */
const resultOf = ({ op, key }: Operation): fc.Arbitrary<OperationOutcome> => {
  if (op === "get") return fc.oneof(fc.constant(null), record({ key: fc.constant(key), value, revision }));
  if (op === "put") return record({ revision });
  if (op === "delete") return record({ existed: fc.boolean(), revision });
  return op === "increment" ? record({ value: integer, revision }) : record({ bytes: fc.maxSafeNat(), revision });
};
const transactionWithOutcome = transaction.chain((command) =>
  fc.boolean().chain((succeeded) =>
    fc.record({
      command: fc.constant(command),
      outcome: record<TransactionOutcome>({
        succeeded: fc.constant(succeeded),
        results: fc.tuple(...(succeeded ? command.success : command.failure).map(resultOf)),
        revision,
      }),
    }),
  ),
);

test("decoded commands equal the encoded ones", () =>
  fc.assert(
    fc.property(fc.oneof(command, transaction), (one) => assert.equal(decodeCommand(encodeCommand(one)), one)),
  ));

test("decoded queries equal the encoded ones", () =>
  fc.assert(fc.property(query, (one) => assert.equal(decodeQuery(encodeQuery(one)), one))));

test("decoded pages equal the encoded ones", () =>
  fc.assert(fc.property(page, (one) => assert.equal(decodePage(encodePage(one)), one))));

test("decoded pages of changes equal the encoded ones", () =>
  fc.assert(fc.property(changesPage, (one) => assert.equal(decodeChanges(encodeChanges(one)), one))));

test("decoded results equal the encoded ones", () =>
  fc.assert(
    fc.property(revision, fc.boolean(), integer, (revision, flag, number) => {
      const bytes = Math.abs(number);
      assert.equal(decodeResult("put", encodeResult("put", { revision })), { revision });
      for (const [op, result] of [
        ["delete", { existed: flag, revision }],
        ["deletePrefix", { deleted: bytes, revision }],
        ["cas", { swapped: flag, revision }],
        ["increment", { value: number, revision }],
        ["append", { bytes, revision }],
      ] as const) {
        assert.equal(decodeResult(op, encodeResult(op, result)), result);
      }
    }),
  ));

test("decoded outcomes of transactions equal the encoded ones, and truncated ones are rejected", () =>
  fc.assert(
    fc.property(transactionWithOutcome, ({ command, outcome }) => {
      const bytes = encodeTransactionOutcome(outcome);
      assert.equal(decodeTransactionOutcome(command, bytes), outcome);
      assertTruncationsInvalid((cut) => decodeTransactionOutcome(command, cut), bytes);
    }),
  ));

test("a transaction with more than 128 conditions or operations is neither encoded nor decoded", () => {
  const empty = { op: "transaction", compare: [], success: [], failure: [], maxValueBytes: 1, maxBytes: 1 } as const;
  const many = <Item>(item: Item): readonly Item[] => Array(MAX_TRANSACTION_LENGTH).fill(item);
  const full: TransactionCommand = {
    ...empty,
    compare: many({ key: "k", relation: "less", revision: 7 }),
    success: many({ op: "get", key: "k" }),
    failure: many({ op: "delete", key: "k" }),
  };
  assert.equal(decodeCommand(encodeCommand(full)), full);
  const bytes = encodeCommand(empty);
  for (const [position, name] of (["compare", "success", "failure"] as const).entries()) {
    const [first] = full[name];
    assert.throws(() => encodeCommand({ ...full, [name]: [...full[name], first] }), /can have 128 items, not 129/);
    // An empty transaction ends with its three counts.
    const forged = Uint8Array.from([...bytes, ...new Uint8Array(10_000)]);
    forged[bytes.byteLength - 3 + position] = 129;
    assertInvalid(decodeCommand, forged);
  }
});

test("a decoded rejection equals the encoded one, for every command", () => {
  const rejected = { code: "WRONG_TYPE", message: "“k” holds bytes" } as const;
  const branches = { success: [{ op: "get", key: "k" }], failure: [] } as const;
  assert.equal(decodeTransactionOutcome(branches, encodeRejected(rejected)), rejected);
  for (const op of ["put", "delete", "deletePrefix", "cas", "increment", "append"] as const) {
    assert.equal(decodeResult(op, encodeRejected(rejected)), rejected);
  }
});

test.random("commands, queries and pages with missing or extra bytes are rejected", (runs) =>
  fc.assert(
    fc.property(command, transaction, query, page, changesPage, (command, transaction, query, page, changesPage) => {
      assertTruncationsInvalid(decodeCommand, encodeCommand(command));
      assertTruncationsInvalid(decodeCommand, encodeCommand(transaction));
      assertTruncationsInvalid(decodeQuery, encodeQuery(query));
      assertTruncationsInvalid(decodePage, encodePage(page));
      assertTruncationsInvalid(decodeChanges, encodeChanges(changesPage));
    }),
    { numRuns: runs(50) },
  ),
);

test("results with missing or extra bytes are rejected", () => {
  const results = [
    ["put", encodeResult("put", { revision: 7 })],
    ["delete", encodeResult("delete", { existed: true, revision: 7 })],
    ["deletePrefix", encodeResult("deletePrefix", { deleted: 2, revision: 7 })],
    ["cas", encodeResult("cas", { swapped: false, revision: 7 })],
    ["increment", encodeResult("increment", { value: -7, revision: 7 })],
    ["append", encodeResult("append", { bytes: 7, revision: 7 })],
    ["put", encodeRejected({ code: "TOO_LARGE", message: "no" })],
  ] as const;
  for (const [op, bytes] of results) assertTruncationsInvalid((cut) => decodeResult(op, cut), bytes);
});

test("a result with an unknown status is rejected", () => {
  assertInvalid((bytes) => decodeResult("put", bytes), new ByteWriter().u8(9).u53(1).finish());
});

test("arbitrary bytes are decoded or rejected, and never crash a decoder", async () => {
  for (const decode of [decodeCommand, decodeQuery, decodePage, decodeChanges]) await assertHandlesRandomBytes(decode);
  for (const op of ["put", "delete", "deletePrefix", "cas", "increment", "append"] as const) {
    await assertHandlesRandomBytes((bytes) => decodeResult(op, bytes));
  }
  const [sample] = await fc.sample(transaction, { numRuns: 1 });
  const [start] = encodeCommand(sample as TransactionCommand);
  const limits = new Uint8Array(16);
  await assertHandlesRandomBytes((bytes) => decodeCommand(Uint8Array.of(start as number, ...limits, ...bytes)));
  for (const { command } of await fc.sample(transactionWithOutcome, { numRuns: 5 }))
    await assertHandlesRandomBytes((bytes) => decodeTransactionOutcome(command, bytes));
});

test("a count that exceeds the message is rejected without allocating memory", () => {
  for (const decode of [decodePage, decodeChanges]) {
    assertInvalid(decode, new ByteWriter().u8(0).u53(0).u32(0xffffffff).raw(new Uint8Array(40)).finish());
  }
});

test("the size of text is its size in UTF-8", () => {
  assert.is(valueBytes("aü€😀"), 1 + 2 + 3 + 4);
  assert.is(valueBytes(new Uint8Array(3)), 3);
  assert.is(valueBytes(""), 0);
});

test.run();
