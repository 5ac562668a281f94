/**
 * Removes many jobs, in as many commands as that takes. No job of the queue starts in between. Otherwise an ordered job
 * could run although the jobs before it were removed.
 *
 * A timer continues the drain, so that it also ends if its client dies. The client continues it too, which tells the
 * client when the drain is done.
 */

import { full, joinNames } from "../../shared/checks.ts";
import { isFinished, type JobState, type OfJob } from "../records.ts";
import { cursorOf, positionOf } from "./job-list.ts";
import { removeWithDescendants } from "./manage.ts";
import { jobsAfter } from "./queries.ts";
import { openQueue } from "./settle.ts";
import type { Context, DrainRow, State } from "./state.ts";

/** The order in which jobs are removed. Parents come first, because removing a child would make its parent fail. */
const DRAINED_STATES = ["waiting-children", "delayed", "waiting", "failed", "completed"] as const;
const MAX_DRAINS = 100;
/** The time for which a drain that its timer has finished waits for its client to fetch the result. */
const RESULT_KEPT_MS = 60_000;

export interface DrainRequest extends Pick<OfJob, "queue"> {
  readonly states: readonly JobState[];
  /** Selects only the jobs of this group. "" selects the jobs without a group. */
  readonly group?: string | undefined;
}

/** `removed` counts the jobs of all commands so far. */
export type Drained = Pick<DrainRow, "id" | "removed" | "isDone">;

export const drainCommands = {
  drain(state: State, { queue, states: given, group }: DrainRequest, context: Context): Drained {
    if (state.drains.countOf(queue) >= MAX_DRAINS) throw full("calls of drain", { drains: MAX_DRAINS });
    const lastSerial = context.fencingToken();
    const selection = { lastSerial, group, states: DRAINED_STATES.filter((one) => given.includes(one)) };
    const start = { index: 0, cursor: null, removed: 0, mustRepeat: false, isDone: false };
    return answer(state, queue, { id: `${lastSerial}`, ...selection, ...start }, context);
  },

  /** Returns null if the drain was done so long ago that its result is no longer kept. */
  continueDrain(state: State, { queue, id }: OfJob, context: Context): Drained | null {
    const drain = state.drains.get(queue, id);
    return drain === undefined ? null : answer(state, queue, drain, context);
  },

  /** Runs when the timer of a drain has fired. */
  drainDue(state: State, { queue, id }: OfJob, context: Context): void {
    const drain = state.drains.get(queue, id);
    openQueue(state, queue);
    if (drain?.isDone === false) save(state, queue, removeBatch(state, queue, drain, context), context);
    else state.drains.delete(queue, id);
  },
};

const timerOf = (queue: string, id: string): string => `drain ${joinNames(queue, id)}`;

function answer(state: State, queue: string, before: DrainRow, context: Context): Drained {
  openQueue(state, queue);
  const drain = before.isDone ? before : removeBatch(state, queue, before, context);
  const { id, removed, isDone } = drain;
  if (!isDone) save(state, queue, drain, context);
  else if (state.drains.delete(queue, id)) context.clearTimer(timerOf(queue, id));
  return { id, removed, isDone };
}

function save(state: State, queue: string, drain: DrainRow, context: Context): void {
  const { id, isDone } = drain;
  context.skipQuota(); // Draining must work when the quota is used up. `MAX_DRAINS` bounds the rows.
  state.drains.put(queue, drain);
  context.setTimer(timerOf(queue, id), isDone ? RESULT_KEPT_MS : 0, "drainDue", { queue, id });
}

/** Removes jobs up to the limits of one command. Returns the next row of the drain. */
function removeBatch(state: State, queue: string, drain: DrainRow, context: Context): DrainRow {
  const { states, group, lastSerial } = drain;
  let { index, cursor, removed, mustRepeat } = drain;
  for (let visits = 0; ; [index, cursor] = [index + 1, null]) {
    if (index === states.length) {
      if (!mustRepeat) return { ...drain, removed, isDone: true };
      [index, mustRepeat] = [0, false];
    }
    for (const [job, isSelected] of jobsAfter(state, { queue, state: states[index] as JobState, cursor, group })) {
      const isOld = (isFinished(job) ? positionOf(job) : job.serial) <= lastSerial;
      const count = isSelected && isOld ? removeWithDescendants(state, queue, job, context, true) : 0;
      removed += count;
      // A removal can move other jobs, such as a parent. For the moves of other commands, see `putOpenJob`.
      mustRepeat ||= count > 0;
      const isFull = ++visits >= state.batchSize || state.isBatchFull;
      if (isFull) return { ...drain, index, cursor: cursorOf(job), removed, mustRepeat };
    }
  }
}
