/** `npm run bench -- dbos`: compares jobs with steps with the workflows of DBOS. */

import * as os from "node:os";
import { integerOption } from "../../src/tools/cli/processes/command.ts";
import { createComparison, measureSpeed, ONE_PROGRAM, setupText, versionOf } from "./comparison.ts";
import { CONCLAVE_SYSTEMS, startDbos } from "./dbos/systems.ts";
import { checkSave, warnAboutMemoryDisk } from "./plan.ts";
import { PostgresServer } from "./postgres-server.ts";
import { backendsText, report } from "./ratios.ts";
import { runProgram, withSystems } from "./systems.ts";

const options = createComparison("npm run bench -- dbos", { rounds: 5, seconds: 2, warmUp: 500 })
  .description(
    "Runs workflows of ten steps with Conclave and with DBOS, in about five minutes. It needs the programs of " +
      "PostgreSQL. The data is in the temporary folder, which should be on a real disk.",
  )
  .option("--connections <n>", "the size of the pool of DBOS", integerOption(2, 80), 10)
  .parse()
  .opts();

await runProgram(async () => {
  if (options.save !== undefined) checkSave(options.save);
  await warnAboutMemoryDisk(os.tmpdir());
  await using database = await PostgresServer.start({ fsync: "on", synchronous_commit: "on" });
  const setup = setupText([await database.version(), ...["@dbos-inc/dbos-sdk", "pg"].map(versionOf)]);
  const starts = [
    ...CONCLAVE_SYSTEMS.map((start) => () => start(database.url)),
    () => startDbos(database.url, options.connections),
  ];
  const measurements = await withSystems(starts, (systems) => measureSpeed("steps", ONE_PROGRAM, systems, options));
  report(setup, measurements, options, backendsText);
});
