/** Finds the command that the user typed, and runs it. */

import { readFileSync } from "node:fs";
import * as path from "node:path";
import { nearestName } from "../../platform/options.ts";
import { invalidArgument } from "./console/index.ts";
import { PACKAGE_FOLDER, TYPED_COMMAND } from "./processes/child.ts";
import { type CommandCall, fail } from "./processes/command.ts";

interface CommandLineCommand {
  readonly name: string;
  readonly summary: string;
  /** Each command is a module of its own, so that a node does not load the simulator. */
  readonly load: () => Promise<{ run(call: CommandCall): Promise<void> }>;
}

const COMMANDS: readonly CommandLineCommand[] = [
  {
    name: "start",
    summary: "start a whole cluster on this computer, with a prompt",
    load: () => import("./start.ts"),
  },
  { name: "node", summary: "start one node", load: () => import("./node.ts") },
  {
    name: "bootstrap",
    summary: "let a new cluster start without all of its nodes",
    load: () => import("./bootstrap.ts"),
  },
  { name: "directory", summary: "start one directory", load: () => import("./directory.ts") },
  {
    name: "client",
    summary: "use a running cluster: a prompt, a single command, or commands from a pipe",
    load: () => import("./client.ts"),
  },
  {
    name: "ui",
    summary: "show a cluster and its data in the browser, and change its members",
    load: () => import("./ui.ts"),
  },
  {
    name: "key",
    summary: "create the key of a cluster, or keys with fewer rights",
    load: () => import("./key.ts"),
  },
  {
    name: "invite",
    summary: "create an invitation for a new node",
    load: () => import("./invite.ts"),
  },
  {
    name: "init",
    summary: "write files that run a cluster with Docker, Kubernetes or systemd",
    load: () => import("./init.ts"),
  },
  {
    name: "backup",
    summary: "save backups of a cluster, once or regularly, and test them",
    load: () => import("./backup.ts"),
  },
  {
    name: "copy",
    summary: "copy the keys of a cluster to etcd, or back, while programs use them",
    load: () => import("./copy.ts"),
  },
  {
    name: "inspect",
    summary: "show and check the contents of a data directory or a backup",
    load: () => import("./inspect.ts"),
  },
  {
    name: "record",
    summary: "record what the nodes of a running cluster receive and decide",
    load: () => import("./record.ts"),
  },
  {
    name: "replay",
    summary: "repeat and check what was recorded",
    load: () => import("./replay.ts"),
  },
  {
    name: "simulate",
    summary: "test simulated clusters with failures, and check every invariant",
    load: () => import("./simulate.ts"),
  },
];

/** The names of the commands that users can type. */
export const COMMAND_NAMES: readonly string[] = COMMANDS.map(({ name }) => name);

const NAME_WIDTH = Math.max(...COMMAND_NAMES.map((name) => name.length));

const help = (): string => `Usage: ${TYPED_COMMAND} COMMAND [OPTIONS]

${COMMANDS.map(({ name, summary }) => `  ${name.padEnd(NAME_WIDTH)}  ${summary}`).join("\n")}

  help COMMAND  show the options of a command, as COMMAND --help does
  --version     show the version`;

/** Resolves when the command has started. The command ends the process itself. */
export async function runCommandLine(args: readonly string[]): Promise<void> {
  const [word = "help", ...rest] = args;
  if (word === "--version" || word === "-v") console.log(version());
  else if (word !== "help" && word !== "--help" && word !== "-h") await run(word, rest);
  else if (rest[0] === undefined) console.log(help());
  else await run(rest[0], ["--help"]);
}

/** @param typed what the user typed before the arguments */
export async function run(name: string, args: readonly string[], typed = `${TYPED_COMMAND} ${name}`): Promise<void> {
  const command = COMMANDS.find((known) => known.name === name);
  if (command === undefined) return fail(invalidArgument(unknownCommand(name)));
  try {
    const module = await command.load();
    module.run({ command: typed, args }).catch(fail);
  } catch (error) {
    fail(error);
  }
}

function unknownCommand(name: string): string {
  if (name.startsWith("-")) return `Unknown option ${name}. Options follow a command: see --help.`;
  const nearest = nearestName(name, COMMAND_NAMES);
  return `Unknown command "${name}". ${nearest === null ? "See --help." : `Did you mean "${nearest}"?`}`;
}

function version(): string {
  const file = path.join(PACKAGE_FOLDER, "package.json");
  const { version: text }: { readonly version: string } = JSON.parse(readFileSync(file, "utf8"));
  return text;
}
