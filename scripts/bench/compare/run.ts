/** The command that the comparisons with etcd and with Redis share. */

import * as os from "node:os";
import { Option } from "commander";
import { createComparison, type Measurement, measureSpeed, type SpeedOptions, setupText } from "../comparison.ts";
import { checkSave, warnAboutMemoryDisk } from "../plan.ts";
import { report } from "../ratios.ts";
import { runProgram, withSystems } from "../systems.ts";
import type { Servers, Work } from "./works.ts";

type Measure = (work: string, options: SpeedOptions) => Promise<Measurement[]>;

/** Returns the measurement of one kind of work. It starts new servers, so that earlier work does not affect it. */
export const measureWith =
  <S extends Servers>({ loads, prepare }: Work<S>, starts: readonly (() => Promise<NoInfer<S>>)[]): Measure =>
  (work, options) =>
    withSystems(starts, async (systems) => {
      const prepared = [];
      for (const system of systems) prepared.push({ ...system, ...(await prepare(system)) });
      const measurements = await measureSpeed(work, loads, prepared, options);
      for (const { finish } of prepared) await finish();
      return measurements;
    });

interface Rival {
  readonly name: string;
  readonly description: string;
  readonly getVersions: () => readonly string[];
  readonly works: Readonly<Record<string, Measure>>;
}

export function runComparison({ name, description, getVersions, works }: Rival): Promise<never> {
  const options = createComparison(`npm run bench -- ${name}`, { rounds: 5, warmUp: 10_000 })
    .description(
      `${description} The data is in the temporary folder, which should be on a real disk: TMPDIR=DIR selects another one.`,
    )
    .addOption(new Option("--only <work...>", "only these kinds of work").choices(Object.keys(works)))
    .parse()
    .opts();
  return runProgram(async () => {
    if (options.save !== undefined) checkSave(options.save);
    const setup = setupText(getVersions());
    await warnAboutMemoryDisk(os.tmpdir());
    const measurements: Measurement[] = [];
    for (const [work, measure] of Object.entries(works)) {
      if (options.only?.includes(work) ?? true) measurements.push(...(await measure(work, options)));
    }
    report(setup, measurements, options);
  });
}
