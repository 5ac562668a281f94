import * as fc from "fast-check";
import * as assert from "uvu/assert";
import * as v from "valibot";
import { ByteReader, ByteWriter } from "../../../src/base/codec/bytes.ts";
import { ConclaveError, hasCode } from "../../../src/base/errors.ts";
import {
  decodeError,
  type Envelope,
  encodeError,
  normalizeUrl,
  packed,
  parseAddress,
  readEnvelope,
  writeEnvelope,
} from "../../../src/transport/actor-system/protocol.ts";
import { virtualSuite } from "../../support/suite.ts";
import { encode } from "../../support/systems.ts";

const test = virtualSuite("actor system: protocol");

const text = fc
  .string({ unit: "grapheme", maxLength: 40 })
  .filter((value) => new TextEncoder().encode(value).length <= 255);
const isInvalid = (error: unknown): boolean => hasCode(error, "INVALID_ARGUMENT");

function encodeEnvelope(envelope: Envelope): Uint8Array {
  const writer = new ByteWriter();
  writeEnvelope(writer, envelope);
  return writer.finish();
}

test("an envelope that was written can be read, and the content follows it", async () => {
  const envelope = fc.record({ to: text, from: text });
  await fc.assert(
    fc.property(envelope, fc.uint8Array(), (sent, content) => {
      const reader = new ByteReader(Uint8Array.from([...encodeEnvelope(sent), ...content]));
      assert.equal(readEnvelope(reader), { ...sent });
      assert.equal(Array.from(reader.raw(reader.remaining)), Array.from(content));
    }),
  );
});

test("an envelope that is cut off anywhere can't be read", () => {
  const bytes = encodeEnvelope({ to: "directory", from: "client" });
  for (let length = 0; length < bytes.byteLength; length++) {
    assert.throws(
      () => readEnvelope(new ByteReader(bytes.subarray(0, length))),
      (error: unknown) => error instanceof RangeError,
    );
  }
});

test.virtual.random("reading random bytes as an envelope throws nothing but RangeError and TypeError", async (runs) => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 600 }), (bytes) => {
      try {
        readEnvelope(new ByteReader(bytes));
      } catch (error) {
        assert.ok(error instanceof RangeError || error instanceof TypeError);
      }
    }),
    { numRuns: runs(1_000) },
  );
});

test("an envelope holds names in any language, of up to 255 characters", () => {
  const envelope = { to: "ü".repeat(255), from: "n1" };
  const { to, from } = readEnvelope(new ByteReader(encodeEnvelope(envelope)));
  assert.equal({ to, from }, envelope);
  assert.throws(() => readEnvelope(new ByteReader(encodeEnvelope({ to: "n1", from: "x".repeat(256) }))), /too long/);
});

test.virtual.random("a packed codec accepts what its schema accepts, and throws on everything else", async (runs) => {
  const codec = packed(v.object({ index: v.number() }));
  assert.equal(codec.decode(encode(codec, { index: 7 })), { index: 7 });
  const other = packed(v.object({ index: v.string() }));
  assert.throws(() => codec.decode(encode(other, { index: "7" })), /Expected number/);
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
      try {
        assert.type(codec.decode(bytes).index, "number");
      } catch (error) {
        assert.instance(error, Error);
      }
    }),
    { numRuns: runs(2_000) },
  );
});

test("an error that is not a ConclaveError is sent as ACTOR_FAILED", () => {
  const error = decodeError(encodeError(new TypeError("x is undefined")));
  assert.equal([error.code, error.message], ["ACTOR_FAILED", "x is undefined"]);
});

test("an error is sent without its details if they can't be encoded", () => {
  const full = decodeError(encodeError(new ConclaveError("LOST", "no", { details: { left: new Map([["a", 1n]]) } })));
  assert.equal(full.details, { left: new Map([["a", 1n]]) });
  const rest = decodeError(encodeError(new ConclaveError("LOST", "half \ud800", { details: { retry: () => {} } })));
  assert.equal([rest.code, rest.message, rest.details], ["LOST", "half \ud800", {}]);
});

test("an error with an unknown code becomes ACTOR_FAILED, with its message and details", () => {
  const bytes = encode(packed(v.unknown()), { code: "NEW_CODE", message: "flux", details: { a: 1 } });
  const error = decodeError(bytes);
  assert.equal([error.code, error.message, error.details], ["ACTOR_FAILED", "flux", { a: 1 }]);
});

test("the name of an inherited property is not an error code", () => {
  const bytes = encode(packed(v.unknown()), { code: "toString", message: "", details: {} });
  assert.is(decodeError(bytes).code, "ACTOR_FAILED");
});

test.virtual.random("random bytes as an error become a ConclaveError", async (runs) => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => assert.instance(decodeError(bytes), ConclaveError)),
    { numRuns: runs(1_000) },
  );
});

test("every way to write a URL has the same normal form", () => {
  for (const url of ["ws://127.0.0.1:7101", "ws://127.0.0.1:7101/", "WS://127.0.0.1:7101/?x=1#y"]) {
    assert.is(normalizeUrl(url), "ws://127.0.0.1:7101");
  }
  assert.is(normalizeUrl("ws://LocalHost:80/"), "ws://localhost");
  assert.is(normalizeUrl("wss://[::1]:7101"), "wss://[::1]:7101");
  assert.is(normalizeUrl("wss://example.org/app/conclave/"), "wss://example.org/app/conclave");
});

test("a URL with 200,000 slashes is normalized in linear time", () => {
  const startMs = performance.now();
  normalizeUrl(`ws://localhost/${"/".repeat(200_000)}x`);
  assert.ok(performance.now() - startMs < 1_000);
});

test("a text that is not a WebSocket URL is rejected with INVALID_ARGUMENT", () => {
  for (const url of ["", "nonsense", "127.0.0.1:7101", "http://127.0.0.1:7101", "ws://", "ws://a:99999"]) {
    assert.throws(() => normalizeUrl(url), isInvalid, url);
  }
});

test("an address consists of the URL of a process and the name of an actor", () => {
  assert.equal(parseAddress("ws://127.0.0.1:7101/node"), { url: "ws://127.0.0.1:7101", name: "node" });
  assert.equal(parseAddress("ws://h:1/a%20b"), { url: "ws://h:1", name: "a b" });
  assert.equal(parseAddress("ws://h:1/app/node"), { url: "ws://h:1/app", name: "node" });
});

test("an address without a valid name is rejected with INVALID_ARGUMENT", () => {
  for (const address of ["ws://h:1", "ws://h:1/", "ws://h:1/a%2Fb", "nonsense", "ws://h:1/%E0%A4%A"]) {
    assert.throws(() => parseAddress(address), isInvalid, address);
  }
});

test.run();
