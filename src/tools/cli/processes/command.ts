/** Functions for all commands: options, errors, and how a command stops. */

import * as os from "node:os";
import { Command, type CommandUnknownOpts, InvalidArgumentError } from "commander";
import { readList, readText } from "../../../base/api/settings.ts";
import { ConclaveError, invalidArgument } from "../../../base/errors.ts";
import { errorText } from "../output/text.ts";
import { HAS_SIGNALS, SUPERVISED } from "./child.ts";

const MAX_HELP_WIDTH = 120;

/**
 * Creates a command that reports a mistake in its arguments as `INVALID_ARGUMENT`, and ends the process.
 *
 * @param typed the text that users type before the arguments, such as `node scripts/client.ts`
 */
export const createCommand = (typed: string): Command =>
  new Command(typed)
    .helpOption("-h, --help", "show this help")
    .configureHelp({ minWidthToWrap: 10 })
    .configureOutput({
      getOutHelpWidth: () => Math.min(process.stdout.columns ?? MAX_HELP_WIDTH, MAX_HELP_WIDTH),
      outputError: (text) => fail(invalidArgument(mistakeText(text))),
    })
    .hook("preAction", (_, command) => rejectOptionAsValue(command));

/** Returns an error of commander, with its suggestion, as sentences on one line. */
function mistakeText(text: string): string {
  const [, first = "", rest = "", remedy = "See --help."] = /^error: (.)(.*?)\.?(?:\n\((.*)\))?\n$/s.exec(text) ?? [];
  return `${first.toUpperCase()}${rest}. ${remedy}`;
}

/**
 * Rejects an option whose value is another option. If `$DIR` is empty in `--data-dir $DIR --fresh`, commander would
 * take `--fresh` for the folder.
 */
function rejectOptionAsValue(command: CommandUnknownOpts): void {
  for (const option of command.options) {
    const values = [command.getOptionValue(option.attributeName())].flat();
    if (values.some((value) => typeof value === "string" && /^-./.test(value) && process.argv.includes(value))) {
      command.error(`error: option '${option.flags}' argument missing`);
    }
  }
}

/** Returns the parser of an option that is a whole number. */
export const integerOption =
  (min: number, max: number) =>
  (given: string): number => {
    const text = readText(given);
    const value = Number(text);
    if (/^\d+$/.test(text) && value >= min && value <= max) return value;
    throw new InvalidArgumentError(`Use a whole number from ${min} to ${max}.`);
  };

/** The parser of an option that can be repeated. */
export const repeated = (text: string, earlier: string[] | undefined): string[] => [...(earlier ?? []), text];

/** The parser of an option that can be repeated, and can list several addresses. */
export const addresses = (text: string, earlier: string[] | undefined): string[] => [
  ...(earlier ?? []),
  ...readList([text]),
];

// A closed pipe, as after `| head`, must not end a server.
process.stdout.on("error", () => {});
process.stderr.on("error", () => {});

/** Ends the process with exit code 1 and one line on standard error. Only an unexpected error shows its stack. */
export function fail(error: unknown): never {
  failWrapped(error, (line) => line);
}

/** Like `fail`, but wraps the line. The caller passes the function, so that a node does not load the code for widths. */
export function failWrapped(error: unknown, wrap: (line: string) => string): never {
  const isExpected = error instanceof ConclaveError || !(error instanceof Error) || "syscall" in error;
  process.stderr.write(`${isExpected ? wrap(errorText(error)) : `${errorText(error)}\n${error.stack}`}\n`);
  process.exit(1);
}

/** Why a process has to stop. `orphaned`: the process that started this one has ended. */
type StopReason = "SIGTERM" | "SIGHUP" | "SIGINT" | "orphaned";

/** The exit code of a command that was stopped before its end, as shells define it for signals. */
export const exitCodeOf = (reason: StopReason): number =>
  reason === "orphaned" ? 1 : 128 + os.constants.signals[reason];

/**
 * How long a process is given to stop after its parent has ended. The time is short because the launcher for an older
 * Node adds a level of child processes, and all levels have to end within two seconds. It is longer on Windows, where a
 * supervisor has no signals, and so uses this path for every orderly stop.
 */
const ORPHAN_TIMEOUT_MS = HAS_SIGNALS ? 700 : 5_000;

/** Calls `stop` once: for SIGTERM, SIGHUP, Ctrl-C or Ctrl-Break, or when its supervisor has ended. */
export function onStop(stop: (reason: StopReason) => void): void {
  let isStopping = false;
  const stopOnce = (reason: StopReason): void => {
    if (isStopping) return;
    isStopping = true;
    stop(reason);
  };
  const isSupervised = process.env[SUPERVISED] !== undefined;
  process.on("SIGTERM", () => stopOnce("SIGTERM"));
  process.on("SIGHUP", () => stopOnce("SIGHUP"));
  const onInterrupt = (): void => {
    // A supervised child ignores Ctrl-C, which reaches the whole process group. Its supervisor stops it.
    if (!isSupervised) stopOnce("SIGINT");
  };
  process.on("SIGINT", onInterrupt);
  if (!HAS_SIGNALS) process.on("SIGBREAK", onInterrupt);
  const onOrphaned = (): void => {
    setTimeout(() => process.exit(1), ORPHAN_TIMEOUT_MS).unref();
    stopOnce("orphaned");
  };
  if (isSupervised) process.stdin.on("end", onOrphaned).on("error", onOrphaned).resume();
}
