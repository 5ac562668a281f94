/** The checksum of a payload. It has its own file, because the client for browsers can't import `node:zlib`. */

import { crc32 } from "./crc32.ts";
import type { PayloadHandle } from "./payload.ts";

/** Returns a CRC-32 as a signed number, which V8 stores without an allocation. */
export const checksumOfBytes = (bytes: Uint8Array): number => crc32(bytes) | 0;

/** Computes the checksum only when it is first needed, because most jobs are gone before the next snapshot. */
export function checksumOf(payload: PayloadHandle): number {
  payload.checksum ??= checksumOfBytes(payload.home as Uint8Array);
  return payload.checksum;
}

/** Returns true if these are the bytes of the payload. */
export const isContentOf = (payload: PayloadHandle, bytes: Uint8Array): boolean =>
  bytes.byteLength === payload.byteLength && checksumOfBytes(bytes) === checksumOf(payload);
