/** Redis servers as processes on this computer, with redlock and BullMQ as clients. */

import { type ChildProcess, spawn } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import * as path from "node:path";
import { createInterface } from "node:readline";
import { Queue, Worker } from "bullmq";
import { Redis, type RedisOptions } from "ioredis";
// @ts-expect-error: The package has types, but its exports do not name them.
import UntypedRedlock from "redlock";
import { versionOf } from "../comparison.ts";
import { sleep } from "../leader-changes.ts";
import { freePorts } from "../ports.ts";
import { type Failure, LOCK_TTL_MS, QUEUE, type System, type SystemClient } from "./system.ts";

interface Redlock {
  using(names: string[], ttlMs: number, work: (signal: AbortSignal) => Promise<void>): Promise<void>;
}

export const createRedlock = (servers: readonly Redis[], settings = {}): Redlock =>
  new UntypedRedlock(servers, settings);

export const REDIS_CLIENTS = ["redlock", "bullmq", "ioredis"].map(versionOf).join(", ");

const HOST = "127.0.0.1";
const MASTER = "mymaster";
const POLL_INTERVAL_MS = 200;
/** The default of `RestartSec` in systemd. */
const RESTART_DELAY_MS = 100;

/** Lines of a `redis.conf`. */
type Settings = readonly string[];

/** The settings of Debian's package: snapshots after some minutes, and no log of the writes. */
export const DEFAULTS: Settings = [];
/** Recommended by BullMQ for production. After a crash of the host, the last second of writes may be missing. */
export const LOG_EVERY_SECOND: Settings = ["appendonly yes", "appendfsync everysec", "maxmemory-policy noeviction"];
/** An acknowledged write is on the disk. */
export const LOG_ALWAYS: Settings = ["appendonly yes", "appendfsync always", "maxmemory-policy noeviction"];

export class RedisProcess {
  readonly port: number;
  readonly #folder: string;
  readonly #args: readonly string[];
  #child: ChildProcess | null = null;

  /** Writes a configuration file for each process, because Redis adds its own state to that file. */
  constructor(folder: string, port: number, settings: Settings, args: readonly string[] = []) {
    this.port = port;
    this.#folder = path.join(folder, `${port}`);
    this.#args = args;
    mkdirSync(this.#folder, { recursive: true });
    const lines = [`port ${port}`, `bind ${HOST}`, `dir ${this.#folder}`, ...settings];
    writeFileSync(this.#file, `${lines.join("\n")}\n`);
  }

  get pid(): number {
    return Number(this.#child?.pid);
  }

  get #file(): string {
    return path.join(this.#folder, "redis.conf");
  }

  /** Starts the process, or continues a frozen one. Resolves when the server accepts connections. */
  async start(): Promise<void> {
    if (this.#child !== null) return void this.#child.kill("SIGCONT");
    const child = spawn("redis-server", [this.#file, ...this.#args], { stdio: ["ignore", "pipe", "inherit"] });
    this.#child = child;
    const kill = (): void => void child.kill("SIGKILL");
    process.once("exit", kill);
    child.once("exit", () => process.off("exit", kill));
    await new Promise<void>((resolve, reject) => {
      let output = "";
      createInterface({ input: child.stdout }).on("line", (line) => {
        output += `${line}\n`;
        if (/Ready to accept connections|\+monitor master/.test(line)) resolve();
      });
      child.once("error", reject);
      child.once("close", () => reject(new Error(`redis-server has ended:\n${output}`)));
    });
  }

  async fail(failure: Failure): Promise<void> {
    if (failure === "freeze") this.#child?.kill("SIGSTOP");
    else await this.kill();
  }

  async kill(): Promise<void> {
    const child = this.#child;
    this.#child = null;
    if (child === null || child.exitCode !== null) return;
    const ended = new Promise((resolve) => child.once("close", resolve));
    child.kill("SIGKILL");
    await ended;
  }
}

export interface RedisOptionsOf {
  readonly name: string;
  /** The folder for the data, which `stop` removes. */
  readonly folder: string;
  readonly settings: Settings;
}

/**
 * Starts independent servers, of which redlock needs a majority. `repair` restarts a killed server, as systemd would.
 */
export async function startServers(
  count: number,
  { name, folder, settings }: RedisOptionsOf,
): Promise<System & { readonly pids: readonly number[] }> {
  const servers = (await freePorts(count)).map((port) => new RedisProcess(folder, port, settings));
  await Promise.all(servers.map((server) => server.start()));
  let failures = 0;
  return {
    name,
    pids: servers.map(({ pid }) => pid),
    hasJobs: count === 1,
    connect: async () => clientOf(servers.map(({ port }) => ({ host: HOST, port }))),
    fail: async (failure) => servers[failures++ % count]?.fail(failure),
    async repair() {
      await sleep(RESTART_DELAY_MS);
      await servers[(failures - 1) % count]?.start();
    },
    stop: () => stopServers(servers, folder),
  };
}

/** The settings of Sentinel in the tutorial of its documentation. `down-after-milliseconds` is 30,000 by default. */
const sentinelSettings = (port: number): Settings => [
  `sentinel monitor ${MASTER} ${HOST} ${port} 2`,
  `sentinel down-after-milliseconds ${MASTER} 5000`,
  `sentinel failover-timeout ${MASTER} 60000`,
  `sentinel parallel-syncs ${MASTER} 1`,
];

/**
 * Recommended by the documentation of Sentinel: a primary that was replaced rejects writes as soon as it has no
 * replica.
 */
const REPLICATED: Settings = ["min-replicas-to-write 1", "min-replicas-max-lag 10"];

/** Starts a primary, two replicas and three Sentinels, which make a replica the primary if the primary fails. */
export async function startSentinel({ name, folder, settings }: RedisOptionsOf): Promise<System> {
  const [primaryPort = 0, ...ports] = await freePorts(6);
  const replicaPorts = ports.slice(0, 2);
  const primarySettings = [...settings, ...REPLICATED];
  const replicaSettings = [...primarySettings, `replicaof ${HOST} ${primaryPort}`];
  const servers = [
    new RedisProcess(folder, primaryPort, primarySettings),
    ...replicaPorts.map((port) => new RedisProcess(folder, port, replicaSettings)),
  ];
  await Promise.all(servers.map((server) => server.start()));
  // A Sentinel asks for the replicas only every ten seconds, and leaves behind those that it does not know at a failure.
  await untilReplicated({ host: HOST, port: primaryPort });
  const sentinelPorts = ports.slice(2);
  const sentinels = sentinelPorts.map(
    (port) => new RedisProcess(folder, port, sentinelSettings(primaryPort), ["--sentinel"]),
  );
  await Promise.all(sentinels.map((sentinel) => sentinel.start()));
  const addresses = sentinelPorts.map((port) => ({ host: HOST, port }));
  const options = { sentinels: addresses, name: MASTER, failoverDetector: true };
  let failed: RedisProcess | undefined;

  /** Returns the server that the first Sentinel regards as the primary. */
  const findPrimary = async (): Promise<RedisProcess | undefined> => {
    const sentinel = new Redis({ host: HOST, port: sentinelPorts[0] ?? 0 });
    const [, port] = (await sentinel.call("SENTINEL", "get-master-addr-by-name", MASTER)) as string[];
    sentinel.disconnect();
    return servers.find((server) => server.port === Number(port));
  };
  return {
    name,
    hasJobs: true,
    connect: async () => clientOf([options]),
    async fail(failure) {
      failed = await findPrimary();
      await failed?.fail(failure);
    },
    async repair() {
      while ((await findPrimary()) === failed) await sleep(POLL_INTERVAL_MS);
      await failed?.start();
      await untilReplicated(options);
    },
    stop: () => stopServers([...sentinels, ...servers], folder),
  };
}

/** Resolves when both replicas follow the primary. */
async function untilReplicated(primaryOptions: Omit<RedisOptions, "replyMapping">): Promise<void> {
  const primary = connectTo(primaryOptions);
  while (((await primary.info("replication")).match(/state=online/g) ?? []).length < 2) await sleep(POLL_INTERVAL_MS);
  primary.disconnect();
}

async function stopServers(servers: readonly RedisProcess[], folder: string): Promise<void> {
  await Promise.all(servers.map((server) => server.kill()));
  await rm(folder, { recursive: true, force: true });
}

/** Connects with the default settings of ioredis, apart from those that BullMQ requires. */
function connectTo(options: Omit<RedisOptions, "replyMapping">): Redis {
  const redis = new Redis(options);
  redis.on("error", () => {}); // It connects again.
  return redis;
}

function clientOf(servers: readonly RedisOptions[]): SystemClient {
  const forLocks = servers.map(connectTo);
  const redlock = createRedlock(forLocks);
  const forJobs = connectTo({ ...servers[0], maxRetriesPerRequest: null });
  const queue = new Queue(QUEUE, { connection: forJobs, defaultJobOptions: { removeOnComplete: true } });
  queue.on("error", () => {});
  let worker: Worker | undefined;
  return {
    withLock: (name, work) => redlock.using([name], LOCK_TTL_MS, (signal) => work({ signal, fencingToken: null })),
    async addJob(id) {
      await queue.add("job", id);
    },
    async runJobs({ concurrency, run, onDone }) {
      worker = new Worker(QUEUE, (job) => run(job.data), { connection: forJobs, concurrency });
      worker.on("error", () => {});
      worker.on("completed", (job) => onDone?.(job.data));
      await worker.waitUntilReady();
    },
    countJobs: () => queue.getJobCountByTypes("waiting", "active", "delayed"),
    async close() {
      await worker?.close(true);
      for (const redis of [...forLocks, forJobs]) redis.disconnect();
    },
  };
}
