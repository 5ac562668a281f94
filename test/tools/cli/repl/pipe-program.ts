/** Runs `fill` with its argument, or else its input, through a `Pipe`, and exits as `conclave client` does. */

import type { ReplCommand, ReplContext } from "../../../../src/tools/cli/repl/command.ts";
import { readLines } from "../../../../src/tools/cli/repl/input.ts";
import { Pipe } from "../../../../src/tools/cli/repl/pipe.ts";

const fill: ReplCommand = {
  name: "fill",
  topic: "repl",
  usage: "fill BYTES",
  help: "print one long line",
  example: "fill 10",
  words: [1, 1],
  run: async ({ words: [bytes] }, { print }) => print("x".repeat(Number(bytes) - 1)),
};

// The command needs no client.
const context = { signal: new AbortController().signal } as ReplContext;
const pipe = new Pipe([fill], context, false);
const args = process.argv.slice(2);
await (args.length > 0 ? pipe.runWords(["fill", ...args]) : pipe.runLines(readLines(context.signal)));
process.exit(0);
