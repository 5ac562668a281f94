/**
 * The commands that cancel, remove, retry or promote jobs: one job with its descendants, or all selected jobs of a
 * queue, which is a *sweep*. Each begins an *operation*. If that does not fit into one batch, the machine stores its
 * position, and the client sends `continueOperation` until it is done.
 */

import { full, invalid, joinNames } from "../../shared/checks.ts";
import { type FinishedJob, isFinished, type OfJob, type OfSerial, type PendingSchedule } from "../records.ts";
import { cursorOf, positionOf } from "./job-list.ts";
import type {
  OperationAction,
  OperationStatus,
  QueueOperation,
  RemovalScope,
  RetryOptions,
  Sweep,
  SweepRequest,
} from "./operation-records.ts";
import { enqueued } from "./placement.ts";
import { continuesJobScheduler, createCanceller, createClearer, createRemover } from "./removal.ts";
import { createRetrier } from "./retry.ts";
import { pendingSchedule } from "./schedules.ts";
import { isNewestFirst, select } from "./selection.ts";
import { openQueue } from "./settle.ts";
import type { Context, State } from "./state.ts";
import { transition } from "./transition.ts";
import { continueWalk, newWalk, type Visitor } from "./walk.ts";

/** The order of a sweep. Parents come first, because removing a child would make its parent fail. */
const SWEPT_STATES = ["waiting-children", "delayed", "waiting", "failed", "completed"] as const;
/**
 * A timer continues these actions too, so that they end even if their client dies. The others need their client,
 * because it has to get the ids, or the reason why a job can't be retried.
 */
const UNATTENDED: readonly OperationAction["action"][] = ["drain", "cancel", "cancel-children", "remove", "promote"];
const MAX_OPERATIONS = 100;
/** The time for which an operation waits for its client. */
const CLIENT_WAIT_MS = 60_000;
/** The time for which it waits for its timer. If that throws because of a bug, a drain must not block its queue. */
const TIMER_WAIT_MS = 10_000;

export const operationCommands = {
  /**
   * Cancels a job and its unfinished descendants.
   *
   * If the job's schedule still waits for its next time, changes nothing, and returns that schedule. The client has to
   * send `continueSchedule` first, because the schedule would otherwise stop.
   */
  cancel(state: State, of: OfJob, context: Context): OperationStatus & { readonly schedule?: PendingSchedule } {
    const job = state.jobs.get(of.queue, of.id);
    const schedule = job && pendingSchedule(openQueue(state, of.queue), job, context);
    if (schedule) return { ...UNCHANGED, schedule };
    if (job !== undefined && continuesJobScheduler(state, of.queue, job)) {
      throw invalid("This is the next job of a job scheduler, which would stop with it. Remove the scheduler instead.");
    }
    return beginAt(state, of, { action: "cancel" }, context);
  },

  /** Cancels the descendants of a job that ends while children of `job.child` are unfinished. Clients can't send this. */
  cancelChildren(state: State, { queue, id, serial }: OfSerial, context: Context): void {
    const job = state.jobs.get(queue, id);
    if (job === undefined || job.serial !== (serial ?? job.serial)) return;
    beginAt(state, { queue, id }, { action: "cancel-children" }, context);
  },

  remove(state: State, { scope, ...of }: OfJob & { readonly scope: RemovalScope }, context: Context): OperationStatus {
    const finished = state.history.find(of);
    // A job without data was already removed, and only its result is left.
    if (finished !== undefined && finished.data === undefined) state.history.delete(of.queue, finished, context);
    return beginAt(state, of, { action: "remove", scope }, context);
  },

  /** Adds a job again, if it has finished in the given state. A blocked job counts as failed. */
  retry(state: State, request: OfJob & Pick<FinishedJob, "state"> & Pick<RetryOptions, "resume">, context: Context) {
    const isBlocked = state.jobs.get(request.queue, request.id)?.journal?.isBlocked;
    if ((isBlocked ? "failed" : state.history.find(request)?.state) !== request.state) return UNCHANGED;
    return beginAt(state, request, { action: "retry", resume: request.resume }, context);
  },

  sweep(state: State, request: SweepRequest, context: Context): OperationStatus {
    const { queue, action, resume, isSelective, states: given, limit = Number.POSITIVE_INFINITY, ...filter } = request;
    const retriesBlocked = action === "retry" && isSelective && Boolean(state.queues.get(queue)?.blocked);
    const states = SWEPT_STATES.filter((one) => given.includes(one) || (retriesBlocked && one === "delayed"));
    const lastSerial = context.fencingToken();
    const sweep = { filter, lastSerial, states, index: 0, cursor: null, limit, mustRepeat: false };
    const operation = { id: `${lastSerial}`, action, resume, isSelective, count: 0, walk: null, sweep };
    return respond(state, queue, operation, context);
  },

  /** Returns null if the operation has expired. */
  continueOperation(state: State, { queue, id }: OfJob, context: Context): OperationStatus | null {
    const operation = state.operations.get(queue, id);
    return operation === undefined ? null : respond(state, queue, operation, context);
  },

  /** Runs when the timer that continues an operation has fired. */
  operationDue(state: State, { queue, id }: OfJob, context: Context): void {
    const operation = state.operations.get(queue, id);
    if (operation !== undefined) save(state, queue, runBatch(state, queue, operation, [], context), context);
  },

  operationExpired: (state: State, of: OfJob, context: Context): void => forget(state, of, context),
};

const UNCHANGED: OperationStatus = { id: "", isDone: true, count: 0, ids: [] };

const isDone = ({ walk, sweep }: QueueOperation): boolean => walk === null && sweep === null;
const dueTimer = ({ queue, id }: OfJob): string => `operation ${joinNames(queue, id)}`;
const expiryTimer = ({ queue, id }: OfJob): string => `expiry ${joinNames(queue, id)}`;

function beginAt(state: State, of: OfJob, action: OperationAction, context: Context): OperationStatus {
  const job = state.findJob(of);
  if (job === undefined) return UNCHANGED;
  const start = { id: `${context.fencingToken()}`, count: 0, walk: newWalk(of.queue, job), sweep: null };
  return respond(state, of.queue, { ...action, ...start }, context);
}

/** Runs a batch for the client of an operation. */
function respond(state: State, queue: string, before: QueueOperation, context: Context): OperationStatus {
  const ids: string[] = [];
  const operation = runBatch(state, queue, before, ids, context);
  const { id, count, refusal } = operation;
  if (isDone(operation)) forget(state, { queue, id }, context);
  else save(state, queue, operation, context);
  return { id, isDone: isDone(operation), count, ids, refusal };
}

function save(state: State, queue: string, operation: QueueOperation, context: Context): void {
  state.operations.put(queue, operation);
  if (state.operations.countOf(queue) > MAX_OPERATIONS) {
    throw full("calls that change many jobs", { calls: MAX_OPERATIONS }, "Await the earlier calls.");
  }
  const of = { queue, id: operation.id };
  const hasTimer = !isDone(operation) && UNATTENDED.includes(operation.action);
  if (hasTimer) context.setTimer(dueTimer(of), 0, "operationDue", of);
  context.setTimer(expiryTimer(of), hasTimer ? TIMER_WAIT_MS : CLIENT_WAIT_MS, "operationExpired", of);
  state.garbage.hasNew = true;
}

function forget(state: State, of: OfJob, context: Context): void {
  openQueue(state, of.queue);
  if (!state.operations.delete(of.queue, of.id)) return;
  context.clearTimer(dueTimer(of));
  context.clearTimer(expiryTimer(of));
  state.garbage.hasNew = true;
}

/** Returns the operation after one more batch. @param ids gets the ids for `OperationStatus` */
function runBatch(
  state: State,
  queue: string,
  operation: QueueOperation,
  ids: string[],
  context: Context,
): QueueOperation {
  openQueue(state, queue);
  const visitor = createVisitor(state, operation, context);
  let next = operation;
  if (next.walk !== null) {
    const { walk, count, refusal } = continueWalk(state, next.walk, visitor);
    const sweep = next.sweep && { ...next.sweep, mustRepeat: next.action === "drain" };
    next = { ...next, walk, sweep, count: next.count + count, refusal: sweep === null ? refusal : undefined };
  }
  return next.walk === null && next.sweep !== null ? continueSweep(state, queue, next, visitor, ids) : next;
}

/** Begins a walk at each selected job, until the sweep ends or the batch is full. */
function continueSweep(
  state: State,
  queue: string,
  operation: QueueOperation,
  visitor: Visitor,
  ids: string[],
): QueueOperation {
  const { action } = operation;
  const sweep = { ...(operation.sweep as Sweep) };
  let { count } = operation;
  for (; ; [sweep.index, sweep.cursor] = [sweep.index + 1, null]) {
    if (sweep.index === sweep.states.length && sweep.mustRepeat) {
      sweep.index = 0;
      sweep.mustRepeat = false;
    }
    const jobState = sweep.states[sweep.index];
    if (jobState === undefined) break;
    const place = { queue, state: jobState, cursor: sweep.cursor };
    const isReversed = action !== "drain" && isNewestFirst(jobState);
    for (const [job, isSelected] of select(state, { ...sweep.filter, ...place, isReversed })) {
      const isOld = (isFinished(job) ? positionOf(job) : job.serial) <= sweep.lastSerial;
      const { walk = null, count: changed = 0 } =
        isSelected && isOld ? continueWalk(state, newWalk(queue, job), visitor) : {};
      state.batch.visits++;
      sweep.cursor = cursorOf(job);
      count += changed;
      if (changed > 0) {
        sweep.limit--;
        // A removal can move other jobs, such as a parent. For the moves of other commands, see `putOpenJob`.
        sweep.mustRepeat = action === "drain";
        if (action === "clean") ids.push(job.id); // The event of the job has counted as many bytes.
      }
      if (sweep.limit === 0) return { ...operation, count, walk, sweep: null };
      if (walk !== null || state.batch.isFull) return { ...operation, count, walk, sweep };
    }
  }
  return { ...operation, count, sweep: null };
}

function createVisitor(state: State, action: OperationAction, context: Context): Visitor {
  switch (action.action) {
    case "cancel":
    case "cancel-children":
      return createCanceller(state, action.action === "cancel", context);
    case "remove":
      return createRemover(state, action.scope, context);
    case "drain":
    case "clean":
      return createClearer(state, context);
    case "retry":
      return createRetrier(state, action, context);
    case "promote":
      return {
        enters: () => false,
        change({ queue, job }) {
          if (isFinished(job) || job.dueMs === undefined) return 0;
          const journal = job.journal?.isBlocked && { journal: { ...job.journal, blockedRuns: undefined } };
          transition(openQueue(state, queue), "rescheduled", enqueued({ ...job, ...journal }, 0, context), context);
          return 1;
        },
      };
  }
}
