/** `npm run bench -- features`: measures each feature beside the tool that a program would use instead. */

import * as os from "node:os";
import { Option } from "commander";
import { integerOption } from "../../src/tools/cli/processes/command.ts";
import { createComparison, type Measurement, measureSpeed, setupText } from "./comparison.ts";
import { FEATURES, type Feature } from "./features/list.ts";
import { Servers } from "./features/servers.ts";
import { checkSave, warnAboutMemoryDisk } from "./plan.ts";
import { featuresText, report } from "./ratios.ts";
import { buildPackage, runProgram, withSystems } from "./systems.ts";

const options = createComparison("npm run bench -- features", { rounds: 3, seconds: 0.5, warmUp: 1_000 })
  .description(
    'Measures each feature beside Redis or PostgreSQL, in about four minutes. It needs "redis-server" on the PATH, ' +
      "and the programs of PostgreSQL. The data is in the temporary folder, which should be on a real disk.",
  )
  .addOption(new Option("--only <work...>", "only these kinds of work").choices(Object.keys(FEATURES)))
  .option("--jobs <n>", "the number of jobs in a large backlog", integerOption(1_000, 1_000_000), 100_000)
  .parse()
  .opts();

const isChosen = (name: string): boolean => options.only?.includes(name) ?? true;

async function measureFeature({ title, callers, sides }: Feature, servers: Servers): Promise<Measurement[]> {
  await using cleanUp = new AsyncDisposableStack();
  const contenders = [];
  for (const prepare of sides) contenders.push(await prepare({ servers, cleanUp, jobs: options.jobs }));
  const loads = callers.map((count) => ({ callers: count, clients: 1 }));
  const warmUp = Math.ceil(options.warmUp / (contenders[0]?.weight ?? 1));
  return await measureSpeed(title, loads, contenders, { ...options, warmUp });
}

await runProgram(async () => {
  if (options.save !== undefined) checkSave(options.save);
  await warnAboutMemoryDisk(os.tmpdir());
  // The build blocks this thread, so it runs before any node holds a lease.
  if (isChosen("restore")) buildPackage();
  const servers = new Servers();
  const measurements: Measurement[] = [];
  await withSystems([async () => servers], async () => {
    for (const [name, feature] of Object.entries(FEATURES)) {
      if (isChosen(name)) measurements.push(...(await measureFeature(feature, servers)));
    }
  });
  report(setupText(servers.versions), measurements, options, featuresText);
});
