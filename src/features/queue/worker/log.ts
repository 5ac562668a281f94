/** Sends the lines of a job's log. Threads use this file too. */

import { waitAtMost } from "../../../base/async/wait.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";
import { messageOf, shorten } from "../../../base/errors.ts";
import { MAX_LINE_LENGTH } from "../bounds.ts";

/** The warnings about a log. Each follows the words `Job "id"`. */
export const LOG_IS_FULL =
  "has filled its log, so its oldest lines are dropped. Log less, or use your logging library.";
const TOO_FAST = "logs faster than the cluster stores the lines, so some are dropped. Await `job.log`.";
const NOT_STORED = "has logged a line that might not be stored.";

/** Bounds the memory of calls that are not awaited, and the delay that they cause for the client's other commands. */
const MAX_PENDING_LINES = 1_000;
/** Shorter than `MAX_JOB_STOP_MS`, so that a function which logs during an outage still ends in time after an abort. */
const MAX_WAIT_MS = 500;

export interface JobLogOptions {
  readonly clock: ClientEnvironment["clock"];
  /** Returns true if the log is full. */
  store(line: string): Promise<boolean>;
  warn(text: string, detail?: string): void;
}

/**
 * Implements `job.log` for one attempt. It gives each warning at most once. The function sends the line at once, so
 * that it comes before a later command that ends the attempt. It never rejects.
 */
export function createLog(options: JobLogOptions): (line: string) => Promise<void> {
  const warnings = new Set<string>();
  let pending = 0;
  function warnOnce(text: string, detail?: string): void {
    if (warnings.has(text)) return;
    warnings.add(text);
    options.warn(text, detail);
  }
  async function send(line: string): Promise<void> {
    pending++;
    try {
      const shortened = line.length > MAX_LINE_LENGTH ? shorten(line, MAX_LINE_LENGTH - 1) : line;
      if (await options.store(shortened)) warnOnce(LOG_IS_FULL);
    } catch (error) {
      warnOnce(NOT_STORED, messageOf(error));
    }
    pending--;
  }
  return async (line) => {
    if (pending === MAX_PENDING_LINES) warnOnce(TOO_FAST);
    else await waitAtMost(options.clock, MAX_WAIT_MS, send(messageOf(line)));
  };
}
