/**
 * The value of an election, as the machine stores it. A machine decodes no values of Temporal, so a value that contains
 * one is sent as its encoded bytes. The signature of Temporal tells these from other bytes.
 */

import { isObject } from "../../base/codec/plain-value.ts";
import { containsTemporal } from "../../base/codec/temporal.ts";
import { decodeUntrusted, encodeValue } from "../../base/codec/value-codec.ts";

export function toHolderValue(value: unknown): unknown {
  if (!isObject(value)) return value;
  const bytes = encodeValue(value);
  return containsTemporal(bytes) ? bytes : value;
}

export function fromHolderValue(stored: unknown): unknown {
  if (!(stored instanceof Uint8Array && containsTemporal(stored))) return stored;
  try {
    return decodeUntrusted(stored);
  } catch {
    return stored; // Forged bytes must not end the watch of an election.
  }
}
