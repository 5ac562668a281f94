/** Measures a process that holds many sleeping runs, before and after a kill. */

import { once } from "node:events";
import * as path from "node:path";
import { type Client, connect } from "../../../src/index.ts";
import { memoryOf, peakMemoryOf } from "../backlog/usage.ts";
import { type Processes, startProcesses } from "../compare/conclave.ts";
import { onProgress, TIMEOUT_MS } from "../comparison.ts";
import { failed, wrongResult } from "../failure.ts";
import { sleep } from "../leader-changes.ts";
import { rounded } from "../samples.ts";
import { nextFolder } from "../systems.ts";
import { usageOf } from "../usage.ts";
import type { SleepersRow } from "./results.ts";

const PROGRAM = path.join(import.meta.dirname, "app-process.js");
const QUEUE = "onboarding";
const BATCH = 1_000;
/** Limits the heap as for a container of 512 MiB. On a large host, V8 would let garbage fill much more memory. */
const NODE_OPTIONS = "--max-old-space-size=320 --max-semi-space-size=4";
const MIB = 1_024 * 1_024;

interface SleepersOptions {
  readonly runs: number;
  /** The memory quota in MiB. */
  readonly quota: number;
  readonly seconds: number;
}

const toMib = (bytes: number): number => Math.round(bytes / MIB);

/** Starts the runs in batches, and resolves when all of them sleep. */
async function fill(client: Client, runs: number): Promise<void> {
  const queue = client.queue(QUEUE);
  for (let added = 0; added < runs; ) {
    const jobs = Array.from({ length: Math.min(BATCH, runs - added) }, () => ({ data: { user: added++ } }));
    await queue.pushBulk(jobs);
    const endMs = performance.now() + TIMEOUT_MS;
    for (let asleep = 0; asleep < (added < runs ? added - BATCH / 2 : runs); await sleep(20)) {
      asleep = (await queue.getJobCounts()).delayed;
      if (performance.now() > endMs)
        throw failed(`Only ${asleep} runs sleep, and no further run starts. Raise --quota.`);
    }
  }
}

export async function measureSleepers({ runs, quota, seconds }: SleepersOptions): Promise<SleepersRow[]> {
  const dataDir = nextFolder();
  const start = (): Promise<Processes> =>
    startProcesses(dataDir, PROGRAM, [{ oneHost: true, dataDir, quotaBytes: quota * MIB }], { NODE_OPTIONS });
  let app = await start();
  const client = await connect({ dataDir, timeoutMs: TIMEOUT_MS });

  const measure = async (phase: string, expected: number): Promise<SleepersRow> => {
    onProgress(`measuring: ${phase}`);
    const pid = Number(app.pids[0]);
    const { delayed } = await client.queue(QUEUE).getJobCounts();
    if (delayed !== expected) throw wrongResult(`${delayed} of ${expected} runs sleep.`);
    const [status] = await client.cluster.status();
    if (status === undefined || "error" in status) throw wrongResult("The node has not reported its status.");
    await sleep(1_000 * seconds); // A snapshot and the garbage collector can still be busy with the earlier work.
    const before = await usageOf(pid);
    await sleep(1_000 * seconds);
    return {
      phase,
      runs: expected,
      state_mib: toMib(status.stateBytes),
      quota_mib: toMib(status.quotaBytes ?? 0),
      cpu_ms_per_s: rounded(((await usageOf(pid)).cpuMs - before.cpuMs) / seconds),
      memory_mib: toMib(await memoryOf(pid)),
      peak_mib: toMib(await peakMemoryOf(pid)),
    };
  };

  try {
    const rows = [await measure("empty", 0)];
    onProgress("starting the runs");
    await fill(client, runs);
    rows.push(await measure("all runs sleep", runs));
    await Promise.all(app.children.map((child) => child.kill("SIGKILL") && once(child, "exit")));
    app = await start();
    return [...rows, await measure("after a kill and a restart", runs)];
  } finally {
    await client.close();
    await app.stop();
  }
}
