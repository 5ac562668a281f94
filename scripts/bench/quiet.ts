/** `npm run bench -- quiet`: measures the CPU time and memory of a BullMQ program that is idle, or runs a few jobs. */

import type { ChildProcess } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createCommand, integerOption } from "../../src/tools/cli/processes/command.ts";
import { type Processes, startNodes, startProcesses } from "./compare/conclave.ts";
import { setupText, versionOf } from "./comparison.ts";
import { failed } from "./failure.ts";
import { checkSave, warnAboutMemoryDisk } from "./plan.ts";
import { freePorts } from "./ports.ts";
import { PostgresServer } from "./postgres-server.ts";
import { type QuietRow, quietText } from "./quiet/results.ts";
import { LOG_ALWAYS, RedisProcess } from "./redis/redis.ts";
import { rounded } from "./samples.ts";
import { buildPackage, nextFolder, runProgram, serverVersion, withSystems } from "./systems.ts";
import { usageOf } from "./usage.ts";

const APP = path.join(import.meta.dirname, "quiet", "app-process.js");
const JOBS_PER_SECOND = [0, 5];

const { seconds, warmUp, save } = createCommand("npm run bench -- quiet")
  .description(
    "Measures the CPU time and memory of one BullMQ program on Redis and on Conclave, idle and at 5 jobs per second. " +
      'It needs "redis-server" on the PATH, and the programs of PostgreSQL.',
  )
  .option("--seconds <n>", "the duration of each measurement, and of the pause before it", integerOption(1, 3_600), 120)
  .option("--warm-up <n>", "the number of jobs that each system runs first", integerOption(0, 1_000_000), 5_000)
  .option("--save <file>", "also write the results to a file, as JSON")
  .parse()
  .opts();

const startApps = (options: object): Promise<Processes> => startProcesses(nextFolder(), APP, Array(3).fill(options));

const SYSTEMS: readonly (() => Promise<Processes>)[] = [
  async () => {
    const [redisPort = 0] = await freePorts(1);
    const redis = new RedisProcess(nextFolder(), redisPort, LOG_ALWAYS);
    await redis.start();
    const apps = await startApps({ redisPort });
    const stop = () => apps.stop().then(() => redis.kill());
    return { ...apps, name: "Redis, with its server", pids: [...apps.pids, redis.pid], stop };
  },
  async () => ({ ...(await startApps({ oneHost: true, dataDir: nextFolder() })), name: "Conclave on one host" }),
  async () => ({ ...(await startNodes(nextFolder(), APP)).servers, name: "Conclave, 3 nodes" }),
  async () => {
    const database = await PostgresServer.start();
    const apps = await startApps({ url: database.url });
    const stop = () => apps.stop().then(() => database.close());
    return { ...apps, name: "Conclave on PostgreSQL, without its server", stop };
  },
];

interface Request {
  /** Adds this many jobs, one after the other, before the response. */
  readonly jobs?: number;
  /** Keeps adding jobs at this rate. */
  readonly jobsPerSecond?: number;
}

/** Sends a message to a process of the program. Returns the number of jobs that the process has run. */
async function ask(app: ChildProcess, message: Request = {}): Promise<number> {
  app.send(message);
  return (await once(app, "message"))[0];
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

async function sample({ children, pids }: Processes) {
  const runs = sum(await Promise.all(children.map((app) => ask(app))));
  const usages = await Promise.all(pids.map(usageOf));
  return { runs, cpuMs: sum(usages.map(({ cpuMs }) => cpuMs)), bytes: sum(usages.map((one) => one.residentBytes)) };
}

/** V8 optimizes a function after a number of calls. At 5 jobs per second, that would take a quarter of an hour. */
async function warmUpSystem(system: Processes): Promise<void> {
  await ask(system.children[1] as ChildProcess, { jobs: warmUp });
  while ((await sample(system)).runs < warmUp) await sleep(100);
}

async function measure(system: Processes, jobsPerSecond: number): Promise<QuietRow> {
  await ask(system.children[1] as ChildProcess, { jobsPerSecond });
  await sleep(seconds * 1_000);
  const before = await sample(system);
  await sleep(seconds * 1_000);
  const after = await sample(system);
  const runs = after.runs - before.runs;
  if (runs < 0.9 * jobsPerSecond * (seconds - 1)) throw failed(`${system.name} has run only ${runs} jobs.`);
  return {
    system: system.name,
    jobs_per_s: jobsPerSecond,
    cpu_ms_per_s: rounded((after.cpuMs - before.cpuMs) / seconds, 1),
    memory_mib: Math.round(after.bytes / 1024 ** 2),
  };
}

await runProgram(async () => {
  if (save !== undefined) checkSave(save);
  await warnAboutMemoryDisk(os.tmpdir());
  const setup = setupText([serverVersion("redis-server"), ...["bullmq", "ioredis", "pg"].map(versionOf)]);
  buildPackage();
  const loads: QuietRow[] = [];
  // All systems run at the same time, so that other work on the host affects them equally.
  await withSystems(SYSTEMS, async (systems) => {
    await Promise.all(systems.map(warmUpSystem));
    for (const rate of JOBS_PER_SECOND) loads.push(...(await Promise.all(systems.map((one) => measure(one, rate)))));
  });
  console.log(`${setup}.\n\n${quietText({ setup, loads })}`);
  if (save !== undefined) writeFileSync(save, `${JSON.stringify({ setup, loads }, null, 2)}\n`);
});
