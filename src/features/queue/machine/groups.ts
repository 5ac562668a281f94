/**
 * Groups take turns: after a group has started a job, it moves to the end of the order. Only groups that may start a job
 * are in that order, so finding the next job never scans paused or limited groups.
 */

import type { JobLimits, OpenJob } from "../records.ts";
import { addStart, capacityOf, lastExpiryMs, NO_STARTS, rateLimitEndMs, reachedLimit, recentStarts } from "./limits.ts";
import type { Context, GroupRow, QueueState } from "./state.ts";

const NO_LIMITS: JobLimits = {};

/** Returns the row of a group. For an unknown group, returns an empty row without storing it. */
export const groupRow = ({ state, name }: QueueState, id: string): GroupRow =>
  state.groups.get(name, id) ?? {
    id,
    limits: null,
    pause: null,
    starts: NO_STARTS,
    ready: 0,
    turn: null,
    wakeMs: Number.POSITIVE_INFINITY,
  };

/** Returns the limits that apply to a group. */
export function limitsOf({ row }: QueueState, { id, limits: own }: GroupRow): JobLimits {
  const defaults = id === "" ? NO_LIMITS : (row.limits.group ?? NO_LIMITS);
  if (own === null) return defaults;
  const { concurrency = defaults.concurrency, rateLimit = defaults.rateLimit } = own;
  return { concurrency, rateLimit };
}

/**
 * Recomputes how many jobs of a group may start, and stores its row. Call this after the group's jobs or limits have
 * changed, or when its rate limit might allow another job. Deletes the row if the group has no jobs, pause, recent
 * starts or limits of its own.
 */
export function updateGroup(queue: QueueState, group: GroupRow, context: Context): void {
  const { id } = group;
  const limits = limitsOf(queue, group);
  const starts = recentStarts(group.starts, limits, context.elapsedMs);
  const pause = group.pause !== null && group.pause.untilMs > context.elapsedMs ? group.pause : null;
  const { all, waiting, behind, active } = queue.countsOf(id);
  if (all === 0 && starts.length === 0 && group.limits === null && pause === null) {
    queue.state.groups.delete(queue.name, id);
    return;
  }
  const ready = pause !== null ? 0 : Math.min(waiting - behind, capacityOf(limits, active, starts));
  const turn = ready === 0 ? null : (group.turn ?? context.fencingToken());
  const expiryMs = all === 0 ? lastExpiryMs(limits, starts) : rateLimitEndMs(limits, starts);
  const wakeMs = pause === null ? expiryMs : Math.min(expiryMs, pause.untilMs);
  const readyAt = group.ready === 0 && context.version > 1 ? context.loggedAt : group.readyAt;
  // Each row is one object literal, because adding a field later takes more time and memory.
  const row: GroupRow =
    ready === 0 || readyAt === undefined
      ? { id, limits: group.limits, pause, starts, ready, turn, wakeMs }
      : { id, limits: group.limits, pause, starts, ready, turn, wakeMs, readyAt };
  queue.state.groups.put(queue.name, row);
}

/**
 * Returns the number of waiting jobs that may start now.
 *
 * No job starts while the queue is in the middle of work that takes several commands: new group limits, the end of many
 * delays, or a drain. For the order of jobs, such work is therefore like one command.
 */
export function availableJobs(queue: QueueState, elapsedMs: number): number {
  const { pause, staleAfter, waking, limits, starts } = queue.row;
  if (queue.ready === 0 || queue.drains > 0 || (pause ?? staleAfter ?? waking) !== null) return 0;
  const capacity = capacityOf(limits, queue.lists.active.size, recentStarts(starts, limits, elapsedMs));
  return Math.min(queue.ready, capacity);
}

/** Returns the next job of the group whose turn it is. It starts unless `admission.ts` holds the queue back. */
export const nextInTurn = ({ turns, lists }: QueueState): OpenJob | undefined =>
  turns.size === 0 ? undefined : lists.waiting.firstOf(turns.get(turns.minKey() as number) as string);

/** Records the start of a job for the rate limits. Returns the next row of its group, at the end of the order. */
export function countStart(queue: QueueState, group: GroupRow, context: Context): GroupRow {
  const { limits, starts } = queue.row;
  if (limits.rateLimit) queue.update({ starts: addStart(starts, limits, context.elapsedMs) });
  return { ...group, starts: addStart(group.starts, limitsOf(queue, group), context.elapsedMs), turn: null };
}

/** Applies changed default limits to as many groups as one command can handle. */
export function updateStaleGroups(queue: QueueState, context: Context): void {
  let { staleAfter } = queue.row;
  while (staleAfter !== null && !queue.state.batch.isFull) {
    staleAfter = queue.groupIds.nextHigherKey(staleAfter) ?? null;
    if (staleAfter !== null) updateGroup(queue, groupRow(queue, staleAfter), context);
  }
  if (staleAfter !== queue.row.staleAfter) queue.update({ staleAfter });
}

/** Returns the limit that keeps the jobs of a group from starting, or null if none does. */
export function limitOfGroup(queue: QueueState, group: GroupRow): ReturnType<typeof reachedLimit> {
  return reachedLimit(limitsOf(queue, group), queue.countsOf(group.id).active, group.starts);
}
