/**
 * A *job scheduler*, as in BullMQ, repeats a job whose times the clients compute by rules of their own. Unlike a
 * schedule, it always has its next job in the queue, as a delayed job, and the worker that takes that job adds the one
 * after it.
 *
 * A client reads the scheduler, computes the job, and adds it on the condition that the scheduler has not changed
 * since. The most recent job can't be removed or cancelled while it is unfinished, because the scheduler would stop
 * with it.
 */

import { LARGEST_QUEUE } from "../../bounds.ts";
import { type OfJob, type OpenJob, stateOf } from "../../records.ts";
import { addJob } from "../lifecycle.ts";
import { type DatedJob, takeNumber, toAddedJob, withinBounds } from "../new-jobs.ts";
import { deleteJob } from "../removal.ts";
import { notify, openQueue } from "../settle.ts";
import type { Context, JobSchedulerRow, State } from "../state.ts";

/** The most recent job of a job scheduler, and whether a job that is added now replaces it. */
interface Previous {
  readonly job: string;
  readonly isReplaced: boolean;
}

export interface SchedulerJobRequest extends OfJob {
  /** The job that the client has read. Null if the scheduler did not exist. */
  readonly previous: Previous | null;
  /** Given to create or change the scheduler, which replaces a job that has not started. Left out to continue it. */
  readonly template?: string | undefined;
  readonly timeMs: number;
  readonly job: DatedJob & { readonly id: string };
}

const MAX_PAGE_SIZE = 1_000;

const isReplaceable = (job: OpenJob | undefined): job is OpenJob =>
  job !== undefined && (stateOf(job) === "delayed" || stateOf(job) === "waiting");

export const jobSchedulerCommands = {
  /**
   * Adds the next job of a job scheduler. Changes nothing if the scheduler has `changed`, or if the job's id is
   * `taken`.
   */
  addSchedulerJob(state: State, request: SchedulerJobRequest, context: Context): "added" | "changed" | "taken" {
    const { id, previous, timeMs, job } = request;
    const queue = openQueue(state, request.queue);
    const row = state.jobSchedulers.get(queue.name, id);
    const isContinued = request.template === undefined;
    const latest = row && queue.job(row.job);
    const replaced = !isContinued && isReplaceable(latest) ? latest : undefined;
    const template = request.template ?? row?.template;
    if (template === undefined || row?.job !== previous?.job) return "changed";
    if ((replaced !== undefined) !== (previous?.isReplaced ?? false)) return "changed";
    const isOfOther = job.id !== row?.job && queue.schedulerJobs.has(job.id);
    if (
      isOfOther ||
      (job.id !== replaced?.id && state.findJob({ queue: queue.name, id: job.id })?.data !== undefined)
    ) {
      if (isContinued) notify(queue, { type: "duplicate", id: job.id }, context);
      return "taken";
    }
    if (replaced !== undefined) deleteJob(queue, replaced, context, true);
    const count = row === undefined ? 1 : row.count + Number(isContinued);
    state.jobSchedulers.put(queue.name, { id, job: job.id, timeMs, count, template });
    const dated = context.version > 1 ? ({ ...job, isTimeOfDay: true } as const) : job;
    const added = toAddedJob(queue, takeNumber(queue, job.id), dated, context);
    withinBounds(queue, LARGEST_QUEUE, () => addJob(queue, added, context));
    return "added";
  },

  /** Deletes a job scheduler, and its next job if that is still delayed. Returns false if no scheduler has this id. */
  removeJobScheduler(state: State, { queue: name, id }: OfJob, context: Context): boolean {
    const row = state.jobSchedulers.get(name, id);
    if (row === undefined) return false;
    const queue = openQueue(state, name);
    state.jobSchedulers.delete(name, id);
    const job = queue.job(row.job);
    if (job?.dueMs !== undefined) deleteJob(queue, job, context);
    return true;
  },
};

export const jobSchedulerQueries = {
  jobScheduler(state: State, { queue, id }: OfJob): (JobSchedulerRow & { readonly isReplaceable: boolean }) | null {
    const row = state.jobSchedulers.get(queue, id);
    return row === undefined ? null : { ...row, isReplaceable: isReplaceable(state.jobs.get(queue, row.job)) };
  },

  /** The ids and times of up to 1,000 job schedulers, the earliest first, and the number of all job schedulers. */
  jobSchedulers(
    state: State,
    request: Pick<OfJob, "queue"> & { readonly skip: number; readonly limit: number; readonly isReversed: boolean },
  ) {
    const tree = state.queues.get(request.queue)?.schedulersByTime;
    const page: (readonly [id: string, timeMs: number])[] = [];
    let skipped = 0;
    for (const [{ id, timeMs }] of (request.isReversed ? tree?.entriesReversed() : tree?.entries()) ?? []) {
      if (page.length >= Math.min(request.limit, MAX_PAGE_SIZE)) break;
      if (skipped++ >= request.skip) page.push([id, timeMs]);
    }
    return { page, count: tree?.size ?? 0 };
  },
};
