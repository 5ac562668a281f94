/** Conclave with three nodes, each a process with its data on disk. */

import type { Client } from "../../../src/client.ts";
import { readConfig } from "../../../src/config/index.ts";
import { connectToCluster } from "../../../src/tools/cli/processes/connect.ts";
import { BenchCluster } from "../cluster.ts";
import { untilCaughtUp, untilLeader } from "../leader-changes.ts";
import { LOCK_TTL_MS, QUEUE, type System, type SystemClient } from "./system.ts";

/** @param folder the folder for the data, which `stop` removes */
export async function startConclave(folder: string, onFailure: (error: Error) => void): Promise<System> {
  const cluster = new BenchCluster({ nodes: 3, folder, onFailure });
  await cluster.start();
  const config = await readConfig(cluster.config);
  const observer = await connectToCluster(config);
  let failed = "";
  return {
    name: "Conclave",
    hasJobs: true,
    connect: async () => clientOf(await connectToCluster(config), await connectToCluster(config)),
    async fail(failure) {
      failed = (await untilLeader(observer)).id;
      if (failure === "kill") await cluster.kill(failed);
      else process.kill(Number(cluster.pid(failed)), "SIGSTOP");
    },
    async repair() {
      await untilLeader(observer, ({ id }) => id !== failed);
      const pid = cluster.pid(failed);
      if (pid === null) await cluster.restart(failed);
      else process.kill(pid, "SIGCONT");
      await untilCaughtUp(observer, failed);
    },
    async stop() {
      await observer.close();
      await cluster.stop();
    },
  };
}

export function clientOf(client: Client, worker: Client): SystemClient {
  const jobs = client.queue<string>(QUEUE, { defaultJobOptions: { removeOnComplete: true } });
  return {
    async withLock(name, work) {
      await using lock = await client.lock(name, { ttlMs: LOCK_TTL_MS });
      await work(lock);
    },
    async addJob(id) {
      await jobs.push(id);
    },
    async runJobs({ concurrency, run, onDone }) {
      worker
        .queue<string>(QUEUE)
        .work((job) => run(job.data), { concurrency, onCompleted: (job) => onDone?.(job.data) });
    },
    async countJobs() {
      const { waiting, delayed, active } = await jobs.getJobCounts();
      return waiting + delayed + active;
    },
    async close() {
      await Promise.all([client.close(), worker.close()]);
    },
  };
}
