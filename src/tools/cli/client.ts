/**
 * `conclave client`: a REPL on a terminal, a single command from the arguments, or one command per line from a pipe.
 */

import type { Command } from "commander";
import { standardClock } from "../../base/async/clock.ts";
import type { Client } from "../../client.ts";
import { realEnvironment } from "../../os/real-environment.ts";
import { widthOfStream, wrapError } from "./output/layout.ts";
import { leaderText } from "./output/text.ts";
import { exitCodeOf, failWrapped, onStop } from "./processes/command.ts";
import { connectByOptions, withClusterOptions } from "./processes/connect.ts";
import { CLIENT_COMMANDS, findHelp } from "./repl/commands.ts";
import { overviewText } from "./repl/help.ts";
import { readLines } from "./repl/input.ts";
import { Pipe } from "./repl/pipe.ts";
import { startRepl } from "./repl/repl.ts";

export const define = (command: Command) =>
  withClusterOptions(command)
    .description("Without a command: the REPL on a terminal, or one command per line from a pipe.")
    .argument("[command...]")
    .option("--json", "print results as JSON", false)
    .passThroughOptions()
    .addHelpText("after", () => `\n${overviewText(CLIENT_COMMANDS, { width: widthOfStream(process.stdout) })}`);

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const [words] = command.processedArgs;
  const help = findHelp(CLIENT_COMMANDS, words, { width: widthOfStream(process.stdout) });
  if (help !== null) return void process.stdout.write(`${help}\n`); // The help needs no cluster.

  const stopping = new AbortController();
  let exitCode = 0;
  onStop((reason) => {
    exitCode = exitCodeOf(reason);
    stopping.abort();
  });
  const { client, config } = await connectByOptions(values).catch((error) => failWrapped(error, wrapError));
  const nodes = config?.nodes.map(({ id }) => id) ?? [];
  const context = { client, clock: standardClock, disk: realEnvironment.disk, nodes };
  if (words.length === 0 && process.stdin.isTTY === true) {
    await runRepl(client, context, stopping.signal);
  } else {
    const pipe = new Pipe(CLIENT_COMMANDS, { ...context, signal: stopping.signal }, values.json);
    await (words.length > 0 ? pipe.runWords(words) : pipe.runLines(readLines(stopping.signal)));
    if (pipe.hasFailed && exitCode === 0) exitCode = 1;
  }
  await client.close();
  process.exit(exitCode);
}

type ReplContext = Parameters<typeof startRepl>[0]["context"];

async function runRepl(client: Client, context: ReplContext, stopping: AbortSignal): Promise<void> {
  const repl = startRepl({ context, commands: CLIENT_COMMANDS, processes: context.nodes });
  const stopListening = client.on("leader", (leader) => repl.print(leaderText(leader)));
  stopping.addEventListener("abort", () => repl.close());
  await repl.closed;
  stopListening();
}
