/** Ends all jobs that random commands have left. A job that can't end shows a deadlock, or a job that was forgotten. */

import type { OperationStatus } from "../../../../../src/features/queue/machine/operation-records.ts";
import { consumerOf } from "../../../../../src/features/queue/protocol.ts";
import { GROUPS, QUEUES, REPEATED, type Send, VISIBILITY_TIMEOUT_MS, WITHOUT_LIMITS } from "./random-commands.ts";

const CONSUMER = "last";
const FAR_MS = 5_000;

/** Ends the limits, and all that adds further jobs. */
export async function stopAdding(send: Send): Promise<void> {
  for (const queue of QUEUES) {
    await send("setLimits", { queue, limits: WITHOUT_LIMITS });
    for (const group of GROUPS) await send("setGroupLimits", { queue, group, limits: null });
    for (const id of REPEATED)
      for (const name of ["unschedule", "removeJobScheduler"] as const) await send(name, { queue, id });
  }
}

/**
 * Runs the jobs that can start now. Returns a description of the unfinished jobs, or null if there are none.
 *
 * @param timeMs the leader's time of day, if its clock might have been set back
 */
export async function runJobs(send: Send, timeMs = Number.POSITIVE_INFINITY): Promise<string | null> {
  for (const queue of QUEUES) await wakeJobs(send, queue, timeMs);
  for (let hasRun = true; hasRun;) {
    hasRun = false;
    for (const queue of QUEUES) {
      // A parent is allowed to wait for a failed dependency, until that is removed.
      let progress: OperationStatus | null = await send("sweep", { queue, states: ["failed"], action: "clean" });
      while (progress?.isDone === false) progress = await send("continueOperation", { queue, id: progress.id });
      hasRun = (await runJob(send, queue)) || progress?.count !== 0 || hasRun;
    }
  }
  for (const queue of QUEUES) {
    const { completed, failed, ...open } = await send("counts", { queue });
    if (Object.values(open).some(Boolean)) return `${queue} has the unfinished jobs ${JSON.stringify(open)}`;
  }
  return null;
}

/**
 * Wakes the blocked jobs, and the suspended jobs, because their waits might have no end. Also wakes the jobs that are due
 * much later than any delay, because a time of day waits for a clock that was set back.
 */
async function wakeJobs(send: Send, queue: string, timeMs: number): Promise<void> {
  await send("sweep", { queue, states: ["delayed"], action: "promote", isBlocked: true });
  for (const { id, dueAt = 0 } of (await send("jobs", { queue, state: "delayed", cursor: null, limit: 100 })).jobs) {
    const journal = await send("journal", {
      queue,
      id,
      firstStep: 0,
      firstPack: 0,
      firstMessage: 0,
      withValues: false,
    });
    if (journal?.waits !== undefined || dueAt > timeMs + FAR_MS) await send("changeDelay", { queue, id, delayMs: 0 });
  }
}

/** Returns false if no job can start. */
async function runJob(send: Send, queue: string): Promise<boolean> {
  const request = {
    queue,
    consumer: CONSUMER,
    first: 0,
    count: 1,
    defaultAttempts: null,
    visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS,
  };
  const [job] = (await send("take", request)).jobs;
  if (job === undefined) return false;
  const attempt = { id: job.id, serial: job.serial, consumer: consumerOf(CONSUMER, 0), token: job.token };
  if ((await send("ack", { queue, acks: [attempt] }))[0]) return true;
  // A job with steps can't wait for the children that BullMQ has added to it.
  if (job.journal?.hasSteps || (await send("waitForChildren", { queue, ...attempt })) === "aborted") {
    await send("nack", { queue, ...attempt, delayMs: 0, isUnrecoverable: true });
  }
  return true;
}
