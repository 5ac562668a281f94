/**
 * The program's work on a taken job, with its time limits. It is separate from the attempt, because a function can end
 * its attempt and keep running, and an attempt can outlast its function.
 *
 * A job that is lost or given back is gone at once. After a timeout or a cancellation, the client keeps the job until
 * the program ends the attempt, but for at most `MAX_JOB_STOP_MS`. So cleaning up does not overlap the next ordered
 * job.
 */

import type { Clock, Timer } from "../../../base/environment.ts";
import { MAX_JOB_STOP_MS } from "./job-signal.ts";

const NEVER = Number.POSITIVE_INFINITY;

/**
 * - `taken`: the work has not begun.
 * - `running`: a worker's function runs, or `take` has returned the job.
 * - `overdue`: like `running`, but `maxRunMs` has passed.
 * - `finished`: the worker's function has returned or thrown.
 * - `abandoned`: the job was still in use `MAX_JOB_STOP_MS` after its interruption.
 */
type State = "taken" | "running" | "overdue" | "finished" | "abandoned";

/** The side of a worker that waits for the job's function. */
export interface Watcher {
  /** Is called if the function ignores an interruption, or hangs after it has ended the attempt. */
  onAbandon(): void;
  /** For a function that serves other jobs too, and so might continue. The watcher then has to call `abandonLater`. */
  onInterrupt?(): void;
  /** For a function in a thread, whose result can arrive late if this thread is busy. */
  hasReturnedInTime?(): boolean;
}

/** The parts of `TakenJob` that its run needs. */
interface JobRunOwner {
  readonly maxRunMs: number | undefined;
  readonly interruption: Error | null;
  readonly ends: { failIfStopped(): unknown };
  update(): void;
}

export class JobRun {
  readonly #clock: Clock;
  readonly #job: JobRunOwner;
  #state: State = "taken";
  // These two are set only while the job is running or overdue.
  #timeoutAtMs = NEVER;
  #watcher: Watcher | undefined;
  /** Fires at `maxRunMs`, or `MAX_JOB_STOP_MS` after an interruption. */
  #timer: Timer | null = null;

  constructor(clock: Clock, job: JobRunOwner) {
    this.#clock = clock;
    this.#job = job;
  }

  /** True once the program has the job. */
  get hasStarted(): boolean {
    return this.#state !== "taken";
  }

  get isAbandoned(): boolean {
    return this.#state === "abandoned";
  }

  get hasTimedOut(): boolean {
    if (this.#timeoutAtMs === NEVER) return false;
    const isLate = this.#state === "overdue" || this.#clock.nowMs() >= this.#timeoutAtMs;
    return isLate && this.#watcher?.hasReturnedInTime?.() !== true;
  }

  start(watcher: Watcher | undefined): void {
    const maxRunMs = this.#job.maxRunMs ?? NEVER;
    const timeoutAtMs = maxRunMs === NEVER ? NEVER : this.#clock.nowMs() + maxRunMs;
    if (!this.isAbandoned) this.#enter("running", timeoutAtMs, watcher);
    if (maxRunMs === NEVER || this.#job.interruption !== null) return;
    this.#setTimer(maxRunMs, () => {
      this.#enter("overdue", timeoutAtMs, watcher); // A real timer can fire a fraction of a millisecond early.
      this.#job.update();
    });
  }

  finish(): void {
    if (!this.isAbandoned) this.#enter("finished");
    this.#timer?.cancel();
  }

  /** A worker's function keeps its time limit after its attempt has ended. A job of `take` does not. */
  handleAttemptEnd(isInterrupted: boolean): void {
    if (this.#watcher === undefined) this.#timer?.cancel();
    else if (!isInterrupted && this.#state === "overdue") this.abandonLater();
  }

  handleInterruption(): void {
    if (this.#watcher?.onInterrupt === undefined) this.abandonLater();
    else this.#watcher.onInterrupt();
  }

  abandonLater(): void {
    this.#setTimer(MAX_JOB_STOP_MS, () => this.#abandon());
  }

  #abandon(): void {
    const watcher = this.#watcher;
    this.#enter("abandoned");
    void this.#job.ends.failIfStopped();
    watcher?.onAbandon();
  }

  #enter(state: State, timeoutAtMs = NEVER, watcher?: Watcher): void {
    this.#state = state;
    this.#timeoutAtMs = timeoutAtMs;
    this.#watcher = watcher;
  }

  #setTimer(delayMs: number, fire: () => void): void {
    this.#timer?.cancel();
    this.#timer = this.#clock.setTimer(delayMs, fire);
  }
}
