/**
 * The timers for the visibility timeouts of active jobs. A timer costs about a quarter of a short job's time in the
 * machine. So from cluster version 2, the jobs of one `take` share a timer, whose number is the token of its first
 * job. A job gets a timer of its own when its timeout restarts.
 */

import { joinNames } from "../../shared/checks.ts";
import type { ActiveJob, OpenJob } from "../records.ts";
import type { Context, QueueState } from "./state.ts";

export interface SharedTimer {
  readonly queue: string;
  readonly number: number;
}

export const jobTimer = (queue: string, id: string): string => `job ${joinNames(queue, id)}`;
const takeTimer = ({ queue, number }: SharedTimer): string => `take ${joinNames(queue, `${number}`)}`;

/**
 * The timers are monotonic, so that a jump of a wall clock can't make one fire before the worker aborts the job's signal.
 */
const DEADLINE = { monotonic: true, endsWithProcess: true };

/** A parent keeps a timer of its own, because that timer has to replace the one of `beginUndoing`. */
export const canShareTimer = (job: OpenJob, { version }: Context): boolean => version > 1 && job.children === undefined;

export function setSharedTimer(timer: SharedTimer, delayMs: number, context: Context): void {
  context.setTimer(takeTimer(timer), delayMs, "takeExpired", timer, DEADLINE);
}

/** Starts or restarts the visibility timeout of an active job, with a timer of its own. */
export function restartDeadline(queue: QueueState, id: string, context: Context, durationMs?: number): void {
  const { name, state } = queue;
  const job = queue.job(id) as ActiveJob;
  if (job.taken.sharedTimer !== undefined) {
    clearDeadline(queue, job, context);
    state.jobs.put(name, { ...job, taken: { ...job.taken, sharedTimer: undefined } });
  }
  const delayMs = durationMs ?? job.taken.visibilityTimeoutMs;
  context.setTimer(jobTimer(name, id), delayMs, "jobExpired", { queue: name, id }, DEADLINE);
}

/** Clears the timer of an active job, unless other jobs still share it. Call this before the job's row changes. */
export function clearDeadline(queue: QueueState, { id, taken }: ActiveJob, context: Context): void {
  const number = taken.sharedTimer;
  if (number === undefined) context.clearTimer(jobTimer(queue.name, id));
  else if (queue.sharedTimers.get(number) === 1) context.clearTimer(takeTimer({ queue: queue.name, number }));
}
