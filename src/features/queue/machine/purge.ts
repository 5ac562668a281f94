/**
 * The command that erases a group. A *pass* visits the lists of the queue in batches. It deletes the group's jobs, or
 * cancels those that have to end first. The client keeps the position, and repeats passes until the group is empty: see
 * `caller/purge.ts`.
 *
 * The group is paused between the commands, so that no job starts because the jobs before it were deleted. Unlike a
 * drain, that holds up no other group.
 */

import { groupOf, isFinished, type OpenJob, type PendingSchedule, type StoredJob } from "../records.ts";
import { PURGED_LISTS } from "./arguments.ts";
import { endDeduplication } from "./deduplication.ts";
import { groupRow, updateGroup } from "./groups.ts";
import { cursorOf, type JobCursor, sortKeyOf } from "./job-list.ts";
import { NO_STARTS } from "./limits.ts";
import type { OperationStatus } from "./operation-records.ts";
import { operationCommands } from "./operations.ts";
import { deleteJob, refuseRemoval } from "./removal.ts";
import { scheduleCommands } from "./schedules.ts";
import { select } from "./selection.ts";
import { openQueue } from "./settle.ts";
import type { Context, Pause, QueueState, State } from "./state.ts";
import { hasWorkToUndo } from "./undo.ts";

/** A pass continues in `list`, after `cursor`. */
export interface PurgePosition {
  readonly list: (typeof PURGED_LISTS)[number];
  readonly cursor: JobCursor | null;
}

export interface PurgeRequest {
  readonly queue: string;
  readonly group: string;
  /** Null begins a pass. */
  readonly after: PurgePosition | null;
}

/** A job that was cancelled earlier, or is being undone. */
export interface EndingJob extends Pick<OpenJob, "id" | "serial"> {
  readonly isActive: boolean;
}

export interface PurgeResponse {
  /** True if nothing of the group is left. */
  isDone: boolean;
  /** Null if the pass has ended. */
  next: PurgePosition | null;
  /** The numbers of jobs that this command has deleted, and has cancelled. */
  deleted: number;
  cancelled: number;
  readonly ending: EndingJob[];
  /** A result of the command `cancel` that the client has to continue. */
  cancellation?: OperationStatus & { readonly schedule?: PendingSchedule };
}

const UNTIL_RESUMED: Pause = { untilMs: Number.POSITIVE_INFINITY, untilAt: Number.POSITIVE_INFINITY };

export function purge(state: State, { queue: name, group, after }: PurgeRequest, context: Context): PurgeResponse {
  const queue = openQueue(state, name);
  const response: PurgeResponse = { isDone: false, next: null, deleted: 0, cancelled: 0, ending: [] };
  for (const position of erase(queue, group, after, response, context)) {
    state.batch.visits++;
    if (!state.batch.isFull && response.cancellation === undefined) continue;
    response.next = position;
    break;
  }
  response.isDone = response.next === null && queue.countsOf(group).all === 0 && !hasFinishedJobs(queue, group);
  const row = groupRow(queue, group);
  // The pause replaces a concurrency of 0, which would also hold up the undos after the client has ended the pause.
  const held = { pause: UNTIL_RESUMED, limits: row.limits?.concurrency === 0 ? null : row.limits };
  const erased = { pause: null, limits: null, starts: NO_STARTS };
  updateGroup(queue, { ...row, ...(response.isDone ? erased : held) }, context);
  return response;
}

/** Continues a pass. Yields its position after each schedule and each job. */
function* erase(
  queue: QueueState,
  group: string,
  after: PurgePosition | null,
  response: PurgeResponse,
  context: Context,
): Generator<PurgePosition> {
  const { state, name, schedules } = queue;
  const start = after ?? { list: PURGED_LISTS[0], cursor: null };
  for (let id = schedules.firstOf(group); id !== undefined; id = schedules.firstOf(group)) {
    scheduleCommands.unschedule(state, { queue: name, id }, context);
    state.batch.countOutput(name, id);
    yield start;
  }
  for (const list of PURGED_LISTS.slice(PURGED_LISTS.indexOf(start.list))) {
    for (const job of jobsAfter(queue, group, list === start.list ? start : { list, cursor: null })) {
      if (groupOf(job) === group) eraseJob(queue, job, response, context);
      yield { list, cursor: cursorOf(job) };
    }
  }
}

/** Yields the jobs of any group, until the rest of the list can't have a job of the given group. */
function* jobsAfter(queue: QueueState, group: string, { list, cursor }: PurgePosition): Generator<StoredJob> {
  const { state, name } = queue;
  if (list === "removed") {
    // The oldest come first, because a job that ends during the pass becomes the newest.
    const jobs = state.history.removedOf(name);
    for (let job = cursor ? jobs?.before(sortKeyOf(cursor)) : jobs?.last; job; job = jobs?.before(job)) yield job;
    return;
  }
  for (const [job] of select(state, { queue: name, state: list, group, cursor })) {
    if (isFinished(job) && !hasFinishedJobs(queue, group)) return;
    yield job;
  }
}

const hasFinishedJobs = ({ state, name }: QueueState, group: string): boolean =>
  state.knownGroups.countIn(name, group) > Number(state.groups.get(name, group) !== undefined);

function eraseJob(queue: QueueState, job: StoredJob, response: PurgeResponse, context: Context): void {
  const { state, name } = queue;
  const { id, serial } = job;
  if (isFinished(job) && job.data === undefined) {
    endDeduplication(queue, job, context);
    state.history.delete(name, job, context);
  } else if (isFinished(job) || canDelete(queue, job, context)) {
    response.deleted += deleteJob(queue, job, context);
  } else if (job.taken?.isCancelled || job.journal?.failure !== undefined) {
    state.batch.countOutput(id);
    response.ending.push({ id, serial, isActive: job.taken !== undefined });
  } else {
    const cancellation = operationCommands.cancel(state, { queue: name, id }, context);
    if (!cancellation.isDone || cancellation.schedule !== undefined) response.cancellation = cancellation;
    response.cancelled++;
  }
}

/** Returns true if a job is not active, has nothing to undo, and has no unfinished children. */
const canDelete = ({ state, name }: QueueState, job: OpenJob, context: Context): boolean =>
  refuseRemoval(state, { queue: name, job }, context) === undefined && !hasWorkToUndo(job) && !job.children?.pending;
