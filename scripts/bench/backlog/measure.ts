/** Fills a queue, kills its servers, restarts them, and runs the jobs. */

import { onProgress } from "../comparison.ts";
import { wrongResult } from "../failure.ts";
import { rounded } from "../samples.ts";
import { dataOf, isIntact } from "./data.ts";
import type { BacklogRow, Memory } from "./results.ts";
import type { QueueClient, QueueSystem } from "./systems.ts";
import { diskBytesOf, memoryOf } from "./usage.ts";

export interface BacklogSize {
  readonly jobs: number;
  /** The length of the text in each job. */
  readonly bytes: number;
}

/** One call adds jobs with about this much data, and at most `MAX_BATCH` jobs. */
const BATCH_BYTES = 1_500_000;
const MAX_BATCH = 500;
const SAMPLE_INTERVAL_MS = 250;

const toMib = (bytes: number): number => Math.round(bytes / 1_024 / 1_024);

async function fill(client: QueueClient, { jobs, bytes }: BacklogSize): Promise<void> {
  const batch = Math.min(MAX_BATCH, Math.ceil(BATCH_BYTES / bytes));
  for (let added = 0; added < jobs; added += batch) {
    await client.addJobs(Array.from({ length: Math.min(batch, jobs - added) }, (_, i) => dataOf(added + i, bytes)));
  }
}

/** Resolves when each job has run. @throws Failure `WRONG_RESULT` */
export function drain(client: Pick<QueueClient, "work">, { jobs, bytes }: BacklogSize): Promise<void> {
  const runs = new Uint8Array(jobs);
  let left = jobs;
  return new Promise((resolve, reject) =>
    client.work((data) => {
      if (!isIntact(data, bytes)) return reject(wrongResult(`Job ${data?.number} has wrong data.`));
      if (runs[data.number] !== 0) return reject(wrongResult(`Job ${data.number} has run twice.`));
      runs[data.number] = 1;
      if (--left === 0) resolve();
    }),
  );
}

export async function measureBacklog(system: QueueSystem, size: BacklogSize): Promise<BacklogRow> {
  const { name, servers } = system;
  const peak = { node: 0, database: 0 };
  const sampleMemory = async (): Promise<Memory> => {
    const memory = { node: 0, database: 0 };
    for (const { kind, pid } of servers) {
      if (pid) memory[kind] = toMib(await memoryOf(pid));
      peak[kind] = Math.max(peak[kind], memory[kind]);
    }
    return memory;
  };
  const secondsOf = async (step: string, run: () => Promise<void>): Promise<number> => {
    onProgress(`${name}: ${step}`);
    const startMs = performance.now();
    await run();
    return (performance.now() - startMs) / 1_000;
  };

  const sampling = setInterval(sampleMemory, SAMPLE_INTERVAL_MS).unref();
  let client = await system.connect();
  await client.countWaiting();
  dataOf(0, size.bytes); // Creates the random text before the measurement.
  const fillSeconds = await secondsOf("adding the jobs", () => fill(client, size));
  const [full, diskBytes] = [await sampleMemory(), await diskBytesOf(system.folder)];
  await client.close();
  for (const server of servers.toReversed()) await server.kill();
  const restartSeconds = await secondsOf("restarting", async () => {
    for (const server of servers) await server.start();
    client = await system.connect();
    const waiting = await client.countWaiting();
    if (waiting !== size.jobs) throw wrongResult(`${name} has ${waiting} of ${size.jobs} jobs after its restart.`);
  });
  const drainSeconds = await secondsOf("running the jobs", () => drain(client, size));
  clearInterval(sampling);
  await client.close();
  return {
    system: name,
    versions: system.versions,
    jobs: size.jobs,
    job_bytes: size.bytes,
    full_mib: full,
    peak_mib: peak,
    disk_mib: toMib(diskBytes),
    added_per_s: Math.round(size.jobs / fillSeconds),
    run_per_s: Math.round(size.jobs / drainSeconds),
    restart_s: rounded(restartSeconds),
  };
}
