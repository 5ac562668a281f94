/** All commands of the REPL and of `conclave client`, and how one is found and run. */

import { suggestName } from "../../../base/api/options.ts";
import { type ConclaveError, invalidArgument } from "../../../base/errors.ts";
import { translateRejections } from "../../../features/shared/rejections.ts";
import { ACTOR_COMMANDS, ACTOR_LISTINGS } from "./actor-commands.ts";
import { CLUSTER_COMMANDS } from "./cluster-commands.ts";
import {
  findCommand,
  parseArguments,
  type ReplCommand,
  type ReplContext,
  type SplitLine,
  UNUSUAL_SPACE,
  USE_PLAIN_SPACES,
} from "./command.ts";
import { listTopics, overviewText, pageText, withBuiltIn } from "./help.ts";
import { JOB_LISTINGS } from "./job-listings.ts";
import { KEY_VALUE_COMMANDS } from "./key-value-commands.ts";
import type { ListingCommand } from "./listing.ts";
import { LOCK_LISTINGS, lock } from "./lock-commands.ts";
import { push, QUEUE_COMMANDS } from "./queue-commands.ts";
import { QUEUE_LISTINGS } from "./queue-listings.ts";
import { TOPIC_COMMANDS } from "./topic-commands.ts";

/** The listings, which the live page shows too. */
export const LISTINGS: readonly ListingCommand[] = [
  ...QUEUE_LISTINGS,
  ...JOB_LISTINGS,
  ...LOCK_LISTINGS,
  ...ACTOR_LISTINGS,
];
/** The only commands that the buttons of the live page can run. */
export const BUTTON_COMMANDS: readonly ReplCommand[] = [...QUEUE_COMMANDS, ...ACTOR_COMMANDS];

/** The commands of a client. The help lists the commands of a topic in this order. */
export const CLIENT_COMMANDS: readonly ReplCommand[] = [
  ...KEY_VALUE_COMMANDS,
  push,
  lock,
  ...TOPIC_COMMANDS,
  ...LISTINGS,
  ...BUTTON_COMMANDS,
  ...CLUSTER_COMMANDS,
];

/** The commands that only the demo has. A visitor is likely to type them in a second terminal too. */
const DEMO_COMMANDS = ["work", "kill", "restart", "pause", "resume", "isolate", "reconnect", "logs"];

const HOW_TO_RESTORE =
  "A backup is not restored into a running cluster. Stop all nodes, move their data directories aside, and start them " +
  'with "conclave node --restore FILE", or with the option "restore" of join.';

/** Runs the command that the words name. @returns its result for `--json` @throws ConclaveError */
export async function runCommand(
  commands: readonly ReplCommand[],
  { words, written = [] }: SplitLine,
  context: ReplContext,
): Promise<unknown> {
  const help = findHelp(commands, words, context);
  if (help !== null) return void context.print(help);
  const [name = "", ...args] = words;
  const command = findCommand(commands, name);
  if (command === undefined) throw unknownCommand(commands, name);
  return translateRejections(command.run(parseArguments(command, args, written.slice(1)), context));
}

/**
 * Returns the help for words such as `help put` and `put --help`; null if they ask for no help.
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if there is no such command or topic
 */
export function findHelp(
  commands: readonly ReplCommand[],
  [name = "", ...args]: readonly string[],
  context: Pick<ReplContext, "width" | "demo">,
): string | null {
  const hasOption = args.find((word) => word === "--help" || word === "--") === "--help";
  if (name !== "help" && !hasOption) return null;
  const subject = hasOption ? name : args[0];
  if (subject === undefined) return overviewText(commands, context);
  const text = pageText(commands, subject, context.width);
  if (text === null) throw unknownCommand(commands, subject, listTopics(commands));
  return text;
}

/** @param topics the other words that would have been valid */
function unknownCommand(commands: readonly ReplCommand[], name: string, topics: readonly string[] = []): ConclaveError {
  if (name === "restore") return invalidArgument(HOW_TO_RESTORE);
  if (name === "unlock") return invalidArgument("Only its holder releases a lock. Press Ctrl-C in that terminal.");
  if (DEMO_COMMANDS.includes(name)) {
    return invalidArgument(`Only the demo has "${name}". Type it in the terminal that has started the demo.`);
  }
  if (/\p{Cc}/u.test(name)) {
    return invalidArgument(`Unknown command "${name}". Remove its control characters, such as colour codes.`);
  }
  if (UNUSUAL_SPACE.test(name)) return invalidArgument(`Unknown command "${name}". ${USE_PLAIN_SPACES}`);
  const all = withBuiltIn(commands);
  const names = [...all.map((known) => known.name), ...topics, ...all.flatMap((known) => known.aliases ?? [])];
  const others = names.filter((known) => known !== name);
  const lowerCase = name.toLowerCase();
  const hint = others.includes(lowerCase)
    ? `Did you mean "${lowerCase}"?`
    : suggestName(name, others, 'Type "help" for a list.');
  const kind = topics.length > 0 ? "command or topic" : "command";
  return invalidArgument(`Unknown ${kind} "${name}". ${hint}`);
}
