/** Prints a chart of the results that `node scripts/bench.ts --save FILE` has written. */

import { readFile } from "node:fs/promises";
import { invalidArgument, messageOf } from "../../src/platform/errors.ts";
import { createCommand, fail } from "../../src/tools/cli/processes/command.ts";
import { chartOf, svgOf } from "./chart.ts";

const [file] = createCommand("node scripts/bench/print-chart.ts")
  .description("Prints an SVG chart of the results of a benchmark.")
  .argument("<results>", 'a file that "node scripts/bench.ts --save" has written')
  .parse().processedArgs;

async function main(): Promise<void> {
  const text = await readFile(file, "utf8").catch((cause: unknown) => {
    throw invalidArgument(`Cannot read ${file}: ${messageOf(cause)}`);
  });
  process.stdout.write(svgOf(chartOf(text)));
}

main().catch(fail);
