/**
 * Read errors in payload files that last longer than the visibility timeout, while a supervisor restarts each process
 * whose node has stopped.
 *
 * The cluster assigns a job before the leader reads its data. So the leader has to respond without the data, and keep
 * running until the worker has given the job back. If it repeated the read and then stopped, as it does for its log,
 * the workers in its process would end with it, and their jobs would lose an attempt.
 */

// @slow @full-tier

import * as assert from "uvu/assert";
import type { Environment } from "../../src/base/environment.ts";
import { type Client, type ClusterNode, connect, join, saveBackup } from "../../src/index.ts";
import { MemoryNetwork } from "../../src/os/network/memory-network.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { MemoryDatabase } from "../backends/postgres/simulation/database.ts";
import { KillableProcess } from "../storage/kills/process.ts";
import { inMemoryTables, type TestStorage } from "../storage/kills/storages.ts";
import { eventually } from "../support/network.ts";
import { urlOf } from "../support/nodes.ts";
import { failReads, INJECTED_READ_ERROR } from "../support/read-errors.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";
import { dataOf, find, MAX_LOG_BYTES, range, THREE } from "./payload-hosts.ts";

const test = suite("lasting read errors");

const JOB_COUNT = 100;
/** The fault lasts for this many rounds, which is four times the default visibility timeout. */
const ROUNDS = 10;
const ROUND_MS = 12_000;
const RESTART_MS = 1_000;
/** Each restart can add 8 s to its round, because `close` waits for the workers. */
const TIMEOUT_MS = 600_000;
const limits = { maxLogBytes: MAX_LOG_BYTES };

/** Processes with a node, each under a supervisor, and further processes with only a client. */
class Deployment {
  /** The latest node of each host. */
  readonly nodes = new Map<string, ClusterNode>();
  readonly database = new MemoryDatabase();
  onStart: (node: ClusterNode) => void = () => {};
  readonly #ids: readonly string[];
  readonly #tables: TestStorage["database"];
  readonly #network = new MemoryNetwork();
  readonly #disks = new Map<string, MemoryDisk>();
  readonly #processes: KillableProcess[] = [];
  #isClosed = false;

  constructor(ids: readonly string[], hasPostgres: boolean) {
    this.#ids = ids;
    this.#tables = hasPostgres ? inMemoryTables(this.database).database : undefined;
    for (const id of ids) void this.#supervise(id);
  }

  diskOf(host: string): MemoryDisk {
    const disk = this.#disks.get(host) ?? new MemoryDisk();
    this.#disks.set(host, disk);
    return disk;
  }

  connect(): Promise<Client> {
    const [process, environment] = this.#spawn("client");
    const storage = this.#tables?.storageOf(process);
    return storage ? connect({ environment, storage }) : connect({ environment, nodes: this.#ids.map(urlOf) });
  }

  async #supervise(id: string): Promise<void> {
    const nodes = this.#ids.map((one) => ({ id: one, url: urlOf(one) }));
    for (; !this.#isClosed; await sleep(RESTART_MS)) {
      const [process, environment] = this.#spawn(id);
      const storage = this.#tables?.storageOf(process);
      const node = await (storage
        ? join({ environment, storage, config: { limits } })
        : join({ environment, id, dataDir: "/data", config: { cluster: "conclave", nodes, limits } }));
      this.nodes.set(id, node);
      this.onStart(node);
      await node.stopped;
      await node.close(); // Lets the workers give their jobs back, if they can.
      await process.kill();
    }
  }

  #spawn(host: string): [KillableProcess, Environment] {
    const process = new KillableProcess();
    const name = `${host}#${this.#processes.push(process)}`;
    process.releases.add(() => this.#network.breakOff(name));
    const own = { clock: process.clock, network: this.#network.at(name), disk: process.useDisk(this.diskOf(host)) };
    return [process, { ...realEnvironment, ...own }];
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true;
    await Promise.all(this.#processes.map((process) => process.kill()));
  }
}

/** Starts a fault, and returns the functions that end it. */
type Fault = (deployment: Deployment) => (() => void)[];

const inEveryFile: Fault = (deployment) => [...deployment.nodes.keys()].map((id) => failReads(deployment.diskOf(id)));

const inOneFileOf =
  (role: "leader" | "follower"): Fault =>
  (deployment) => {
    const [id = ""] = [...deployment.nodes].find(([, node]) => node.status().role === role) ?? [];
    const [path] = find(deployment.diskOf(id), 0) ?? [];
    assert.ok(path, `no ${role} has a payload file`);
    return [failReads(deployment.diskOf(id), { path })];
  };

const inPostgres: Fault = ({ database }) => {
  const execute = database.execute.bind(database);
  const hasPayloads = (file: unknown) => database.tables.files.get(file)?.name?.toString().startsWith("payloads-");
  const error = Object.assign(new Error(INJECTED_READ_ERROR), { severity: "ERROR", code: "58030" });
  database.execute = (text, values, session) =>
    text.includes("AS ranges") && (values[2] as unknown[]).some(hasPayloads)
      ? Promise.reject(error)
      : execute(text, values, session);
  return [() => Object.assign(database, { execute })];
};

interface Scenario {
  readonly ids: readonly string[];
  readonly fault: Fault;
  /** True if another node can read the data, so that no job has to wait for the end of the fault. */
  readonly hasCopy?: boolean;
}

const SCENARIOS: Record<string, Scenario> = {
  "a single node can read no payload file": { ids: ["n1"], fault: inEveryFile },
  "three nodes can read no payload file": { ids: THREE, fault: inEveryFile },
  "the leader can't read one payload file": { ids: THREE, fault: inOneFileOf("leader"), hasCopy: true },
  "a follower can't read one payload file": { ids: THREE, fault: inOneFileOf("follower"), hasCopy: true },
  "one process can read no payload from PostgreSQL": { ids: ["n1"], fault: inPostgres },
  "three processes can read no payload from PostgreSQL": { ids: THREE, fault: inPostgres },
};

/** @param hasRestarts one process is closed in each round, even if its node has not stopped by itself */
async function run({ ids, fault, hasCopy = false }: Scenario, hasOwnWorkers: boolean, hasRestarts: boolean) {
  collectWarningsStartingWith("");
  await using deployment = new Deployment(ids, fault === inPostgres);
  await eventually("all nodes", () => deployment.nodes.size === ids.length);
  const client = await deployment.connect();
  const queue = client.queue<string>("q", { defaultJobOptions: { attempts: 1 } });
  for (const i of range(JOB_COUNT)) await queue.push(dataOf(i), { id: `${i}` });
  await saveBackup(client, "/backups/one", { disk: new MemoryDisk(["/backups"]) }); // Moves the payloads into files.
  await sleep(1_000);

  const heals = fault(deployment);
  const starts: (readonly [id: number, data: string, attempt: number])[] = [];
  const work = (owner: { readonly client: Client }): void => {
    const options = { concurrency: 10, onError() {} };
    owner.client.queue<string>("q").work((job) => void starts.push([Number(job.id), job.data, job.attempt]), options);
  };
  if (hasOwnWorkers) {
    deployment.onStart = work;
    for (const node of deployment.nodes.values()) work(node);
  } else work({ client: await deployment.connect() });
  for (const round of range(ROUNDS)) {
    await sleep(ROUND_MS);
    if (hasRestarts) await deployment.nodes.get(ids[round % ids.length] ?? "")?.close();
  }
  assert.is(starts.length === JOB_COUNT, hasCopy, `${starts.length} jobs have started during the fault`);

  for (const heal of heals) heal();
  await Promise.all(range(JOB_COUNT).map((i) => queue.result(`${i}`, { timeoutMs: 120_000 })));
  assert.equal(
    starts.sort(([a], [b]) => a - b).map(([id, data]) => [id, data]),
    range(JOB_COUNT).map((i) => [i, dataOf(i)]),
  );
  // A stall counts as an attempt. With PostgreSQL, a job can stall once, because the response waits for the read.
  const late = starts.filter(([, , attempt]) => attempt > (fault === inPostgres ? 2 : 1));
  assert.is(late.length, 0, `${late.length} jobs have lost an attempt`);
}

for (const [name, scenario] of Object.entries(SCENARIOS)) {
  const promise = scenario.fault === inPostgres ? "no job fails" : "no job loses an attempt";
  for (const hasOwnWorkers of [true, false]) {
    for (const hasRestarts of [false, true]) {
      const workers = `workers in ${hasOwnWorkers ? "the process of each node" : "another process"}`;
      test.virtual(
        `${promise} while ${name}, with ${workers}${hasRestarts ? ", and restarts" : ""}`,
        () => run(scenario, hasOwnWorkers, hasRestarts),
        { timeoutMs: TIMEOUT_MS },
      );
    }
  }
}

test.run();
