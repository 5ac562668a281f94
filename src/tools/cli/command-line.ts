/** Finds the command that the user typed, and runs it. */

import type { Command, CommandUnknownOpts } from "commander";
import { VERSION } from "../../server/version.ts";
import { TYPED_COMMAND } from "./processes/child.ts";
import { createCommand, fail } from "./processes/command.ts";

interface CommandModule {
  /** Declares the options, the arguments and the help. */
  define(command: Command): CommandUnknownOpts;
  run(command: CommandUnknownOpts): Promise<void>;
}

interface ListedCommand {
  readonly summary: string;
  /** Each command is a module of its own, so that a node does not load the REPL. */
  readonly load: () => Promise<CommandModule>;
}

const COMMANDS: Readonly<Record<string, ListedCommand>> = {
  start: { summary: "start a whole cluster on this computer, with a REPL", load: () => import("./start.ts") },
  node: { summary: "start one node", load: () => import("./node.ts") },
  bootstrap: { summary: "let a new cluster start without all of its nodes", load: () => import("./bootstrap.ts") },
  directory: { summary: "start one directory", load: () => import("./directory.ts") },
  client: {
    summary: "use a running cluster: a REPL, a single command, or commands from a pipe",
    load: () => import("./client.ts"),
  },
  ui: { summary: "show a cluster and its data in the browser, and change its members", load: () => import("./ui.ts") },
  secret: {
    summary: "create the secret of a cluster, or secrets with fewer rights",
    load: () => import("./secret.ts"),
  },
  certificate: {
    summary: "print the certificate with which other programs verify the nodes",
    load: () => import("./certificate.ts"),
  },
  init: {
    summary: "write files that run a cluster with Docker, Kubernetes or systemd",
    load: () => import("./init.ts"),
  },
  backup: { summary: "save backups of a cluster, once or regularly, and test them", load: () => import("./backup.ts") },
  "convert-backup": {
    summary: "convert a backup from before release 0.1.0",
    load: () => import("./convert-backup.ts"),
  },
  copy: {
    summary: "copy the keys of a cluster to etcd, or back, while programs use them",
    load: () => import("./copy.ts"),
  },
  inspect: {
    summary: "show and check the contents of a data directory or a backup",
    load: () => import("./inspect.ts"),
  },
};

export const COMMAND_NAMES: readonly string[] = Object.keys(COMMANDS);

/** Resolves when the command has started. The command ends the process itself. */
export async function runCommandLine(args: readonly string[]): Promise<void> {
  const program = createCommand(TYPED_COMMAND)
    .version(VERSION, "-v, --version", "show the version")
    .helpCommand("help [command]", "show the options of a command")
    .enablePositionalOptions();
  for (const [name, { summary }] of Object.entries(COMMANDS)) program.command(name).summary(summary);
  const word = args.find((each) => each !== "help" && !each.startsWith("-"));
  const command = program.commands.find((each) => each.name() === word);
  if (command !== undefined) await load(command.name(), command as Command);
  // Commander suggests a similar command for `nod`, but not for `help nod`.
  else if (word !== undefined && args[0] === "help") return start(program, [word]);
  start(program, args.length === 0 ? ["--help"] : args);
}

/**
 * Runs one command as a program of its own.
 *
 * @param typed the text that users type before the arguments
 */
export async function run(name: string, args: readonly string[], typed: string): Promise<void> {
  const command = createCommand(typed);
  await load(name, command);
  start(command, args);
}

async function load(name: string, command: Command): Promise<void> {
  const module = (await COMMANDS[name]?.load().catch(fail)) ?? fail(`There is no command "${name}".`);
  module.define(command).action(() => module.run(command));
}

const start = (command: Command, args: readonly string[]): void =>
  void command.parseAsync(args, { from: "user" }).catch(fail);
