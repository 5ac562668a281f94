/**
 * The commands and queries that only the backend for BullMQ calls. This folder also has the rules in which BullMQ differs
 * from `client.queue`. To understand `client.queue`, skip it.
 */

import { MAX_PROGRESS_BYTES } from "../../bounds.ts";
import type { OfJob } from "../../records.ts";
import { trimmed } from "../logs.ts";
import { hasRoomForProgress } from "../room.ts";
import { notify, openQueue } from "../settle.ts";
import type { Context, State } from "../state.ts";
import { checkBytes } from "../steps.ts";
import { amend, transition } from "../transition.ts";
import { detach } from "./dependencies.ts";
import { inspectQueries } from "./inspect.ts";
import { jobSchedulerCommands, jobSchedulerQueries } from "./job-schedulers.ts";
import { obliterate } from "./obliterate.ts";
import { throttle } from "./throttle.ts";

export const bullmqCommands = {
  ...jobSchedulerCommands,
  detach,
  obliterate,
  throttle,

  /** Sets the progress of a job in any state. Returns false if there is no such job. */
  updateProgress(state: State, request: OfJob & { readonly progress: Uint8Array }, context: Context): boolean {
    const { queue: name, progress } = request;
    checkBytes("progress", progress, MAX_PROGRESS_BYTES);
    const job = state.findJob(request);
    if (job?.data === undefined) return false;
    // An error would keep a running job from ending, and so from making room.
    if (state.isActive(request) && !hasRoomForProgress(name, progress, context)) return true;
    transition(openQueue(state, name), "progress", { ...job, progress }, context);
    return true;
  },

  /** Drops all but the `keep` newest lines of a job's log. */
  trimLog(state: State, request: OfJob & { readonly keep: number }, context: Context): void {
    const job = state.findJob(request);
    if (job?.log === undefined) return;
    amend(openQueue(state, request.queue), { ...job, log: trimmed(job.log, request.keep) }, context);
  },

  /** Sends a text to the subscribers of a queue. Returns the revision of that change. */
  announce(state: State, { queue, text }: { readonly queue: string; readonly text: string }, context: Context): number {
    notify(openQueue(state, queue), { type: "announcement", text }, context);
    return context.revision + 1;
  },
};

export const bullmqQueries = { ...inspectQueries, ...jobSchedulerQueries };
