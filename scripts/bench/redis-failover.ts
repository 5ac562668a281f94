/** `npm run bench -- redis-failover`: counts the locks and jobs that Conclave and Redis lose when their leader or primary fails. */

import { table } from "../../src/tools/cli/output/layout.ts";
import { createCommand, fail, integerOption } from "../../src/tools/cli/processes/command.ts";
import { grouped, onProgress, setupText } from "./comparison.ts";
import { startConclave } from "./redis/conclave.ts";
import { countDamage, type Damage } from "./redis/failures.ts";
import { DEFAULTS, LOG_ALWAYS, LOG_EVERY_SECOND, REDIS_CLIENTS, startSentinel, startServers } from "./redis/redis.ts";
import type { System } from "./redis/system.ts";
import { median } from "./samples.ts";
import { nextFolder, runProgram, serverVersion, withSystems } from "./systems.ts";

const values = createCommand("npm run bench -- redis-failover")
  .description(
    "Counts the locks and jobs that Conclave, and Redis with redlock and BullMQ, lose when a server fails. " +
      'It needs "redis-server" on the PATH.',
  )
  .option("--failures <n>", "how often the primary or leader of each system is killed", integerOption(1, 1_000), 20)
  .option("--interval <n>", "the seconds before each failure, and after each repair", integerOption(0, 1_000), 3)
  .option("--freeze", "freeze it instead: nothing closes its connections, as if its host was lost", false)
  .parse()
  .opts();

const conclave = (): Promise<System> => startConclave(nextFolder(), fail);
const redis = (name: string, count: number, settings: readonly string[]) => (): Promise<System> =>
  startServers(count, { name, folder: nextFolder(), settings });

async function compareDamage(): Promise<Damage[]> {
  const options = {
    failure: values.freeze ? ("freeze" as const) : ("kill" as const),
    times: values.failures,
    seconds: values.interval,
    onProgress,
  };
  const replicated = [
    conclave,
    () => startSentinel({ name: "Redis, Sentinel", folder: nextFolder(), settings: LOG_EVERY_SECOND }),
  ];
  const restarted = [redis("1 Redis, defaults", 1, DEFAULTS), redis("3 Redis, redlock", 3, LOG_ALWAYS)];
  const all: Damage[] = [];
  for (const start of values.freeze ? replicated : [...replicated, ...restarted]) {
    all.push(await withSystems([start], ([system]) => countDamage(system as System, options)));
  }
  return all;
}

function damageText(all: readonly Damage[]): string {
  const seconds = (pausesMs: readonly number[]): string =>
    `${(median(pausesMs) / 1_000).toFixed(1)} (${(Math.max(...pausesMs) / 1_000).toFixed(1)})`;
  const ofJobs =
    (count: (damage: Damage & { readonly jobs: NonNullable<Damage["jobs"]> }) => string) =>
    (damage: Damage): string =>
      damage.jobs === null ? "-" : count({ ...damage, jobs: damage.jobs });
  const rows: readonly (readonly [string, (damage: Damage) => string])[] = [
    ["failures", ({ failures }) => `${failures}`],
    ["locks acquired", ({ locks }) => grouped(locks.acquired)],
    ["locks held by two processes at once", ({ locks }) => `${locks.heldTwice}`],
    ["... for up to this many seconds", ({ locks }) => (locks.heldTwiceMs / 1_000).toFixed(1)],
    ["fencing tokens that went backwards", ({ locks }) => (locks.hasTokens ? `${locks.tokensBackwards}` : "no tokens")],
    ["jobs added", ofJobs(({ jobs }) => grouped(jobs.added))],
    ["jobs lost", ofJobs(({ jobs }) => grouped(jobs.lost))],
    ["jobs that ran more than once", ofJobs(({ jobs }) => grouped(jobs.ranAgain))],
    ["jobs that ran twice at once", ofJobs(({ jobs }) => grouped(jobs.ranTwiceAtOnce))],
    ["seconds without locks, median (max)", ({ lockPausesMs }) => seconds(lockPausesMs)],
    ["seconds without jobs, median (max)", ofJobs(({ jobPausesMs }) => seconds(jobPausesMs))],
  ];
  return table([["", ...all.map(({ system }) => system)], ...rows.map(([name, cell]) => [name, ...all.map(cell)])]);
}

await runProgram(async () => {
  console.log(setupText([serverVersion("redis-server"), REDIS_CLIENTS]));
  console.log(`\n${damageText(await compareDamage())}`);
});
