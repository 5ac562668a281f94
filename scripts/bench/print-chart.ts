/** Prints a chart of the results that `node scripts/bench.ts --save FILE` has written. */

import { readFile } from "node:fs/promises";
import { messageOf } from "../../src/platform/errors.ts";
import { invalidArgument } from "../../src/tools/cli/console/index.ts";
import { fail, parseOptions } from "../../src/tools/cli/processes/command.ts";
import { chartOf, svgOf } from "./chart.ts";

const HELP = `Usage: node scripts/bench/print-chart.ts RESULTS

Prints an SVG chart of the results that "bench --save RESULTS" has written.`;

const { positionals } = parseOptions(HELP, process.argv.slice(2), {}, ["RESULTS"]);

async function main(): Promise<void> {
  const [file = ""] = positionals;
  const text = await readFile(file, "utf8").catch((cause: unknown) => {
    throw invalidArgument(`Cannot read ${file}: ${messageOf(cause)}`);
  });
  process.stdout.write(svgOf(chartOf(text)));
}

main().catch(fail);
