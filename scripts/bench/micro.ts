/** `npm run bench:micro`: runs the benchmarks of single modules, which are the files src/**\/*.bench.ts. */

import { readdir } from "node:fs/promises";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import { run } from "mitata";
import { parseOptions } from "../../src/tools/cli/processes/command.ts";

const HELP = `Usage: npm run bench:micro -- [--only NAME]

Measures the time and memory per call of single modules.

  --only NAME  only files whose path contains NAME`;

const SRC = path.join(import.meta.dirname, "..", "..", "src");

const { values } = parseOptions(HELP, process.argv.slice(2), { only: { type: "string", default: "" } });
const files = (await readdir(SRC, { recursive: true }))
  .filter((file) => file.endsWith(".bench.ts") && file.includes(values.only))
  .sort();
if (files.length === 0) {
  console.error(`No benchmark has a path with "${values.only}".`);
  process.exit(1);
}
for (const file of files) await import(pathToFileURL(path.join(SRC, file)).href);
await run();
