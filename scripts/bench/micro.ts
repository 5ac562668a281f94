/** `npm run bench:micro`: runs the benchmarks of single modules, which are the files in `micro`. */

import { readdir } from "node:fs/promises";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import { run } from "mitata";
import { createCommand } from "../../src/tools/cli/processes/command.ts";

const FOLDER = path.join(import.meta.dirname, "micro");

const values = createCommand("npm run bench:micro --")
  .description("Measures the time and memory per call of single modules.")
  .option("--only <name>", "only files whose path contains NAME", "")
  .parse()
  .opts();
const files = (await readdir(FOLDER)).filter((file) => file.includes(values.only)).sort();
if (files.length === 0) {
  console.error(`No benchmark has a path with "${values.only}".`);
  process.exit(1);
}
for (const file of files) await import(pathToFileURL(path.join(FOLDER, file)).href);
await run();
