/** `npm run bench:redis`: compares locks and jobs with Redis, redlock and BullMQ. */

import { readFileSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { table } from "../../src/tools/cli/console/index.ts";
import { fail, integerOption, parseOptions } from "../../src/tools/cli/processes/command.ts";
import { startConclave } from "./redis/conclave.ts";
import { countDamage, type Damage } from "./redis/failures.ts";
import { DEFAULTS, LOG_ALWAYS, LOG_EVERY_SECOND, redisVersion, startSentinel, startServers } from "./redis/redis.ts";
import { measureSpeed, type SpeedResult } from "./redis/speed.ts";
import type { System } from "./redis/system.ts";
import { median } from "./samples.ts";

const HELP = `Usage: npm run bench:redis -- [--only speed|failures] [--rounds 5] [--seconds 3] [--failures 20] [--interval 3] [--freeze]

Compares Conclave with Redis, redlock and BullMQ on this computer. It needs "redis-server" on the PATH.

  --only PART   only the speed, or only the damage after failures
  --rounds N    the number of times that each speed is measured; by default 5
  --seconds N   the duration of each measurement; by default 3
  --failures N  the number of times that the primary or leader of each system is killed; by default 20
  --interval N  the seconds before each failure, and after each repair; by default 3
  --freeze      freezes it instead: nothing closes its connections, as if its host was lost`;

const { values } = parseOptions(HELP, process.argv.slice(2), {
  only: { type: "string", default: "" },
  rounds: { type: "string", default: "5" },
  seconds: { type: "string", default: "3" },
  failures: { type: "string", default: "20" },
  interval: { type: "string", default: "3" },
  freeze: { type: "boolean", default: false },
});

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

const compareSpeed = (): Promise<SpeedResult[]> =>
  withSystems(
    [
      conclave,
      redis("1 Redis, defaults", 1, DEFAULTS),
      redis("1 Redis, fsync always", 1, LOG_ALWAYS),
      redis("3 Redis, defaults", 3, DEFAULTS),
      redis("3 Redis, fsync always", 3, LOG_ALWAYS),
    ],
    (systems) =>
      measureSpeed(systems, {
        rounds: integerOption("rounds", values.rounds, 1, 1_000),
        seconds: integerOption("seconds", values.seconds, 1, 1_000),
        onProgress,
      }),
  );

async function compareDamage(): Promise<Damage[]> {
  const options = {
    failure: values.freeze ? ("freeze" as const) : ("kill" as const),
    times: integerOption("failures", values.failures, 1, 1_000),
    seconds: integerOption("interval", values.interval, 0, 1_000),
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

const grouped = (value: number): string => value.toLocaleString("en-US");

const speedText = (results: readonly SpeedResult[]): string =>
  table([
    ["", "callers", "system", "per second", "range", "p50 ms", "p99 ms"],
    ...results.map(({ workload, callers, system, figures: { ops, p50_ms, p99_ms }, opsRange }) => [
      workload,
      `${callers}`,
      system,
      grouped(ops),
      opsRange.map(grouped).join(" - "),
      p50_ms.toFixed(2),
      p99_ms.toFixed(2),
    ]),
  ]);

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

/** Returns the version of an installed package. */
function versionOf(name: string): string {
  const file = path.join(import.meta.dirname, "..", "..", "node_modules", name, "package.json");
  return `${name} ${JSON.parse(readFileSync(file, "utf8")).version}`;
}

async function main(): Promise<void> {
  const versions = [`Redis ${redisVersion()}`, ...["redlock", "bullmq", "ioredis"].map(versionOf)];
  console.log(
    `${versions.join(", ")}, node ${process.versions.node}, ${os.availableParallelism()} x ${os.cpus()[0]?.model}`,
  );
  if (values.only !== "failures") console.log(`\n${speedText(await compareSpeed())}`);
  if (values.only !== "speed") console.log(`\n${damageText(await compareDamage())}`);
  process.exit(0);
}

await main().catch(fail);
