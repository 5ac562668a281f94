/** All commands of the REPL and of `conclave client`, and how one is found and run. */

import { translateRejections } from "../../../features/shared/rejections.ts";
import { invalidArgument } from "../../../platform/errors.ts";
import { suggestName } from "../../../platform/options.ts";
import { colours } from "../output/text.ts";
import { ACTOR_COMMANDS, ACTOR_LISTINGS } from "./actor-commands.ts";
import { CLUSTER_COMMANDS } from "./cluster-commands.ts";
import { findCommand, parseArguments, type ReplCommand, type ReplContext } from "./command.ts";
import { JOB_LISTINGS } from "./job-listings.ts";
import { KEY_VALUE_COMMANDS } from "./key-value-commands.ts";
import type { ListingCommand } from "./listing.ts";
import { LOCK_LISTINGS } from "./lock-commands.ts";
import { QUEUE_COMMANDS } from "./queue-commands.ts";
import { QUEUE_LISTINGS } from "./queue-listings.ts";

/** The listings, which the live page shows too. */
export const LISTINGS: readonly ListingCommand[] = [
  ...QUEUE_LISTINGS,
  ...JOB_LISTINGS,
  ...LOCK_LISTINGS,
  ...ACTOR_LISTINGS,
];
/** The only commands that the buttons of the live page can run. */
export const BUTTON_COMMANDS: readonly ReplCommand[] = [...QUEUE_COMMANDS, ...ACTOR_COMMANDS];

/** The commands of a client, by their heading in the help. */
const SECTIONS: Readonly<Record<string, readonly ReplCommand[]>> = {
  Keys: KEY_VALUE_COMMANDS,
  Queues: [...QUEUE_LISTINGS, ...JOB_LISTINGS, ...QUEUE_COMMANDS],
  Locks: LOCK_LISTINGS,
  Actors: [...ACTOR_LISTINGS, ...ACTOR_COMMANDS],
  Cluster: CLUSTER_COMMANDS,
};

export const CLIENT_COMMANDS: readonly ReplCommand[] = Object.values(SECTIONS).flat();

const HOW_TO_RESTORE =
  "A backup is not restored into a running cluster. Stop all nodes, move their data directories aside, and start them " +
  'with "conclave node --restore FILE", or with the option "restore" of join.';

/** Runs the command that the words name. @returns its result for `--json` @throws ConclaveError */
export async function runCommand(
  commands: readonly ReplCommand[],
  words: readonly string[],
  context: ReplContext,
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

/** Lists the commands under headings. Commands that only this REPL has, such as those of the demo, come last. */
export function helpText(commands: readonly ReplCommand[]): string {
  const own = [
    ...commands.filter((command) => !CLIENT_COMMANDS.includes(command)),
    { usage: "help", help: "show this list" },
    { usage: "quit", help: "leave, as Ctrl-D does" },
  ];
  return Object.entries({ ...SECTIONS, "This REPL": own })
    .map(([heading, section]) => [colours.bold(heading), ...section.map(describeCommand)].join("\n"))
    .join("\n\n");
}

/** Returns one line, or two if the usage is long. */
function describeCommand({ usage, help }: Pick<ReplCommand, "usage" | "help">): string {
  const start = `  ${usage}`;
  const isLong = start.length > HELP_COLUMN - 2;
  return `${isLong ? `${start}\n${" ".repeat(HELP_COLUMN)}` : start.padEnd(HELP_COLUMN)}${colours.dim(help)}`;
}
