/** The data of jobs. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { decodeData, encodeData } from "../../../src/features/queue/data.ts";
import { encodeValue } from "../../../src/platform/codec/value-codec.ts";
import { runs, suite } from "../../support/suite.ts";

const test = suite("queue: data");

const stored = (value: unknown): unknown => decodeData("data", encodeData("data", value));

class Dto {
  to = "ann";
  send = (): void => {};
}

test("data means what it means in JSON", () => {
  const shared = { a: 1 };
  for (const value of [
    new Dto(),
    { id: { toJSON: (key: string) => `${key} 7` }, url: new URL("https://example.org") },
    { ["😀".slice(0, 1)]: "😀".slice(1) },
    { gone: undefined, symbol: Symbol("a"), [Symbol("b")]: 1, list: [undefined, () => {}, Number.NaN] },
    [new Array(2), Object(1), Object("a"), Object(false), new Error("why"), /a/, shared, shared],
    Object.defineProperty({}, "computed", { get: () => 1, enumerable: true }),
    JSON.parse('{ "__proto__": { "isAdmin": true } }'),
    Array.from({ length: 300 }).reduce((inner) => [inner], 1),
    Array.from({ length: 120_000 }, () => []),
  ]) {
    assert.is(JSON.stringify(stored(value)), JSON.stringify(value));
  }
  assert.equal(stored(new Dto()), { to: "ann" });
});

test("Maps, Sets, dates, bigints and binary data keep their types, also beside texts that look like them", () => {
  const value = {
    map: new Map<unknown, unknown>([[1n, new Set([new Date(5), "\0Map"])]]),
    data: [Uint8Array.of(1), Float64Array.of(0.5)],
    texts: [["\0Set", "\x000", "\0", "\0\0"], "😀".slice(1)],
  };
  assert.equal(stored(value), value);
  assert.equal(stored(Buffer.from("a")), Uint8Array.of(97));
  assert.equal(stored(new Map([["a", new Dto()]])), new Map([["a", { to: "ann" }]]));
  assert.is(stored(undefined), undefined);
  void fc.assert(
    fc.property(fc.jsonValue({ stringUnit: fc.constantFrom("\0", "Map", "0", "\ud800") }), (json) => {
      assert.is(JSON.stringify(stored([json, new Date(0)])), JSON.stringify([json, new Date(0)]));
    }),
    { numRuns: runs(100) },
  );
});

test("data that can't be stored is rejected with the reason", () => {
  const cycle: unknown[] = [];
  cycle.push({ cycle });
  assert.throws(() => stored(cycle), /cycle, at "cycle"/);
  assert.throws(() => stored(() => {}), /it is a function/);
  assert.throws(() => stored("x".repeat(1024 * 1024)), /limit is 1048576/);
});

test("forged data can't use a value twice, attach a container, or contain a constructor", () => {
  const decode = (json: unknown, value: unknown) => decodeData("data", encodeValue([JSON.stringify(json), value]));
  const bytes = Uint8Array.of(1);
  assert.equal(decode(["\x000"], bytes), [bytes]);
  assert.throws(() => decode(["\x000", "\x000.0"], bytes), /already used/);
  assert.throws(() => decode(["\x000"], [1]), /invalid/);
  assert.throws(() => decode({ a: "\0Map" }, bytes), /without an array/);
  assert.equal(stored([bytes, bytes]), [bytes, bytes]);
});

test("data that is nested too deeply is neither written nor read, and brackets in texts do not count", () => {
  const nested = (depth: number): string => "[".repeat(depth) + "]".repeat(depth);
  assert.is(JSON.stringify(stored(JSON.parse(nested(500)))), nested(500));
  assert.throws(() => encodeData("data", JSON.parse(nested(501))), /nested/);
  assert.throws(() => decodeData("data", nested(501)), /nested/);
  assert.is(stored(`"${nested(501)}`), `"${nested(501)}`);
});

test.run();
