/** Functions for all commands: options, help, errors, and how a command stops. */

import * as os from "node:os";
import { type ParseArgsConfig, parseArgs } from "node:util";
import { ConclaveError, messageOf } from "../../../platform/errors.ts";
import { nearestName } from "../../../platform/options.ts";
import { errorText, invalidArgument } from "../console/index.ts";
import { SUPERVISED } from "./child.ts";

/** One call of a command. */
export interface CommandCall {
  /** The typed text before the options, such as `npx conclave node`. */
  readonly command: string;
  readonly args: readonly string[];
}

/** The text for `--help`. Each of the `options` lines stands below the one before. */
export function helpFor(command: string, options: readonly string[], details: string): string {
  const start = `Usage: ${command} `;
  return `${start}${options.join(`\n${" ".repeat(start.length)}`)}\n\n${details}`;
}

type Options = NonNullable<ParseArgsConfig["options"]>;

/**
 * Parses the arguments of a command. `--help` prints the help and ends the process, and so does a mistake.
 *
 * @param required the names of required arguments that are not options
 */
export function parseOptions<const O extends Options>(
  help: string,
  args: readonly string[],
  options: O,
  required: readonly string[] = [],
) {
  try {
    const { values, positionals } = parseArgs({
      args: [...args],
      options: { ...options, help: { type: "boolean", short: "h" } },
      allowPositionals: true,
    });
    if (!("help" in values && values.help === true)) {
      const unexpected = positionals[required.length];
      if (unexpected !== undefined) throw new TypeError(`Unexpected argument "${unexpected}"`);
      const missing = required[positionals.length];
      if (missing !== undefined) throw new TypeError(`Missing argument ${missing}`);
      return { values, positionals };
    }
  } catch (error) {
    fail(invalidArgument(mistakeText(error, [...Object.keys(options), "help"])));
  }
  console.log(help);
  return process.exit(0);
}

function mistakeText(error: unknown, options: readonly string[]): string {
  const [mistake = ""] = messageOf(error).split(/[.\n]/); // Further sentences of `parseArgs` explain shell syntax.
  const [, unknown = null] = /^Unknown option '--([^']+)'/.exec(mistake) ?? [];
  const nearest = unknown === null ? null : nearestName(unknown, options);
  return `${mistake}. ${nearest === null ? "See --help." : `Did you mean --${nearest}?`}`;
}

/** Parses an option that is a whole number. @throws ConclaveError `INVALID_ARGUMENT` */
export function integerOption(name: string, text: string, min: number, max: number): number {
  const value = Number(text);
  if (/^\d+$/.test(text) && value >= min && value <= max) return value;
  throw invalidArgument(`--${name} has to be a whole number from ${min} to ${max}, not "${text}".`);
}

// A closed pipe, as after `| head`, must not end a server.
process.stdout.on("error", () => {});
process.stderr.on("error", () => {});

/** Ends the process with exit code 1 and one line on standard error. Only an unexpected error shows its stack. */
export function fail(error: unknown): never {
  const isExpected = error instanceof ConclaveError || !(error instanceof Error) || "syscall" in error;
  process.stderr.write(`${isExpected ? errorText(error) : `${errorText(error)}\n${error.stack}`}\n`);
  process.exit(1);
}

/** Why a process has to stop. `orphaned`: the process that started this one has ended. */
type StopReason = "SIGTERM" | "SIGHUP" | "SIGINT" | "orphaned";

/** The exit code of a command that was stopped before its end, as shells define it for signals. */
export const exitCodeOf = (reason: StopReason): number =>
  reason === "orphaned" ? 1 : 128 + os.constants.signals[reason];

/**
 * How long an orphaned process may take to stop. A launcher on an older Node has children of children, and all of them
 * have to end within two seconds.
 */
const ORPHAN_TIMEOUT_MS = 700;

/** Calls `stop` once: for SIGTERM, SIGHUP or Ctrl-C, or when the parent process has ended. */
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
  process.on("SIGINT", () => {
    if (!isSupervised) stopOnce("SIGINT"); // Ctrl-C reaches the whole group; the supervisor stops its children.
  });
  const onOrphaned = (): void => {
    setTimeout(() => process.exit(1), ORPHAN_TIMEOUT_MS).unref();
    stopOnce("orphaned");
  };
  process.on("disconnect", onOrphaned);
  // The parent may have ended before this call. Deno and Bun also report false for processes without a channel.
  if (process.connected === false && !("Deno" in globalThis || "Bun" in globalThis)) onOrphaned();
  if (isSupervised) process.stdin.on("end", onOrphaned).on("error", onOrphaned).resume();
}
