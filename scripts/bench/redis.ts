/** `npm run bench:redis`: compares locks and jobs with Redis, redlock and BullMQ. */

import { rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { Option } from "commander";
import { table } from "../../src/tools/cli/console/index.ts";
import { createCommand, fail, integer } from "../../src/tools/cli/processes/command.ts";
import { type Call, grouped, measureSpeed, PendingJobs, type SpeedResult, setupText, speedText } from "./comparison.ts";
import { startConclave } from "./redis/conclave.ts";
import { countDamage, type Damage } from "./redis/failures.ts";
import { DEFAULTS, LOG_ALWAYS, LOG_EVERY_SECOND, redisVersion, startSentinel, startServers } from "./redis/redis.ts";
import type { System, SystemClient } from "./redis/system.ts";
import { median } from "./samples.ts";

const values = createCommand("npm run bench:redis --")
  .description(
    'Compares Conclave with Redis, redlock and BullMQ on this computer. It needs "redis-server" on the PATH.',
  )
  .addOption(new Option("--only <part>", "only the speed, or the damage after failures").choices(["speed", "failures"]))
  .option("--rounds <n>", "how often each speed is measured", integer(1, 1_000), 5)
  .option("--seconds <n>", "the duration of each measurement", integer(1, 1_000), 3)
  .option("--failures <n>", "how often the primary or leader of each system is killed", integer(1, 1_000), 20)
  .option("--interval <n>", "the seconds before each failure, and after each repair", integer(0, 1_000), 3)
  .option("--freeze", "freeze it instead: nothing closes its connections, as if its host was lost", false)
  .parse()
  .opts();

const folder = path.join(os.tmpdir(), `conclave-bench-redis-${process.pid}`);
process.once("exit", () => rmSync(folder, { recursive: true, force: true }));
const onProgress = (text: string): void => void process.stderr.write(`${text}\n`);

/** Starts the systems in turn, and stops them at the end, even after an error. */
async function withSystems<T>(
  starts: readonly (() => Promise<System>)[],
  use: (systems: System[]) => Promise<T>,
): Promise<T> {
  const systems: System[] = [];
  try {
    for (const start of starts) systems.push(await start());
    return await use(systems);
  } finally {
    await Promise.all(systems.map((system) => system.stop()));
  }
}

let servers = 0;
const nextFolder = (): string => path.join(folder, `${servers++}`);
const conclave = (): Promise<System> => startConclave(nextFolder(), fail);
const redis = (name: string, count: number, settings: readonly string[]) => (): Promise<System> =>
  startServers(count, { name, folder: nextFolder(), settings });

async function measureSystems(systems: readonly System[]): Promise<SpeedResult[]> {
  const clients: SystemClient[] = [];
  const [locks, jobs] = [new Map<string, Call>(), new Map<string, Call>()];
  for (const system of systems) {
    const client = await system.connect();
    clients.push(client);
    locks.set(system.name, (caller) => client.withLock(`lock-${caller}`, async () => {}));
    if (!system.hasJobs) continue;
    const pending = new PendingJobs();
    await client.runJobs({ concurrency: 64, run: async () => {}, onDone: pending.onDone });
    jobs.set(
      system.name,
      pending.callOf((id) => client.addJob(id)),
    );
  }
  const results = await measureSpeed({ locks, jobs }, { rounds: values.rounds, seconds: values.seconds, onProgress });
  await Promise.all(clients.map((client) => client.close()));
  return results;
}

const compareSpeed = (): Promise<SpeedResult[]> =>
  withSystems(
    [
      conclave,
      redis("1 Redis, defaults", 1, DEFAULTS),
      redis("1 Redis, fsync always", 1, LOG_ALWAYS),
      redis("3 Redis, defaults", 3, DEFAULTS),
      redis("3 Redis, fsync always", 3, LOG_ALWAYS),
    ],
    measureSystems,
  );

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

async function main(): Promise<void> {
  console.log(setupText(`Redis ${redisVersion()}`, ["redlock", "bullmq", "ioredis"]));
  if (values.only !== "failures") console.log(`\n${speedText(await compareSpeed())}`);
  if (values.only !== "speed") console.log(`\n${damageText(await compareDamage())}`);
  process.exit(0);
}

await main().catch(fail);
