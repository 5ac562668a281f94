/**
 * A program that measures plain jobs with the sources in a folder, and sends the result to its parent:
 * `node --expose-gc app-process.ts JSON`. Its node has no thread, so that one heap holds all memory.
 */

import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import type * as Conclave from "../../../src/index.ts";
import { runCallers } from "../load/callers.ts";

export interface JobCost {
  readonly cpuUs: number;
  readonly entries: number;
  readonly waitingHeapBytes: number;
  readonly waitingQuotaBytes: number;
  readonly keptHeapBytes: number;
  readonly keptQuotaBytes: number;
}

const CONCURRENCY = 64;
const LONE_JOBS = 50;
const HEAP_SAMPLES = 4;
const SAMPLE_INTERVAL_MS = 250;

const { project, dataDir, jobs } = JSON.parse(process.argv[2] ?? "");
const { join }: typeof Conclave = await import(pathToFileURL(path.join(project, "src", "index.ts")).href);
process.once("disconnect", () => process.exit(1));
const node = await join({ oneHost: true, dataDir, thread: false });
process.send?.("ready");

async function readUsage() {
  const [status] = await node.client.cluster.status();
  if (status === undefined || "error" in status) throw new Error("The node has not reported its status.");
  // The lowest sample counts, because a snapshot that is being written holds memory for a while.
  let heapBytes = Number.POSITIVE_INFINITY;
  for (let i = 0; i < HEAP_SAMPLES; i++) {
    await sleep(SAMPLE_INTERVAL_MS);
    globalThis.gc?.();
    heapBytes = Math.min(heapBytes, process.memoryUsage().heapUsed);
  }
  return { entries: status.lastIndex, quotaBytes: status.stateBytes, heapBytes };
}

const busy = node.client.queue("busy", { defaultJobOptions: { removeOnComplete: true } });
busy.work(() => {}, { concurrency: CONCURRENCY });

/** Each caller adds a job, and waits for its result. */
async function runJobs(count: number, callers: number): Promise<void> {
  let left = count;
  const call = async (): Promise<void> => busy.result(await busy.push(null));
  await runCallers({ connections: callers, outstanding: 1, call, shouldContinue: () => left-- > 0 });
}

await runJobs(jobs, CONCURRENCY); // The warm-up.
const cpuBefore = process.cpuUsage();
await runJobs(jobs, CONCURRENCY);
const { user, system } = process.cpuUsage(cpuBefore);

const beforeLoneJobs = await readUsage();
await runJobs(LONE_JOBS, 1);
const afterLoneJobs = await readUsage();

/** Returns the memory that each job adds. A first call is not measured, because it also fills caches and histories. */
async function measureMemory(count: number, addJobs: (jobs: { data: null }[]) => Promise<unknown>) {
  const add = () => addJobs(Array.from({ length: count }, () => ({ data: null }))).then(readUsage);
  const [before, after] = [await add(), await add()];
  return { heap: (after.heapBytes - before.heapBytes) / count, quota: (after.quotaBytes - before.quotaBytes) / count };
}

const archive = node.client.queue("archive", { defaultJobOptions: { removeOnComplete: false } });
archive.work(() => {}, { concurrency: CONCURRENCY });
const kept = await measureMemory(jobs, async (batch) => archive.result((await archive.pushBulk(batch)).at(-1) ?? ""));
const waiting = await measureMemory(5 * jobs, (batch) => node.client.queue("backlog").pushBulk(batch));

process.send?.({
  cpuUs: (user + system) / jobs,
  entries: (afterLoneJobs.entries - beforeLoneJobs.entries) / LONE_JOBS,
  waitingHeapBytes: waiting.heap,
  waitingQuotaBytes: waiting.quota,
  keptHeapBytes: kept.heap,
  keptQuotaBytes: kept.quota,
} satisfies JobCost);
