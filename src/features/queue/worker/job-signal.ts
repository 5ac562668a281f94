/** `job.signal`, which is aborted only if the job is interrupted. Threads use this file too. */

import { withAsyncStack, withAsyncStackIfAwaited } from "../../../base/api/async-stacks.ts";
import { exposeSignal } from "../../../base/async/abort.ts";
import { ConclaveError } from "../../../base/errors.ts";

/** The time that a job's function has to end after its signal was aborted. After that, the function is abandoned. */
export const MAX_JOB_STOP_MS = 1_000;

/** The codes of the errors that interrupt a job. `ABORTED` means that the job was cancelled. */
export const INTERRUPTIONS = ["LOST", "RELEASED", "TIMEOUT", "ABORTED"] as const;
export type Interruption = (typeof INTERRUPTIONS)[number];

export function interruptionError(code: Interruption, id: string, maxRunMs?: number): ConclaveError {
  const text = {
    LOST: "was not acknowledged in time. Another client may have it.",
    RELEASED: "was interrupted, because its worker or its client was closed.",
    TIMEOUT: `was aborted after ${maxRunMs} ms. If it needs more time, raise \`maxRunMs\`.`,
    ABORTED: "was cancelled by a call of `queue.cancel`.",
  }[code];
  return new ConclaveError(code, `Job "${id}" ${text}`);
}

export class JobSignal {
  readonly #findReason: () => ConclaveError | null;
  readonly #onAbort: (() => void) | undefined;
  #controller: AbortController | null = null;
  #reason: ConclaveError | null = null;
  #suspensions = 0;

  /**
   * @param findReason returns the reason to abort the signal now, or null. Each read of `signal.aborted` calls it,
   * because timers are late after a long computation
   * @param onAbort is called before the listeners of the signal
   */
  constructor(findReason: () => ConclaveError | null, onAbort?: () => void) {
    this.#findReason = findReason;
    this.#onAbort = onAbort;
  }

  /** Created on first use, because signals are costly, and most job functions never read theirs. */
  get signal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      this.#connect(this.#controller);
    }
    return this.#controller.signal;
  }

  /** Takes over the signal of an earlier attempt, whose function continues in this attempt. */
  adopt(earlier: JobSignal): void {
    this.#controller = earlier.#controller;
    if (this.#controller !== null) this.#connect(this.#controller);
  }

  /** Aborts the signal if there is a reason. Returns the reason of the signal, or null if it is not aborted. */
  check(): ConclaveError | null {
    if (this.#reason !== null || this.#suspensions > 0) return this.#reason;
    const reason = this.#findReason();
    // `findReason` might have caused another check.
    if (reason !== null && this.#reason === null) {
      this.#reason = reason;
      this.#onAbort?.();
      this.#controller?.abort(reason);
    }
    return this.#reason;
  }

  /** Checks once more, and then keeps the signal as it is, because the program has finished the job. */
  suspend(): ConclaveError | null {
    const reason = this.check();
    this.#suspensions++;
    return reason;
  }

  /** Undoes one `suspend`, after the call that should finish the job has failed. */
  resume(): void {
    this.#suspensions--;
    this.check();
  }

  /** Names the caller in a call's error. If the job is interrupted, the call can't cause an unhandled rejection. */
  guard<R>(call: Promise<R>): Promise<R> {
    return this.#reason === null ? withAsyncStack(call) : withAsyncStackIfAwaited(call);
  }

  #connect(controller: AbortController): void {
    exposeSignal(controller, () => this.check());
    if (this.#reason !== null) controller.abort(this.#reason);
  }
}
