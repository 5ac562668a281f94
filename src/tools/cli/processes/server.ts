/** Functions for commands that run a server: the log, and an orderly end. */

import { ConclaveError } from "../../../platform/errors.ts";
import {
  formatLog,
  invalidArgument,
  LOG_FORMATS,
  LOG_LEVELS,
  type LogOptions,
  logEntry,
  type ProcessEvent,
} from "../console/index.ts";
import { SUPERVISED } from "./child.ts";
import { exitCodeOf, fail, onStop } from "./command.ts";

/** The options of every server, for `parseOptions`. */
export const LOG_OPTIONS = {
  "log-format": { type: "string", default: "pretty" },
  "log-level": { type: "string", default: "info" },
} as const;

export const LOG_HELP = `  --log-format FORMAT  pretty (the default) or json
  --log-level LEVEL    debug, info (the default), warn or error`;

/** @throws ConclaveError `INVALID_ARGUMENT` */
export const logOptions = (values: { readonly "log-format": string; readonly "log-level": string }): LogOptions => ({
  format: oneOf(LOG_FORMATS, "log-format", values["log-format"]),
  level: oneOf(LOG_LEVELS, "log-level", values["log-level"]),
});

function oneOf<const T extends string>(choices: readonly T[], option: string, text: string): T {
  const choice = choices.find((known) => known === text);
  if (choice !== undefined) return choice;
  throw invalidArgument(`--${option} has to be ${choices.join(", ").replace(/, (?=\w+$)/, " or ")}, not "${text}".`);
}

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
    if (close === null) process.exit(exitCodeOf(reason)); // Still starting: a crash at this point is harmless.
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
    onEvent({ type: "failed", code: error.code, error: error.message }); // The supervisor reports it.
    process.exit(1);
  }
}
