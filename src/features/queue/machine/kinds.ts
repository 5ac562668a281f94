/** The share of the quotas that each queue command may use. An unlisted command counts as new work. */

import type { CommandKinds } from "../../../machine/typed/definition.ts";
import type { OfJob } from "../records.ts";
import type { SchedulerJobRequest } from "./bullmq/job-schedulers.ts";
import type { WaitRequest } from "./late-children.ts";
import type { OfGroup } from "./manage.ts";
import type { PushRequest } from "./producers.ts";
import { countsOf } from "./queries.ts";
import type { State } from "./state.ts";

/**
 * These commands move or remove jobs, so they have to work in a full queue. They add at most a small, fixed amount for
 * each job. `take.ts` and `capacity.ts` check the capacity before a further job starts, and before a worker's report or
 * children are stored.
 */
// biome-ignore format: one line for each kind of command
const BOOKKEEPING = [
  "take", "extend", "giveBack", "progress", "ack", "nack", "jobExpired",
  "changeDelay", "resume", "wake", "continueSchedule", "deduplicationExpired", "deleteReceipts",
  "cancel", "remove", "retry", "sweep", "continueOperation", "operationDue", "operationExpired",
  "detach", "removeJobScheduler", "obliterate", "deleteGarbage", "historyExpired", "historyFull",
];

const hasJobs = (state: State, queue: string): boolean =>
  Object.values(countsOf(state, queue)).some((count) => count > 0);

/** A function, so that bundlers leave this table out of the client. */
export const createQueueKinds = (): CommandKinds<State> => ({
  ...Object.fromEntries(BOOKKEEPING.map((command) => [command, "bookkeeping"])),
  push: (state, { isFollowUp, jobs }: PushRequest) =>
    isFollowUp || jobs.some(({ parent }) => parent && state.findJob(parent)) ? "follow-up" : "new",
  waitForChildren: (_, { descendants, mayWait }: WaitRequest) =>
    descendants?.length && !mayWait ? "follow-up" : "bookkeeping",
  addSchedulerJob: (_, { template }: SchedulerJobRequest) => (template === undefined ? "accepted" : "new"),
  updateData: (state, job: OfJob) => (state.isActive(job) ? "accepted" : "new"),
  // `obliterate` needs a pause. A queue that has only finished jobs gets one row for that.
  pause: (state, { queue, group }: OfGroup) =>
    group === undefined && hasJobs(state, queue) ? "bookkeeping" : "accepted",
  updateProgress: (state, job: OfJob) => (state.isActive(job) ? "bookkeeping" : "accepted"),
  recordSteps: "accepted",
  // A queue that is full of waiting jobs can only drain if their messages get in.
  send: "follow-up",
  scheduleDue: "accepted",
  setLimits: "accepted",
  throttle: "accepted",
});
