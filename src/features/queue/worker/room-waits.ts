/**
 * Lets the jobs of a worker wait while the cluster has no room for them. A job that has a result stays with its worker.
 * A job whose function has failed is given back, and its attempt does not count. BullMQ's workers use this too.
 */

import { type ConclaveError, hasCode } from "../../../platform/errors.ts";
import { sleep } from "../../../platform/runtime/async/abort.ts";
import type { ClientEnvironment } from "../../../platform/runtime/environment.ts";
import { withCauses } from "../../../platform/stack.ts";
import { warnOfQueue } from "../context.ts";
import type { Failure } from "../records.ts";

/** Delays grow with the wait, because the log stores even a rejected result, and a function can have side effects. */
const MIN_RESULT_DELAY_MS = 200;
const MIN_JOB_DELAY_MS = 1_000;
export const MAX_DELAY_MS = 30_000;

const delayAfter = (waitedMs: number, minMs: number): number =>
  Math.ceil(Math.min(Math.max(waitedMs / 2, minMs), MAX_DELAY_MS));

/** True for the errors of a full quota, of a full disk, and of a queue that has reached `maxItems` or `maxBytes`. */
const isLackOfRoom = (error: unknown): error is ConclaveError =>
  hasCode(error, "QUOTA_EXCEEDED", "DISK_FULL") || (hasCode(error, "BUSY") && "items" in error.details);

/** Returns the error for a lack of room that has caused a thrown value, if there is one. Never throws. */
export function findLackOfRoom(thrown: unknown): ConclaveError | undefined {
  try {
    return [...withCauses(thrown)].find(isLackOfRoom);
  } catch {
    return undefined; // A function can throw a proxy that throws in turn.
  }
}

/** An attempt whose end can wait for room. */
export interface WaitingAttempt {
  readonly visibilityTimeoutMs: number;
  /** False if the job must not run again. */
  readonly canRepeat: boolean;
  /** Is called before each delay. Returns a signal that ends the delay, or null if the job has to stop waiting. */
  keep(): Promise<AbortSignal | null> | AbortSignal | null;
}

export class RoomWaits {
  readonly #environment: ClientEnvironment;
  readonly #queue: string;
  #stopped = new AbortController();
  /** The most recent period in which jobs were given back. */
  #shortage: { readonly startMs: number; readonly endMs: number } | null = null;

  constructor(environment: ClientEnvironment, queue: string) {
    this.#environment = environment;
    this.#queue = queue;
  }

  get hasReturnedJobs(): boolean {
    return this.#shortage !== null;
  }

  /** Warns, and returns the failure with which the worker gives a job back. @param message names the remedy */
  toFailure(message: string): Pick<Failure, "delayMs" | "lacksRoom"> {
    this.#warn("Jobs wait for room, and will run again without losing an attempt.", message);
    const nowMs = this.#environment.clock.nowMs();
    const startMs = this.#shortage !== null && nowMs < this.#shortage.endMs ? this.#shortage.startMs : nowMs;
    const delayMs = delayAfter(nowMs - startMs, MIN_JOB_DELAY_MS);
    this.#shortage = { startMs, endMs: nowMs + delayMs + MAX_DELAY_MS };
    return { delayMs, lacksRoom: true };
  }

  /**
   * Repeats a command that was rejected for a lack of room, until it has room.
   *
   * @throws any other error of the command. Also the lack of room if the job has to be given back: because the worker
   * stops, or because the job waits for other flows, which might need the worker
   */
  async repeat<T>(firstError: unknown, send: () => Promise<T>, attempt: WaitingAttempt): Promise<T> {
    const { clock } = this.#environment;
    const startMs = clock.nowMs();
    for (let error = firstError; ; ) {
      if (!isLackOfRoom(error)) throw error;
      const waitedMs = clock.nowMs() - startMs;
      const hasYielded = error.details["mustYield"] === true && waitedMs >= attempt.visibilityTimeoutMs;
      const stopped = attempt.canRepeat ? this.#stopped.signal : undefined;
      const ended = stopped !== undefined && (stopped.aborted || hasYielded) ? null : await attempt.keep();
      if (ended === null) throw error;
      this.#warn("Active jobs wait for room to store their results or their new jobs.", error.message);
      await sleep(clock, delayAfter(waitedMs, MIN_RESULT_DELAY_MS), ended, stopped);
      if (ended.aborted) throw error;
      try {
        return await send();
      } catch (next) {
        error = next;
      }
    }
  }

  /** Ends all waits until `resume`, so that a worker can close while the cluster is full. */
  stop(): void {
    this.#stopped.abort();
  }

  resume(): void {
    if (this.#stopped.signal.aborted) this.#stopped = new AbortController();
  }

  #warn(text: string, message: string): void {
    warnOfQueue(this.#environment, "job-waits-for-room", this.#queue, `${text} ${message}`);
  }
}
