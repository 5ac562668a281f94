/** Checks that a decoder rejects invalid bytes with a RangeError or TypeError. */

import * as fc from "fast-check";

/**
 * Generates plain objects, like those that decoders return. By default, fast-check also generates some without a
 * prototype.
 */
export const record = <T>(fields: { [Key in keyof T]: fc.Arbitrary<T[Key]> }): fc.Arbitrary<T> =>
  fc.record<T>(fields, { noNullPrototype: true });

const isExpected = (error: unknown): boolean => error instanceof RangeError || error instanceof TypeError;
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");

export function assertInvalid(decode: (bytes: Uint8Array) => unknown, bytes: Uint8Array): void {
  let decoded: unknown;
  try {
    decoded = decode(bytes);
  } catch (error) {
    if (isExpected(error)) return;
    throw error;
  }
  throw new Error(`${hex(bytes)} was decoded as ${JSON.stringify(decoded)}`);
}

/** Checks that the bytes are invalid if any number of them is cut off, or one is added. */
export function assertTruncationsInvalid(decode: (bytes: Uint8Array) => unknown, bytes: Uint8Array): void {
  for (let length = 0; length < bytes.byteLength; length++) assertInvalid(decode, bytes.subarray(0, length));
  assertInvalid(decode, Buffer.concat([bytes, new Uint8Array(1)]));
}

/** Checks that random bytes are either decoded or rejected. Some of them resemble tags, counts and lengths. */
export async function assertHandlesRandomBytes(decode: (bytes: Uint8Array) => unknown): Promise<void> {
  const likelyBytes = fc.array(fc.constantFrom(0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 0xff), { maxLength: 60 });
  const randomBytes = fc.oneof(
    fc.uint8Array({ maxLength: 60 }),
    likelyBytes.map((bytes) => new Uint8Array(bytes)),
  );
  for (const bytes of await fc.sample(randomBytes, { numRuns: 2000 })) {
    try {
      decode(bytes);
    } catch (error) {
      if (!isExpected(error)) throw new Error(`${hex(bytes)} caused ${error}`);
    }
  }
}
