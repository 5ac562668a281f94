/** All commands of the prompt and of `conclave client`, and how one is found and run. */

import * as path from "node:path";
import { translateRejections } from "../../../features/shared/rejections.ts";
import { onOneLine } from "../../../platform/codec/escape.ts";
import { invalidArgument, messageOf } from "../../../platform/errors.ts";
import { suggestName } from "../../../platform/options.ts";
import { mayHaveSecret, REDACTED } from "../../../platform/security/redact.ts";
import { ACTOR_COMMANDS, ACTOR_LISTINGS } from "./actor-commands.ts";
import { CLUSTER_COMMANDS } from "./cluster-commands.ts";
import { type ConsoleCommand, type ConsoleContext, findCommand, parseArguments } from "./command.ts";
import { JOB_LISTINGS } from "./job-listings.ts";
import { KEY_VALUE_COMMANDS } from "./key-value-commands.ts";
import type { ListingCommand } from "./listing.ts";
import { LOCK_LISTINGS } from "./lock-commands.ts";
import { MACHINE_COMMANDS } from "./machine-commands.ts";
import { QUEUE_COMMANDS } from "./queue-commands.ts";
import { QUEUE_LISTINGS } from "./queue-listings.ts";
import { colours, errorColours } from "./text.ts";

/** The listings, which the live page shows too. */
export const LISTINGS: readonly ListingCommand[] = [
  ...QUEUE_LISTINGS,
  ...JOB_LISTINGS,
  ...LOCK_LISTINGS,
  ...ACTOR_LISTINGS,
];
/** The only commands that the buttons of the live page can run. */
export const BUTTON_COMMANDS: readonly ConsoleCommand[] = [...QUEUE_COMMANDS, ...ACTOR_COMMANDS];

export const CLIENT_COMMANDS: readonly ConsoleCommand[] = [
  ...KEY_VALUE_COMMANDS,
  ...QUEUE_LISTINGS,
  ...JOB_LISTINGS,
  ...QUEUE_COMMANDS,
  ...LOCK_LISTINGS,
  ...ACTOR_LISTINGS,
  ...ACTOR_COMMANDS,
  ...MACHINE_COMMANDS,
  ...CLUSTER_COMMANDS,
];

const HOW_TO_RESTORE =
  "A backup is not restored into a running cluster. Stop all nodes, move their data directories aside, and start them " +
  'with "conclave node --restore FILE", or with the option "restore" of join.';

/** Runs the command that the words name. @returns its result for `--json` @throws ConclaveError */
export async function runCommand(
  commands: readonly ConsoleCommand[],
  words: readonly string[],
  context: ConsoleContext,
): Promise<unknown> {
  const [name = "", ...args] = words;
  if (name === "help") {
    context.print(helpText(commands));
    return undefined;
  }
  const command = findCommand(commands, name);
  if (command !== undefined) return translateRejections(command.run(parseArguments(command, args), context));
  if (name === "restore") throw invalidArgument(HOW_TO_RESTORE);
  const names = [...commands.map((known) => known.name), ...commands.flatMap((known) => known.aliases ?? [])];
  const hint = suggestName(
    name,
    [...names, "help", "quit"].filter((known) => known !== name),
    'Type "help" for a list.',
  );
  throw invalidArgument(`Unknown command "${name}". ${hint}`);
}

const HELP_COLUMN = 28;

/** A line for each command, or two if its usage is long. */
export function helpText(commands: readonly ConsoleCommand[]): string {
  const all = [
    ...commands,
    { usage: "help", help: "show this list" },
    { usage: "quit", help: "leave, as Ctrl-D does" },
  ];
  return all
    .map(({ usage, help }) => {
      const start = `  ${usage}`;
      const isLong = start.length > HELP_COLUMN - 2;
      return `${isLong ? `${start}\n${" ".repeat(HELP_COLUMN)}` : start.padEnd(HELP_COLUMN)}${colours.dim(help)}`;
    })
    .join("\n");
}

/** An error on one line, with its code. */
export function errorText(error: unknown): string {
  const code = error instanceof Error && "code" in error ? String(error.code) : "INTERNAL";
  return `${errorColours.red(code)} ${onOneLine(redactArguments(messageOf(error)).replace(`${code}: `, ""))}`;
}

/**
 * Hides the arguments of this process that might contain a secret. Errors of commander and of the operating system
 * quote arguments, sometimes as a part of a path.
 */
const redactArguments = (text: string): string =>
  process.argv
    .slice(2)
    .flatMap((argument) => [argument, argument.replace(/^--[\w-]+=|^-\w/, "")])
    .filter(mayHaveSecret)
    .flatMap((value) => [value, path.join(value, ".")])
    .reduce((rest, value) => rest.replaceAll(value, REDACTED), text);
