/** Checks the names and values that a program passes, before they go to the leader. */

import { encodeProgramValue } from "../../../base/codec/program-values.ts";
import { invalidArgument } from "../../../base/errors.ts";
import { checkValueSize, fitsWithSuffix, MAX_TOPIC_LENGTH } from "../../../base/limits.ts";
import { isText } from "../../shared/checks.ts";

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkTopic(topic: unknown): void {
  if (isText(topic) && topic !== "" && fitsWithSuffix(topic, MAX_TOPIC_LENGTH)) return;
  throw invalidArgument(`A topic must be a string with 1 to ${MAX_TOPIC_LENGTH} characters, without a lone surrogate.`);
}

/** @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE` */
export function encodeTopicValue(message: unknown, maxBytes: number): Uint8Array {
  const bytes = encodeProgramValue("message", message);
  checkValueSize("message", bytes.byteLength, maxBytes);
  return bytes;
}
