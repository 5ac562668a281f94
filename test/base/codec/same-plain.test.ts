/** A value counts as unchanged only if the encoder would accept it, and give the same bytes. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { copyOfPlain } from "../../../src/base/codec/plain-value.ts";
import { isSamePlain } from "../../../src/base/codec/same-plain.ts";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { suite } from "../../support/suite.ts";
import { plainValue } from "./plain-values.ts";

const test = suite("codec: comparing plain values");

test.random("a plain value is the same as its copy, and as no value with other bytes", (runs) =>
  fc.assert(
    fc.property(plainValue, plainValue, (one, other) => {
      assert.ok(isSamePlain(one, copyOfPlain(one)));
      if (isSamePlain(other, copyOfPlain(one))) assert.equal(encodeValue(other), encodeValue(one));
    }),
    { numRuns: runs(200) },
  ),
);

const cycle: unknown[] = [];
cycle.push(cycle);

/** Values that differ in ways that are easy to miss. */
const PLAIN: readonly unknown[] = [
  ...[0, -0, 0n, "0", Number.NaN, null, undefined, false],
  ...[[], [undefined], [[]], [[[]]], [1, 2], [2, 1], [[1, 2]]],
  ...[{}, { a: undefined }, { b: undefined }, { a: 1 }, { a: 1, b: 1 }, { b: 1, a: 1 }, { length: 0 }],
  ...[[], [1], [1, 2], [2, 1]].flatMap((keys) => [new Set(keys), new Map(keys.map((key) => [key, key]))]),
  ...[new Map([[1, 2]]), new Map([[2, 1]]), new Set([[1]]), new Set([[2]])],
  ...[
    new Date(0),
    new Date(1),
    new Date(Number.NaN),
    Temporal.Instant.fromEpochMilliseconds(0),
    new Temporal.Duration(),
  ],
  ...[new ArrayBuffer(8), new DataView(new ArrayBuffer(8)), new Uint8Array(8), new Int8Array(8), Buffer.alloc(8)],
  ...[Float64Array.of(0), Float64Array.of(-0), new Uint8Array(100), new Uint8Array(100).fill(1, 99)],
];

/** Each of these values resembles a value of `PLAIN`. */
const NOT_PLAIN: readonly unknown[] = [
  new Array(1),
  cycle,
  Object.defineProperty({}, "a", { get: () => 1, enumerable: true }),
  Object.defineProperty({}, "a", { set: () => {}, enumerable: true }),
  { [Symbol("key")]: 1 },
  Object.create({ a: 1 }),
  new (class Empty {})(),
  new (class Table extends Map {})(),
  new (class Group extends Set {})(),
  new (class Day extends Date {})(0),
  new (class Bytes extends Uint8Array {})(8),
];

test("the sign of zero, the order of keys and the type of binary data are differences", () => {
  for (const [i, known] of PLAIN.entries()) {
    for (const [j, value] of PLAIN.entries())
      assert.is(isSamePlain([value], copyOfPlain([known])), i === j, `${i} ${j}`);
  }
});

test("a value that the encoder rejects differs from every plain value", () => {
  for (const [i, value] of NOT_PLAIN.entries()) {
    assert.throws(() => encodeValue(value), /can't be stored/);
    for (const known of PLAIN) assert.not.ok(isSamePlain(value, known), `${i}`);
  }
});

test.run();
