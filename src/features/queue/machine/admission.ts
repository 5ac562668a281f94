/**
 * While the work that a queue has begun takes more than is still free, the queue is *held back*: it begins nothing new,
 * and runs that work oldest first. A job can grow a hundredfold once it runs, so no limit on `push` is enough.
 */

import type { QuotaReader } from "../../../machine/typed/definition.ts";
import { groupOf, type Hold, type OpenJob, stateOf, type WaitingFor } from "../records.ts";
import { queuesAbove } from "./flows.ts";
import { availableJobs, groupRow, limitOfGroup, nextInTurn } from "./groups.ts";
import { ORDERS } from "./job-list.ts";
import { reachedLimit } from "./limits.ts";
import type { QueueState } from "./state.ts";

/** About the memory that a job needs in addition while it is active, including its timer. */
const ACTIVE_JOB_BYTES = 1_000;

/**
 * Returns the lists of the only jobs that may start, or null if any job may. `hold` is null if the work of another
 * queue only changes the order.
 *
 * @param taken the number of jobs that the running command has started so far
 */
export function findRestriction(queue: QueueState, quota: QuotaReader, taken = 0, next = nextInTurn(queue)) {
  const { state, name, ownWork, foreignWork } = queue;
  // Each queue can always have one active job, because only finishing jobs frees memory.
  const attemptBytes = queue.consumers.size > 0 ? (taken + 1) * ACTIVE_JOB_BYTES : 0;
  if (attemptBytes > 0 && quota.findShortage("accepted", name, { bytes: attemptBytes, payloadBytes: 0 }))
    return { hold: { queue: name, quota: "memory" } as Hold, lists: [] };
  // A child that starts also adds to the work of its ancestors' queues.
  for (const owner of [name, ...queuesAbove(state, next)]) {
    const { bytes, payloadBytes } = state.begun.sizeOf(owner);
    if (bytes === 0) continue;
    const diskBytes = bytes + payloadBytes; // The disk quota counts rows too.
    // A little work holds nothing back, so that one sleeping job can't stop a full queue of other jobs.
    const shortage = quota.findShortage("accepted", owner, {
      bytes: bytes > quota.historyBytes ? bytes : 0,
      payloadBytes: diskBytes > quota.historyPayloadBytes ? diskBytes : 0,
    });
    if (shortage === null) continue;
    const hold = { queue: owner, quota: shortage.isDisk ? "disk" : "memory" } as const;
    const lists = [ownWork, foreignWork];
    // The children of other queues are new work for this queue, unless its own work can't finish without them.
    if (owner === name) return { hold, lists: state.begun.isInCycle(name, state.queues) ? lists : [ownWork] };
    return { hold: lists.some(({ all }) => all.has(next as OpenJob)) ? null : hold, lists };
  }
  return null;
}

/** Returns the job that starts next, and how many jobs can start now. For a held-back queue, that is an upper bound. */
export function admitJobs(queue: QueueState, quota: QuotaReader, elapsedMs: number, taken = 0) {
  const available = availableJobs(queue, elapsedMs);
  const next = available > 0 ? nextInTurn(queue) : undefined;
  const found = next && findRestriction(queue, quota, taken, next);
  if (!found) return { job: next, count: available, hold: null };
  const lists = found.lists.filter(({ ready }) => ready.size > 0);
  const [job] = lists.map(({ ready }) => ready.first as OpenJob).sort(ORDERS.oldestFlow);
  const begun = lists.reduce((sum, { all }) => sum + all.size, 0);
  return { job, count: Math.min(available, begun), hold: found.hold };
}

/** Returns the reason why a job is not running, or null if the job is active. */
export function waitingFor(queue: QueueState, job: OpenJob, quota: QuotaReader): WaitingFor | null {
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
  const restriction = findRestriction(queue, quota);
  if (restriction?.hold && !restriction.lists.some(({ all }) => all.has(job))) return "capacity";
  const ofGroup = limitOfGroup(queue, group);
  if (ofGroup !== null) return `group-${ofGroup}`;
  if (queue.row.throttle?.isFull) return "queue-rate-limit";
  const ofQueue = reachedLimit(limits, queue.lists.active.size, starts);
  return ofQueue === null ? "worker" : `queue-${ofQueue}`;
}
