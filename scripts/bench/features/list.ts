/** The rows of `npm run bench -- features`: each names its work, the deployment of Conclave, and the rival. */

import type { Client } from "../../../src/index.ts";
import type { Contender } from "../comparison.ts";
import type { PostgresServer } from "../postgres-server.ts";
import * as conclave from "./conclave.ts";
import * as postgres from "./postgres.ts";
import * as redis from "./redis.ts";
import type { Deployment, Setting } from "./servers.ts";
import * as works from "./works.ts";

export interface Feature {
  readonly title: string;
  /** Each number of callers is a row. */
  readonly callers: readonly number[];
  /** Each function prepares the calls of one system. */
  readonly sides: readonly ((setting: Setting) => Promise<Contender & works.Calls>)[];
}

/** Starts the servers of a system, and returns its interface. */
type System<Api> = (setting: Setting) => Promise<Pick<Contender, "name" | "pids"> & { readonly api: Api }>;

const feature = <Api>(
  title: string,
  callers: readonly number[],
  work: works.Work<Api>,
  ...systems: readonly System<NoInfer<Api>>[]
): Feature => ({
  title,
  callers,
  sides: systems.map((start) => async (setting) => {
    const { api, ...system } = await start(setting);
    return { ...system, ...(await work(api, setting.jobs)) };
  }),
});

const on =
  <Api>(deployment: Deployment, use: (client: Client, setting: Setting) => Api): System<Api> =>
  async (setting) => {
    const { client, pids } = await setting.servers.cluster(deployment);
    return { name: `Conclave on ${deployment}`, pids, api: use(client, setting) };
  };

const onRedis =
  <Api>(name: string, use: (clients: redis.RedisClients) => Api): System<Api> =>
  async ({ servers, cleanUp }) => {
    const server = await servers.redis();
    return { name, pids: [server.pid], api: use(new redis.RedisClients(server, cleanUp)) };
  };

const onPostgres =
  <Api>(name: string, use: (database: PostgresServer, setting: Setting) => Api | Promise<Api>): System<Api> =>
  async (setting) => ({ name, api: await use(await setting.servers.database(), setting) });

const onOwnServer =
  <Api>(name: string, start: (setting: Setting) => Promise<Api>): System<Api> =>
  async (setting) => ({ name, api: await start(setting) });

const KB = 1_000;
const KEYS = [on("one host", conclave.keys), onRedis("Redis", redis.keys)];
const TOPICS = [on("one host", conclave.topic), onRedis("Redis", redis.topic)];

/** The large backlogs come last, so that they don't affect the other rows. */
export const FEATURES: Readonly<Record<string, Feature>> = {
  put: feature("put 1 kB", [1, 64], works.puts(KB), ...KEYS),
  get: feature("get 1 kB", [64], works.gets(KB), ...KEYS),
  "put-30kb": feature("put 30 kB", [1], works.puts(30 * KB), ...KEYS),
  "put-500kb": feature("put 500 kB", [1], works.puts(500 * KB), ...KEYS),
  "publish-30kb": feature("publish 30 kB", [1], works.deliveries(30 * KB), ...TOPICS),
  "publish-500kb": feature("publish 500 kB", [1], works.deliveries(500 * KB), ...TOPICS),
  watch: feature(
    "put 1 kB that wakes a watch",
    [1],
    works.deliveries(KB),
    on("one host", conclave.watch),
    onRedis("Redis", redis.watch),
  ),
  lock: feature(
    "one lock for all callers",
    [10],
    works.contention,
    on("one host", conclave.lock),
    onRedis("redlock", redis.lock),
  ),
  actor: feature(
    "read an actor of 30 kB",
    [1],
    works.reads(30 * KB),
    on("one host", conclave.actor),
    onRedis("Redis", redis.state),
  ),
  "remote-actor": feature(
    "read a small actor",
    [1],
    works.reads(200),
    on("one host, second process", conclave.actor),
    onRedis("Redis", redis.state),
  ),
  job: feature("job of 1 kB", [64], works.deliveries(KB), on("one host", conclave.jobs), onRedis("BullMQ", redis.jobs)),
  "typed-job": feature(
    "job of 1 kB with a schema",
    [64],
    works.deliveries(KB),
    on("one host", conclave.typedJobs),
    onRedis("BullMQ and zod", redis.typedJobs),
  ),
  stream: feature(
    "stream from a job",
    [16],
    works.answers,
    on("one host", conclave.streams),
    onRedis("Redis Streams, single tokens", redis.streams(0)),
    onRedis("Redis Streams, chunks", redis.streams(100)),
  ),
  batches: feature(
    "drain in batches",
    [1],
    works.draining,
    on("one host", conclave.batches),
    onRedis("BullMQ, single jobs", redis.singleJobs),
  ),
  "postgres-batches": feature(
    "drain in batches on PostgreSQL",
    [1],
    works.draining,
    on("PostgreSQL", conclave.batches),
    onPostgres("pg-boss", postgres.pgBoss),
  ),
  workflow: feature(
    "workflow that waits in a loop",
    [1],
    works.polling,
    on("PostgreSQL", conclave.workflows),
    onPostgres("DBOS", postgres.dbos),
  ),
  keyv: feature(
    "get 1 kB with Keyv",
    [1],
    works.gets(KB),
    on("PostgreSQL, second process", conclave.keyv),
    on("PostgreSQL, direct link", conclave.keyv),
    onPostgres("plain SQL", postgres.table),
  ),
  "rate-limit": feature(
    "rate limit",
    [1],
    works.requests,
    on("PostgreSQL, second process", conclave.rateLimiter),
    on("PostgreSQL, direct link", conclave.rateLimiter),
    onPostgres("rate-limiter-flexible", postgres.rateLimiter),
  ),
  "get-jobs": feature(
    "BullMQ's getJobs in a backlog",
    [1],
    works.paging,
    on("one host", conclave.bullmqPages),
    onRedis("BullMQ", redis.bullmqPages),
  ),
  restore: feature(
    "restore a backlog, and start",
    [1],
    works.restoring,
    onOwnServer("Conclave on one host", conclave.backups),
    onOwnServer("BullMQ", redis.backups),
  ),
};
