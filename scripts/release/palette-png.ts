/**
 * Encodes a screenshot as a PNG with 256 colours. That takes a third of the size, and the pictures are in the package.
 */

import { crc32, deflateSync } from "node:zlib";

const MAX_COLOURS = 256;
const SIGNATURE = Buffer.from([0x89, 0x50, 0x4e, 0x47, 0x0d, 0x0a, 0x1a, 0x0a]);
/** The end of the header: 8 bits for each pixel, a palette, and the default methods. */
const FORMAT = Buffer.from([8, 3, 0, 0, 0]);

const channelsOf = (colour: number): number[] => [colour >> 16, (colour >> 8) & 255, colour & 255];

function distance(a: number, b: number): number {
  const others = channelsOf(b);
  return Math.hypot(...channelsOf(a).map((value, i) => value - (others[i] ?? 0)));
}

/** @param rgba four bytes for each pixel, row by row */
export function encodePalettePng(rgba: Buffer, width: number): Buffer {
  const pixels = Array.from({ length: rgba.length / 4 }, (_, i) => rgba.readUIntBE(i * 4, 3));
  const byFrequency = [...Map.groupBy(pixels, (colour) => colour)].sort(([, a], [, b]) => b.length - a.length);
  const palette: number[] = [];
  const positions = new Map<number, number>();
  for (const [colour, { length }] of byFrequency) {
    const distances = palette.map((known) => distance(known, colour));
    const nearest = Math.min(...distances);
    // Areas keep their exact colour. The many shades at the edges of letters share one.
    const isNew = palette.length < MAX_COLOURS && (length > 1_000 || nearest > 16);
    positions.set(colour, isNew ? palette.push(colour) - 1 : distances.indexOf(nearest));
  }
  // Each row begins with a zero, for "no filter".
  const rows = pixels.flatMap((colour, i) => [...(i % width === 0 ? [0] : []), positions.get(colour) ?? 0]);
  return Buffer.concat([
    SIGNATURE,
    chunk("IHDR", Buffer.concat([uint32(width), uint32(pixels.length / width), FORMAT])),
    chunk("PLTE", Buffer.from(palette.flatMap(channelsOf))),
    chunk("IDAT", deflateSync(Buffer.from(rows), { level: 9 })),
    chunk("IEND", Buffer.alloc(0)),
  ]);
}

const uint32 = (value: number): Buffer => Buffer.from(value.toString(16).padStart(8, "0"), "hex");

function chunk(type: string, data: Buffer): Buffer {
  const body = Buffer.concat([Buffer.from(type), data]);
  return Buffer.concat([uint32(data.length), body, uint32(crc32(body))]);
}
