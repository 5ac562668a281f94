/**
 * Decides by BullMQ's rules whether a job with the option `deduplication` is added. It shares its rows and timers with
 * `../deduplication.ts`, but not the decision: BullMQ lets similar jobs overlap after `ttlMs`, and drops the newest data
 * unless the holder is delayed. `client.queue` guarantees the opposite of both.
 */

import { hasSteps, stateOf } from "../../records.ts";
import {
  type DeduplicationOptions,
  holderOf,
  jobWithKey,
  type PushVerdict,
  releaseKey,
  restartTtl,
} from "../deduplication.ts";
import type { AddedJob } from "../lifecycle.ts";
import { enqueued } from "../placement.ts";
import { deleteJob } from "../removal.ts";
import { notify } from "../settle.ts";
import type { Context, QueueState } from "../state.ts";
import { amend, transition } from "../transition.ts";

/** Here, `ttlMs` alone decides how long an id is held, and `replace` removes the holder only while it is delayed. */
export interface BullmqDeduplication extends DeduplicationOptions {
  /** While the holder is active, the newest duplicate is kept, and runs after it. `ttlMs` does not apply then. */
  readonly followsActive?: boolean | undefined;
  /** If the holder is delayed, a duplicate gives it its own delay. */
  readonly reschedules?: boolean | undefined;
}

export function deduplicateAsBullmq(
  queue: QueueState,
  added: AddedJob,
  options: BullmqDeduplication,
  context: Context,
): PushVerdict {
  const { state, name } = queue;
  const { id, delayMs, at = context.loggedAt, createdAt = at } = added;
  const { id: key, extend, replace, followsActive, reschedules } = options;
  const ttlMs = followsActive ? 0 : (options.ttlMs ?? 0);
  const holder = holderOf(state, { queue: name, id: key });
  const hold = (job: string, restarts: boolean): void => {
    if (ttlMs === 0 || (!restarts && state.deduplications.get(name, key) === undefined)) return;
    if (restarts) restartTtl(queue, key, ttlMs, context);
    state.deduplications.put(name, { id: key, job, releasesJob: true });
  };
  if (holder === null) {
    hold(id, true);
    return { id, isAdded: true, isDuplicate: false };
  }
  const found = queue.job(holder);
  const job = found?.deduplicationId === key ? found : undefined;
  const isDelayed = job !== undefined && stateOf(job) === "delayed" && !hasSteps(job); // A job with steps has begun.
  if (replace && isDelayed) {
    dropFollower(queue, key, holder, context);
    hold(id, extend === true); // First, because deleting the holder would end the `ttlMs`.
    deleteJob(queue, job, context);
    notify(queue, { type: "deduplicated", key, id, otherId: holder }, context);
    return { id, isAdded: true, isDuplicate: false };
  }
  const follows = followsActive === true && job?.taken !== undefined;
  if (follows || !replace) notify(queue, { type: "deduplicated", key, id: holder, otherId: id }, context);
  if (follows) {
    dropFollower(queue, key, holder, context);
    // From now on, the unfinished jobs hold the id.
    if (state.deduplications.get(name, key) !== undefined) {
      releaseKey(queue, key, context);
      amend(queue, job, context);
    }
    return { id: holder, isAdded: true, isDuplicate: true };
  }
  if (extend && !replace) hold(holder, true);
  if (reschedules && !replace && isDelayed) {
    const rescheduled = enqueued(job, Math.max(1, delayMs), context, at);
    // The job shows the duplicate's `delay`, which counts from its `timestamp`. Version 1 shows the time that was left.
    const shown = context.version > 1 && { delayMs: Math.ceil(at + delayMs - createdAt) };
    transition(queue, "rescheduled", { ...rescheduled, ...shown }, context);
  }
  return { id: holder, isAdded: false, isDuplicate: true };
}

/** Removes the job that waits behind the holder of a deduplication id, if there is one. */
function dropFollower(queue: QueueState, key: string, holder: string, context: Context): void {
  const newest = jobWithKey(queue, key, "newest");
  if (newest?.isBehind && newest.id !== holder) deleteJob(queue, newest, context, true);
}
