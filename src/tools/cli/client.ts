/**
 * `conclave client`: a prompt on a terminal, a single command from the arguments, or one command per line from a pipe.
 */

import { createInterface } from "node:readline";
import type { Command } from "commander";
import type { Client } from "../../client.ts";
import { ConclaveError } from "../../platform/errors.ts";
import { standardClock } from "../../platform/runtime/clock.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import {
  CLIENT_COMMANDS,
  type ConsoleContext,
  errorText,
  helpText,
  jsonText,
  leaderText,
  runCommand,
  splitLine,
  startRepl,
} from "./console/index.ts";
import { exitCodeOf, onStop } from "./processes/command.ts";
import { connectByOptions, withClusterOptions } from "./processes/connect.ts";

export const define = (command: Command) =>
  withClusterOptions(command)
    .description("Without a command: a prompt on a terminal, or one command per line from a pipe.")
    .argument("[command...]", "one of the commands below, with its arguments and options")
    .option("--json", "print results as JSON", false)
    .passThroughOptions()
    .addHelpText("after", `\nCommands:\n${helpText(CLIENT_COMMANDS)}`);

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const [words] = command.processedArgs;

  const stopping = new AbortController();
  let exitCode = 0;
  onStop((reason) => {
    exitCode = exitCodeOf(reason);
    stopping.abort();
  });
  const { client, config } = await connectByOptions(values);
  const nodes = config?.nodes.map(({ id }) => id) ?? [];
  const context = { client, clock: standardClock, disk: realEnvironment.disk, nodes };
  if (words.length === 0 && process.stdin.isTTY === true) {
    await runPrompt(client, context, stopping.signal);
  } else {
    const full: ConsoleContext = { ...context, ...outputFor(values), signal: stopping.signal };
    const isDone = words.length > 0 ? await runWords(words, full) : await runPipe(full);
    if (!isDone && exitCode === 0) exitCode = 1;
  }
  await client.close();
  process.exit(exitCode);
}

type ReplContext = Parameters<typeof startRepl>[0]["context"];

async function runPrompt(client: Client, context: ReplContext, stopping: AbortSignal): Promise<void> {
  const repl = startRepl({ context, processes: context.nodes });
  const stopListening = client.on("leader", (leader) => repl.print(leaderText(leader)));
  stopping.addEventListener("abort", () => repl.close());
  await repl.closed;
  stopListening();
}

const outputFor = ({ json }: { readonly json: boolean }): Pick<ConsoleContext, "print" | "emit"> => ({
  print: (text) => {
    if (!json) process.stdout.write(`${text}\n`);
  },
  emit: (result) => {
    if (json) process.stdout.write(`${jsonText(result)}\n`);
  },
});

/** Runs one command, and prints its error if it fails. Returns whether it succeeded. */
async function runWords(words: readonly string[], context: ConsoleContext): Promise<boolean> {
  try {
    const result = await runCommand(CLIENT_COMMANDS, words, context);
    if (result !== undefined) context.emit?.(result);
    return true;
  } catch (error) {
    if (!(error instanceof ConclaveError)) throw error;
    process.stderr.write(`${errorText(error)}\n`);
    return false;
  }
}

/** Runs one command per line. @returns whether all of them succeeded */
async function runPipe(context: ConsoleContext): Promise<boolean> {
  const { signal } = context;
  const lines = createInterface({ input: process.stdin });
  signal.addEventListener("abort", () => lines.close());
  let isDone = true;
  for await (const line of lines) {
    if (signal.aborted || line.trim() === "quit") break; // Buffered lines still arrive after `close`.
    try {
      const words = splitLine(line.replace(/^\uFEFF/, "")); // Programs on Windows may write a byte order mark.
      if (words.length > 0 && !(await runWords(words, context))) isDone = false;
    } catch (error) {
      process.stderr.write(`${errorText(error)}\n`);
      isDone = false;
    }
  }
  return isDone;
}
