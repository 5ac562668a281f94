/** The options of queues, of their jobs and of their schedules. */

import { CALL_OPTIONS, type CallOptions } from "../../client/options.ts";
import type { OptionTypes } from "../../platform/options.ts";
import { MISSED_RUNS, type MissedRuns } from "../schedule/last-runs.ts";

/**
 * Options of `queue`. Clients may use the same queue with different options: those of the client that takes a job apply to it.
 */
export interface QueueOptions {
  /** A job that is not acknowledged within this time is given to others. From 10 ms to 24 hours; default 30,000 ms. */
  readonly visibleMs?: number;
  /** A job becomes a dead letter after this many failed attempts. Default 5. */
  readonly attemptsMax?: number;
  /** The most jobs in the queue, including dead letters. More are rejected with `BUSY`. Default 100,000. */
  readonly itemsMax?: number;
  /** The largest size of all jobs together. Default 64 MiB. */
  readonly bytesMax?: number;
}

export const QUEUE_OPTIONS: OptionTypes<QueueOptions> = {
  visibleMs: "number?",
  attemptsMax: "number?",
  itemsMax: "number?",
  bytesMax: "number?",
};

/** Options of `push`. */
export interface PushOptions extends CallOptions {
  /**
   * The id of the job. While a job with the same id is in the queue, and for some time after, it is not added again: so a push
   * with an unknown outcome can be repeated. Default: a random id.
   */
  readonly id?: string;
  /** The job can be taken after this time, not counting time in which the cluster has no leader. Up to 366 days; default 0. */
  readonly delayMs?: number;
  /** Jobs with a lower number are taken first. From 0 to 100; default 0. */
  readonly priority?: number;
}

export const PUSH_OPTIONS: OptionTypes<PushOptions> = {
  ...CALL_OPTIONS,
  id: "string?",
  delayMs: "number?",
  priority: "number?",
};

/** Options of `schedule`. */
export interface ScheduleOptions extends CallOptions {
  /** Minute, hour, day of the month, month and day of the week, and optionally the second before them. */
  readonly cron: string;
  /** An IANA time zone, such as "Europe/Berlin". Default: "UTC". */
  readonly timeZone?: string;
  /**
   * The jobs to run later if no worker was there at their time, or the cluster was down: none (`skip`), one that stands
   * for all (`last`), or each of them, in order (`all`). With `skip`, a job is deleted if no worker has taken it within
   * a minute. Default: `last`.
   */
  readonly missed?: MissedRuns;
  /** As in `PushOptions`. */
  readonly priority?: number;
}

export const SCHEDULE_OPTIONS: OptionTypes<ScheduleOptions> = {
  ...CALL_OPTIONS,
  cron: "string",
  timeZone: "string?",
  missed: MISSED_RUNS,
  priority: "number?",
};
