/**
 * The idle workers as the queue's machine sees them. Only the leader has any, so commands only report to them, and only
 * queries read them.
 */

import type { SoftStates } from "../../../machine/machine.ts";

/** The name of the actor that has the waits, see `leader.ts`. */
export const WAITS_ACTOR = "waits";

/** A report does no harm if its command fails afterwards, except for `handleDurations`. */
export interface WorkerReports {
  /** Reports that the number of a queue's jobs that can start might have changed. */
  handleChange(queue: string): void;
  /** Reports that a worker has asked for jobs. @param heldBack its queue, if the response says that it is held back */
  handleTake(consumer: string, heldBack: string | null): void;
  /** Reports the durations of the jobs that a command has finished. Call it only when the command has succeeded. */
  handleDurations(queue: string, durationsMs: readonly number[]): void;
}

export interface IdleWorkers {
  /** Returns the names of the queues for which workers wait. */
  queues(): Iterable<string>;
  /** Returns the number of clients that wait for the jobs of a queue. */
  countClients(queue: string): number;
}

type Context = { readonly softStates?: SoftStates | undefined };

export const workerReportsOf = ({ softStates }: Context) => softStates?.get(WAITS_ACTOR) as WorkerReports | undefined;
export const idleWorkersOf = ({ softStates }: Context) => softStates?.get(WAITS_ACTOR) as IdleWorkers | undefined;
