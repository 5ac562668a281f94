/** Strings that are large enough to become payloads. Each starts with a label, from which the rest follows. */

import { crc32 } from "../../../../src/base/codec/crc32.ts";
import { MIN_PAYLOAD_BYTES } from "../../../../src/base/codec/payload.ts";

const MAX_EXTRA_LENGTH = 700;

export function createLargeString(label: string): string {
  const number = crc32(label);
  return `${label}: `.padEnd(MIN_PAYLOAD_BYTES + (number % MAX_EXTRA_LENGTH), number.toString(36));
}
