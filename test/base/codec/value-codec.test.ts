/**
 * Plain values are decoded as they were encoded. Other values are rejected with their path, and invalid or malicious
 * bytes at little cost.
 */

// @heavy

import { isDeepStrictEqual } from "node:util";
import { runInNewContext } from "node:vm";
import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { ByteReader, ByteWriter } from "../../../src/base/codec/bytes.ts";
import { copyOfPlain } from "../../../src/base/codec/plain-value.ts";
import { encodeProgramValue, toJsonOrBytes } from "../../../src/base/codec/program-values.ts";
import {
  decodeFromUser,
  decodeUntrusted,
  decodeValue,
  encodeDecodable,
  encodeValue,
  readState,
  writeValue,
} from "../../../src/base/codec/value-codec.ts";
import { cpuMs } from "../../support/cpu-time.ts";
import { suite } from "../../support/suite.ts";
import { assertHandlesRandomBytes, assertInvalid, assertTruncationsInvalid } from "./invalid-bytes.ts";
import { anyString, formatValue, plainValue } from "./plain-values.ts";
import { HARMLESS_VALUES, POLLUTING_VALUES } from "./prototype-keys.ts";

const test = suite("codec: value codec");

const hexOf = (value: unknown): string => Buffer.from(encodeValue(value)).toString("hex");
/** Returns the message of the TypeError for a value that can't be encoded, or "none". */
const errorOf = (value: unknown): string => {
  try {
    encodeValue(value);
  } catch (error) {
    if (error instanceof TypeError) return error.message;
    throw error;
  }
  return "none";
};

test("values of another realm, as under Jest, are encoded like those of this realm", () => {
  const foreign = runInNewContext("({ list: [new Date(5)], map: new Map([[1, new Set([2])]]) })");
  assert.is(hexOf(foreign), hexOf({ list: [new Date(5)], map: new Map([[1, new Set([2])]]) }));
  assert.is(
    errorOf(runInNewContext("[new (class Day extends Date {})()]")),
    "[0]: a class instance (Day) can't be stored",
  );
});

test.random("plain values are decoded as they were encoded", (runs) =>
  fc.assert(
    fc.property(plainValue, (value) => {
      const decoded = decodeValue(encodeValue(value));
      assert.is(formatValue(decoded), formatValue(value));
      assert.equal(encodeValue(decoded), encodeValue(value), "the bytes of an equal value are equal");
    }),
    { numRuns: runs(2_000) },
  ),
);

test.random("any string is decoded as it was encoded: as a value, a property name, a key and a member", (runs) => {
  const long = ["\ud83d".repeat(3_000), `${"😀".repeat(3_000)}\ud83d`, `\ude00${"a".repeat(100_000)}`];
  const property = fc.property(anyString, (text) => {
    const value = [text, { [text]: 1 }, { [text]: 2 }, new Map([[text, 1]]), new Set([text])];
    assert.is(formatValue(decodeUntrusted(encodeValue(value))), formatValue(value));
    const numbered = encodeValue(value, { keyNumbers: new Map(), isTrusted: true });
    assert.is(formatValue(readState(new ByteReader(numbered), [])), formatValue(value));
  });
  return fc.assert(property, { numRuns: runs(500), examples: long.map((text) => [text]) });
});

test("a lone surrogate takes three bytes, and the rest of its string is UTF-8", () => {
  assert.is(hexOf("\ud83d"), "43eda0bd");
  assert.is(hexOf({ "\udfff": 0 }), "0b0103edbfbf80");
  assert.is(hexOf("aü\ufffd😀\ude00\ud83d"), `50${Buffer.from("aü\ufffd😀").toString("hex")}edb880eda0bd`);
});

test("each string has only one encoding of its characters", () => {
  const pairInSixBytes = "eda0bdedb880";
  const overlong = ["c080", "e08080", "f08da0bd"];
  const invalid = [pairInSixBytes, ...overlong, "eda0", "eda041", "ed", "80", "ff", "f4908080", "f888808080"];
  for (const hex of invalid.flatMap((one) => [one, `edb880${one}`, `${one}edb880`])) {
    const bytes = Buffer.from(hex, "hex");
    assertInvalid(decodeUntrusted, Uint8Array.of(64 + bytes.length, ...bytes));
    assertInvalid(decodeUntrusted, Uint8Array.of(11, 1, bytes.length, ...bytes, 0));
  }
});

test("a name outside of a value can't have a lone surrogate, even after a value with the same bytes was decoded", () => {
  assert.is(decodeValue(encodeValue("\ud83d")), "\ud83d");
  assertInvalid((bytes) => new ByteReader(bytes).internedText(), Buffer.from("03eda0bd", "hex"));
});

test("numbers at the limits of each encoding are decoded as they were encoded", () => {
  const edges = [0, 127, 128, 2 ** 14, 2 ** 31, 2 ** 32, 2 ** 35, 2 ** 49, 2 ** 52, 2 ** 53, 2 ** 54, 1e300];
  for (const edge of edges.flatMap((one) => [one - 1, one, one + 1, one + 0.5])) {
    for (const value of [edge, -edge]) assert.ok(Object.is(decodeValue(encodeValue(value)), value), `${value}`);
  }
  for (const value of [Number.NaN, -0, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY, Number.MIN_VALUE]) {
    assert.ok(Object.is(decodeValue(encodeValue(value)), value), `${value}`);
  }
});

test("bigints of up to 64 KiB are decoded as they were encoded, and larger ones rejected", () => {
  const end = 1n << (8n * 65_536n);
  for (const value of [0n, 1n, 255n, 256n, 2n ** 64n, 2n ** 1000n + 1n, end - 1n]) {
    for (const signed of [value, -value]) assert.is(decodeValue(encodeValue(signed)), signed);
  }
  assert.is(errorOf({ a: end }), "a: a bigint of more than 65536 bytes can't be stored");
  assert.is(errorOf([-end]), "[0]: a bigint of more than 65536 bytes can't be stored");
  const written = new ByteWriter().u8(7).u8(0x81).u8(0x80).u8(4);
  assertInvalid(decodeValue, written.raw(new Uint8Array(65_537).fill(1)).finish());
});

test("decoding a bigint does not change its bytes, which other nodes still receive", () => {
  const bytes = Buffer.from(encodeValue(0x010203n));
  for (let i = 0; i < 2; i++) assert.is(decodeValue(bytes), 0x010203n);
});

test("text of any length is decoded as it was encoded", () => {
  for (let length = 0; length < 140; length++) {
    for (const character of ["a", "ä", "€", "😀"]) {
      const text = character.repeat(length);
      assert.is(decodeValue(encodeValue(text)), text);
      assert.equal(decodeValue(encodeValue({ [text]: text })), { [text]: text });
    }
  }
});

test("the cache of known keys never returns a similar key", () => {
  const pairs = Array.from({ length: 8_000 }, (_, i) => {
    const key = String.fromCharCode(0x80 + (i % 1900), 0x80 + ((i * 7) % 1900));
    // The code units of the first text are the UTF-8 bytes of the second.
    return [String.fromCharCode(...new TextEncoder().encode(key)), key] as const;
  });
  for (let i = 0; i < 8_000; i++) pairs.push([`key ${i}!`, `key ${i}`]);
  for (const key of pairs.flat()) assert.ok(Object.hasOwn(decodeValue(encodeValue({ [key]: 1 })) as object, key), key);
  assertInvalid(decodeValue, new Uint8Array([11, 1, 1, 0xe9, 128]));
});

test("values have the same bytes on every runtime", () => {
  assert.is(hexOf([undefined, null, false, true]), "0a0400010203");
  assert.is(hexOf([0, 1, 127, 128, 300, -1, -300]), "0a078081ff04800104ac02050105ac02");
  assert.is(hexOf([1.5, -0, Number.NaN]), "0a0306000000000000f83f06000000000000008006000000000000f87f");
  assert.is(hexOf([0n, 1n, -256n]), "0a0307000701010802" + "0001");
  assert.is(hexOf(["", "a", "ä"]), "0a03404161" + "42c3a4");
  assert.is(hexOf("a".repeat(64)), `0940${"61".repeat(64)}`);
  assert.is(hexOf({ b: 1, a: "x" }), "0b0201628101614178");
  assert.is(hexOf(new Map([["a", new Set([1, 2])]])), "0c0141610d028182");
  assert.is(hexOf(new Date(1)), "0e000000000000f03f");
  assert.is(hexOf(new Date(Number.NaN)), "0e000000000000f87f");
  assert.is(hexOf(new Uint8Array([1, 2]).buffer), "0f020102");
  assert.is(hexOf(new Uint16Array([1, 2])), "10050401000200");
  assert.is(hexOf(new BigInt64Array([-1n])), `100808${"ff".repeat(8)}`);
  // Some processors produce other bit patterns of NaN.
  const odd = new Float64Array(new Uint8Array([1, 0, 0, 0, 0, 0, 0xf8, 0xff]).buffer);
  assert.is(hexOf(odd), "100b08000000000000f87f");
  assert.is(hexOf(odd[0]), "06000000000000f87f");
});

test("a typed array is encoded without the rest of its buffer, and decoded as a copy", () => {
  const bytes = new Uint8Array([9, 1, 2, 9]);
  const written = encodeValue([
    bytes.subarray(1, 3),
    new DataView(bytes.buffer, 1, 2),
    Buffer.from(bytes.buffer, 1, 2),
  ]);
  const read = decodeValue(written);
  assert.is(formatValue(read), "[Uint8Array(0102),DataView(0102),Buffer(0102)]");
  for (const view of read as ArrayBufferView[]) assert.is(view.buffer.byteLength, 2);
  written.fill(0);
  assert.is(formatValue(read), "[Uint8Array(0102),DataView(0102),Buffer(0102)]");
  assert.is(Object.getPrototypeOf((read as unknown[])[2]), Buffer.prototype);
  const buffers = decodeValue(Buffer.from(encodeValue([bytes]))) as [Uint8Array];
  assert.is(buffers[0].buffer.byteLength, 4, "also if the encoded bytes are a Node Buffer");
});

test("an object with empty prototypes, a subclass of Array and a hidden symbol are plain", () => {
  class Rows extends Array {}
  const query = Object.assign(Object.create(Object.create(null)), { month: "3" });
  const tagged = Object.defineProperty({ id: 1 }, Symbol("tag"), { value: true });
  const value = [query, Object.create({}), Object.assign(Rows.of(tagged), { count: 1 })];
  const expected = [{ month: "3" }, {}, [{ id: 1 }]];
  assert.ok(isDeepStrictEqual([decodeValue(encodeValue(value)), copyOfPlain(value)], [expected, expected]));
  assert.is(toJsonOrBytes("data", value), JSON.stringify(expected));
});

test("the error for too many objects has the limit and a remedy", () => {
  const points = Array.from({ length: 150_000 }, () => [1, 2]);
  assert.throws(() => encodeProgramValue("value", points), /100000 objects.*each 16 bytes.*typed array/);
});

test.random("encodeDecodable rejects the same values as the decoder, on both sides of each limit", (runs) => {
  const near = (limit: number) => fc.integer({ min: limit - 3, max: limit + 3 });
  const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
  const keys = fc.tuple(fc.nat(1_024), near(16_384), fc.boolean()).map(([bigints, total, isMap]) => {
    const members = numbers(Math.max(0, total - 16 * bigints));
    return [new Set(numbers(bigints).map(BigInt)), isMap ? new Map(members.map((i) => [i, i])) : new Set(members)];
  });
  // Each of these objects takes two bytes, so the limit of 100,000 + bytes / 16 is reached at 114,285 of them.
  const objects = fc
    .tuple(fc.oneof(near(100_000), near(114_284)), fc.constantFrom([], {}, new Set(), new ArrayBuffer(0)))
    .map(([count, object]) => new Array(count).fill(object));
  const outcomeOf = (run: () => unknown): string => {
    try {
      run();
      return "accepted";
    } catch (error) {
      return String(error);
    }
  };
  const property = fc.property(fc.oneof(keys, objects, plainValue), (value) => {
    const expected = outcomeOf(() => decodeUntrusted(encodeValue(value)));
    assert.is(
      outcomeOf(() => assert.ok(Buffer.from(encodeDecodable(value)).equals(encodeValue(value)))),
      expected,
    );
  });
  const examples: [unknown][] = [[new Set(numbers(16_385))], [new Array(114_290).fill([])]];
  return fc.assert(property, { numRuns: examples.length + runs(40), examples });
});

test("encoded bytes stay as they are when further values are encoded, even by a proxy inside a value", () => {
  const proxy = new Proxy({ a: 1 }, { ownKeys: (target) => decodeValue(encodeValue(Object.keys(target))) as string[] });
  const values = [1, 100, 10_000, 600_000, 2].map((length) => ["x".repeat(length), proxy]);
  const encoded = values.map((value) => encodeValue(value));
  assert.equal(encoded.map(decodeValue), values);
});

test("a proxy is encoded with the values that the program reads from it", () => {
  // The `reactive` of Vue unwraps each `ref` like this.
  class Ref {
    value = 1;
  }
  const proxy = new Proxy({ count: new Ref() }, { get: (target, key) => Reflect.get(target, key)?.value });
  assert.equal(decodeValue(encodeValue(proxy)), { count: 1 });
  assert.equal(decodeValue(encodeValue(new Proxy({ count: 0 }, { get: () => 2 }))), { count: 2 });
});

test("an object with many keys is decoded and copied as an ordinary object", () => {
  const entries = [["__proto__", {}], ["7", 1], ...Array.from({ length: 200 }, (_, i) => [`key ${i}`, [i]])];
  const wide = Object.fromEntries(entries);
  for (const copy of [decodeValue(encodeValue(wide)), copyOfPlain(wide)]) {
    assert.ok(isDeepStrictEqual(copy, wide));
    assert.is(formatValue(copy), formatValue(wide));
  }
});

test("objects without a prototype are decoded as ordinary ones", () => {
  const read = decodeValue(encodeValue(Object.assign(Object.create(null), { a: 1 })));
  assert.is(Object.getPrototypeOf(read), Object.prototype);
});

test("a key __proto__ is decoded as a key, and does not set the prototype", () => {
  const value = JSON.parse('{"__proto__": {"polluted": true}, "a": 1}');
  const read = decodeValue(encodeValue(value)) as object;
  assert.is(formatValue(read), '{"__proto__":{"polluted":true},"a":1}');
  assert.is(Object.getPrototypeOf(read), Object.prototype);
  assert.is("polluted" in read, false);
  assert.is("polluted" in {}, false);
});

class Person {}

test("the error for a value that is not plain contains its path and type", () => {
  const cyclic: unknown[] = [];
  cyclic.push({ self: cyclic });
  for (const [value, message] of [
    [() => 1, "a function can't be stored"],
    [{ f: () => 1 }, "f: a function can't be stored"],
    [
      { accounts: new Map([["a", { owner: new Person() }]]) },
      `accounts["a"].owner: a class instance (Person) can't be stored`,
    ],
    [[[Symbol("s")]], "[0][0]: a symbol can't be stored"],
    [{ list: [1, Promise.resolve()] }, "list[1]: a Promise can't be stored"],
    [{ "odd key": { 7: /x/ } }, `["odd key"]["7"]: a class instance (RegExp) can't be stored`],
    [new Map([[5n, new Error("e")]]), "[5n]: a class instance (Error) can't be stored"],
    [new Map([[new Person(), 1]]), "[…]: a class instance (Person) can't be stored"],
    [{ a: { "\udc00": () => 1 } }, `a["\\udc00"]: a function can't be stored`],
    [
      {
        a: {
          get b() {
            return 1;
          },
        },
      },
      "a.b: an accessor property can't be stored",
    ],
    [{ a: { set b(_: unknown) {} } }, "a.b: an accessor property can't be stored"],
    [{ a: { [Symbol("s")]: 1 } }, "a: a symbol as a key can't be stored"],
    [{ a: Array(2) }, "a[0]: a hole can't be stored"],
    [{ a: cyclic }, "a[0].self: a cycle can't be stored"],
    [{ a: new (class extends Map {})() }, "a: a class instance can't be stored"],
    [{ a: new (class Empty {})() }, "a: a class instance (Empty) can't be stored"],
    [{ a: Object.create(Object.create({ inherited: 1 })) }, "a: a class instance (Object) can't be stored"],
    [{ a: new WeakMap() }, "a: a class instance (WeakMap) can't be stored"],
  ] as const) {
    assert.is(errorOf(value), message);
  }
});

/** Returns nested arrays. */
const nested = (depth: number): unknown => {
  let value: unknown = 1;
  for (let i = 0; i < depth; i++) value = [value];
  return value;
};

test("containers can be nested 100 deep, and not deeper", () => {
  assert.equal(decodeValue(encodeValue(nested(100))), nested(100));
  assert.match(errorOf(nested(101)), /^(\[0\]){100}: a container nested in 100 others can't be stored$/);
  assertInvalid(
    decodeValue,
    Buffer.concat([new Uint8Array(202).map((_, i) => (i % 2 === 0 ? 10 : 1)), new Uint8Array([0])]),
  );
});

test("a value that occurs twice is not a cycle", () => {
  const twice = { a: 1 };
  assert.equal(decodeValue(encodeValue([twice, [twice]])), [{ a: 1 }, [{ a: 1 }]]);
});

test.random("truncated bytes and additional bytes are rejected", (runs) =>
  fc.assert(
    fc.property(plainValue, (value) => assertTruncationsInvalid(decodeValue, encodeValue(value))),
    { numRuns: runs(200) },
  ),
);

test("random bytes are decoded or rejected", () => assertHandlesRandomBytes(decodeValue));

test.random("damaged bytes are decoded or rejected, and a decoded value can be encoded again", (runs) =>
  fc.assert(
    fc.property(plainValue, fc.nat(), fc.nat(255), fc.nat(255), (value, at, byte, other) => {
      const bytes = Uint8Array.from(encodeValue(value));
      bytes[at % bytes.byteLength] = byte;
      bytes[(at * 7) % bytes.byteLength] = other;
      let decoded: unknown;
      try {
        decoded = decodeValue(bytes);
      } catch (error) {
        assert.ok(error instanceof RangeError || error instanceof TypeError, `${error}`);
        return;
      }
      const written = encodeValue(decoded);
      assert.equal(encodeValue(decodeValue(written)), written);
    }),
    { numRuns: runs(3_000) },
  ),
);

test("forged counts take no time or memory, and deep nesting does not overflow the stack", () => {
  const count = [0xff, 0xff, 0xff, 0xff, 0x7f];
  const started = cpuMs();
  for (let i = 0; i < 1_000; i++) {
    for (const tag of [7, 8, 9, 10, 11, 12, 13, 15])
      assertInvalid(decodeValue, new Uint8Array([tag, ...count, 1, 1, 1]));
    assertInvalid(decodeValue, new Uint8Array([16, 0, ...count, 1, 1, 1]));
    assertInvalid(decodeValue, new Uint8Array([4, ...Array(9).fill(0xff), 1]));
    for (const last of [0, 1]) assertInvalid(decodeValue, new Uint8Array([4, ...Array(9).fill(0x80), last]));
  }
  for (const tag of [10, 11, 12, 13]) {
    for (const step of [
      [tag, 1],
      [tag, 2, 65],
      [tag, 1, 1, 97],
    ]) {
      assertInvalid(decodeValue, new Uint8Array(Buffer.alloc(100_000 * step.length, Uint8Array.from(step))));
    }
  }
  // Without a check of the counts this takes minutes.
  assert.ok(cpuMs() - started < 20_000);
});

test("typed arrays of unknown types or incomplete elements are rejected", () => {
  assertInvalid(decodeValue, new Uint8Array([16, 11, 3, 1, 2, 3]));
  assertInvalid(decodeValue, new Uint8Array([16, 13, 1, 1]));
  for (const tag of [19, 63]) assertInvalid(decodeValue, new Uint8Array([tag]));
});

test("what is rejected, and with which text, does not depend on the runtime", () => {
  assert.throws(() => decodeValue(Uint8Array.of(16, 11, 3, 1, 2, 3)), /^a Float64Array can't have 3 bytes$/);
  assert.throws(() => decodeValue(Uint8Array.of(16, 12, 2, 0, 0)), /^unknown type of typed arrays: 12$/);
  assert.throws(() => decodeValue(Uint8Array.of(65, 255)), /^a text is not valid UTF-8$/);
  if ("Float16Array" in globalThis) assert.throws(() => encodeValue([new Float16Array(1)]), /Float16Array/);
});

test("with numbered keys, values contain the text of a key once, and can have any number of other keys", () => {
  const many = Object.fromEntries(Array.from({ length: 300 }, (_, i) => [`key ${i}`, i]));
  const values = [{ recurring: new Map([["k", { recurring: 1 }]]) }, many, { recurring: 2 }, many];
  const [writer, keyNumbers] = [new ByteWriter(), new Map<string, number>()];
  for (const value of values) writeValue(writer, value, { keyNumbers });
  const bytes = writer.finish();
  assert.is(Buffer.from(bytes).toString("latin1").split("recurring").length, 2);
  const reader = new ByteReader(bytes);
  const keys: string[] = [];
  assert.equal(
    values.map(() => readState(reader, keys)),
    values,
  );
});

/** Returns the bytes of a collection with `count` equal members. */
const collectionOf = (tag: number, count: number, member: readonly number[]): Uint8Array => {
  const writer = new ByteWriter().u8(tag).count(count);
  return writer.raw(Buffer.alloc(count * member.length, Uint8Array.from(member))).finish();
};

const EMPTY_OBJECTS = { Maps: [12, 0], Sets: [13, 0], arrays: [10, 0], objects: [11, 0], ArrayBuffers: [15, 0] };

for (const [name, member] of Object.entries(EMPTY_OBJECTS)) {
  test(`a message with a million empty ${name} is rejected, because they would take 100 times its size in memory`, () => {
    const bytes = collectionOf(10, 1_000_000, member);
    for (const decode of [decodeValue, decodeUntrusted]) assertInvalid(decode, bytes);
    assert.is((decodeUntrusted(collectionOf(10, 100_000, member)) as unknown[]).length, 100_000);
  });
}

test.slow("an array of 200,000 records is decoded", () => {
  const records = Array.from({ length: 200_000 }, (_, i) => ({ id: i, name: `customer ${i}` }));
  assert.is((decodeUntrusted(encodeValue(records)) as unknown[]).length, records.length);
});

test("bigints with colliding hashes are rejected quickly", () => {
  const colliding = new Uint8Array(encodeValue(Array.from({ length: 12_000 }, (_, i) => (BigInt(i + 1) << 64n) + 5n)));
  colliding[0] = 13; // The same members in a Set.
  const startMs = cpuMs();
  assertInvalid(decodeUntrusted, colliding);
  assert.ok(cpuMs() - startMs < 500);
});

test("untrusted Maps and Sets can have 16,384 numbers or 1,024 bigints as keys, and any number of strings", () => {
  const setOf = (count: number, member: (i: number) => unknown) =>
    new Set(Array.from({ length: count }, (_, i) => member(i)));
  const sizeOf = (value: unknown): number => (decodeUntrusted(encodeValue(value)) as Set<unknown>).size;
  assert.is(sizeOf(setOf(16_384, Number)), 16_384);
  assert.is(sizeOf(setOf(1_024, BigInt)), 1_024);
  assert.is(sizeOf(setOf(50_000, String)), 50_000);
  assertInvalid(decodeUntrusted, encodeValue(setOf(16_385, Number)));
  assertInvalid(decodeUntrusted, encodeValue(setOf(1_025, BigInt)));
  assert.is((decodeValue(encodeValue(setOf(50_000, Number))) as Set<unknown>).size, 50_000, "decodeValue has no limit");
});

const listOf = <T>(length: number, item: (i: number) => T): T[] => Array.from({ length }, (_, i) => item(i));
const TOO_MANY_KEYS = /at most 1024 keys of up to 1024 characters/;
const KEYS: Record<string, (i: number) => unknown> = {
  numbers: (i: number) => i / 2,
  digits: (i: number) => `${1e9 + i * 2 ** 16}`,
  strings: (i: number) => `é${i}`,
};
const COLLECTIONS: Record<string, (keys: readonly unknown[]) => unknown> = {
  "a Set": (keys) => new Set(keys),
  "a Map": (keys) => new Map(keys.map((key) => [key, 0])),
  "an object": (keys) => Object.fromEntries(keys.map((key) => [key, 0])),
  "many objects": (keys) => keys.map((key) => ({ [String(key)]: 0 })),
  "nested collections": ([first, second, ...rest]) => ({ [String(first)]: new Map([[second, new Set(rest)]]) }),
};

for (const [name, collect] of Object.entries(COLLECTIONS)) {
  test(`a value from a user can have 1,024 keys of any type in ${name}, and a value from a program can have more`, () => {
    for (const key of Object.values(KEYS)) {
      const [most, tooMany] = [encodeValue(collect(listOf(1_024, key))), encodeValue(collect(listOf(1_025, key)))];
      assert.equal(encodeValue(decodeFromUser(most)), most);
      assert.throws(() => decodeFromUser(tooMany), TOO_MANY_KEYS);
      assert.equal(encodeValue(decodeUntrusted(tooMany)), tooMany);
    }
  });
}

test("in a value from a user, the name of a property counts once, and a member counts in each Set", () => {
  const strings = listOf(1_024, (i) => `key ${(i * 389) % 1_024}`);
  decodeFromUser(encodeValue(listOf(3, () => Object.fromEntries(strings.map((text) => [text, 0])))));
  assert.throws(() => decodeFromUser(encodeValue(listOf(2, () => new Set(strings.slice(0, 513))))), TOO_MANY_KEYS);
});

test("a value from a user can't have a key of more than 1,024 characters, or more than 64 large bigints as keys", () => {
  for (const collect of Object.values(COLLECTIONS)) {
    decodeFromUser(encodeValue(collect(["a", "b", "é".repeat(1_024)])));
    assert.throws(() => decodeFromUser(encodeValue(collect(["a", "b", "x".repeat(1_025)]))), TOO_MANY_KEYS);
  }
  const bigints = (count: number) => encodeValue(new Set(listOf(count, (i) => BigInt(i) << 256n)));
  decodeFromUser(bigints(64));
  assert.throws(() => decodeFromUser(bigints(65)), TOO_MANY_KEYS);
});

test("the keys __proto__ and constructor.prototype are rejected at any depth, but only in a value from a user", () => {
  for (const bytes of POLLUTING_VALUES.map((value) => encodeValue(value))) {
    assert.throws(() => decodeFromUser(bytes), /must not have the keys/);
    assert.equal(encodeValue(decodeUntrusted(bytes)), bytes);
  }
});

test("a value from a user can have the keys constructor and prototype apart, and __proto__ as text", () => {
  for (const bytes of HARMLESS_VALUES.map((value) => encodeValue(value))) {
    assert.equal(encodeValue(decodeFromUser(bytes)), bytes);
  }
});

test("dates and buffers count as objects in a value from a user", () => {
  for (const create of [() => new Date(0), () => new ArrayBuffer(8), () => new Uint8Array(8)]) {
    assert.throws(
      () => decodeFromUser(encodeValue(Array.from({ length: 17_000 }, (): unknown => create()))),
      /at most 32768 objects/,
    );
  }
});

test("a value from a user has at most 32,768 objects, properties and elements, and a value from a program can have more", () => {
  const objects = (length: number) => encodeValue(Array.from({ length }, (_, i) => ({ text: `message ${i}` })));
  decodeFromUser(objects(10_000));
  assert.throws(() => decodeFromUser(objects(11_000)), /at most 32768 objects/);
  decodeUntrusted(objects(11_000));
});

test.run();
