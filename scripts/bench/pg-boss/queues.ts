/** The queues that `npm run bench -- pg-boss` compares, each with one worker in this process. */

import { fork } from "node:child_process";
import { once } from "node:events";
import * as path from "node:path";
import { Logger, makeWorkerUtils, run } from "graphile-worker";
import { PgBoss } from "pg-boss";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { createSecret, join, type StorageOptions } from "../../../src/index.ts";
import { fail } from "../../../src/tools/cli/processes/command.ts";
import { freePorts } from "../ports.ts";
import type { PostgresServer } from "../postgres-server.ts";

export interface JobQueue {
  /** Resolves when the job is stored. */
  addJob(id: string): Promise<unknown>;
  /** Adds several jobs with one statement, if the queue has a call for that. */
  addJobs?(ids: readonly string[]): Promise<unknown>;
  /** Counts the jobs whose end is not stored. */
  countJobs(): Promise<number>;
  close(): Promise<void>;
}

/** @param runJob the function that the worker calls for each job */
type StartQueue = (server: PostgresServer, runJob: (id: string) => void) => Promise<JobQueue>;

const QUEUE = "jobs";
const CONCURRENCY = 64;
/** The size of the pool on the page "Performance" of graphile-worker. */
const CONNECTIONS = 25;

const count = async (server: PostgresServer, rows: string): Promise<number> =>
  Number((await server.sql(`select count(*) from ${rows}`))[0]?.["count"]);

async function startConclave(options: StorageOptions, runJob: (id: string) => void): Promise<JobQueue> {
  const node = await join(options);
  const queue = node.client.queue<string>(QUEUE);
  const worker = queue.work(({ data }) => runJob(data), { concurrency: CONCURRENCY });
  return {
    addJob: (id) => queue.push(id),
    async countJobs() {
      const { waiting, delayed, active } = await queue.getJobCounts();
      return waiting + delayed + active;
    },
    close: () => worker.close().then(() => node.close()),
  };
}

/** Starts Conclave with its node in another process. `link` is the way in which this process reaches that node. */
const startBesideNode =
  (link: "notified" | "pooled" | "direct"): StartQueue =>
  async (server, runJob) => {
    const { url } = link === "pooled" ? await server.startPgBouncer() : server;
    const schema = `conclave_${link}`;
    const direct =
      link === "direct" ? { secret: createSecret(), host: "127.0.0.1", port: (await freePorts(1))[0] } : {};
    const env = { ...process.env, DATABASE_URL: url, OPTIONS: JSON.stringify(direct) };
    const child = fork(path.join(import.meta.dirname, "node-process.ts"), [schema], { env });
    const onExit = (): void => fail(new Error("The process that runs the node has ended."));
    await once(child.once("exit", onExit), "message");
    const queue = await startConclave({ storage: postgres(url, { schema }), ...direct }, runJob);
    return {
      ...queue,
      async close() {
        await queue.close();
        child.off("exit", onExit).disconnect();
        await once(child, "exit");
      },
    };
  };

/** The shortest intervals that pg-boss allows. After a full batch, a worker fetches the next batch without a pause. */
export const PG_BOSS_POLLING = {
  pollingIntervalSeconds: 0.5,
  notifyPollingIntervalSeconds: 0.5,
  burstWhenBatchFull: true,
};

/** Counts the jobs whose end is not stored. */
export const countPgBossJobs = (server: PostgresServer): Promise<number> =>
  count(server, "pgboss.job where state < 'completed'");

/** Notifications wake the worker, which fetches and completes jobs in batches. */
const startPgBoss: StartQueue = async (server, runJob) => {
  const boss = new PgBoss({ connectionString: server.url, max: CONNECTIONS, useListenNotify: true });
  boss.on("error", fail);
  await boss.start();
  await boss.createQueue(QUEUE, { notify: true });
  await boss.work(QUEUE, { batchSize: CONCURRENCY, ...PG_BOSS_POLLING }, async (jobs: { data: { id: string } }[]) => {
    for (const { data } of jobs) runJob(data.id);
  });
  return {
    addJob: (id) => boss.send(QUEUE, { id }),
    addJobs: (ids) =>
      boss.insert(
        QUEUE,
        ids.map((id) => ({ data: { id } })),
      ),
    countJobs: () => countPgBossJobs(server),
    close: () => boss.stop(),
  };
};

/** Starts graphile-worker with the settings from the page "Performance" of its documentation. */
const startGraphileWorker: StartQueue = async (server, runJob) => {
  const batching = { localQueue: { size: 500 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 };
  const runner = await run({
    preset: { worker: { connectionString: server.url, concurrentJobs: 24, maxPoolSize: CONNECTIONS, ...batching } },
    taskList: { [QUEUE]: (payload) => runJob((payload as { id: string }).id) },
    crontab: "",
    noHandleSignals: true,
    logger: new Logger(() => (level: string, message: string) => {
      if (level === "error") console.error(message);
    }),
  });
  const utils = await makeWorkerUtils({ connectionString: server.url, maxPoolSize: CONNECTIONS });
  return {
    addJob: (id) => utils.addJob(QUEUE, { id }),
    addJobs: (ids) => utils.addJobs(ids.map((id) => ({ identifier: QUEUE, payload: { id } }))),
    countJobs: () => count(server, "graphile_worker.jobs"),
    close: () => runner.stop().then(() => utils.release()),
  };
};

export const QUEUES: Readonly<Record<string, StartQueue>> = {
  "Conclave, node in this process": ({ url }, runJob) => startConclave({ storage: postgres(url) }, runJob),
  "Conclave, link through the database": startBesideNode("notified"),
  "Conclave, link through PgBouncer": startBesideNode("pooled"),
  "Conclave, direct link": startBesideNode("direct"),
  "pg-boss": startPgBoss,
  "graphile-worker": startGraphileWorker,
};
