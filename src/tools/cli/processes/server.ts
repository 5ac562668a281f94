/** Functions for commands that run a server: the log, and an orderly end. */

import { Option } from "commander";
import { ConclaveError } from "../../../base/errors.ts";
import { LOG_LEVELS, type ProcessEvent } from "../output/events.ts";
import { formatLog, LOG_FORMATS, type LogOptions, logEntry } from "../output/log.ts";
import { SUPERVISED } from "./child.ts";
import { exitCodeOf, fail, onStop } from "./command.ts";

export const LOG_FORMAT_OPTION = new Option("--log-format <format>", "the format of the log")
  .choices(LOG_FORMATS)
  .default("pretty" as const);
export const LOG_LEVEL_OPTION = new Option("--log-level <level>", "the lowest level to log")
  .choices(LOG_LEVELS)
  .default("info" as const);

/** Returns a function that writes the events of a process to standard output. */
export const logger =
  (process: string, options: LogOptions) =>
  (event: ProcessEvent): void => {
    const line = formatLog(options, logEntry(process, event));
    if (line !== null) globalThis.process.stdout.write(`${line}\n`);
  };

/** Runs a server until the process has to stop. */
export async function serve(
  onEvent: (event: ProcessEvent) => void,
  start: () => Promise<{ close(): Promise<void> }>,
): Promise<void> {
  let close: (() => Promise<void>) | null = null;
  onStop((reason) => {
    // The server is still starting, and has acknowledged nothing, so it can end at once.
    if (close === null) process.exit(exitCodeOf(reason));
    onEvent({ type: "stopping" });
    close().then(() => {
      onEvent({ type: "stopped" });
      process.exit(0);
    }, fail);
  });
  try {
    const running = await start();
    close = () => running.close();
  } catch (error) {
    if (process.env[SUPERVISED] === undefined || !(error instanceof ConclaveError)) fail(error);
    // The supervisor reads this event, and reports the error.
    onEvent({ type: "failed", code: error.code, error: error.message });
    process.exit(1);
  }
}
