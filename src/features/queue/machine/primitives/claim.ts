/**
 * The commands for workers that count attempts themselves, and bring their own rate limit.
 *
 * A worker's own rate limit is a *throttle*. It has fixed periods, and applies only to the workers that send it, so it
 * ends with the last of them. The limits of `setLimits` are stored, and apply to all workers.
 */

import type { AssignedJob, Dated, JobLimits, JobRateLimit, OfJob, OfTaker, OpenJob } from "../../records.ts";
import { type JobRecordView, recordOf } from "../inspect.ts";
import { manageCommands } from "../manage.ts";
import { notify, openQueue } from "../settle.ts";
import type { Context, QueueState, State, Throttle } from "../state.ts";
import { takeUpTo } from "../take.ts";

type OfQueue = Pick<OfJob, "queue">;

export interface ClaimRequest extends OfTaker, Dated {
  /** Asks for one job for each label, see `AttemptOptions.label`. */
  readonly labels: readonly string[];
  readonly visibilityTimeoutMs: number;
  readonly processedBy?: string | undefined;
  /** The worker's throttle. The rate limit of the queue replaces it, if the queue has one. */
  readonly rateLimit?: JobRateLimit | undefined;
}

export type ClaimedJob = JobRecordView & Pick<AssignedJob, "hasStalled" | "schedule">;

export interface Claimed {
  readonly jobs: readonly ClaimedJob[];
  /** True if further jobs could start. */
  readonly hasMore: boolean;
  /** The time for which the throttle lets no further job start; 0 if it has room. */
  readonly throttledMs: number;
}

export const claimCommands = {
  /** Like `take`, but returns whole records. A repeated request gets the same jobs again. */
  claim(state: State, { rateLimit: given, ...request }: ClaimRequest, context: Context): Claimed {
    const queue = openQueue(state, request.queue);
    const rateLimit = queue.row.limits.rateLimit ? undefined : given;
    const max = rateLimit?.max ?? Number.MAX_SAFE_INTEGER;
    const before = currentThrottle(queue, context);
    const asked = { ...request, count: request.labels.length, maxAttempts: null };
    const { jobs, hasMore } = takeUpTo(state, asked, max - (before?.starts ?? 0), context);
    // A parent that a dependency has aborted is taken only to fail, so the throttle does not count it.
    const started = queue.transitions.filter(
      ([type, id]) => type === "started" && queue.job(id)?.children?.abortedBy === undefined,
    ).length;
    if (rateLimit !== undefined && started > 0) {
      const { starts = 0, untilMs = context.elapsedMs + rateLimit.durationMs } = before ?? {};
      queue.update({ throttle: { untilMs, starts: starts + started, isFull: starts + started >= max } });
    }
    const throttle = currentThrottle(queue, context);
    const throttledMs = throttle !== null && throttle.starts >= max ? throttle.untilMs - context.elapsedMs : 0;
    const claimed = jobs.map(({ id, hasStalled, schedule }) => ({
      ...recordOf(queue.job(id) as OpenJob),
      hasStalled,
      ...(schedule && { schedule }),
    }));
    return { jobs: claimed, hasMore: throttledMs === 0 && hasMore, throttledMs };
  },

  /**
   * Lets `claim` start no job for a time. With 0, ends the current period of the throttle. Returns whether there was
   * such a period.
   */
  throttle(state: State, request: OfQueue & { readonly durationMs: number }, context: Context): boolean {
    const queue = openQueue(state, request.queue);
    const before = currentThrottle(queue, context);
    const closed = {
      untilMs: context.elapsedMs + Math.ceil(request.durationMs),
      starts: Number.POSITIVE_INFINITY,
      isFull: true,
    };
    context.useReserve();
    queue.update({ throttle: request.durationMs > 0 ? closed : null });
    return before !== null;
  },

  /** Like `setLimits`, but keeps the limits that the request leaves out. */
  changeLimits(state: State, { queue, limits }: OfQueue & { readonly limits: JobLimits }, context: Context): void {
    const old = openQueue(state, queue).row.limits;
    const { concurrency = old.concurrency, rateLimit = old.rateLimit } = limits;
    manageCommands.setLimits(state, { queue, limits: { concurrency, rateLimit, group: old.group } }, context);
  },

  /** Sends a text to the subscribers of a queue. Returns the revision of that change. */
  announce(state: State, { queue, text }: OfQueue & { readonly text: string }, context: Context): number {
    notify(openQueue(state, queue), { type: "announcement", text }, context);
    return context.revision + 1;
  },
};

const currentThrottle = ({ row: { throttle } }: QueueState, { elapsedMs }: Context): Throttle | null =>
  throttle !== null && throttle.untilMs > elapsedMs ? throttle : null;
