/** The way back to the sender of a question. */

import type { ConclaveError } from "../../platform/errors.ts";

/** Answers an `ask`. Only the first call has an effect. */
export interface Answer<A> {
  ok(answer: A): void;
  fail(error: ConclaveError): void;
}
