/** The way back to the sender of a question. */

import type { ConclaveError } from "../../platform/errors.ts";

/** Answers an `ask`. Only the first call has an effect. */
export interface Responder<A> {
  ok(response: A): void;
  fail(error: ConclaveError): void;
}
