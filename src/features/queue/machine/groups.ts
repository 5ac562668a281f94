/**
 * Decides which job starts next. Groups take turns: after a group has started a job, it moves to the end of the order.
 * Only groups that have a job which no limit holds back are in that order. Finding the next job therefore never scans
 * groups that a limit holds back.
 */

import { groupOf, isInFlow, type JobLimits, type OpenJob, stateOf, type WaitingFor } from "../records.ts";
import { hasManyResults, nextOfOldestFlow } from "./flows.ts";
import { positionOf } from "./job-list.ts";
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
    flowPosition: null,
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
  const { all, waiting, behind, inFlow, active } = queue.countsOf(id);
  if (all === 0 && starts.length === 0 && group.limits === null && pause === null) {
    queue.state.groups.delete(queue.name, id);
    return;
  }
  const ready = pause !== null ? 0 : Math.min(waiting - behind, capacityOf(limits, active, starts));
  const turn = ready === 0 ? null : (group.turn ?? context.fencingToken());
  const next = ready > 0 && inFlow > 0 ? queue.lists.waiting.firstOf(id) : undefined;
  const flowPosition = next !== undefined && isInFlow(next) ? positionOf(next) : null;
  const expiryMs = all === 0 ? lastExpiryMs(limits, starts) : rateLimitEndMs(limits, starts);
  const wakeMs = pause === null ? expiryMs : Math.min(expiryMs, pause.untilMs);
  queue.state.groups.put(queue.name, { id, limits: group.limits, pause, starts, ready, turn, flowPosition, wakeMs });
}

/**
 * Returns the number of waiting jobs that may start now.
 *
 * No job starts while the queue is in the middle of work that takes several commands: new group limits, the end of many
 * delays, or a drain. For the order of jobs, such work is therefore like one command.
 */
export function availableJobs(queue: QueueState, context: Pick<Context, "elapsedMs">): number {
  const { pause, staleAfter, waking, limits, starts } = queue.row;
  if (queue.ready === 0 || queue.drains > 0 || (pause ?? staleAfter ?? waking) !== null) return 0;
  const capacity = capacityOf(limits, queue.lists.active.size, recentStarts(starts, limits, context.elapsedMs));
  return Math.min(queue.ready, capacity);
}

/**
 * Returns the job that starts next, or undefined if none can start now.
 *
 * If the flows of many groups take turns, none finishes early, and the results of their children can fill the memory.
 * While such results take more memory than a history may, a child therefore gives its turn to the oldest flow. For the
 * same reason, the flows that have gone first in a full queue do not wait for their turns, see `startsChildrenFirst`.
 */
export function nextJob(queue: QueueState, context: Context): OpenJob | undefined {
  if (availableJobs(queue, context) === 0) return undefined;
  const { turns, flows, lists, state } = queue;
  if ((flows.minKey() ?? 0) < 0) return nextOfOldestFlow(queue);
  const job = lists.waiting.firstOf(turns.get(turns.minKey() as number) as string);
  return job?.parent === undefined || !hasManyResults(state, context) ? job : nextOfOldestFlow(queue);
}

/** Ends the turn of a group that has given its turn to this job. Call it only if the job really starts. */
export function endGivenTurn(queue: QueueState, job: OpenJob, context: Context): void {
  const id = queue.turns.get(queue.turns.minKey() as number) as string;
  if (id !== groupOf(job) && positionOf(job) > 0) updateGroup(queue, { ...groupRow(queue, id), turn: null }, context);
}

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

/** Returns the reason why a job is not running, or null if the job is active. */
export function waitingFor(queue: QueueState, job: OpenJob): WaitingFor | null {
  const state = stateOf(job);
  if (job.journal?.isBlocked && state === "delayed") return "blocked";
  if (job.journal?.waits !== undefined) {
    const types = queue.state.journals.waitsOf(queue.name, job.journal).map(({ type }) => type);
    return types.includes("child") ? "children" : types.includes("receive") ? "message" : "sleep";
  }
  if (state !== "waiting") return state === "active" ? null : state === "delayed" ? "delay" : "children";
  const { pause, limits, starts } = queue.row;
  const group = groupRow(queue, groupOf(job));
  if ((pause ?? group.pause) !== null) return "resume";
  if (job.isBehind) return "earlier-job";
  const ofGroup = limitOfGroup(queue, group);
  if (ofGroup !== null) return `group-${ofGroup}`;
  if (queue.row.throttle?.isFull) return "queue-rate-limit";
  const ofQueue = reachedLimit(limits, queue.lists.active.size, starts);
  return ofQueue === null ? "worker" : `queue-${ofQueue}`;
}
