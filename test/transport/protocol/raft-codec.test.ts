/** The encoding of Raft messages. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { type Entry, EntryKind, logIndex, type Message, term } from "../../../src/raft/index.ts";
import { decodeMessage, encodeMessage } from "../../../src/transport/protocol/raft-codec.ts";
import { suite } from "../../support/suite.ts";

const number = fc.oneof(fc.nat(10), fc.maxSafeNat());
const index = number.map(logIndex);
const aTerm = number.map(term);

/** Requests with valid terms: none is lower than that of the entry before, or higher than the sender's. */
const appendRequest = fc
  .record({
    terms: fc.array(fc.nat(5), { maxLength: 6 }),
    contents: fc.array(fc.uint8Array({ maxLength: 50 }), { minLength: 6, maxLength: 6 }),
    prevLogIndex: fc.oneof(fc.nat(10), fc.nat(Number.MAX_SAFE_INTEGER - 10)),
    leaderCommit: index,
    start: fc.oneof(fc.nat(10), fc.nat(Number.MAX_SAFE_INTEGER - 100)),
  })
  .map(({ terms, contents, prevLogIndex, leaderCommit, start }): Message => {
    const sortedTerms = terms.toSorted((a, b) => a - b).map((step) => start + step);
    const entries = sortedTerms.map(
      (entryTerm, i): Entry => ({
        index: logIndex(prevLogIndex + 1 + i),
        term: term(entryTerm),
        kind: (i % 2) as EntryKind,
        data: contents[i] ?? new Uint8Array(0),
      }),
    );
    return {
      type: "append-entries",
      term: term(start + 6),
      prevLogIndex: logIndex(prevLogIndex),
      prevLogTerm: term(start),
      leaderCommit,
      entries,
    };
  });

const rejection = fc.constantFrom(
  null,
  "has-leader",
  "already-voted",
  "outdated-log",
  "outdated-term",
  "election-in-progress" as const,
);

/** All types of messages. */
const MESSAGES: { readonly [Type in Message["type"]]: fc.Arbitrary<Message> } = {
  "request-vote": fc.record({
    type: fc.constant("request-vote"),
    term: aTerm,
    isPreVote: fc.boolean(),
    isTransfer: fc.boolean(),
    lastLogIndex: index,
    lastLogTerm: fc.constant(term(0)),
  }),
  "request-vote-response": fc.record({
    type: fc.constant("request-vote-response"),
    term: aTerm,
    isPreVote: fc.boolean(),
    rejection,
  }),
  "append-entries": appendRequest,
  "append-entries-accepted": fc.record({
    type: fc.constant("append-entries-accepted"),
    term: aTerm,
    matchIndex: index,
  }),
  "append-entries-rejected": fc.record({
    type: fc.constant("append-entries-rejected"),
    term: aTerm,
    prevLogIndex: index,
    conflictTerm: aTerm,
    conflictIndex: index,
  }),
  heartbeat: fc.record({
    type: fc.constant("heartbeat"),
    term: aTerm,
    round: number,
    commitIndex: index,
  }),
  "heartbeat-response": fc.record({ type: fc.constant("heartbeat-response"), term: aTerm, round: number }),
  "timeout-now": fc.record({ type: fc.constant("timeout-now"), term: aTerm }),
  "install-snapshot": fc.record({
    type: fc.constant("install-snapshot"),
    term: aTerm,
    lastIndex: index.map((last) => logIndex(Math.max(1, last))),
    lastTerm: fc.constant(term(0)),
  }),
  "read-index": fc.record({ type: fc.constant("read-index"), term: aTerm, id: number }),
  "read-index-response": fc.record({ type: fc.constant("read-index-response"), term: aTerm, id: number, index }),
};
const anyMessage = fc.oneof(...Object.values(MESSAGES));

function assertRejected(bytes: Uint8Array, expected?: RegExp): void {
  try {
    decodeMessage(bytes);
  } catch (error) {
    assert.ok(error instanceof RangeError, `threw ${error}`);
    if (expected !== undefined) assert.match(error.message, expected);
    return;
  }
  throw new Error("the bytes were decoded as a message");
}

const append = (messageTerm: number, prevLogTerm: number, terms: readonly number[]): Uint8Array =>
  encodeMessage({
    type: "append-entries",
    term: term(messageTerm),
    prevLogIndex: logIndex(4),
    prevLogTerm: term(prevLogTerm),
    leaderCommit: logIndex(4),
    entries: terms.map((entryTerm, i) => ({
      index: logIndex(5 + i),
      term: term(entryTerm),
      kind: 1,
      data: Uint8Array.of(i),
    })),
  });

const test = suite("protocol: raft codec");

for (const [type, message] of Object.entries(MESSAGES)) {
  test(`a decoded ${type} message equals the encoded one`, () =>
    fc.assert(fc.property(message, (sent) => assert.equal(decodeMessage(encodeMessage(sent)), { ...sent }))));
}

test("truncated messages are rejected", () =>
  fc.assert(
    fc.property(anyMessage, (message) => {
      const bytes = encodeMessage(message);
      for (let length = 0; length < bytes.byteLength; length++) assertRejected(bytes.subarray(0, length));
    }),
  ));

test("messages with an extra byte are rejected", () =>
  fc.assert(fc.property(anyMessage, (message) => assertRejected(Uint8Array.of(...encodeMessage(message), 0)))));

test.random("arbitrary bytes are rejected with a RangeError, or are a valid message", (runs) =>
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 80 }), (bytes) => {
      try {
        const message = decodeMessage(bytes);
        assert.equal(decodeMessage(encodeMessage(message)), message);
      } catch (error) {
        assert.ok(error instanceof RangeError, String(error));
      }
    }),
    { numRuns: runs(2_000) },
  ),
);

test.random("a message with a flipped bit is rejected with a RangeError, or is another valid message", (runs) =>
  fc.assert(
    fc.property(anyMessage, fc.nat(), (message, where) => {
      const bytes = Uint8Array.from(encodeMessage(message));
      const at = where % (bytes.byteLength * 8);
      bytes[at >> 3] = (bytes[at >> 3] ?? 0) ^ (1 << (at & 7));
      try {
        decodeMessage(bytes);
      } catch (error) {
        assert.ok(error instanceof RangeError, String(error));
      }
    }),
    { numRuns: runs(500) },
  ),
);

test("entries with decreasing terms are rejected", () => assertRejected(append(9, 1, [3, 2]), /out of order/));

test("entries with a lower term than the previous entry are rejected", () =>
  assertRejected(append(9, 5, [4]), /out of order/));

test("entries with a higher term than the sender are rejected", () =>
  assertRejected(append(3, 1, [4]), /out of order/));

test("a previous entry with a higher term than the sender is rejected", () => assertRejected(append(3, 4, [])));

test("an entry of an unknown kind is rejected", () => {
  const bytes = append(9, 1, [2]);
  const kindAt = 1 + 8 + 8 + 8 + 8 + 4 + 8;
  assert.is(bytes[kindAt], 1);
  bytes[kindAt] = 3;
  assertRejected(bytes, /unknown kind/);
});

test("a configuration entry without a valid configuration is rejected", () => {
  const bytes = append(9, 1, [2]);
  bytes[1 + 8 + 8 + 8 + 8 + 4 + 8] = EntryKind.configuration;
  assertRejected(bytes, /configuration/);
});

test("a count that exceeds the message is rejected before memory is allocated", () => {
  const bytes = append(9, 1, []);
  new DataView(bytes.buffer, bytes.byteOffset).setUint32(33, 0xffff_ffff, true);
  assertRejected(bytes, /end too early/);
});

test("a number that exceeds the safe integers is rejected", () => {
  const bytes = encodeMessage({ type: "timeout-now", term: term(1) });
  bytes[7] = 0x20;
  assertRejected(bytes, /safe integers/);
});

test("entries whose indices exceed the safe integers are rejected", () => {
  const bytes = append(9, 1, [2]);
  const view = new DataView(bytes.buffer, bytes.byteOffset);
  view.setUint32(9, 0xffff_ffff, true);
  view.setUint32(13, 0x1f_ffff, true);
  assertRejected(bytes);
});

test.run();
