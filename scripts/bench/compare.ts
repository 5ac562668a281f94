/** `npm run bench:compare`: measures puts, gets and locks beside etcd, and locks and jobs beside Redis. */

import * as os from "node:os";
import { Option } from "commander";
import { startConclave, startOnOneHost } from "./compare/conclave.ts";
import { startEtcd } from "./compare/etcd.ts";
import { GETS, JOBS, LOCKS, PUTS, type Servers, type Work } from "./compare/works.ts";
import { createComparison, type Measurement, measureSpeed, setupText } from "./comparison.ts";
import { checkSave, warnAboutMemoryDisk } from "./plan.ts";
import { report } from "./ratios.ts";
import { DEFAULTS, LOG_ALWAYS, REDIS_CLIENTS, startServers } from "./redis/redis.ts";
import { nextFolder, runProgram, serverVersion, withSystems } from "./systems.ts";

const conclave = () => startConclave(nextFolder());
const oneHost = () => startOnOneHost(nextFolder());
const redis = (name: string, count: number, settings: readonly string[]) => () =>
  startServers(count, { name, folder: nextFolder(), settings });

const WORKS = {
  puts: against(["etcd"], PUTS, [conclave, startEtcd]),
  gets: against(["etcd"], GETS, [conclave, startEtcd]),
  locks: against(["etcd", "redis-server"], LOCKS, [
    conclave,
    startEtcd,
    redis("redlock, 3 Redis with fsync", 3, LOG_ALWAYS),
    redis("redlock, 1 Redis without fsync", 1, DEFAULTS),
  ]),
  jobs: against(["redis-server"], JOBS, [
    conclave,
    redis("BullMQ, 1 Redis with fsync", 1, LOG_ALWAYS),
    redis("BullMQ, 1 Redis without fsync", 1, DEFAULTS),
  ]),
  "one-host-locks": against(["redis-server"], LOCKS, [oneHost, redis("redlock, 1 Redis with fsync", 1, LOG_ALWAYS)]),
  "one-host-jobs": against(["redis-server"], JOBS, [oneHost, redis("BullMQ, 1 Redis with fsync", 1, LOG_ALWAYS)]),
};

const CLIENTS = { etcd: [], "redis-server": [REDIS_CLIENTS] };

const options = createComparison("npm run bench:compare --", { rounds: 5, warmUp: 10_000 })
  .description(
    'Compares Conclave with etcd and Redis on this host, in about 15 minutes. It needs "etcd" and "redis-server" ' +
      "on the PATH. The data is in the temporary folder, which should be on a real disk: TMPDIR=DIR selects another one.",
  )
  .addOption(new Option("--only <work...>", "only these kinds of work").choices(Object.keys(WORKS)))
  .parse()
  .opts();

/** Returns the measurement of one kind of work. It starts new servers, so that earlier work does not affect it. */
function against<S extends Servers>(
  servers: readonly (keyof typeof CLIENTS)[],
  { loads, prepare }: Work<S>,
  starts: readonly (() => Promise<NoInfer<S>>)[],
) {
  const measure = (work: string): Promise<Measurement[]> =>
    withSystems(starts, async (systems) => {
      const prepared = [];
      for (const system of systems) prepared.push({ ...system, ...(await prepare(system)) });
      const measurements = await measureSpeed(work, loads, prepared, options);
      for (const { finish } of prepared) await finish();
      return measurements;
    });
  return { servers, measure };
}

await runProgram(async () => {
  if (options.save !== undefined) checkSave(options.save);
  const chosen = Object.entries(WORKS).filter(([work]) => options.only?.includes(work) ?? true);
  const servers = [...new Set(chosen.flatMap(([, work]) => work.servers))];
  const setup = setupText(servers.flatMap((server) => [serverVersion(server), ...CLIENTS[server]]));
  await warnAboutMemoryDisk(os.tmpdir());
  const measurements: Measurement[] = [];
  for (const [work, { measure }] of chosen) measurements.push(...(await measure(work)));
  report(setup, measurements, options);
});
