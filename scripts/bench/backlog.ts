/** `npm run bench:backlog`: measures the memory of a node with many waiting jobs, and the time of its restart. */

import * as os from "node:os";
import * as path from "node:path";
import { readConfig } from "../../src/platform/config/index.ts";
import { table } from "../../src/tools/cli/console/index.ts";
import { connectToCluster } from "../../src/tools/cli/processes/cluster.ts";
import { createCommand, fail, integer } from "../../src/tools/cli/processes/command.ts";
import { BenchCluster } from "./cluster.ts";
import { usageOf } from "./usage.ts";

const { jobs } = createCommand("npm run bench:backlog --")
  .description("Adds jobs to a cluster of one node, kills the node, and measures the time until it answers again.")
  .option("--jobs <n>", "the number of waiting jobs", integer(1, 10_000_000), 1_000_000)
  .parse()
  .opts();

const NODE = "n1";
const BATCH = 10_000;
const MIB = 1_024 * 1_024;
const PATIENT = { timeoutMs: 600_000 };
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
  const rows = [["", "waiting jobs", "seconds", "CPU seconds since the start", "memory MiB"]];
  const step = async (name: string, run: () => Promise<void>): Promise<void> => {
    const startMs = performance.now();
    await run();
    const { waiting } = await queue.getJobCounts(PATIENT);
    const durationMs = performance.now() - startMs;
    const { cpuMs, residentBytes } = await usageOf(Number(cluster.pid(NODE)));
    const seconds = [durationMs, cpuMs].map((ms) => (ms / 1_000).toFixed(1));
    rows.push([name, waiting.toLocaleString("en-US"), ...seconds, (residentBytes / MIB).toFixed(0)]);
  };
  await step("empty", async () => {});
  await step("add the jobs", async () => {
    for (let added = 0; added < jobs; added += BATCH) {
      const mail = (_: unknown, i: number) => ({ data: { to: `user${added + i}@example.org` } });
      await queue.pushBulk(Array.from({ length: Math.min(BATCH, jobs - added) }, mail), PATIENT);
    }
  });
  await cluster.kill(NODE);
  await step("restart", () => cluster.restart(NODE));
  return table(rows);
}

const folder = path.join(os.tmpdir(), `conclave-bench-backlog-${process.pid}`);
const cluster = new BenchCluster({ nodes: 1, folder, onFailure: fail });
await measure(cluster)
  .finally(() => cluster.stop())
  .then(console.log, fail);
