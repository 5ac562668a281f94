/** Encodes the values that a method hands over, each within its limit. */

import { encodeValue, TooManyBytes } from "../../../platform/codec/value-codec.ts";
import { ConclaveError } from "../../../platform/errors.ts";

/** @throws ConclaveError `TOO_LARGE` */
export function encode(what: string, value: unknown, maxBytes: number): Uint8Array {
  try {
    return encodeValue(value, { maxBytes });
  } catch (error) {
    if (!(error instanceof TooManyBytes)) throw error;
    throw new ConclaveError("TOO_LARGE", `The ${what} exceeds the limit of ${maxBytes} bytes.`);
  }
}
