/** `npm run bench:journals`: measures many sleeping runs, and one run with many steps. */

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import { Option } from "commander";
import { invalidArgument } from "../../src/platform/errors.ts";
import { createCommand, integer } from "../../src/tools/cli/processes/command.ts";
import { setupText } from "./comparison.ts";
import { measureLongRuns } from "./journals/long-runs.ts";
import { type JournalResults, longRunsText, sleepersText } from "./journals/results.ts";
import { measureSleepers } from "./journals/sleepers.ts";
import { checkSave, seconds, warnAboutMemoryDisk } from "./plan.ts";
import { runProgram } from "./systems.ts";

const options = createCommand("npm run bench:journals --")
  .description("Measures the memory and CPU time of sleeping runs, and the speed of a long run. It needs Linux.")
  .option("--runs <n>", "the number of sleeping runs", integer(1, 10_000_000), 100_000)
  .option("--quota <n>", "the memory quota for these runs, in MiB", integer(1, 100_000), 512)
  .option("--seconds <n>", "the duration of each measurement of CPU time", seconds, 10)
  .option("--steps <n>", "the number of steps of the long run", integer(200, 8_000), 1_000)
  .option("--rounds <n>", "how often the long run is measured", integer(1, 1_000), 10)
  .addOption(new Option("--only <part>", "only this part").choices(["sleepers", "long-run"]))
  .option("--save <file>", "also write the results to a file, as JSON. It keeps its results of the other part")
  .parse()
  .opts();

await runProgram(async () => {
  if (process.platform !== "linux") throw invalidArgument("This benchmark needs Linux, to measure the memory.");
  if (options.save !== undefined) checkSave(options.save);
  await warnAboutMemoryDisk(os.tmpdir());
  const { only, save } = options;
  const saved: Partial<JournalResults> = save && existsSync(save) ? JSON.parse(readFileSync(save, "utf8")) : {};
  const results: JournalResults = {
    setup: setupText([]),
    sleepers: only === "long-run" ? (saved.sleepers ?? []) : await measureSleepers(options),
    longRuns: only === "sleepers" ? (saved.longRuns ?? []) : await measureLongRuns(options),
  };
  if (only !== "long-run") console.log(`${sleepersText(results)}\n`);
  if (only !== "sleepers") console.log(longRunsText(results));
  if (save !== undefined) writeFileSync(save, `${JSON.stringify(results, null, 2)}\n`);
});
