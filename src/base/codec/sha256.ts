import { hash } from "node:crypto";

/** Returns the SHA-256 hash as 64 hexadecimal digits. */
export const sha256 = (bytes: Uint8Array): string => hash("sha256", bytes);
