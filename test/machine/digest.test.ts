/** Equal states have equal digests on every runtime, and different states have different ones. */

// @deno-in-full

import * as assert from "uvu/assert";
import { Digest } from "../../src/machine/index.ts";
import { suite } from "../support/suite.ts";

const digestOf = (...pieces: readonly Uint8Array[]): string => {
  const digest = new Digest();
  for (const piece of pieces) digest.add(piece);
  return digest.value;
};

const test = suite("digest");

test("the digest does not depend on the runtime, or on the alignment of the bytes in memory", () => {
  const bytes = Uint8Array.from({ length: 1_003 }, (_, i) => (i * 7) % 256);
  const shifted = new Uint8Array([1, 2, 3, ...bytes]).subarray(3);
  assert.is(digestOf(bytes), "812012f8faab1ef18cf633ee01a0d21ac058a8f773383d2f4cd58e568a0f3f7b");
  assert.is(digestOf(shifted), digestOf(bytes));
});

test("other boundaries between pieces, another order or trailing zeros change the digest", () => {
  const [a, b] = [new Uint8Array([1, 2, 3]), new Uint8Array([4, 5])];
  const all = [
    digestOf(a, b),
    digestOf(b, a),
    digestOf(new Uint8Array([1, 2, 3, 4, 5])),
    digestOf(new Uint8Array([1, 2]), new Uint8Array([3, 4, 5])),
    digestOf(a, new Uint8Array([4, 5, 0])),
    digestOf(a, b, new Uint8Array(0)),
    digestOf(a),
  ];
  assert.is(new Set(all).size, all.length);
});

test("reading the digest does not affect pieces that are added later", () => {
  const digest = new Digest();
  digest.add(new Uint8Array([1]));
  const before = digest.value;
  assert.is(digest.value, before);
  digest.add(new Uint8Array([2]));
  assert.is(digest.value, digestOf(new Uint8Array([1]), new Uint8Array([2])));
});

test.run();
