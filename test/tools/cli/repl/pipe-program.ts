/** Prints as many bytes as its argument says through a `Pipe`, and exits as `conclave client` does. */

import type { ReplCommand, ReplContext } from "../../../../src/tools/cli/repl/command.ts";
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
await new Pipe([fill], context, false).runWords(["fill", ...process.argv.slice(2)]);
process.exit(0);
