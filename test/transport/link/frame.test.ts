import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { joinBytes } from "../../../src/base/codec/bytes.ts";
import {
  type Frame,
  HEADER_BYTES,
  MAX_FRAMES,
  MalformedFrame,
  parseFrames,
  partOf,
  TrafficClass,
} from "../../../src/transport/link/frame.ts";
import { frame, frameOf } from "../../support/peers.ts";
import { suite } from "../../support/suite.ts";

const test = suite("link: frame");

const frames = fc.array(
  fc.record({
    kind: fc.nat(0xff),
    correlation: fc.nat(0xffff_ffff),
    body: fc.uint8Array({ maxLength: 300 }),
    traffic: fc.constantFrom(...Object.values(TrafficClass)),
    hasMore: fc.constant(false),
  }),
  { minLength: 1, maxLength: 20 },
);

const messageOf = (sent: readonly Frame[]): Uint8Array => joinBytes(sent.map(frameOf));

/** Bodies as plain arrays, to compare them. */
const plain = (parsed: readonly Frame[]) => parsed.map((one) => ({ ...one, body: Array.from(one.body) }));

const example = (): Uint8Array =>
  frameOf({ kind: 16, correlation: 7, body: Uint8Array.of(1, 2, 3), traffic: TrafficClass.call });

function changed(change: (message: Uint8Array) => void): Uint8Array {
  const message = example();
  change(message);
  return message;
}

test("frames that were joined to a message are parsed again", async () => {
  await fc.assert(fc.property(frames, (sent) => assert.equal(plain(parseFrames(messageOf(sent))), plain(sent))));
});

test("a message can be anywhere within a larger buffer", async () => {
  await fc.assert(
    fc.property(frames, fc.nat(50), (sent, before) => {
      const message = messageOf(sent);
      const buffer = new Uint8Array(before + message.byteLength + 9).fill(0xee);
      buffer.set(message, before);
      const view = buffer.subarray(before, before + message.byteLength);
      assert.equal(plain(parseFrames(view)), plain(sent));
    }),
  );
});

test("bodies are views of the message, not copies", () => {
  const message = example();
  assert.is(parseFrames(message)[0]?.body.buffer, message.buffer);
});

test("the header has the documented format", () => {
  assert.equal(Array.from(example()), [3, 0, 0, 0, 16, 1, 7, 0, 0, 0, 1, 2, 3]);
});

test("the parts of a split frame are small, and together have its body", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 300 }), fc.integer({ min: 1, max: 100 }), (body, maxPartBytes) => {
      const whole = frameOf({ kind: 18, correlation: 7, body, traffic: TrafficClass.bulk });
      const offsets = Array.from({ length: Math.ceil(body.length / maxPartBytes) || 1 }, (_, i) => i * maxPartBytes);
      const parts = offsets.flatMap((offset) => parseFrames(partOf(whole, offset, maxPartBytes)));
      assert.ok(parts.every((part) => part.kind === 18 && part.body.length <= maxPartBytes));
      assert.equal(Array.from(joinBytes(parts.map((part) => part.body))), Array.from(body));
      assert.ok(parts.every(({ traffic }) => traffic === TrafficClass.bulk));
      const last = parts.pop();
      assert.equal([last?.hasMore, last?.correlation], [false, 7]);
      assert.ok(parts.every(({ hasMore, correlation }) => hasMore && correlation === body.length));
    }),
  );
});

test("a message that is cut off anywhere is malformed", () => {
  const message = joinBytes([example(), example()]);
  for (let length = 0; length < message.byteLength; length++) {
    if (length === example().byteLength) continue; // The first frame alone is a message.
    assert.throws(
      () => parseFrames(message.subarray(0, length)),
      (error: unknown) => error instanceof MalformedFrame,
    );
  }
});

const malformed: Record<string, { readonly message: Uint8Array; readonly error: RegExp }> = {
  "an empty message": { message: new Uint8Array(0), error: /empty/ },
  "half a header": { message: example().subarray(0, 5), error: /within a header/ },
  "half a body": { message: example().subarray(0, HEADER_BYTES + 1), error: /longer than its message/ },
  "a length of four gigabytes": {
    message: changed((bytes) => bytes.fill(0xff, 0, 4)),
    error: /longer than its message/,
  },
  "an unknown traffic class": { message: changed((bytes) => bytes.fill(4, 5, 6)), error: /traffic class 4/ },
  "more than 4096 frames": { message: joinBytes(new Array(MAX_FRAMES + 1).fill(frame(16))), error: /more than 4096/ },
};

for (const [name, { message, error }] of Object.entries(malformed)) {
  test(`${name} is malformed, and the error says why`, () => {
    assert.throws(
      () => parseFrames(message),
      (thrown: unknown) => thrown instanceof MalformedFrame && error.test(thrown.message),
    );
  });
}

test.random("random bytes throw nothing but MalformedFrame", async (runs) => {
  const parse = (message: Uint8Array): void => {
    try {
      parseFrames(message);
    } catch (error) {
      assert.instance(error, MalformedFrame);
    }
  };
  await fc.assert(fc.property(fc.uint8Array({ maxLength: 200 }), parse), { numRuns: runs(1_000) });
  // Nearly valid: one byte of a valid message is changed.
  await fc.assert(
    fc.property(frames, fc.nat(), fc.nat(255), (sent, at, value) => {
      const message = messageOf(sent);
      message[at % message.byteLength] = value;
      parse(message);
    }),
    { numRuns: runs(1_000) },
  );
});

test.run();
