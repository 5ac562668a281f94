/** The errors of the backend. Where BullMQ has an error of its own, programs rely on its message and its `code`. */

import { ConclaveError } from "../../base/errors.ts";

/** The values of BullMQ's `ErrorCode`. Importing them would load a second copy of BullMQ into some programs. */
export const CODES = {
  noJob: -1,
  noLock: -2,
  otherState: -3,
  pendingChildren: -4,
  noParent: -5,
  otherLock: -6,
  otherParent: -7,
  scheduled: -8,
  failedChildren: -9,
  idTaken: -10,
  slotsTaken: -11,
} as const;

const MESSAGES: Readonly<Record<keyof typeof CODES, (subject: string, state: string) => string>> = {
  noJob: (id) => `Missing key for job ${id}.`,
  noLock: (id) => `Missing lock for job ${id}.`,
  otherState: (id, state) => `Job ${id} is not in the ${state} state.`,
  pendingChildren: (id) => `Job ${id} has pending dependencies.`,
  noParent: (key) => `Missing key for parent job ${key}.`,
  otherLock: (id) => `Lock mismatch for job ${id}. Cmd`,
  otherParent: (key) => `The parent job ${key} cannot be replaced.`,
  scheduled: (id) => `Job ${id} belongs to a job scheduler and cannot be removed directly.`,
  failedChildren: (id) => `Cannot complete job ${id} because it has at least one failed child.`,
  idTaken: () => "Cannot create job scheduler iteration - job ID already exists.",
  slotsTaken: () => "Cannot create job scheduler iteration - current and next time slots already have jobs.",
};

/**
 * @param subject the id of the job, or the key of its parent
 * @param operation BullMQ's name for the operation that has failed
 */
export function bullError(kind: keyof typeof CODES, subject: string, operation: string, state = "active"): Error {
  const error = new Error(
    `${MESSAGES[kind](subject, state)} ${operation}${kind === "otherLock" ? ` from ${state}` : ""}`,
  );
  if (kind === "failedChildren") error.name = "UnrecoverableError"; // By this name, BullMQ knows not to retry the job.
  return Object.assign(error, { code: CODES[kind] });
}

export const notSupported = (what: string, alternative: string): ConclaveError =>
  new ConclaveError("NOT_SUPPORTED", `Conclave's backend for BullMQ does not support ${what}. ${alternative}`);
