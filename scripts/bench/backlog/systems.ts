/** The systems that `npm run bench -- backlog` compares. Their servers are processes, and their clients run here. */

import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { rm } from "node:fs/promises";
import * as path from "node:path";
import { createPostgresBackend, type Job, Queue, Worker } from "bullmq";
import { type Client, connect, createSecret } from "../../../src/index.ts";
import { fail } from "../../../src/tools/cli/processes/command.ts";
import { versionOf } from "../comparison.ts";
import { failed } from "../failure.ts";
import { freePorts } from "../ports.ts";
import { PostgresServer } from "../postgres-server.ts";
import { LOG_ALWAYS, RedisProcess } from "../redis/redis.ts";
import { nextFolder, serverVersion } from "../systems.ts";
import type { JobData } from "./data.ts";

export interface QueueClient {
  /** Resolves when the jobs are stored. */
  addJobs(jobs: readonly JobData[]): Promise<unknown>;
  countWaiting(): Promise<number>;
  /** Starts a worker. It calls `onDone` when the end of a job is confirmed. */
  work(onDone: (data: JobData) => void): void;
  close(): Promise<void>;
}

/** A server process, together with its children. */
interface Server {
  readonly kind: "node" | "database";
  readonly pid: number | undefined;
  start(): Promise<void>;
  kill(): Promise<void>;
}

export interface QueueSystem {
  readonly name: string;
  readonly versions: readonly string[];
  /** Running servers, in the order in which they start. */
  readonly servers: readonly Server[];
  /** The folder with all data of the servers. */
  readonly folder: string;
  connect(): Promise<QueueClient>;
  stop(): Promise<void>;
}

const HOST = "127.0.0.1";
const QUEUE = "backlog";
const CONCURRENCY = 128;
const TIMEOUT_MS = 600_000;
const ignore = (): void => {};

/** A program that calls `join`, and does nothing else. */
class NodeProcess implements Server {
  readonly kind = "node";
  readonly #options: object;
  #child: ChildProcess | undefined;

  /** @param options of `join`, with the `url` of a database in place of `storage` */
  constructor(options: object) {
    this.#options = options;
  }

  get pid(): number | undefined {
    return this.#child?.pid;
  }

  async start(): Promise<void> {
    const env = { ...process.env, OPTIONS: JSON.stringify(this.#options) };
    this.#child = fork(path.join(import.meta.dirname, "node-process.js"), { env, execArgv: [] });
    this.#child.once("exit", () => fail(failed("The process that runs the node has ended.")));
    await once(this.#child, "message");
  }

  async kill(): Promise<void> {
    const child = this.#child?.removeAllListeners("exit");
    this.#child = undefined;
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }
}

async function startPostgres() {
  const database = await PostgresServer.start();
  const server: Server = {
    kind: "database",
    get pid() {
      return database.pid;
    },
    start: () => database.start(),
    kill: () => database.stop("immediate"),
  };
  return { database, server, version: await database.version() };
}

function conclaveClientOf(client: Client): QueueClient {
  const queue = client.queue<JobData>(QUEUE, { defaultJobOptions: { removeOnComplete: true } });
  return {
    addJobs: (jobs) => queue.pushBulk(jobs.map((data) => ({ data }))),
    countWaiting: async () => (await queue.getJobCounts()).waiting,
    work: (onDone) => void queue.work(ignore, { concurrency: CONCURRENCY, onCompleted: ({ data }) => onDone(data) }),
    close: () => client.close(),
  };
}

type BullQueue = Pick<Queue, "addBulk" | "getWaitingCount" | "close">;
interface BullWorker {
  on(event: "completed", listener: (job: Pick<Job, "data">) => void): unknown;
  close(): Promise<void>;
}

function bullClientOf(queue: BullQueue, startWorker: () => BullWorker): QueueClient {
  let worker: BullWorker | undefined;
  return {
    addJobs: (jobs) => queue.addBulk(jobs.map((data) => ({ name: "job", data, opts: { removeOnComplete: true } }))),
    countWaiting: () => queue.getWaitingCount(),
    work(onDone) {
      worker = startWorker();
      worker.on("completed", ({ data }) => onDone(data));
    },
    async close() {
      await worker?.close();
      await queue.close();
    },
  };
}

async function startConclaveOnDisk(): Promise<QueueSystem> {
  const folder = nextFolder();
  const node = new NodeProcess({ oneHost: true, dataDir: folder });
  await node.start();
  return {
    name: "Conclave on a disk",
    versions: [],
    servers: [node],
    folder,
    connect: async () => conclaveClientOf(await connect({ dataDir: folder, timeoutMs: TIMEOUT_MS })),
    stop: () => node.kill().then(() => rm(folder, { recursive: true })),
  };
}

async function startConclaveOnPostgres(): Promise<QueueSystem> {
  const { database, server, version } = await startPostgres();
  const direct = { secret: createSecret(), host: HOST, port: (await freePorts(1))[0] };
  const node = new NodeProcess({ url: database.url, ...direct });
  await node.start();
  const options = { nodes: [`ws://${HOST}:${direct.port}`], secret: direct.secret, timeoutMs: TIMEOUT_MS };
  return {
    name: "Conclave on PostgreSQL",
    versions: [version, versionOf("pg")],
    servers: [server, node],
    folder: database.dataDir,
    connect: async () => conclaveClientOf(await connect(options)),
    stop: () => node.kill().then(() => database.close()),
  };
}

async function startBullOnRedis(): Promise<QueueSystem> {
  const versions = [serverVersion("redis-server"), versionOf("bullmq"), versionOf("ioredis")];
  const folder = nextFolder();
  const [port = 0] = await freePorts(1);
  const redis = new RedisProcess(folder, port, LOG_ALWAYS);
  await redis.start();
  const options = { connection: { host: HOST, port }, concurrency: CONCURRENCY };
  return {
    name: "BullMQ on Redis",
    versions,
    servers: [Object.assign(redis, { kind: "database" as const })],
    folder,
    connect: async () => bullClientOf(new Queue(QUEUE, options), () => new Worker(QUEUE, async () => {}, options)),
    stop: () => redis.kill().then(() => rm(folder, { recursive: true, maxRetries: 3 })),
  };
}

async function startBullOnPostgres(): Promise<QueueSystem> {
  const { database, server, version } = await startPostgres();
  const options = { connection: { connectionString: database.url, migrate: true }, concurrency: CONCURRENCY };
  const startWorker = () => new Worker(QUEUE, async () => {}, options, createPostgresBackend);
  return {
    name: "BullMQ on PostgreSQL",
    versions: [version, versionOf("bullmq"), versionOf("pg")],
    servers: [server],
    folder: database.dataDir,
    connect: async () => bullClientOf(new Queue(QUEUE, options, createPostgresBackend), startWorker),
    stop: () => database.close(),
  };
}

export const SYSTEMS = {
  "conclave-disk": startConclaveOnDisk,
  "conclave-postgres": startConclaveOnPostgres,
  "bullmq-redis": startBullOnRedis,
  "bullmq-postgres": startBullOnPostgres,
};
