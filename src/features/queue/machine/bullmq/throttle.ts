/**
 * A *throttle* is a rate limit that a worker sends with each `take`, such as BullMQ's `limiter`. The queue only counts
 * the starts of a fixed period, and each worker compares them with its own maximum. In contrast, the limits of
 * `limits.ts` are stored, apply to all workers, and hold in every period of their duration.
 */

import type { RateLimit } from "../../../rate-limit/machine.ts";
import type { OfJob } from "../../records.ts";
import { openQueue } from "../settle.ts";
import type { Context, QueueState, State, Throttle } from "../state.ts";

export interface Throttled {
  /**
   * The worker's throttle, or null if it has none. The rate limit of the queue replaces it, if the queue has one. A
   * worker that leaves this out also ignores the command `throttle`.
   */
  readonly throttle?: RateLimit | null | undefined;
}

const currentPeriod = ({ row }: QueueState, { elapsedMs }: Context): Throttle | null =>
  row.throttle !== null && row.throttle.untilMs > elapsedMs ? row.throttle : null;

/** Returns how long the throttle blocks new jobs, or 0 if a job may start now. */
export function getThrottledMs(queue: QueueState, request: Throttled, context: Context): number {
  const period = currentPeriod(queue, context);
  if (period === null || request.throttle === undefined) return 0;
  // Only the command `throttle` reaches the maximum of Infinity.
  const max = queue.row.limits.rateLimit ? Number.POSITIVE_INFINITY : request.throttle?.limit;
  return max !== undefined && period.starts >= max ? period.untilMs - context.elapsedMs : 0;
}

export function countThrottledStart(queue: QueueState, { throttle: rate }: Throttled, context: Context): void {
  if (!rate || queue.row.limits.rateLimit) return;
  const { starts = 0, untilMs = context.elapsedMs + rate.windowMs } = currentPeriod(queue, context) ?? {};
  queue.update({ throttle: { untilMs, starts: starts + 1, isFull: starts + 1 >= rate.limit } });
}

/**
 * Begins a period in which no job may start. A duration of 0 only ends the current period. Returns whether there was a
 * period.
 */
export function throttle(
  state: State,
  request: Pick<OfJob, "queue"> & { readonly durationMs: number },
  context: Context,
): boolean {
  const queue = openQueue(state, request.queue);
  const before = currentPeriod(queue, context);
  const untilMs = context.elapsedMs + Math.ceil(request.durationMs);
  queue.update({
    throttle: request.durationMs > 0 ? { untilMs, starts: Number.POSITIVE_INFINITY, isFull: true } : null,
  });
  return before !== null;
}
