/** The data of jobs. */

import { deepStrictEqual } from "node:assert";
import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { decodeData, encodeData, encodeJobData } from "../../../src/features/queue/data.ts";
import { formatValue, plainValue } from "../../base/codec/plain-values.ts";
import { suite } from "../../support/suite.ts";

const test = suite("queue: data");

const nested = (depth: number): string => "[".repeat(depth) + "]".repeat(depth);
const stored = (value: unknown): unknown => decodeData("data", encodeData("data", value));

test("a value is stored as JSON only if JSON restores it exactly", () => {
  assert.is(encodeJobData({ to: ["ann", 1, null] }), '{"to":["ann",1,null]}');
  for (const value of [{ a: undefined }, [Number.NaN], [-0], { toJSON: 1 }, { at: new Date(5) }]) {
    assert.instance(encodeJobData(value), Uint8Array);
    deepStrictEqual(stored(value), value);
  }
  for (const value of [
    { "\ud800": "\0\udc00" },
    JSON.parse('{ "__proto__": { "isAdmin": true } }'),
    Array.from({ length: 120_000 }, () => []),
  ]) {
    assert.is(JSON.stringify(stored(value)), JSON.stringify(value));
  }
});

test.random("every plain value is decoded as it was encoded", async (runs) => {
  await fc.assert(
    fc.property(plainValue, (value) => void assert.is(formatValue(stored(value)), formatValue(value))),
    { numRuns: runs(100) },
  );
});

test("data that can't be stored is rejected with the reason", () => {
  const cycle: unknown[] = [];
  cycle.push({ cycle });
  assert.throws(() => stored(cycle), /\[0\]\.cycle: a cycle/);
  assert.throws(() => stored(() => {}), /a function/);
  assert.throws(() => stored(new Set(Array(20_000).keys())), /at most 16384 numbers/);
});

test("forged data is rejected", () => {
  for (const forged of [1, ["{}"], "{", Uint8Array.of(63)]) {
    assert.throws(() => decodeData("data", encodeValue(forged)), /is invalid/);
  }
});

test("data that is nested too deeply is neither written nor read, and brackets in strings do not count", () => {
  assert.is(JSON.stringify(stored(JSON.parse(nested(100)))), nested(100));
  assert.is(JSON.stringify(decodeData("data", nested(500))), nested(500));
  assert.throws(() => encodeData("data", JSON.parse(nested(101))), /nested/);
  assert.throws(() => decodeData("data", nested(501)), /nested/);
  assert.is(stored(`"${nested(501)}`), `"${nested(501)}`);
});

test.run();
