/** The commands that change the delays and priorities of jobs, and that pause and limit queues. */

import type { Delay } from "../../../base/api/delay.ts";
import { invalid } from "../../shared/checks.ts";
import type { Dated } from "../protocol.ts";
import {
  createdAtOf,
  isFinished,
  type JobLimits,
  namesLimit,
  type OfJob,
  type QueueLimits,
  stateOf,
  withoutUndefined,
} from "../records.ts";
import { endDelays } from "./delays.ts";
import { groupRow, updateGroup, updateStaleGroups } from "./groups.ts";
import { recentStarts } from "./limits.ts";
import { delayed, newPosition, toDueMs } from "./placement.ts";
import { notify, openQueue } from "./settle.ts";
import type { Context, Pause, State } from "./state.ts";
import { transition } from "./transition.ts";

type OfQueue = Pick<OfJob, "queue">;

export interface OfGroup extends OfQueue {
  /** Default: the whole queue. "" selects the jobs without a group. */
  readonly group?: string | undefined;
}

export interface DelayChange extends OfJob, Dated, Delay {
  /** If true, the command does not apply to a waiting job. */
  readonly onlyDelayed?: boolean | undefined;
}

export interface PriorityChange extends OfJob {
  readonly priority: number;
  /** If true, a waiting job goes before the other jobs of its group with that priority, instead of after them. */
  readonly isFirst?: boolean | undefined;
}

export const manageCommands = {
  /** Sets the delay of a waiting or delayed job. Returns false if no such job has this id. */
  changeDelay(state: State, request: DelayChange, context: Context) {
    const { queue: name, id, delayMs, onlyDelayed, at } = request;
    const queue = openQueue(state, name);
    const job = queue.job(id);
    if (job === undefined || stateOf(job) === "active" || stateOf(job) === "waiting-children") return false;
    if (onlyDelayed && job.dueMs === undefined) return false;
    if (job.dueMs !== undefined || delayMs > 0)
      transition(queue, "rescheduled", delayed(job, request, context, at), context);
    return true;
  },

  /** Sets the priority of a job in any state. Returns false if no job has this id. */
  changePriority(state: State, request: PriorityChange, context: Context): boolean {
    const job = state.findJob(request);
    if (job?.data === undefined) return false;
    if (job.options.orderKey !== undefined) throw invalid("A job with an `orderKey` has no priority.");
    if (job.options.ordered)
      throw invalid("An `ordered` job has no priority. Remove it, and add it without `ordered`.");
    const queue = openQueue(state, request.queue);
    const options = queue.optionsOf({ ...job.options, priority: request.priority || undefined }, createdAtOf(job));
    const isWaiting = !isFinished(job) && stateOf(job) === "waiting";
    const position = isWaiting ? newPosition(request.isFirst, context) : job.position;
    transition(queue, "updated", { ...job, options, position }, context);
    return true;
  },

  /** Stops giving jobs to workers, for a time or until `resume`. Never shortens a pause. */
  pause(state: State, request: OfGroup & { readonly durationMs?: number | undefined }, context: Context): void {
    const { durationMs = Number.POSITIVE_INFINITY } = request;
    const pause = {
      untilMs: Number.isFinite(durationMs) ? toDueMs(context.elapsedMs, durationMs) : durationMs,
      untilAt: context.loggedAt + durationMs,
    };
    changePause(state, request, (old) => (old !== null && old.untilMs >= pause.untilMs ? old : pause), context);
  },

  resume: (state: State, request: OfGroup, context: Context): void => changePause(state, request, () => null, context),

  /** Changes the limits of a queue, and its groups' defaults. A limit that is left out stays, and null removes it. */
  setLimits(state: State, request: OfQueue & { readonly limits: QueueLimits }, context: Context): void {
    const queue = openQueue(state, request.queue);
    const { row } = queue;
    const group = toStoredLimits(changeLimits(row.limits.group, request.limits.group));
    const limits = { ...toStoredLimits(changeLimits(row.limits, request.limits)), group };
    const hasChanged = JSON.stringify(limits.group) !== JSON.stringify(row.limits.group);
    const starts = recentStarts(row.starts, limits, context.elapsedMs);
    queue.update({ limits, starts, staleAfter: hasChanged ? "" : row.staleAfter });
    updateStaleGroups(queue, context);
  },

  /** Changes the limits with which one group overrides the defaults. With null, the group overrides none. */
  setGroupLimits(
    state: State,
    { queue: name, group, limits }: OfQueue & { readonly group: string; readonly limits: JobLimits | null },
    context: Context,
  ): void {
    const queue = openQueue(state, name);
    const row = groupRow(queue, group);
    const own = limits === null ? {} : changeLimits(row.limits, limits);
    updateGroup(queue, { ...row, limits: namesLimit(own) ? own : null }, context);
  },
};

/** Replaces the limits that `changes` names. */
function changeLimits(old: JobLimits | null | undefined, changes: JobLimits = {}): JobLimits {
  const { concurrency = old?.concurrency, rateLimit = old?.rateLimit } = changes;
  return withoutUndefined({ concurrency, rateLimit });
}

/** Drops the limits that are null or undefined. Returns undefined if no limit is left. */
function toStoredLimits({ concurrency, rateLimit }: JobLimits): JobLimits | undefined {
  const limits = { ...(typeof concurrency === "number" && { concurrency }), ...(rateLimit && { rateLimit }) };
  return Object.keys(limits).length > 0 ? limits : undefined;
}

function changePause(state: State, of: OfGroup, change: (old: Pause | null) => Pause | null, context: Context): void {
  const queue = openQueue(state, of.queue);
  const group = of.group === undefined ? null : groupRow(queue, of.group);
  if (group !== null) {
    updateGroup(queue, { ...group, pause: change(group.pause) }, context);
    return;
  }
  queue.update({ pause: change(queue.row.pause) });
  notify(queue, { type: queue.row.pause === null ? "resumed" : "paused" }, context);
}

/** The command of a queue's timer for the first time of day. `settle.ts` then lets `wake` run at once. */
export function timeOfDayDue(state: State, { queue: name }: Pick<OfJob, "queue">): void {
  openQueue(state, name).update({ timerAt: undefined });
}

/**
 * The command of a queue's timer. Ends the delays and pauses that are over, and updates the groups whose rate limits
 * allow jobs again. If one command can't do all the work, `settle.ts` sets the timer again at once.
 */
export function wake(state: State, { queue: name }: Pick<OfJob, "queue">, context: Context): void {
  const queue = openQueue(state, name);
  const { limits, starts, pause, throttle, timerMs, waking } = queue.row;
  const { elapsedMs } = context;
  // Subtracts 1 ms because the current millisecond is not over yet, and a delay must never end early.
  endDelays(queue, waking?.untilMs ?? Math.max(timerMs, elapsedMs - 1), context);
  for (let group = queue.sleeping.minKey(); !state.batch.isFull; group = queue.sleeping.minKey()) {
    if (group === undefined || group.wakeMs > elapsedMs) break;
    updateGroup(queue, groupRow(queue, group.id), context);
  }
  updateStaleGroups(queue, context);
  queue.update({
    starts: recentStarts(starts, limits, elapsedMs),
    pause: pause !== null && pause.untilMs > elapsedMs ? pause : null,
    throttle: throttle !== null && throttle.untilMs > elapsedMs ? throttle : null,
    timerMs: Number.POSITIVE_INFINITY,
  });
}
