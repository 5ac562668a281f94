/** Lets a collection of garbage discard optimized code, while that code computes a CRC. Needs `--gc-global`. */

import { crc32 } from "../../../src/base/codec/crc32.ts";

type Salted = { readonly salt: number } | null;

const isText = process.argv[2] === "text";
const createData = (text: string, i: number) => (isText ? text + i : new Uint8Array(20));
const [short, long] = ["x".repeat(20), "x".repeat(1_000_000)];

for (let round = 0; round < 2; round++) {
  // Each round needs its own function, whose optimized code depends on the shape of an object.
  const source = `return (salted, data) => crc32(data, salted === null ? 0 : salted.salt); // ${round}`;
  const checksum: (salted: Salted, data: Uint8Array | string) => number = new Function("crc32", source)(crc32);
  let salted: Salted = { [`field${round}`]: 1, salt: 1 };
  for (let i = 0; i < 60_000; i++) checksum(i % 2 === 0 ? salted : null, createData(short, i));
  // The next collection removes the shape.
  salted = null;
  for (let i = 0; i < 100; i++) {
    if (!isText) new ArrayBuffer(4_000_000);
    checksum(null, createData(long, i));
  }
}
