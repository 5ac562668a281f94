/** Turns the rejections of a feature's machine into the errors that its callers get. */

import { ConclaveError, isErrorCode } from "../../base/errors.ts";
import { Rejection } from "../../machine/typed/definition.ts";

/** Throws a rejection as a `ConclaveError` with the same code, such as `INVALID_ARGUMENT`, `BUSY` or `TOO_LARGE`. */
export const translateRejections = <T>(result: Promise<T>): Promise<T> =>
  result.catch((error: unknown) => {
    throw translateRejection(error);
  });

export function translateRejection(error: unknown): unknown {
  if (!(error instanceof Rejection) || !isErrorCode(error.code)) return error;
  const { details } = error;
  return new ConclaveError(error.code, error.message, { details: { ...(details as object | undefined) } });
}
