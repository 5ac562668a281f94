/** Retries of calls while the cluster is unavailable. */

import { Rejection } from "../../machine/typed/definition.ts";
import { ConclaveError, isErrorCode } from "../../platform/errors.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";

export const RETRY_MS = 50;

export { isRetryable, retryUntilAvailable } from "../../platform/retry.ts";

export const waitForRetry = ({ clock }: Pick<ClientEnvironment, "clock">): Promise<void> =>
  new Promise((resolve) => void clock.setTimer(RETRY_MS, resolve));

/** Throws rejections of a recipe's machine as a `ConclaveError` with the same code: `INVALID_ARGUMENT`, `BUSY` or `TOO_LARGE`. */
export const translateRejections = <T>(result: Promise<T>): Promise<T> =>
  result.catch((error: unknown) => {
    throw translateRejection(error);
  });

export function translateRejection(error: unknown): unknown {
  if (!(error instanceof Rejection) || !isErrorCode(error.code)) return error;
  const { details } = error;
  return new ConclaveError(error.code, error.message, { details: { ...(details as object | undefined) } });
}
