/** The nodes and the jobs of one attempt of an operation. The node n1 has the storage under test. */

import * as assert from "uvu/assert";
import { sleep } from "../../../src/base/async/wait.ts";
import type { Disk, Environment } from "../../../src/base/environment.ts";
import { MIN_LOG_BYTES } from "../../../src/base/limits.ts";
import {
  type Client,
  type ClusterNode,
  type ConclaveError,
  type FixedHostsOptions,
  join,
  saveBackup,
} from "../../../src/index.ts";
import { MemoryNetwork } from "../../../src/os/network/memory-network.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import type { NodeEvent } from "../../../src/server/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { urlOf } from "../../support/nodes.ts";
import { KillableProcess } from "./process.ts";
import type { TestStorage } from "./storages.ts";

type StartOptions = Pick<FixedHostsOptions, "restore" | "forceNewCluster" | "joinUrls">;

/** Two jobs fill a segment of the log. */
const dataOf = (id: string): string => `data of ${id};`.padEnd(2_000, "x");
const limits = { maxLogBytes: MIN_LOG_BYTES };

export class Trial {
  readonly storage: TestStorage;
  readonly network = new MemoryNetwork();
  /** The path of a backup on the host of n1. */
  readonly backup: string;
  /** The events of all processes of n1. */
  readonly events: NodeEvent["type"][] = [];
  /** The configured nodes. */
  ids: readonly string[] = ["n1"];
  /** Makes n1 a replica with `discover`. */
  claim: ((id: string) => boolean) | null = null;
  /** See `KillableProcess.onStep`. */
  onStep: (step: string) => void = () => {};
  /** The environment of the latest process of n1. */
  environment: Environment = realEnvironment;
  readonly #processes = new Map<string, KillableProcess>();
  readonly #nodes = new Map<string, ClusterNode>();
  readonly #disks = new Map<string, Disk>();
  /** Whether each job has to exist. A job is not listed while the response to a call for it is missing. */
  readonly #jobs = new Map<string, boolean>();
  readonly #failed = Promise.withResolvers<ConclaveError>();
  #lastId = 0;

  constructor(storage: TestStorage) {
    this.storage = storage;
    this.backup = `${storage.folder}/backup`;
  }

  /** Resolves when a node of n1 has stopped with an error. */
  get failed(): Promise<ConclaveError> {
    return this.#failed.promise;
  }

  get isRunning(): boolean {
    return (this.#nodes.get("n1")?.status().role ?? "stopped") !== "stopped";
  }

  async start(id = "n1", options: StartOptions = {}): Promise<void> {
    const [process, name] = [new KillableProcess(), `${id}#${++this.#lastId}`];
    this.#processes.set(id, process);
    this.#nodes.delete(id);
    process.releases.add(() => this.network.breakOff(name));
    const isTested = id === "n1";
    const disk = isTested ? this.storage.disk : (this.#disks.get(id) ?? new MemoryDisk());
    this.#disks.set(id, disk);
    const own = { clock: process.clock, network: this.network.at(name), disk: process.useDisk(disk) };
    const environment = { ...realEnvironment, ...own };
    if (isTested) {
      process.onStep = (step) => this.onStep(step);
      this.environment = environment;
    }
    const common = { ...options, environment, onEvent: ({ type }: NodeEvent) => isTested && this.events.push(type) };
    const storage = isTested && this.storage.database?.storageOf(process);
    const config = { cluster: "conclave", nodes: this.ids.map((one) => ({ id: one, url: urlOf(one) })), limits };
    const place = this.claim === null ? { id, config } : { discover: "10.0.0.1:7000", claim: this.claim };
    const joined = storage
      ? join({ ...common, storage, config: { limits } })
      : join({ ...common, ...place, url: urlOf(id), dataDir: this.storage.folder });
    const node = await joined;
    if (isTested) void node.stopped.then((error) => error && this.#failed.resolve(error));
    this.#nodes.set(id, node);
  }

  /** Checks that n1, which has failed, has reported that, and that it leaves no file, lock or timer behind. */
  async checkEnd(): Promise<void> {
    const node = this.#nodes.get("n1");
    await node?.close().catch(() => {});
    await node?.stopped;
    await sleep(realEnvironment.clock, 100); // `until` ends in this time.
    const [_network, ...others] = this.#processes.get("n1")?.releases ?? [];
    assert.is(others.length, 0, `not released: ${others}`);
  }

  node(id = "n1"): ClusterNode {
    const node = this.#nodes.get(id);
    assert.ok(node, `${id} has not started`);
    return node;
  }

  async kill(id = "n1"): Promise<void> {
    await this.#processes.get(id)?.kill();
    if (id === "n1") this.storage.afterKill?.();
  }

  /** Waits in the process of n1, so a kill ends the wait for good. */
  async until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
    const { clock } = this.environment;
    for (const endMs = clock.nowMs() + 60_000; !(await isDone()); await sleep(clock, 50)) {
      assert.ok(clock.nowMs() < endMs, `waited in vain for ${what}: ${this.events.slice(-5)}`);
      assert.ok(this.isRunning, `n1 has stopped before ${what}`);
    }
  }

  async addJobs(count: number, { client } = this.node()): Promise<void> {
    for (let i = 0; i < count; i++) {
      const id = `job-${++this.#lastId}`;
      await client.queue("q").push(dataOf(id), { id });
      this.#jobs.set(id, true);
    }
  }

  /** Removes the oldest jobs. */
  async removeJobs(count: number, { client } = this.node()): Promise<void> {
    for (const [id] of [...this.#jobs].filter(([, exists]) => exists).slice(0, count)) {
      this.#jobs.delete(id);
      await client.queue("q").remove(id);
      this.#jobs.set(id, false);
    }
  }

  /** Makes the node write a snapshot, by asking it for a backup. */
  async snapshot({ client } = this.node()): Promise<void> {
    await saveBackup(client, "/unused/backup", { disk: new MemoryDisk(["/unused"]) });
  }

  /** Checks that every acknowledged call has taken effect, and that all jobs have their data. */
  async checkJobs(client: Client = this.node().client): Promise<void> {
    const jobs = await client.queue("q").getJobs({ state: "waiting", limit: 1_000 });
    for (const { id, data } of jobs) assert.ok(data === dataOf(id), `${id} has lost its data`);
    const ids = new Set(jobs.map(({ id }) => id));
    for (const [id, exists] of this.#jobs) assert.is(ids.has(id), exists, `${id} ${exists ? "is lost" : "is back"}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#processes.values()].map((process) => process.kill()));
  }
}
