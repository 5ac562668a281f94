/** `npm run bench -- bullmq`: runs one BullMQ program on Redis, on PostgreSQL, and on Conclave. */

import * as os from "node:os";
import { Option } from "commander";
import { SYSTEMS } from "./bullmq/systems.ts";
import { WORKS } from "./bullmq/works.ts";
import { createComparison, type Measurement, measureSpeed, setupText, versionOf } from "./comparison.ts";
import { checkSave, warnAboutMemoryDisk } from "./plan.ts";
import { backendsText, report } from "./ratios.ts";
import { runProgram, withSystems } from "./systems.ts";

const options = createComparison("npm run bench -- bullmq", { rounds: 3, warmUp: 2_000 })
  .description(
    'Runs one BullMQ program on each backend, in about 15 minutes. It needs "redis-server" on the PATH, and the ' +
      "programs of PostgreSQL. The data is in the temporary folder, which should be on a real disk.",
  )
  .addOption(new Option("--only <work...>", "only these kinds of work").choices(Object.keys(WORKS)))
  .addOption(new Option("--systems <system...>", "only these systems").choices(Object.keys(SYSTEMS)))
  .addOption(new Option("--callers <n>", "only this number of callers").choices(["1", "64"]))
  .parse()
  .opts();

const select = <T>(all: Readonly<Record<string, T>>, names?: readonly string[]): [string, T][] =>
  Object.entries(all).filter(([name]) => names?.includes(name) ?? true);

await runProgram(async () => {
  if (options.save !== undefined) checkSave(options.save);
  await warnAboutMemoryDisk(os.tmpdir());
  const starts = select(SYSTEMS, options.systems).map(([, start]) => start);
  const versions = new Set([versionOf("bullmq")]);
  const measurements: Measurement[] = [];
  for (const [name, work] of select(WORKS, options.only)) {
    const loads = work.loads.filter(({ callers }) => callers === Number(options.callers ?? callers));
    if (loads.length === 0) continue;
    // Each kind of work gets new servers, so that earlier work does not affect it.
    await withSystems(starts, async (systems) => {
      const prepared = [];
      for (const system of systems) prepared.push({ ...system, ...(await work.prepare(system)) });
      measurements.push(...(await measureSpeed(name, loads, prepared, options)));
      for (const { finish } of prepared) await finish();
      for (const version of systems.flatMap((system) => system.versions)) versions.add(version);
    });
  }
  report(setupText([...versions]), measurements, options, backendsText);
});
