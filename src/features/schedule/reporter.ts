/** Tells the program about each run of a scheduled job that is late, is skipped, or has not ended. */

import { ConclaveError, messageOf } from "../../platform/errors.ts";
import { MAX_TIME_MS } from "../../platform/limits.ts";
import { formatTime } from "../../platform/runtime/clock.ts";
import { warn } from "../../platform/runtime/process/warning.ts";
import { formatStack } from "../../platform/stack.ts";

/** The messages. Each completes the sentence `The run of the job "name" for <time> …`. */
const PROBLEMS = {
  late: "is late in this process, because the cluster does not respond.",
  unanswered: "is skipped in this process, because the cluster has not responded.",
  closed: "is skipped in this process, because its client is closed. Stop the job before you close the client.",
  rejected: "is skipped in this process, because the cluster has rejected a request.",
  early: "is late or skipped in this process, whose clock is ahead of the cluster's. Correct the clocks.",
  future: "is recorded as done, although that time has not come. Earlier runs are skipped. Give the job another name.",
  overlap: "is skipped, because an earlier run has not ended, and runs must not overlap.",
  waiting: "is late, because an earlier run has not ended.",
  unfinished: "has not ended before the next one. Either it still lasts, or its process has stopped during the run.",
  missed: "was skipped: no process had the job, or none reached the cluster. To catch up on such runs, set `missed`.",
  foreign:
    "was made by a process with another expression or time zone. Unless you have just changed them, give each job a " +
    "name of its own, and set the time zone in its options.",
  unknownTask: "may follow missed runs, which are only made if you pass the task to `coordinator.runMissed`.",
  failed: "has failed.",
} as const;

export type Problem = keyof typeof PROBLEMS;

export class Reporter {
  readonly #name: string;
  readonly #onError: ((error: ConclaveError) => unknown) | undefined;

  constructor(name: string, onError?: (error: ConclaveError) => unknown) {
    this.#name = name;
    this.#onError = onError;
  }

  /** Never throws. */
  report(problem: Problem, timeMs: number, cause?: unknown): void {
    const name = this.#name;
    // A time in the cluster's record can be too large for a date.
    const time = formatTime(Math.min(timeMs, MAX_TIME_MS));
    const why = cause === undefined ? "" : ` ${messageOf(cause)}`;
    const message = `The run of the job "${name}" for ${time} ${PROBLEMS[problem]}${why}`;
    const error = new ConclaveError("RUN_MISSED", message, { cause, details: { name, scheduledAt: timeMs, problem } });
    const onError = this.#onError;
    // The warning leaves out the time, because only equal warnings are limited to one a minute.
    const report = (detail: string): void =>
      warn(`run-missed ${name}`, `A run of the job "${name}" ${PROBLEMS[problem]}${why}`, detail);
    if (onError === undefined) report(cause === undefined ? `It was due at ${time}.` : formatStack(cause));
    else {
      const call = async (): Promise<unknown> => onError(error);
      call().catch((thrown: unknown) => report(`\`onError\` threw: ${messageOf(thrown)}`));
    }
  }
}
