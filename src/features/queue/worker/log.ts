/** Sends the lines of a job's log. Threads use this file too. */

import { waitAtMost } from "../../../client/lease.ts";
import { messageOf, shorten } from "../../../platform/errors.ts";
import type { ClientEnvironment } from "../../../platform/runtime/environment.ts";
import { MAX_LINE_LENGTH } from "../bounds.ts";

/** The warnings about a log. Each follows the words `Job "id"`. */
export const LOG_IS_FULL =
  "has filled its log, so its oldest lines are dropped. Log less, or use your logging library.";
const TOO_FAST = "logs faster than the cluster stores the lines, so some are dropped. Await `job.log`.";
const NOT_STORED = "has logged a line that might not be stored.";

/** Bounds the memory of calls that are not awaited, and the delay that they cause for the client's other commands. */
const MAX_PENDING_LINES = 1_000;
/** Shorter than `MAX_STOP_MS`, so that a function which logs during an outage still ends in time after an abort. */
const MAX_WAIT_MS = 500;

export interface LogOptions {
  readonly clock: ClientEnvironment["clock"];
  /** Returns true if the log is full. */
  store(line: string): Promise<boolean>;
  warn(text: string, detail?: string): void;
}

/** Implements `job.log` for one attempt. It gives each warning at most once. */
export class LogSender {
  readonly #options: LogOptions;
  readonly #warnings = new Set<string>();
  #pending = 0;

  constructor(options: LogOptions) {
    this.#options = options;
  }

  /** Sends the line at once, so that it comes before a later command that ends the attempt. Never rejects. */
  async add(line: string): Promise<void> {
    if (this.#pending === MAX_PENDING_LINES) this.#warn(TOO_FAST);
    else await waitAtMost(this.#options, MAX_WAIT_MS, this.#send(messageOf(line)));
  }

  async #send(line: string): Promise<void> {
    this.#pending++;
    try {
      const shortened = line.length > MAX_LINE_LENGTH ? shorten(line, MAX_LINE_LENGTH - 1) : line;
      if (await this.#options.store(shortened)) this.#warn(LOG_IS_FULL);
    } catch (error) {
      this.#warn(NOT_STORED, messageOf(error));
    }
    this.#pending--;
  }

  #warn(text: string, detail?: string): void {
    if (this.#warnings.has(text)) return;
    this.#warnings.add(text);
    this.#options.warn(text, detail);
  }
}
