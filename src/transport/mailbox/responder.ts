/** Sends the response to a request. */

import type { ConclaveError } from "../../platform/errors.ts";

/** Responds to an `ask`. Only the first call has an effect. */
export interface Responder<A> {
  ok(response: A): void;
  fail(error: ConclaveError): void;
}
