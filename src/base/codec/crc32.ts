/** The CRC-32 of zlib. Use this function, and not that of `node:zlib`. */

import * as zlib from "node:zlib";
import { encodeText } from "./bytes.ts";

/**
 * Returns the CRC-32 of bytes, or of a text in UTF-8, as an unsigned number.
 *
 * Node 26 can abort if garbage is collected during `zlib.crc32` (nodejs/node#66870). That function allocates memory for
 * a string, and for a small array that has no `ArrayBuffer` yet. So it gets neither: a view always has its buffer.
 *
 * @param start the CRC of the preceding bytes, or a salt
 */
export const crc32 = (data: Uint8Array | string, start = 0): number =>
  zlib.crc32((typeof data === "string" ? encodeText(data) : data).subarray(), start);
