/** Encodes the values that a method hands over, each within its limit. */

import { describeInvalidValue } from "../../../base/codec/program-values.ts";
import { encodeValue, TooManyBytes } from "../../../base/codec/value-codec.ts";
import { ConclaveError } from "../../../base/errors.ts";

interface EncodeOptions {
  /** The name of the actor, for the error. */
  readonly actor?: string;
  readonly encode?: typeof encodeValue;
}

/** @throws TypeError if the value is not plain; ConclaveError `TOO_LARGE` */
export function encodeWithinLimit(
  what: string,
  value: unknown,
  maxBytes: number,
  { actor, encode = encodeValue }: EncodeOptions = {},
): Uint8Array {
  try {
    return encode(value, { maxBytes });
  } catch (error) {
    if (!(error instanceof TooManyBytes)) throw new TypeError(describeInvalidValue(what, error), { cause: error });
    const subject = actor === undefined ? what : `${what} of "${actor}"`;
    throw new ConclaveError("TOO_LARGE", `The ${subject} exceeds the limit of ${maxBytes} bytes.`);
  }
}
