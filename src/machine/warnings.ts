/**
 * The warnings that a command hands to its node, because no caller learns of the problem. They are not part of the
 * replicated state. `server/machine-warnings.ts` turns them into events.
 */

import { QUOTA_REMEDY, shorten } from "../base/errors.ts";

export type MachineWarning = JobWarning | KeyWarning;

/** A warning about `count` jobs. `queue` is "" if the jobs belong to several queues. */
type JobWarning =
  /**
   * Jobs have failed for good, and no worker has seen that: their worker has died, or one of their children has failed.
   * `job` and `reason` are those of the most recent job.
   */
  | {
      readonly type: "jobs-failed";
      readonly queue: string;
      readonly count: number;
      readonly job: string;
      readonly reason: string;
    }
  /**
   * Jobs have ended although some of their steps were not undone: an undo has failed, or the job was removed. `job` and
   * the names in `steps` are those of the most recent job.
   */
  | {
      readonly type: "steps-not-undone";
      readonly queue: string;
      readonly count: number;
      readonly job: string;
      readonly steps: string;
    }
  /**
   * The time of a schedule's next job has come, but its previous job has not finished, and is not paused. `schedule`,
   * `state` and the option `missed` describe the most recent case.
   */
  | {
      readonly type: "schedule-blocked";
      readonly queue: string;
      readonly count: number;
      readonly schedule: string;
      readonly state: string;
      readonly missed: string;
    }
  /** Failed jobs without the option `removeOnFail` were deleted early, because a quota had no space for them. */
  | { readonly type: "failed-jobs-evicted"; readonly queue: string; readonly count: number };

/** A cache or a rate limiter has evicted `count` keys. `name` is "" if the keys belong to several of them. */
type KeyWarning =
  | { readonly type: "cache-full"; readonly name: string; readonly count: number }
  | { readonly type: "rate-limiter-full"; readonly name: string; readonly count: number };

const MAX_REASON_LENGTH = 300;

/** Returns the text of a warning, for logs and process warnings. */
export function describeWarning(warning: MachineWarning): string {
  if ("queue" in warning) return describeJobWarning(warning);
  const { type, name, count } = warning;
  if (type === "cache-full") {
    const cache = name === "" ? "Further caches have" : `The cache "${name}" has`;
    return `${cache} begun to evict keys, because memory is short. ${QUOTA_REMEDY}`;
  }
  const limiter = name === "" ? "Further rate limiters are" : `The rate limiter "${name}" is`;
  return (
    `${limiter} no longer exact, because memory was short for ${count === 1 ? "1 key" : `${count} keys`}. ` +
    `Until its window has passed, it can allow too many calls, or too few. ${QUOTA_REMEDY}`
  );
}

function describeJobWarning(warning: JobWarning): string {
  const { count } = warning;
  const queue = warning.queue === "" ? "further queues" : `the queue "${warning.queue}"`;
  if (warning.type === "failed-jobs-evicted") {
    return (
      `${count === 1 ? `1 failed job of ${queue} was` : `${count} failed jobs of ${queue} were`} deleted early, ` +
      "because memory or disk space is short. Give every node more, or add jobs with `removeOnFail: false`."
    );
  }
  if (warning.type === "schedule-blocked") {
    const more = count === 1 ? "" : ` ${count} more jobs of schedules are late.`;
    const remedy =
      warning.state === "waiting"
        ? "Start more workers, or end the schedule with `unschedule`."
        : "Limit its jobs with `maxRunMs` and `attempts`, choose a longer interval, or pass `mayOverlap: true`.";
    const problem = `can't add its next job, because its previous job is still ${warning.state}`;
    const missed =
      warning.missed === "all"
        ? "Each missed time gets its job later."
        : 'Only with `missed: "all"` does each missed time get a job.';
    return `The schedule "${warning.schedule}" of ${queue} ${problem}.${more} ${remedy} ${missed}`;
  }
  const job = `"${warning.job}"`;
  if (warning.type === "steps-not-undone") {
    const subject =
      count === 1 ? `Job ${job} of ${queue} has` : `${count} more jobs of ${queue}, most recently ${job}, have`;
    const remedy = "Retry the job if it has failed. If it was removed, undo them by hand.";
    return `${subject} ended with steps that were not undone: ${warning.steps}. ${remedy}`;
  }
  const reason = shorten(warning.reason, MAX_REASON_LENGTH);
  if (count === 1) return `Job ${job} of ${queue} has failed for good: ${reason}`;
  return `${count} more jobs of ${queue} have failed for good. The most recent is ${job}: ${reason}`;
}
