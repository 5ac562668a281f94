/** The backends that `npm run bench -- bullmq` compares. Each acknowledges a write once it is on disk. */

import { rm } from "node:fs/promises";
import { type BackendFactory, createPostgresBackend, createRedisBackend, type IQueueBackend } from "bullmq";
import { createBackend } from "../../../src/adapters/bullmq.ts";
import { connect, join } from "../../../src/index.ts";
import { startNodes } from "../compare/conclave.ts";
import type { Servers } from "../compare/works.ts";
import { versionOf } from "../comparison.ts";
import { freePorts } from "../ports.ts";
import { PostgresServer } from "../postgres-server.ts";
import { LOG_ALWAYS, RedisProcess } from "../redis/redis.ts";
import { nextFolder, serverVersion } from "../systems.ts";

export interface BullSystem extends Servers {
  readonly versions: readonly string[];
  /** The option `connection` of BullMQ's classes. */
  readonly connection: object;
  readonly backend: BackendFactory<IQueueBackend>;
}

async function startOneNode(): Promise<BullSystem> {
  const folder = nextFolder();
  const node = await join({ oneHost: true, dataDir: folder });
  return {
    name: "Conclave, 1 node",
    versions: [],
    pids: [],
    connection: {},
    backend: createBackend(node.client),
    stop: () => node.close().then(() => rm(folder, { recursive: true })),
  };
}

async function startThreeNodes(): Promise<BullSystem> {
  const { servers, clientOptions } = await startNodes(nextFolder());
  const client = await connect(clientOptions);
  return {
    name: "Conclave, 3 nodes",
    versions: [],
    pids: servers.pids,
    connection: {},
    backend: createBackend(client),
    stop: () => client.close().then(servers.stop),
  };
}

async function startRedis(): Promise<BullSystem> {
  const versions = [serverVersion("redis-server"), versionOf("ioredis")];
  const folder = nextFolder();
  const [port = 0] = await freePorts(1);
  const redis = new RedisProcess(folder, port, LOG_ALWAYS);
  await redis.start();
  return {
    name: "Redis",
    versions,
    pids: [redis.pid],
    connection: { host: "127.0.0.1", port },
    backend: createRedisBackend,
    stop: () => redis.kill().then(() => rm(folder, { recursive: true, maxRetries: 3 })),
  };
}

async function startPostgres(): Promise<BullSystem> {
  const database = await PostgresServer.start();
  return {
    name: "PostgreSQL",
    versions: [await database.version(), versionOf("pg")],
    pids: [],
    // The pools keep their connections while the other systems are measured.
    connection: { connectionString: database.url, migrate: true, max: 25, idleTimeoutMillis: 0 },
    backend: createPostgresBackend as BackendFactory<IQueueBackend, object>,
    stop: () => database.close(),
  };
}

export const SYSTEMS = {
  "one-node": startOneNode,
  "three-nodes": startThreeNodes,
  redis: startRedis,
  postgres: startPostgres,
};
