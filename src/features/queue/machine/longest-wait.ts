/**
 * The longest wait of a queue, for its metric, the REPL and the live page. It counts only the jobs that need nothing but a
 * free worker, and only the time since that has been so. A job that waits for its own group or for a pause therefore does
 * not make a healthy queue look stalled.
 *
 * The limits of the whole queue count as a lack of workers, because they let a backlog grow in the same way.
 */

import { dueAtOf } from "../records.ts";
import { groupRow } from "./groups.ts";
import { cursorOf } from "./job-list.ts";
import type { Context, QueueRow, QueueState } from "./state.ts";

/** The maximum number of jobs that are visited in each queue. */
const MAX_VISITS = 1_000;
const NEVER = Number.POSITIVE_INFINITY;

const isStopped = ({ pause, limits }: QueueRow): boolean => pause !== null || limits.concurrency === 0;

/** Updates `resumedAt` of a queue that a command has opened. */
export function recordResumption(queue: QueueState, { version, loggedAt }: Context): void {
  const wasStopped = queue.row.resumedAt === NEVER;
  if (version > 1 && isStopped(queue.row) !== wasStopped) queue.update({ resumedAt: wasStopped ? loggedAt : NEVER });
}

/**
 * Returns the time at which the longest wait has begun, or null if no job could start. It visits the first job of each
 * priority in each group. The search is bounded, so it starts with the groups that have waited longest for their turn.
 */
export function oldestWaitingAt(queue: QueueState | undefined): number | null {
  if (queue === undefined || queue.ready === 0 || isStopped(queue.row)) return null;
  const { waiting } = queue.lists;
  let oldestAt = NEVER;
  let visits = 0;
  for (const group of queue.turns.values()) {
    const { readyAt = 0 } = groupRow(queue, group);
    for (let job = waiting.firstOf(group); job !== undefined && !job.isBehind && visits++ < MAX_VISITS;) {
      oldestAt = Math.min(oldestAt, Math.max(dueAtOf(job), readyAt));
      job = waiting.firstOf(group, cursorOf(job).rank + 1);
    }
    if (visits >= MAX_VISITS) break;
  }
  return Math.max(oldestAt, queue.row.resumedAt ?? 0);
}
