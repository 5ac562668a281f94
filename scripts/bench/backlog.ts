/** `npm run bench -- backlog`: measures a queue that holds many jobs, beside BullMQ on Redis and on PostgreSQL. */

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import { Option } from "commander";
import { invalidArgument } from "../../src/base/errors.ts";
import { createCommand, integerOption } from "../../src/tools/cli/processes/command.ts";
import { measureBacklog } from "./backlog/measure.ts";
import { type BacklogResults, type BacklogRow, backlogText, resultsOf } from "./backlog/results.ts";
import { type QueueSystem, SYSTEMS } from "./backlog/systems.ts";
import { checkSave, warnAboutMemoryDisk } from "./plan.ts";
import { buildPackage, runProgram, withSystems } from "./systems.ts";

const options = createCommand("npm run bench -- backlog")
  .description(
    "Fills a queue, kills and restarts its servers, and runs the jobs. It measures memory, disk space and " +
      'time. It needs Linux, "redis-server" on the PATH, and the programs of PostgreSQL.',
  )
  .option("--jobs <n>", "the number of jobs", integerOption(1, 10_000_000), 300_000)
  .option("--bytes <n>", "the size of the data of each job", integerOption(1, 500_000), 3_000)
  .addOption(new Option("--only <system...>", "only these systems").choices(Object.keys(SYSTEMS)))
  .option("--save <file>", "also write the results to a file, as JSON. It keeps its results of other systems")
  .parse()
  .opts();

function save(file: string, row: BacklogRow): void {
  const saved: BacklogResults = existsSync(file) ? JSON.parse(readFileSync(file, "utf8")) : resultsOf([]);
  const json = JSON.stringify(resultsOf([...saved.rows, row]), null, 2);
  writeFileSync(file, `${json.replace(/\[\s+("[^\]]*")\s+\]/g, (_, list) => `[${list.replace(/\s+/g, " ")}]`)}\n`);
}

await runProgram(async () => {
  if (process.platform !== "linux") throw invalidArgument("This benchmark needs Linux, to measure the memory.");
  if (options.save !== undefined) checkSave(options.save);
  await warnAboutMemoryDisk(os.tmpdir());
  buildPackage();
  const rows: BacklogRow[] = [];
  for (const [name, start] of Object.entries(SYSTEMS)) {
    if (options.only?.includes(name) === false) continue;
    const row = await withSystems([start], ([system]) => measureBacklog(system as QueueSystem, options));
    rows.push(row);
    if (options.save !== undefined) save(options.save, row);
  }
  const results = resultsOf(rows);
  console.log(`${results.setup}.\n\n${backlogText(results)}`);
});
