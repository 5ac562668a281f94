/** `ConclaveError`, and the list of its codes. */

import { brandClass } from "./brand.ts";

/**
 * The meaning of each error code.
 *
 * @example
 * ```ts
 * import { ERROR_CODES } from "conclave/client";
 *
 * console.log(ERROR_CODES.DATA_LOCKED); // Another process uses the data directory.
 * ```
 */
export const ERROR_CODES = {
  // Errors of clients.
  TIMEOUT: "The deadline passed. The call has changed nothing, and will not change anything later.",
  UNKNOWN_OUTCOME: "The command was sent, but no response arrived. It may or may not have taken effect.",
  NO_LEADER: "The deadline passed before a leader was found. Nothing was changed.",
  ABORTED:
    "The caller's AbortSignal fired before the command was sent, or a method of an actor was aborted. Nothing was changed.",
  BUSY: "The client or cluster is busy. Nothing was changed. Retry later: after `details.retryAfterMs`, if it is set.",
  TOO_LARGE: "A key, value, command or message exceeds its limit. Nothing was changed.",
  QUOTA_EXCEEDED:
    "This store, queue or other object has used up its memory. Nothing was changed. Delete data, or add memory to all nodes.",
  RESPONSE_TOO_LARGE: "The response does not fit into one message. Request less at a time.",
  COMPACTED:
    "The requested changes are no longer kept. `details.firstRevision` is the first one that a watch can read.",
  TRANSFER_FAILED: "The leader has not changed: the transfer target can't be reached, or did not take over in time.",
  INVALID_ARGUMENT: "An argument has the wrong type, or is out of range. Nothing was changed.",
  RUN_MISSED: "A run of a cron job is late, was skipped, or has not ended. The message says why.",
  JOB_FAILED: "The job has failed, and has no attempt left.",
  JOB_BLOCKED: "A job with steps waits for corrected code. It keeps its steps, and undoes nothing.",
  JOB_FINISHED: "The job has completed or failed, so it can't receive a message. Nothing was changed.",
  JOB_NOT_FOUND: "No job with this id is kept: it was never added, was discarded, or has finished too long ago.",
  RESULT_NOT_STORED:
    "The job is completed, but its result was too large, could not be stored, or does not match its schema.",
  NOT_A_NUMBER: "The value is not a number, or the sum is not a safe integer. Nothing was changed.",
  WRONG_TYPE: "The key has a value of another type than the one that is appended or compared. Nothing was changed.",
  NOT_SUPPORTED: "The backend of this client does not have this feature. Nothing was changed.",
  MACHINE_INACTIVE: "Not all processes have the code for this call yet. Nothing was changed.",
  LOST: "A lock, lease or job has expired, or another process has taken it.",
  RELEASED: "A lock, lease or job was released by its holder.",
  CALL_CYCLE: "Methods of actors would wait for each other, so one of their calls was not run. Use `send` for it.",
  CLOSED: "The client, actor system or node was closed.",
  // Errors between the processes of a cluster.
  NOT_LEADER: "This node is not the leader. `details` names the leader if it is known.",
  SESSION_EXPIRED: "The client's session does not exist, or has expired.",
  UNKNOWN_ACTOR: "There is no actor with this name at this address.",
  UNREACHABLE: "The connection to the address failed, or was lost before the response arrived.",
  BAD_MESSAGE: "A message or a stored value could not be decoded.",
  ACTOR_FAILED: "The actor threw an error. The log or a warning of its process has the reason.",
  MACHINE_FAILED: "The state machine threw while it applied a command. This is a bug in the state machine.",
  FORBIDDEN: "The sender is not the node it claims to be, or does not have the required right. Nothing was changed.",
  NAME_TAKEN: "Another node with this name is already a member, with its own data.",
  STALE_CLAIM: "A claim to lead was rejected: there is a newer term, or another leader in this term.",
  // For the next three codes, `details.isFinal === false` means that the same client might be accepted later.
  SECRET_REQUIRED:
    "The cluster requires a secret: set CONCLAVE_SECRET, or the option `secret`. `conclave secret --client` creates one.",
  WRONG_SECRET:
    "The secret belongs to another cluster, or the other process could not prove that it has the cluster's secret.",
  SECRET_EXPIRED: "The secret or token has expired, or was revoked.",
  // Errors that stop a process, or prevent its start.
  SECRET_INVALID: "A secret is incomplete or was changed. `conclave secret` creates one.",
  CONFIG_INVALID: "A setting is invalid, or Deno has not granted a permission. The message has the remedy.",
  ADDRESS_IN_USE: "Another process or node uses the address, or shares it, as workers of `node:cluster` do.",
  LISTEN_FAILED: "The process can't listen on its address. The message has the reason and the remedy.",
  DATA_LOCKED: "Another process uses the data directory.",
  DATA_FOREIGN: "The data directory belongs to another node or cluster, or the tables in the database were replaced.",
  WRONG_CLUSTER: "The node is a member of one cluster, and has the data of another. It does not start with that data.",
  DATA_ROLLED_BACK:
    "The data directory or the database is older than what the node has acknowledged. It does not start with that data.",
  DATA_COPIED: "The data directory is a copy of that of a running node. No node starts with that copy.",
  ENTRIES_LOST:
    "The leader lacks entries that this node knows to be committed. The node keeps them, and stays stopped.",
  DIVERGED: "The state of the node differs from that of the majority. The node needs an empty data directory.",
  MACHINE_MISSING: "The data needs a StateMachine, or a version of an actor, that this program does not have.",
  REMOVED: "The node was removed from its cluster. To add it again, it needs an empty data directory and `joinUrls`.",
  DATA_CORRUPT: "The log or a snapshot is damaged. The message names the file and the offset.",
  DATA_TOO_NEW: "The data of the node or its cluster needs a newer release of Conclave. The message says which data.",
  DATA_TOO_OLD: "The data or the backup is from before release 0.1.0, and has to be converted.",
  DATABASE_UNREACHABLE: "The database of the option `storage` does not respond, or accepts no connections now.",
  DATABASE_REJECTED: "The database has rejected the user or a statement. The message has the reason and the remedy.",
  DISK_FULL: "The disk is full. Nothing is written until space is free.",
  DISK_FAILED: "The disk failed to write or flush. Data that was not yet durable may be lost.",
} as const;

/** The code of an error, a key of `ERROR_CODES`. */
export type ErrorCode = keyof typeof ERROR_CODES;

export const isErrorCode = (code: string): code is ErrorCode => Object.hasOwn(ERROR_CODES, code);

/**
 * An error of Conclave. The message says what happened, why, and what to do.
 *
 * @example
 * ```ts
 * import { ConclaveError } from "conclave/client";
 *
 * await client.put("name", "ann");
 * try {
 *   await client.increment("name");
 * } catch (error) {
 *   if (error instanceof ConclaveError) console.log(error.code); // NOT_A_NUMBER
 * }
 * ```
 */
export class ConclaveError extends Error {
  /** "AbortError" if a signal has ended the call, as for `fetch`. The code is then `ABORTED` or `UNKNOWN_OUTCOME`. */
  override readonly name: "ConclaveError" | "AbortError";
  readonly code: ErrorCode;
  /** Plain data about the error, such as the leader in `NOT_LEADER`. It can be sent to other processes. */
  readonly details: Readonly<Record<string, unknown>>;

  static {
    brandClass(ConclaveError, "ConclaveError");
  }

  constructor(
    code: ErrorCode,
    message: string,
    options: { cause?: unknown; details?: Readonly<Record<string, unknown>> } = {},
  ) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    const isAborted = code === "ABORTED" || (code === "UNKNOWN_OUTCOME" && hasCode(options.cause, "ABORTED"));
    this.name = isAborted ? "AbortError" : "ConclaveError";
    this.code = code;
    this.details = options.details ?? {};
  }
}

/**
 * Returns true if a value is a `ConclaveError` with one of the codes.
 *
 * @example
 * ```ts
 * import { hasCode } from "conclave/client";
 *
 * try {
 *   await client.put("report", "done", { timeoutMs: 2_000 });
 * } catch (error) {
 *   if (!hasCode(error, "UNKNOWN_OUTCOME")) throw error;
 *   console.log("it may have been written, or not");
 * }
 * ```
 */
export const hasCode = (error: unknown, ...codes: readonly ErrorCode[]): error is ConclaveError =>
  error instanceof ConclaveError && codes.includes(error.code);

/** The remedy that every error and warning about the quota includes. */
export const QUOTA_REMEDY =
  "Remove keys or jobs that you no longer need, give every node more memory, or raise `quotaBytes` if it is set.";
export const DISK_QUOTA_REMEDY =
  "Run the waiting jobs, remove finished jobs, give the nodes more disk space, or raise `diskQuotaBytes` if it is set or you use PostgreSQL. The quota also shrinks if other files fill the disks.";

export const abortedError = (signal: AbortSignal): ConclaveError =>
  new ConclaveError("ABORTED", "The call was aborted.", { cause: signal.reason });

/** Creates an `INVALID_ARGUMENT` error. */
export const invalidArgument = (message: string, cause?: unknown): ConclaveError =>
  new ConclaveError("INVALID_ARGUMENT", message, { cause });

/**
 * Runs a function that converts an argument.
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if the function throws. The message begins with `prefix`
 */
export function convertArgument<T>(prefix: string, run: () => T): T {
  try {
    return run();
  } catch (cause) {
    throw invalidArgument(prefix + messageOf(cause), cause);
  }
}

/** @throws ConclaveError `TOO_LARGE` */
export function checkSize(what: string, bytes: number, maxBytes: number): void {
  if (bytes <= maxBytes) return;
  throw new ConclaveError("TOO_LARGE", `The ${what} has ${bytes} bytes. The limit is ${maxBytes}.`);
}

/** Creates a `BUSY` error that asks the client to retry after a delay. */
export const busy = (message: string, retryMs: number): ConclaveError =>
  new ConclaveError("BUSY", message, { details: { retryAfterMs: Math.ceil(retryMs) } });

/** Returns the delay in milliseconds that the server has requested before a retry, or null if the error has none. */
export function retryAfterMs(error: unknown): number | null {
  if (!hasCode(error, "BUSY", "DISK_FULL")) return null;
  const { retryAfterMs: given } = error.details;
  return typeof given === "number" && given > 0 ? given : null;
}

/**
 * Returns the message of a thrown value, which need not be an `Error`. Never throws. The result has no lone surrogates,
 * so commands accept it as text.
 */
export function messageOf(thrown: unknown): string {
  try {
    return String(isError(thrown) ? thrown.message : thrown).toWellFormed();
  } catch {
    return "a value without a text was thrown";
  }
}

/** Truncates a text that might come from a client. The result has no lone surrogates, even if the cut is inside a pair. */
export const shorten = (text: string, maxLength: number): string =>
  (text.length > maxLength ? `${text.slice(0, maxLength)}…` : text).toWellFormed();

/** Like `instanceof Error`, but also for another realm. Under Jest, the errors of Node's modules are from one. */
export const isError = (value: unknown): value is Error =>
  value instanceof Error || Object.prototype.toString.call(value) === "[object Error]";

/** True for an error of the operating system with one of these codes, such as `ENOENT`. */
export const hasSystemCode = (error: unknown, codes: readonly string[]): boolean =>
  isError(error) && "code" in error && codes.includes(String(error.code));
