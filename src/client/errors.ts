/** The errors that calls of a client fail with. */

import {
  abortedError,
  ConclaveError,
  DISK_QUOTA_REMEDY,
  type ErrorCode,
  invalidArgument,
  messageOf,
  QUOTA_REMEDY,
} from "../base/errors.ts";
import { commandIn, describeCommand } from "../machine/failure-reports.ts";
import { isTransferring } from "../transport/link/index.ts";
import { CUSTOM_MACHINE } from "../transport/protocol/machine-calls.ts";
import { describeQuotaOwner, type QuotaOwner } from "../transport/protocol/outcome.ts";

const FOLLOW_UP_REMEDY =
  "If a running job adds these jobs, pass it as `from` of `push`: they then get more capacity, and wait for it.";

/** Names a call for each API, because `drain` of a BullMQ queue removes the jobs that have not run yet. */
const KEPT_JOBS_REMEDY =
  "Finished jobs count too while they are kept. Set `removeOnComplete` to the number to keep. With BullMQ, " +
  '`queue.clean(0, 0, "completed")` removes the completed jobs. Without BullMQ, call ' +
  '`client.queue(name).drain({ states: ["completed"] })`. To remove the failed jobs, pass "failed" instead.';

/**
 * Returns the error for an operation that has failed: the abort reason if its signal was aborted, and otherwise
 * `error`.
 */
export function endReason(error: unknown, signal: AbortSignal): unknown {
  if (!signal.aborted) return error;
  return signal.reason instanceof ConclaveError ? signal.reason : abortedError(signal);
}

export const closedError = (): ConclaveError => new ConclaveError("CLOSED", "The client is closed.");

export const timeoutError = (timeoutMs: number): ConclaveError =>
  new ConclaveError("TIMEOUT", `The cluster did not respond within ${timeoutMs} ms.`);

/** Returns the explanation for a timeout error if data was still being sent, and otherwise null. */
export const describeTransfer = (transferMs: number, nowMs: number): string | null =>
  isTransferring(transferMs, nowMs)
    ? "Data was still being sent over a slow link. Raise `timeoutMs`, or send less data at once."
    : null;

export const unknownOutcome = (why: string, cause?: unknown): ConclaveError =>
  new ConclaveError("UNKNOWN_OUTCOME", `The request may or may not have taken effect: ${why}`, { cause });

/** The error for a response that does not fit the request. */
export const invalidResponse = (): ConclaveError =>
  new ConclaveError("BAD_MESSAGE", "The node sent an invalid response.");

/** @param from the first requested revision */
export const compactedError = (from: number, firstRevision: number): ConclaveError =>
  new ConclaveError(
    "COMPACTED",
    `The changes from revision ${from} on are no longer kept. The oldest kept revision is ${firstRevision}. Read the current state with \`list\`, and watch from the revision of its result plus 1.`,
    { details: { firstRevision } },
  );

/** Converts any error to a `ConclaveError`. An error without a code can only come from decoding a response. */
export const toConclaveError = (error: unknown): ConclaveError =>
  error instanceof ConclaveError ? error : new ConclaveError("BAD_MESSAGE", messageOf(error));

/** Decodes a response of the state machine. @throws ConclaveError with `code` if the response is invalid */
export function decodeResponse<T>(code: ErrorCode, decode: () => T): T {
  try {
    return decode();
  } catch (cause) {
    if (cause instanceof ConclaveError) throw cause;
    throw new ConclaveError(code, `The state machine sent an invalid response: ${messageOf(cause)}`, { cause });
  }
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkBytes(name: string, bytes: unknown): void {
  if (!(bytes instanceof Uint8Array)) throw invalidArgument(`The ${name} must be a Uint8Array.`);
}

/** The error of a command that would exceed the quota. @param note the leader's explanation of the memory quota */
export function quotaExceeded({ machine, name, isDisk }: QuotaOwner, note?: string): ConclaveError {
  const message = `The ${isDisk ? "disk quota" : "quota"} of the cluster has no capacity for more data of ${describeQuotaOwner({ machine, name })}.`;
  const details = { machine, name, quota: isDisk ? "disk" : "memory" };
  const remedy =
    (isDisk ? DISK_QUOTA_REMEDY : QUOTA_REMEDY) +
    (machine === "queues" ? ` ${FOLLOW_UP_REMEDY} ${KEPT_JOBS_REMEDY}` : "");
  const reason = isDisk || note === undefined ? "" : ` ${note}`;
  return new ConclaveError("QUOTA_EXCEEDED", `${message} Nothing was changed.${reason} ${remedy}`, { details });
}

/** Returns the error of a command that has thrown. Nodes do not send the reason, because it can differ between them. */
export function machineFailed(bytes: Uint8Array): ConclaveError {
  const command = commandIn(bytes);
  const problem =
    command?.machine === CUSTOM_MACHINE
      ? "Your StateMachine failed on this command."
      : `${command ? describeCommand(command) : "The command"} failed because of a bug in Conclave. Please report it.`;
  return new ConclaveError("MACHINE_FAILED", `${problem} The logs or process warnings of the nodes have the stack.`);
}
