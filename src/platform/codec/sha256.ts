/** SHA-256 for clients. The browser's own implementation is asynchronous, and is missing on pages without TLS. */

import { sha256 as hash } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";

/** Returns the hash as 64 hexadecimal digits. */
export const sha256 = (bytes: Uint8Array): string => bytesToHex(hash(bytes));
