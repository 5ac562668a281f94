/**
 * Decides which job starts next. Groups take turns: after a group has started a job, it moves to the end of the order.
 * Only groups that have a job which no limit holds back are in that order. Finding the next job therefore never scans
 * groups that a limit holds back.
 */

import { groupOf, type JobLimits, type OpenJob, stateOf, type WaitingFor } from "../records.ts";
import { addStart, lastExpiryMs, NO_STARTS, nextRoomMs, reachedLimit, recentStarts, roomOf } from "./limits.ts";
import type { Context, GroupRow, QueueState } from "./state.ts";

/**
 * A command interrupts long work after this many row writes, so that it does not block the node. A later command
 * continues the work.
 */
export const MAX_WRITES = 2_000;

const NO_LIMITS: JobLimits = {};

/** Returns the row of a group. For an unknown group, returns an empty row without storing it. */
export const groupRow = ({ state, name }: QueueState, id: string): GroupRow =>
  state.groups.get(name, id) ?? {
    id,
    limits: null,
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
 * changed, or when its rate limit might have room again. Deletes the row if the group has no jobs, recent starts or
 * limits of its own.
 */
export function updateGroup(queue: QueueState, group: GroupRow, context: Context): void {
  const { id } = group;
  const limits = limitsOf(queue, group);
  const starts = recentStarts(group.starts, limits, context.elapsedMs);
  const { all, waiting, behind, active } = queue.countsOf(id);
  if (all === 0 && starts.length === 0 && group.limits === null) {
    queue.state.groups.delete(queue.name, id);
    return;
  }
  const ready = Math.min(waiting - behind, roomOf(limits, active, starts));
  const turn = ready === 0 ? null : (group.turn ?? context.fencingToken());
  const wakeMs = all === 0 ? lastExpiryMs(limits, starts) : nextRoomMs(limits, starts);
  queue.state.groups.put(queue.name, { id, limits: group.limits, starts, ready, turn, wakeMs });
}

/** Returns the number of waiting jobs that the limits allow to start now. It is 0 while the queue is paused. */
export function availableJobs(queue: QueueState, context: Context): number {
  const { isPaused, limits, starts } = queue.row;
  if (isPaused || queue.ready === 0) return 0;
  const room = roomOf(limits, queue.lists.active.size, recentStarts(starts, limits, context.elapsedMs));
  return Math.min(queue.ready, room);
}

/** Returns the job that starts next, or undefined if none can start now. */
export function nextJob(queue: QueueState, context: Context): OpenJob | undefined {
  while (availableJobs(queue, context) > 0) {
    const id = queue.turns.get(queue.turns.minKey() as number) as string;
    if (queue.row.staleAfter !== null) {
      if (queue.state.writes >= MAX_WRITES) return undefined;
      updateGroup(queue, groupRow(queue, id), context);
      if (groupRow(queue, id).ready === 0) continue;
    }
    return queue.lists.waiting.firstOf(id);
  }
  return undefined;
}

/** Records the start of a job for the rate limits, and moves the job's group to the end of the order. */
export function countStart(queue: QueueState, job: OpenJob, context: Context): void {
  const { limits, starts } = queue.row;
  if (limits.rateLimit) queue.update({ starts: addStart(starts, limits, context.elapsedMs) });
  const group = groupRow(queue, groupOf(job));
  const groupStarts = addStart(group.starts, limitsOf(queue, group), context.elapsedMs);
  updateGroup(queue, { ...group, starts: groupStarts, turn: null }, context);
}

/** Applies changed default limits to the groups, until the command has written `MAX_WRITES` rows. */
export function updateStaleGroups(queue: QueueState, context: Context): void {
  let { staleAfter } = queue.row;
  while (staleAfter !== null && queue.state.writes < MAX_WRITES) {
    staleAfter = queue.groupIds.nextHigherKey(staleAfter) ?? null;
    if (staleAfter !== null) updateGroup(queue, groupRow(queue, staleAfter), context);
  }
  if (staleAfter !== queue.row.staleAfter) queue.update({ staleAfter });
}

/** Returns the limit that keeps the jobs of a group from starting, or null if none does. */
export function limitOfGroup(queue: QueueState, group: GroupRow): ReturnType<typeof reachedLimit> {
  return reachedLimit(limitsOf(queue, group), queue.countsOf(group.id).active, group.starts);
}

/** Returns the reason why a job is not running, or null if the job is active. */
export function waitingFor(queue: QueueState, job: OpenJob): WaitingFor | null {
  const state = stateOf(job);
  if (state !== "waiting") return state === "active" ? null : state === "delayed" ? "delay" : "children";
  const { isPaused, limits, starts } = queue.row;
  if (isPaused) return "resume";
  if (job.isBehind) return "earlier-job";
  const ofGroup = limitOfGroup(queue, groupRow(queue, groupOf(job)));
  if (ofGroup !== null) return `group-${ofGroup}`;
  const ofQueue = reachedLimit(limits, queue.lists.active.size, starts);
  return ofQueue === null ? "worker" : `queue-${ofQueue}`;
}
