/** Plain SQL, rate-limiter-flexible, pg-boss and DBOS behind the interfaces of works.ts. */

import { DBOS } from "@dbos-inc/dbos-sdk";
import pg from "pg";
import { PgBoss } from "pg-boss";
import { RateLimiterPostgres } from "rate-limiter-flexible";
import { fail } from "../../../src/tools/cli/processes/command.ts";
import { launchDbos } from "../dbos/systems.ts";
import { countPgBossJobs, PG_BOSS_POLLING } from "../pg-boss/queues.ts";
import type { PostgresServer } from "../postgres-server.ts";
import type { Setting } from "./servers.ts";
import * as works from "./works.ts";

type Use<Api> = (database: PostgresServer, setting: Setting) => Api | Promise<Api>;

const CONNECTIONS = 10;

/** The pool keeps its connections while Conclave is measured. */
function openPool({ url }: PostgresServer, { cleanUp }: Setting): pg.Pool {
  const pool = new pg.Pool({ connectionString: url, max: CONNECTIONS, idleTimeoutMillis: 0 }).on("error", fail);
  return cleanUp.adopt(pool, () => pool.end());
}

/** The statement that reads a value is prepared. */
export const table: Use<works.Store> = async (database, setting) => {
  const pool = openPool(database, setting);
  await pool.query("create table cache (key text primary key, value json)");
  const select = { name: "get", text: "select value from cache where key = $1" };
  return {
    put: (key, order) =>
      pool.query("insert into cache values ($1, $2) on conflict (key) do update set value = $2", [key, order]),
    get: async (key) => (await pool.query({ ...select, values: [key] })).rows[0]?.value,
  };
};

export const rateLimiter: Use<works.TakeRequest> = async (database, setting) => {
  const { limit, windowMs } = works.RATE_LIMIT;
  const options = { storeClient: openPool(database, setting), points: limit, duration: windowMs / 1_000 };
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const onReady = (error?: Error): void => (error ? reject(error) : resolve());
  const limiter = new RateLimiterPostgres({ ...options, clearExpiredByTimeout: false }, onReady);
  await promise;
  return async (user) => (await limiter.consume(user)).remainingPoints;
};

export const pgBoss: Use<works.WorkedBacklog> = async (database, { cleanUp }) => {
  const boss = new PgBoss({ connectionString: database.url, max: CONNECTIONS }).on("error", fail);
  await cleanUp.adopt(boss, () => boss.stop()).start();
  await boss.createQueue("batches");
  const options = { batchSize: works.BATCH_SIZE, localConcurrency: works.PARALLEL_BATCHES, ...PG_BOSS_POLLING };
  return {
    add: (numbers) =>
      boss.insert(
        "batches",
        numbers.map((number) => ({ data: { number } })),
      ),
    async work(run) {
      await boss.work("batches", options, async (batch: { data: { number: number } }[]) =>
        run(batch.map(({ data }) => data.number)),
      );
      return () => boss.offWork("batches", { wait: true });
    },
    countUnfinished: () => countPgBossJobs(database),
  };
};

/** The caller calls the workflow directly, which is faster than a queue of DBOS. */
export const dbos: Use<works.Workflows> =
  ({ url }, { cleanUp }) =>
  async (workflow) => {
    const steps: works.Steps = { step: (name, run) => DBOS.runStep(run, { name }), sleep: (_, ms) => DBOS.sleep(ms) };
    const run = DBOS.registerWorkflow(() => workflow(steps), { name: "poll" });
    cleanUp.defer(await launchDbos(url, CONNECTIONS));
    return run;
  };
