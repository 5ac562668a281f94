/**
 * `npm run bench:million`: measures a node with many small jobs: its memory, and the time to restart and run jobs.
 */

import * as os from "node:os";
import * as path from "node:path";
import { readConfig } from "../../src/platform/config/index.ts";
import { table } from "../../src/tools/cli/console/text.ts";
import { createCommand, fail, integer } from "../../src/tools/cli/processes/command.ts";
import { connectToCluster } from "../../src/tools/cli/processes/connect.ts";
import { BenchCluster } from "./cluster.ts";
import { usageOf } from "./usage.ts";

const { jobs, groups, delayed } = createCommand("npm run bench:million --")
  .description("Adds jobs to a cluster of one node, kills the node, and measures the time until it responds again.")
  .option("--jobs <n>", "the number of jobs", integer(1, 10_000_000), 1_000_000)
  .option("--groups <n>", "the number of groups among which the jobs are divided", integer(0, 10_000_000), 0)
  .option("--delayed", "add jobs that are delayed for an hour or more")
  .parse()
  .opts();

const NODE = "n1";
const BATCH = 10_000;
const RUN_JOBS = 20_000;
const MIB = 1_024 * 1_024;
const LONG_TIMEOUT = { timeoutMs: 600_000 };
/** As in the guide for users of BullMQ. */
const defaultJobOptions = {
  attempts: 5,
  backoff: { type: "exponential", delayMs: 1_000 },
  removeOnComplete: true,
} as const;

async function measure(cluster: BenchCluster): Promise<string> {
  await cluster.start();
  await using client = await connectToCluster(await readConfig(cluster.config));
  const queue = client.queue("mails", { maxItems: jobs, maxBytes: 4_096 * MIB, defaultJobOptions });
  const rows = [["", "jobs", "seconds", "CPU seconds since the start", "memory MiB", "state MiB", "data MiB"]];
  let dataBytes = 0;
  const toJob = (number: number) => {
    const data = { to: `user${number}@example.org` };
    dataBytes += JSON.stringify(data).length;
    return { data, ...(groups > 0 && { group: number % groups }), ...(delayed && { delayMs: 3_600_000 + number }) };
  };
  const step = async (name: string, run: () => Promise<void>): Promise<void> => {
    const startMs = performance.now();
    await run();
    const { waiting, delayed } = await queue.getJobCounts(LONG_TIMEOUT);
    const durationMs = performance.now() - startMs;
    const { cpuMs, residentBytes } = await usageOf(Number(cluster.pid(NODE)));
    const seconds = [durationMs, cpuMs].map((ms) => (ms / 1_000).toFixed(1));
    const [status] = await client.cluster.status();
    const stateBytes = status === undefined || "error" in status ? 0 : status.stateBytes;
    const sizes = [residentBytes, stateBytes, dataBytes].map((bytes) => (bytes / MIB).toFixed(0));
    rows.push([name, (waiting + delayed).toLocaleString("en-US"), ...seconds, ...sizes]);
  };
  await step("empty", async () => {});
  await step("add the jobs", async () => {
    for (let added = 0; added < jobs; added += BATCH) {
      const batch = Array.from({ length: Math.min(BATCH, jobs - added) }, (_, i) => toJob(added + i));
      await queue.pushBulk(batch, LONG_TIMEOUT);
    }
  });
  await cluster.kill(NODE);
  await step("restart", () => cluster.restart(NODE));
  if (delayed) return table(rows);
  let left = Math.min(jobs, RUN_JOBS);
  await step(`run ${left.toLocaleString("en-US")} jobs`, async () => {
    const done = Promise.withResolvers<void>();
    const run = ({ data }: { readonly data: unknown }): void => {
      dataBytes -= JSON.stringify(data).length;
      if (--left === 0) done.resolve();
    };
    await using _worker = queue.work(run, { concurrency: 64 });
    await done.promise;
  });
  return table(rows);
}

const folder = path.join(os.tmpdir(), `conclave-bench-million-${process.pid}`);
const cluster = new BenchCluster({ nodes: 1, folder, onFailure: fail });
await measure(cluster)
  .finally(() => cluster.stop())
  .then(console.log, fail);
