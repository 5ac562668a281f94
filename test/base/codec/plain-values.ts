/** Generates plain values, and formats them for comparison. */

import * as fc from "fast-check";

const VIEWS: readonly (new (buffer: ArrayBuffer) => ArrayBufferView)[] = [
  Uint8Array,
  DataView,
  Int8Array,
  Uint8ClampedArray,
  Int16Array,
  Uint16Array,
  Int32Array,
  Uint32Array,
  BigInt64Array,
  BigUint64Array,
  Float32Array,
  Float64Array,
];

/** Formats a value with all types, and keys in their order. Equal values give equal text. */
export function formatValue(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "bigint") return `${value}n`;
  if (Object.is(value, -0)) return "-0";
  if (typeof value !== "object" || value === null) return String(value);
  if (Array.isArray(value)) return `[${Array.from(value, formatValue).join()}]`;
  if (value instanceof Map)
    return `Map(${value.size}){${[...value].map(([k, v]) => `${formatValue(k)}=>${formatValue(v)}`).join()}}`;
  if (value instanceof Set) return `Set(${value.size}){${[...value].map(formatValue).join()}}`;
  if (value instanceof Date) return `Date(${value.getTime()})`;
  if (value instanceof ArrayBuffer) return `ArrayBuffer(${hex(new Uint8Array(value))})`;
  if (ArrayBuffer.isView(value)) {
    const name = Buffer.isBuffer(value) ? "Buffer" : VIEWS.find((type) => value instanceof type)?.name;
    return `${name}(${hex(new Uint8Array(value.buffer, value.byteOffset, value.byteLength))})`;
  }
  return `{${Object.entries(value)
    .map(([key, item]) => `${JSON.stringify(key)}:${formatValue(item)}`)
    .join()}}`;
}

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");

const bytes = fc.uint8Array({ maxLength: 3 });
const view = fc.tuple(fc.constantFrom(...VIEWS), bytes).map(([type, part]) => {
  // Elements have up to eight bytes. The last byte is 1, so that none of them is NaN.
  const whole = new Uint8Array(8 * part.length).map((_, i) => (i % 2 === 1 ? 1 : (part[i % part.length] ?? 0)));
  return new type(whole.buffer);
});

const buffer = bytes.map((part) => Buffer.from(part));

/** Strings with lone surrogates, pairs, and characters at the limits of each length in UTF-8. */
export const anyString: fc.Arbitrary<string> = fc.string({
  unit: fc.constantFrom(..."a\x7f\x80\u07ff\u0800\ud7ff\ue000\ufeff\ufffd\uffff\udc00\udfff\ud800\udbff"),
  maxLength: 30,
  size: "max",
});

const primitive: fc.Arbitrary<unknown> = fc.oneof(
  fc.constantFrom(undefined, null, true, false),
  fc.nat(300),
  fc.maxSafeInteger(),
  fc.double(),
  fc.bigInt(),
  fc.string({ unit: "binary", maxLength: 5 }),
  fc.string({ maxLength: 80 }),
  anyString,
);
const leaf: fc.Arbitrary<unknown> = fc.oneof({ weight: 6, arbitrary: primitive }, buffer, {
  weight: 1,
  arbitrary: fc.oneof(
    fc.date(),
    view,
    bytes.map((some) => new Uint8Array(some).buffer),
  ),
});
const key = fc.oneof(
  fc.constantFrom("a", "b", "c", "__proto__", "constructor", "length", "7", "2", ""),
  fc.string({ unit: "binary", maxLength: 5 }),
);

const objectOf = (entries: readonly (readonly [string, unknown])[], isBare: boolean): Record<string, unknown> =>
  isBare ? Object.setPrototypeOf(Object.fromEntries(entries), null) : Object.fromEntries(entries);

const mapKey = fc.oneof(primitive, fc.array(primitive, { maxLength: 2 }));

/** Any plain value. */
export const plainValue: fc.Arbitrary<unknown> = fc.letrec((tie) => {
  const size = { maxLength: 5, depthIdentifier: "plain" } as const;
  return {
    value: fc.oneof({ depthIdentifier: "plain", maxDepth: 4 }, leaf, tie("container")),
    container: fc.oneof(
      fc.array(tie("value"), size),
      fc
        .tuple(fc.array(fc.tuple(key, tie("value")), size), fc.boolean())
        .map(([entries, isBare]) => objectOf(entries, isBare)),
      fc.array(fc.tuple(mapKey, tie("value")), size).map((entries) => new Map(entries)),
      fc.array(mapKey, size).map((members) => new Set(members)),
    ),
  };
}).value;
