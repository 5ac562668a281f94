/** Retries: the table that says for each error code whether to try again, and the back-off that says when. */

import type { ClientEnvironment } from "../environment.ts";
import { abortedError, ConclaveError, type ErrorCode, retryAfterMs } from "../errors.ts";
import { isAborted } from "./abort.ts";
import { sleep } from "./wait.ts";

/**
 * The outcome of a request that has failed:
 *
 * - `not-done`: it has changed nothing, and might succeed later.
 * - `unknown`: it might have taken effect. It is sent again only if that is harmless.
 * - `final`: it would fail again.
 */
export type FailureKind = "not-done" | "unknown" | "final";

interface Failure {
  readonly outcome: FailureKind;
  /**
   * True if the cause is one node or the connection to it, so that another node might succeed. False if the cause is
   * the request or the whole cluster.
   */
  readonly isNodeFault: boolean;
}

const NOT_DONE: Failure = { outcome: "not-done", isNodeFault: false };
const NOT_DONE_HERE: Failure = { outcome: "not-done", isNodeFault: true };
const UNKNOWN: Failure = { outcome: "unknown", isNodeFault: true };
const FINAL: Failure = { outcome: "final", isNodeFault: false };
/** A final error that one node has caused. The request might have taken effect before that node failed. */
const FINAL_HERE: Failure = { outcome: "final", isNodeFault: true };

const FAILURES: Readonly<Record<ErrorCode, Failure>> = {
  BUSY: NOT_DONE,
  DISK_FULL: NOT_DONE,
  MACHINE_INACTIVE: NOT_DONE,
  SESSION_EXPIRED: NOT_DONE,

  TIMEOUT: NOT_DONE_HERE,
  NO_LEADER: NOT_DONE_HERE,
  NOT_LEADER: NOT_DONE_HERE,
  UNKNOWN_ACTOR: NOT_DONE_HERE, // The process runs, but its node has not started yet.

  UNKNOWN_OUTCOME: UNKNOWN,
  UNREACHABLE: UNKNOWN,
  ACTOR_FAILED: UNKNOWN,

  ABORTED: FINAL,
  TOO_LARGE: FINAL,
  QUOTA_EXCEEDED: FINAL,
  COMPACTED: FINAL,
  TRANSFER_FAILED: FINAL,
  INVALID_ARGUMENT: FINAL,
  JOB_FAILED: FINAL,
  RUN_MISSED: FINAL,
  JOB_BLOCKED: FINAL,
  JOB_FINISHED: FINAL,
  JOB_NOT_FOUND: FINAL,
  RESULT_NOT_STORED: FINAL,
  NOT_A_NUMBER: FINAL,
  WRONG_TYPE: FINAL,
  NOT_SUPPORTED: FINAL,
  LOST: FINAL,
  RELEASED: FINAL,
  CALL_CYCLE: FINAL,
  FORBIDDEN: FINAL,
  NAME_TAKEN: FINAL,
  STALE_CLAIM: FINAL,
  SECRET_REQUIRED: FINAL,
  WRONG_SECRET: FINAL,
  SECRET_EXPIRED: FINAL,
  SECRET_INVALID: FINAL,

  CLOSED: FINAL_HERE,
  RESPONSE_TOO_LARGE: FINAL_HERE,
  BAD_MESSAGE: FINAL_HERE,
  MACHINE_FAILED: FINAL_HERE,
  MACHINE_MISSING: FINAL_HERE,
  CONFIG_INVALID: FINAL_HERE,
  ADDRESS_IN_USE: FINAL_HERE,
  LISTEN_FAILED: FINAL_HERE,
  DATA_LOCKED: FINAL_HERE,
  DATA_FOREIGN: FINAL_HERE,
  WRONG_CLUSTER: FINAL_HERE,
  DATA_ROLLED_BACK: FINAL_HERE,
  DATA_COPIED: FINAL_HERE,
  ENTRIES_LOST: FINAL_HERE,
  DIVERGED: FINAL_HERE,
  REMOVED: FINAL_HERE,
  DATA_CORRUPT: FINAL_HERE,
  DATA_TOO_NEW: FINAL_HERE,
  DATA_TOO_OLD: FINAL_HERE,
  DISK_FAILED: FINAL_HERE,
  DATABASE_UNREACHABLE: FINAL_HERE,
  DATABASE_REJECTED: FINAL_HERE,
};

function failureOf(error: unknown): Failure {
  if (!(error instanceof ConclaveError)) return FINAL;
  const { isSent, isFinal } = error.details;
  // The secret was rejected, but might be accepted later.
  if (isFinal === false) return NOT_DONE_HERE;
  // Without a response, the outcome depends on whether the message has left this process.
  if (typeof isSent === "boolean" && error.code !== "ABORTED") return isSent ? UNKNOWN : NOT_DONE_HERE;
  return FAILURES[error.code];
}

/** Errors without a code, such as the rejections of a state machine, are final. */
export const outcomeOf = (error: unknown): FailureKind => failureOf(error).outcome;

/** Returns true if an idempotent call should be retried after this error. */
export const isRetryable = (error: unknown): boolean => outcomeOf(error) !== "final";

/** Returns true if the same request might succeed on another node. */
export const isNodeFault = (error: unknown): boolean => failureOf(error).isNodeFault;

/** Returns true if a request might have taken effect although it has failed with this error. */
export const mayHaveEffect = (error: unknown): boolean => isNodeFault(error) && outcomeOf(error) !== "not-done";

/** The default limits of a `RetryBackoff`. */
const MIN_DELAY_MS = 20;
const MAX_DELAY_MS = 1_000;
/** The longest delay that a server can ask for. */
const MAX_REQUESTED_MS = 5_000;

/** Returns the delay for work that has already waited for `waitedMs`. The total wait doubles with each delay. */
export const delayAfter = (waitedMs: number, minMs: number, maxMs: number): number =>
  Math.ceil(Math.max(minMs, Math.min(waitedMs, maxMs)));

type RetryEnvironment = Pick<ClientEnvironment, "clock" | "random" | "closed">;

/**
 * Exponential back-off with jitter, so that clients do not all retry at the same time. It is the part of `RetryBackoff`
 * that a browser needs, whose script has to stay small.
 */
export class BasicBackoff {
  protected readonly environment: RetryEnvironment;
  readonly #minMs: number;
  readonly #maxMs: number;
  #failures = 0;
  #untilMs = Number.NEGATIVE_INFINITY;

  /** The delay starts at `minMs`, and doubles with each failure up to `maxMs`. Jitter shortens it by up to half. */
  constructor(environment: RetryEnvironment, minMs = MIN_DELAY_MS, maxMs = MAX_DELAY_MS) {
    this.environment = environment;
    this.#minMs = minMs;
    this.#maxMs = maxMs;
  }

  /** The time until the next attempt; 0 if it is due. */
  get remainingMs(): number {
    return Math.max(0, this.#untilMs - this.environment.clock.nowMs());
  }

  /** Records a failure, and delays the next attempt. Further failures during a delay do not lengthen the back-off. */
  fail(): void {
    const { clock, random } = this.environment;
    const nowMs = clock.nowMs();
    if (nowMs < this.#untilMs) return;
    // Start again with the shortest delay if the previous delay ended long ago, for example because the attempt was slow.
    if (nowMs - this.#untilMs > this.#maxMs) this.#failures = 0;
    this.#untilMs = nowMs + Math.min(this.#minMs * 2 ** this.#failures++, this.#maxMs) * (0.5 + random.next() / 2);
  }

  /** Goes back to the shortest delay. */
  reset(): void {
    if (this.#failures > 1) this.#untilMs = Math.min(this.#untilMs, this.environment.clock.nowMs() + this.#minMs);
    this.#failures = 0;
  }
}

/** A back-off that can wait, and obeys the delays that servers ask for. */
export class RetryBackoff extends BasicBackoff {
  /** The end of the delay that a server has asked for. It still applies after `reset`. */
  #requestedUntilMs = Number.NEGATIVE_INFINITY;

  override get remainingMs(): number {
    return Math.max(super.remainingMs, this.#requestedUntilMs - this.environment.clock.nowMs());
  }

  /** The `retryAfterMs` of the error replaces the back-off, up to `MAX_REQUESTED_MS` plus jitter. */
  override fail(error?: unknown): void {
    const { clock, random } = this.environment;
    const requestedMs = retryAfterMs(error);
    if (requestedMs === null) super.fail();
    else {
      const delayMs = Math.min(Math.max(requestedMs, MIN_DELAY_MS), MAX_REQUESTED_MS) * (1 + random.next() / 2);
      this.#requestedUntilMs = Math.max(this.#requestedUntilMs, clock.nowMs() + delayMs);
    }
  }

  /**
   * Records a failure, and resolves when the next attempt is due. Resolves earlier if the signal is aborted, the
   * deadline has come, or the client closes.
   */
  wait(error: unknown, signal?: AbortSignal, deadlineMs = Number.POSITIVE_INFINITY): Promise<void> {
    const { clock, closed } = this.environment;
    this.fail(error);
    const delayMs = Math.min(this.remainingMs, Math.max(0, deadlineMs - clock.nowMs()));
    // If the client is already closed, wait the full delay. Otherwise a loop that keeps retrying would block the event
    // loop.
    return sleep(clock, delayMs, signal, isAborted(closed) ? undefined : closed);
  }
}

/**
 * Retries a call until the cluster responds. The call must be idempotent.
 *
 * @param signal ends the wait between two calls. Pass it to the call as well
 * @throws final errors of the call; ConclaveError `ABORTED`
 */
export async function retryUntilAvailable<T>(
  environment: RetryEnvironment,
  call: () => Promise<T>,
  signal?: AbortSignal,
): Promise<T> {
  const backoff = new RetryBackoff(environment);
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!isRetryable(error)) throw error;
      await backoff.wait(error, signal);
    }
    if (signal?.aborted === true) throw abortedError(signal);
  }
}
