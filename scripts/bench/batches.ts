/** `npm run bench -- batches`: compares `workBatch` with `work`. Each job of a backlog inserts a row into PostgreSQL. */

import { mkdtempDisposable } from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import pg from "pg";
import { postgres } from "../../src/backends/postgres/index.ts";
import { type Client, join, type Queue, type QueueWorker, type WorkOptions } from "../../src/index.ts";
import { fail } from "../../src/tools/cli/processes/command.ts";
import {
  type Contender,
  createComparison,
  type Measurement,
  measureSpeed,
  setupText,
  versionOf,
} from "./comparison.ts";
import { failed } from "./failure.ts";
import { checkSave } from "./plan.ts";
import { PostgresServer } from "./postgres-server.ts";
import { report } from "./ratios.ts";

const options = createComparison("npm run bench -- batches", { rounds: 5, seconds: 2, warmUp: 30 })
  .description("Compares workBatch with work, for jobs that insert rows. It starts a PostgreSQL of its own.")
  .parse()
  .opts();

/** A call of the measurement waits until the cluster has confirmed the end of this many further jobs. */
const JOBS_PER_CALL = 1_000;

type StartWorker = (queue: Queue<number>, pool: pg.Pool, options: WorkOptions<number>) => QueueWorker;

const insertEach =
  (concurrency: number): StartWorker =>
  (queue, pool, common) =>
    queue.work(async ({ data }) => void (await pool.query("insert into events values ($1)", [data])), {
      concurrency,
      ...common,
    });

const WORKERS: Readonly<Record<string, StartWorker>> = {
  "workBatch, 2 batches of 500": (queue, pool, common) =>
    queue.workBatch(
      (jobs) => pool.query("insert into events select unnest($1::int[])", [jobs.map(({ data }) => data)]),
      {
        size: 500,
        waitMs: 50,
        concurrency: 2,
        ...common,
      },
    ),
  "work, concurrency 10": insertEach(10),
  "work, concurrency 100": insertEach(100),
  "work, concurrency 1,000": insertEach(1_000),
};

/** Each round adds a backlog, which is not measured. Its worker starts with the first call. */
function toContender(client: Client, pool: pg.Pool, name: string, start: StartWorker): Contender {
  const queue = client.queue<number>(name);
  let worker: QueueWorker | null = null;
  let [added, completed, awaited, jobsPerSecond] = [0, 0, 0, JOBS_PER_CALL];
  let endCall = (): void => {};
  const onCompleted = (): void => void (++completed === awaited && endCall());
  return {
    name,
    operationsPerCall: JOBS_PER_CALL,
    async beforeRound(_, seconds) {
      const calls = Math.ceil((jobsPerSecond * seconds) / JOBS_PER_CALL);
      [added, completed, awaited] = [calls * JOBS_PER_CALL, 0, 0];
      await pool.query("truncate events");
      await queue.pushBulk(Array.from({ length: added }, (_, data) => ({ data })));
      return calls;
    },
    call: () =>
      new Promise((resolve) => {
        worker ??= start(queue, pool, { onCompleted, onError: fail });
        [awaited, endCall] = [awaited + JOBS_PER_CALL, resolve];
        if (completed >= awaited) resolve();
      }),
    async afterRound(_, { ops }) {
      await worker?.close();
      [worker, jobsPerSecond] = [null, ops];
      const { rows } = await pool.query("select count(*)::int from events");
      if (rows[0].count !== added) throw failed(`${name} has inserted ${rows[0].count} rows for ${added} jobs.`);
    },
  };
}

async function main(): Promise<void> {
  if (options.save !== undefined) checkSave(options.save);
  await using server = await PostgresServer.start({ fsync: "on", synchronous_commit: "on" });
  await using folder = await mkdtempDisposable(path.join(os.tmpdir(), "conclave-bench-"));
  await server.sql("create table events (id int primary key)");
  const pool = new pg.Pool({ connectionString: server.url });
  const deployments = {
    "one host": { oneHost: true, dataDir: folder.path },
    "on PostgreSQL": { storage: postgres(server.url) },
  };
  const measurements: Measurement[] = [];
  for (const [work, deployment] of Object.entries(deployments)) {
    await using node = await join(deployment);
    const contenders = Object.entries(WORKERS).map(([name, start]) => toContender(node.client, pool, name, start));
    measurements.push(...(await measureSpeed(work, [{ callers: 1, clients: 1 }], contenders, options)));
  }
  await pool.end();
  report(setupText([await server.version(), versionOf("pg")]), measurements, options);
}

await main().catch(fail);
