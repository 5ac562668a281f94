/** The encoding of the data of log entries, and of the outcomes of their commands. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { ByteWriter, decodeAll } from "../../../src/base/codec/bytes.ts";
import {
  decodeClientBatch,
  decodeEntryData,
  decodeList,
  type EntryData,
  encodeEntryData,
  encodeList,
  stampTimes,
  timesOf,
} from "../../../src/transport/protocol/entry.ts";
import { type Outcome, readOutcomes, writeOutcomes } from "../../../src/transport/protocol/outcome.ts";
import {
  assertHandlesRandomBytes,
  assertInvalid,
  assertTruncationsInvalid,
  record,
} from "../../base/codec/invalid-bytes.ts";
import { cpuMs } from "../../support/cpu-time.ts";
import { suite } from "../../support/suite.ts";

const test = suite("protocol: entries");

const decodeOutcomes = (bytes: Uint8Array): Outcome[] => decodeAll(bytes, readOutcomes);
const encodeOutcomes = (outcomes: readonly Outcome[]): Uint8Array => writeOutcomes(new ByteWriter(), outcomes).finish();

const bytes = fc.uint8Array({ maxLength: 30 });
const idOf = (digits: number): fc.Arbitrary<string> =>
  fc.array(fc.constantFrom(..."0123456789abcdef"), { minLength: digits, maxLength: digits }).map((id) => id.join(""));
const traceparent = fc.oneof(
  fc.constant(""),
  fc.tuple(idOf(31), idOf(15), idOf(2)).map(([trace, span, flags]) => `00-${trace}1-${span}1-${flags}`),
);
const data: fc.Arbitrary<EntryData> = fc.oneof(
  fc
    .tuple(fc.array(fc.tuple(bytes, traceparent)), fc.maxSafeNat(), fc.maxSafeNat(), fc.maxSafeNat(), fc.string())
    .map(([traced, session, floor, first, secret]) => ({
      type: "commands" as const,
      session,
      secret,
      floor,
      first,
      commands: traced.map(([command]) => command),
      traceparents: traced.map(([, text]) => text),
    })),
  record({
    type: fc.constant("commands" as const),
    session: fc.maxSafeNat(),
    secret: fc.string(),
    floor: fc.maxSafeNat(),
    first: fc.maxSafeNat(),
    commands: fc.array(bytes),
  }),
  record({
    type: fc.constant("tick" as const),
    readings: fc.array(record({ term: fc.maxSafeNat(), clockMs: fc.maxSafeNat(), ageMs: fc.maxSafeNat() })),
  }),
  record({
    type: fc.constantFrom("support-version" as const, "activate-version" as const),
    version: fc.nat(2 ** 32 - 1),
  }),
  fc.constant({ type: "activate-machine" as const }),
  record({ type: fc.constant("open-session" as const), secret: fc.string() }),
  fc.constant({ type: "compare" as const }),
  record({
    type: fc.constant("expire-sessions" as const),
    sessions: fc.array(record({ id: fc.maxSafeNat(), next: fc.maxSafeNat() }), { maxLength: 40 }),
  }),
);
const outcome: fc.Arbitrary<Outcome> = fc.oneof(
  record({ type: fc.constant("applied" as const), result: bytes }),
  record({ type: fc.constantFrom("gap" as const, "forgotten" as const, "failed" as const) }),
);

const anyList = (list: Uint8Array): Uint8Array[] => decodeList(list, Number.POSITIVE_INFINITY);

test("a list with too many items is rejected", () => {
  const list = encodeList([new Uint8Array(0), new Uint8Array(0)]);
  assert.is(decodeList(list, 2).length, 2);
  assert.throws(() => decodeList(list, 1), /can have 1 items, not 2/);
});

test("decoded entries equal the encoded ones", () =>
  fc.assert(fc.property(data, (one) => assert.equal(decodeEntryData(encodeEntryData(one)), one))));

test("a client can't name the sender of its batch", () => {
  const batch = { type: "commands", session: 1, secret: "", floor: 1, first: 1, commands: [Uint8Array.of(1)] } as const;
  assert.equal(decodeClientBatch(encodeEntryData(batch)), batch);
  const principal = { caller: "ann", secretIds: [] };
  assertInvalid(decodeClientBatch, encodeEntryData({ ...batch, principal }));
  assert.is(decodeClientBatch(encodeEntryData({ type: "compare" })), null);
});

test("stamping an entry sets its times, and changes nothing else", () =>
  fc.assert(
    fc.property(data, fc.maxSafeNat(), fc.maxSafeNat(), (one, timeMs, clockMs) => {
      const bytes = encodeEntryData(one);
      assert.equal(timesOf(bytes), { timeMs: 0, clockMs: 0 });
      stampTimes(bytes, { timeMs, clockMs });
      assert.equal(timesOf(bytes), { timeMs, clockMs });
      assert.equal(decodeEntryData(bytes), one);
    }),
  ));

test("decoded outcomes equal the encoded ones", () =>
  fc.assert(fc.property(fc.array(outcome), (list) => assert.equal(decodeOutcomes(encodeOutcomes(list)), list))));

test("decoded lists equal the encoded ones", () =>
  fc.assert(fc.property(fc.array(bytes), (list) => assert.equal(decodeList(encodeList(list), 100), list))));

test.random("entries, outcomes and lists with missing or extra bytes are rejected", (runs) =>
  fc.assert(
    fc.property(data, fc.array(outcome), fc.array(bytes), (one, outcomes, list) => {
      assertTruncationsInvalid(decodeEntryData, encodeEntryData(one));
      assertTruncationsInvalid(decodeOutcomes, encodeOutcomes(outcomes));
      assertTruncationsInvalid(anyList, encodeList(list));
    }),
    { numRuns: runs(30) },
  ),
);

test("arbitrary bytes are decoded or rejected, and never crash a decoder", async () => {
  for (const decode of [decodeEntryData, decodeOutcomes, anyList]) await assertHandlesRandomBytes(decode);
});

test("a count that exceeds the message is rejected", () => {
  const count = 0xffffffff;
  const headerOf = (kind: number): ByteWriter => new ByteWriter().u8(kind).u53(1).u53(1);
  assertInvalid(decodeEntryData, headerOf(1).u53(1).u53(1).u53(1).u32(count).raw(new Uint8Array(9)).finish());
  assertInvalid(decodeEntryData, headerOf(3).u32(count).raw(new Uint8Array(99)).finish());
  assertInvalid(decodeEntryData, headerOf(5).u32(count).raw(new Uint8Array(99)).finish());
  assertInvalid(decodeOutcomes, new ByteWriter().u32(count).u8(1).finish());
  assertInvalid(anyList, new ByteWriter().u32(count).u32(0).finish());
  assertInvalid(anyList, new ByteWriter().u32(1).u32(count).finish());
});

test("rejecting a count that exceeds the message takes no memory and little time", () => {
  // An array for this many items would take 240 MB each time.
  const forged = new ByteWriter().u32(30_000_000).raw(new Uint8Array(99)).finish();
  const started = cpuMs();
  for (let i = 0; i < 200; i++) {
    assertInvalid(anyList, forged);
    assertInvalid(decodeOutcomes, forged);
    assertInvalid(decodeEntryData, Buffer.concat([new Uint8Array(17).fill(3, 0, 1), forged]));
  }
  assert.ok(cpuMs() - started < 1000);
});

test("a batch with an invalid trace context is rejected", () => {
  const valid = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
  const batch = { type: "commands", session: 1, floor: 1, first: 1, commands: [new Uint8Array(3)] } as const;
  const encode = (text: string): Uint8Array => encodeEntryData({ ...batch, traceparents: [text] });
  assert.is(decodeClientBatch(encode(valid))?.commands.length, 1);
  const invalid = [
    valid.toUpperCase(),
    `${valid}0`,
    `${valid}\n`,
    valid.slice(1),
    valid.replace("00-", "01-"),
    valid.replace(/-\w{32}-/, `-${"0".repeat(32)}-`),
    valid.replace(/-\w{16}-/, `-${"0".repeat(16)}-`),
  ];
  for (const text of invalid) assertInvalid(decodeEntryData, encode(text));
});

test("entries and outcomes of an unknown kind are rejected", () => {
  for (const kind of [0, 13, 255]) assertInvalid(decodeEntryData, new Uint8Array(17).fill(kind, 0, 1));
  for (const kind of [4, 255]) assertInvalid(decodeOutcomes, new ByteWriter().u32(1).u8(kind).finish());
  assertInvalid(decodeEntryData, new Uint8Array(0));
});

test.run();
