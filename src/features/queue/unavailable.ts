/** Handles queries that fail because the node can't read a payload now, or waits for the copy of another member. */

import { retryUntilAvailable } from "../../base/async/retry.ts";
import { sleep } from "../../base/async/wait.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { busy, hasCode, messageOf } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import { SHORT_TIMEOUT_MS } from "../../client/call.ts";
import type { CallOptions } from "../../client/options.ts";

const RETRY_MS = 500;

/** Returns how long a job should wait if a query has failed for lack of a payload. Returns null for other errors. */
export function payloadDelayOf(error: unknown): number | null {
  const delayMs = hasCode(error, "DISK_FAILED") && error.details["delayMs"];
  return typeof delayMs === "number" ? delayMs : null;
}

/** Repeats a query until its payloads are available. @throws ConclaveError `BUSY` at the timeout, and like `query` */
export async function waitForPayloads<T>(
  environment: ClientEnvironment,
  query: () => Promise<T>,
  { signal, timeoutMs = SHORT_TIMEOUT_MS }: CallOptions = {},
): Promise<T> {
  const { clock, closed } = environment;
  for (const deadlineMs = clock.nowMs() + timeoutMs; ; await sleep(clock, RETRY_MS, signal, closed)) {
    try {
      return await query();
    } catch (error) {
      if (payloadDelayOf(error) === null) throw error;
      (environment.warn ?? warn)("payload-missing", `A call of a queue waits. ${messageOf(error)}`, "");
      if (clock.nowMs() + RETRY_MS >= deadlineMs) throw busy(messageOf(error), RETRY_MS);
    }
  }
}

/** Repeats a query until the cluster and its payloads are available. @throws ConclaveError `ABORTED`; final errors */
export const readWhenAvailable = <T>(environment: ClientEnvironment, query: () => Promise<T>, signal: AbortSignal) =>
  retryUntilAvailable(environment, () => waitForPayloads(environment, query, { signal }), signal);
