/** The servers of `npm run bench -- features`. Each acknowledges a write once it is on disk. */

import * as path from "node:path";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { type Client, createSecret, type JoinOptions, join } from "../../../src/index.ts";
import { startProcesses } from "../compare/conclave.ts";
import { versionOf } from "../comparison.ts";
import { freePorts } from "../ports.ts";
import { PostgresServer } from "../postgres-server.ts";
import { LOG_ALWAYS, RedisProcess } from "../redis/redis.ts";
import { nextFolder, serverVersion } from "../systems.ts";
import { cart } from "./data.ts";

const NODE_PROGRAM = path.join(import.meta.dirname, "node-process.ts");
const PACKAGES = [
  "ioredis",
  "bullmq",
  "redlock",
  "pg",
  "pg-boss",
  "@dbos-inc/dbos-sdk",
  "keyv",
  "rate-limiter-flexible",
  "zod",
];

/** A second process calls a node that another process runs. Otherwise the callers and the node share a process. */
export type Deployment =
  "one host" | "one host, second process" | "PostgreSQL" | "PostgreSQL, second process" | "PostgreSQL, direct link";

interface Cluster {
  readonly client: Client;
  /** The id of the process that runs the node, unless this process does. */
  readonly pids: readonly number[];
}

/** Starts each server when it is first needed. All features share it, as they do in a program. */
export class Servers {
  readonly versions = PACKAGES.map(versionOf);
  readonly #running = new AsyncDisposableStack();
  readonly #clusters = new Map<Deployment, Cluster>();
  #redis: RedisProcess | undefined;
  #database: PostgresServer | undefined;

  async redis(): Promise<RedisProcess> {
    if (this.#redis !== undefined) return this.#redis;
    this.versions.unshift(serverVersion("redis-server"));
    const [port = 0] = await freePorts(1);
    this.#redis = this.#running.adopt(new RedisProcess(nextFolder(), port, LOG_ALWAYS), (redis) => redis.kill());
    await this.#redis.start();
    return this.#redis;
  }

  async database(): Promise<PostgresServer> {
    if (this.#database !== undefined) return this.#database;
    this.#database = this.#running.use(await PostgresServer.start({ fsync: "on", synchronous_commit: "on" }));
    this.versions.unshift(await this.#database.version());
    return this.#database;
  }

  async cluster(deployment: Deployment): Promise<Cluster> {
    const cluster = this.#clusters.get(deployment) ?? (await this.#startCluster(deployment));
    this.#clusters.set(deployment, cluster);
    return cluster;
  }

  stop(): Promise<void> {
    return this.#running.disposeAsync();
  }

  async #startCluster(deployment: Deployment): Promise<Cluster> {
    switch (deployment) {
      case "one host":
        return this.#join({ oneHost: true, dataDir: nextFolder(), actors: [cart] });
      case "one host, second process": {
        const options = { oneHost: true, dataDir: nextFolder() } as const;
        return this.#join(options, await this.#startNode(options));
      }
      case "PostgreSQL":
        return this.#join({ storage: postgres((await this.database()).url) });
      case "PostgreSQL, second process":
        return this.#joinBesideHolder("conclave_linked");
      case "PostgreSQL, direct link": {
        const [port = 0] = await freePorts(1);
        return this.#joinBesideHolder("conclave_direct", { host: "127.0.0.1", port }, createSecret());
      }
    }
  }

  async #joinBesideHolder(schema: string, address = {}, secret?: string): Promise<Cluster> {
    const { url } = await this.database();
    const pids = await this.#startNode({ schema, ...address }, { DATABASE_URL: url, CONCLAVE_SECRET: secret });
    return this.#join({ storage: postgres(url, { schema }), ...address, secret }, pids);
  }

  async #startNode(options: object, variables = {}): Promise<readonly number[]> {
    const { pids, stop } = await startProcesses(nextFolder(), NODE_PROGRAM, [options], variables);
    this.#running.defer(stop);
    return pids;
  }

  async #join(options: JoinOptions, pids: readonly number[] = []): Promise<Cluster> {
    return { client: this.#running.use(await join(options)).client, pids };
  }
}

/** The things that a system needs to prepare its calls. */
export interface Setting {
  readonly servers: Servers;
  /** It is disposed of when the feature has been measured. */
  readonly cleanUp: AsyncDisposableStack;
  /** The number of jobs in a large backlog. */
  readonly jobs: number;
}
