/**
 * The first start of a cluster in the profile `bootstrapped`. The nodes start at different times, some of them before
 * the command `bootstrap` runs. The command sometimes crashes, and is then repeated. The simulated operator also makes
 * mistakes: bootstrapping a second node, or later a member that has lost its disk.
 */

import { hasCode } from "../../../src/base/errors.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { bootstrapNode } from "../../../src/server/index.ts";
import type { CrashOptions } from "../../../src/tools/testing/memory-disk.ts";
import { isFoundedBy } from "../../../src/transport/protocol/cluster-id.ts";
import type { ServerDisks } from "../checkers/server-disks.ts";
import type { Prng } from "../engine/prng.ts";
import { Process } from "../engine/process.ts";
import { type Host, readIdentity } from "./host.ts";
import { CLUSTER, type ClusterContext, getUrl } from "./settings.ts";

/** The part of a simulated cluster that the scenario uses. */
export interface BootstrappedCluster {
  start(id: string): void;
  kill(id: string): boolean;
  crash(id: string, remains: CrashOptions): boolean;
  loseDisk(id: string): void;
  canLoseData(id: string): boolean;
  readonly disks: { randomCrash(id: string, prng: Prng): CrashOptions };
}

/** The nodes start, and are bootstrapped, within this time. */
const MAX_START_MS = 1_500;
const MAX_MISTAKE_MS = 6_000;
const MAX_RETRY_MS = 200;
const CRASH_CHANCE = 0.3;
const MAX_CRASH_MS = 5;
const MISTAKE_CHANCE = 0.5;
/** Stands for the id of a cluster that its founding members have started without a bootstrap. */
const FOUNDED = "founded";

export class BootstrapScenario {
  readonly #context: ClusterContext;
  readonly #hosts: ReadonlyMap<string, Host>;
  readonly #cluster: BootstrappedCluster;
  readonly #servers: Pick<ServerDisks, "revokeAdmission">;
  readonly #prng: Prng;
  /** The id of the first leader's cluster. Null until a leader was elected. */
  #clusterId: string | null = null;
  /** The processes of the command `bootstrap`. */
  readonly #commands = new WeakSet<Process>();
  #isStopped = false;

  constructor(
    context: ClusterContext,
    hosts: ReadonlyMap<string, Host>,
    cluster: BootstrappedCluster,
    servers: Pick<ServerDisks, "revokeAdmission">,
    prng: Prng,
  ) {
    this.#context = context;
    this.#hosts = hosts;
    this.#cluster = cluster;
    this.#servers = servers;
    this.#prng = prng;
  }

  start(): void {
    const prng = this.#prng;
    const ids = [...this.#hosts.keys()];
    for (const id of ids) this.#schedule(prng.chance(0.5) ? 0 : MAX_START_MS, () => this.#cluster.start(id));
    const first = prng.pick(ids);
    const second = prng.pick(ids.filter((id) => id !== first));
    const bootstrapped = prng.chance(MISTAKE_CHANCE) ? [first, second] : [first];
    this.#schedule(MAX_START_MS, () => {
      for (const id of bootstrapped) this.#bootstrap(id);
    });
    if (prng.chance(MISTAKE_CHANCE)) this.#schedule(MAX_MISTAKE_MS, () => this.#bootstrapWiped(prng.pick(ids)));
    this.#schedule(MAX_MISTAKE_MS, () => this.#correct());
  }

  /** Ends the bootstraps that are in progress, and repairs the operator's mistakes. */
  stop(): void {
    this.#isStopped = true;
    for (const [id, { process }] of this.#hosts) {
      if (process === null || !this.#commands.has(process)) continue;
      this.#cluster.kill(id);
      // The last writes of the killed command might reach the disk only after `#correct` has read the disk.
      if (this.#clusterId !== null) this.#deleteData(id);
    }
    this.#correct();
  }

  /** Reports a violation if nodes of two clusters are elected. */
  checkLeader(id: string): void {
    const clusterId = this.#getClusterId(id);
    if (!this.#isStopped && this.#clusterId === null && clusterId === FOUNDED && this.#prng.chance(MISTAKE_CHANCE))
      this.#loseFirstLeader(id);
    this.#clusterId ??= clusterId;
    if (clusterId !== this.#clusterId) this.#context.report("one-cluster", `${id} leads a second cluster`);
  }

  /**
   * Returns true if a node has the data of a different cluster than the first leader. Such a node is allowed to stop.
   */
  isInOtherCluster(id: string): boolean {
    const clusterId = this.#getClusterId(id);
    return this.#clusterId !== null && clusterId !== null && clusterId !== this.#clusterId;
  }

  /** True once no founding member can join another cluster. Until then, faults must not destroy the data of a node. */
  get isComplete(): boolean {
    const clusterIds = [...this.#hosts.values()]
      .filter((host) => host.isFoundingMember)
      .map(({ id }) => this.#getClusterId(id));
    // A node without an id counts as `FOUNDED`, because without a bootstrap the members know each other.
    return this.#clusterId !== null && clusterIds.every((clusterId) => (clusterId ?? FOUNDED) === this.#clusterId);
  }

  /** Deletes the data of the nodes that belong to another cluster, as their error advises. They restart later. */
  #correct(): void {
    const clusterIds = new Map([...this.#hosts.keys()].map((id) => [id, this.#getClusterId(id)]));
    if (this.#clusterId !== null) {
      for (const id of clusterIds.keys()) if (this.isInOtherCluster(id)) this.#deleteData(id);
    } else if (this.#isStopped && new Set([...clusterIds.values()].map((clusterId) => clusterId ?? FOUNDED)).size > 1) {
      // No bootstrapped node has a majority. There is no data yet, so all nodes can start again.
      for (const [id, host] of this.#hosts) {
        this.#servers.revokeAdmission(host.durableLog); // Its votes no longer count.
        this.#deleteData(id);
        Object.assign(host, { dataState: "intact", hasLostDisk: false, hasLostRegisteredDisk: false });
      }
    }
  }

  #deleteData(id: string): void {
    this.#cluster.crash(id, {});
    this.#cluster.loseDisk(id);
  }

  /**
   * Returns the id of a node's cluster, or `FOUNDED`. Returns null if the node has not yet joined a cluster or voted.
   */
  #getClusterId(id: string): string | null {
    const host = this.#hosts.get(id);
    const clusterId = host === undefined ? null : (readIdentity(host.disk, id)?.clusterId ?? null);
    const founders = [...this.#hosts.values()].filter(({ isFoundingMember }) => isFoundingMember);
    if (clusterId === null || !isFoundedBy(clusterId, founders)) return clusterId;
    return host?.raft?.role.name !== "leader" && host?.durableLog.term === 0 ? null : FOUNDED;
  }

  /**
   * Wipes and bootstraps the first leader, before some members have heard of it. These members must not join the new
   * cluster that results.
   */
  #loseFirstLeader(leader: string): void {
    for (const { id, raft } of this.#hosts.values()) if (raft?.term === 0) this.#cluster.crash(id, {});
    this.#schedule(MAX_MISTAKE_MS / 10, () => this.#bootstrapWiped(leader));
  }

  #bootstrapWiped(id: string): void {
    if (!this.#cluster.canLoseData(id) || !this.#cluster.crash(id, {})) return;
    this.#cluster.loseDisk(id);
    this.#bootstrap(id);
  }

  /** Runs the command `bootstrap` on a host. Repeats the command after a crash or a disk error. */
  #bootstrap(id: string): void {
    const host = this.#hosts.get(id);
    if (host === undefined) return;
    this.#cluster.kill(id);
    const { scheduler, network } = this.#context;
    const process = new Process(scheduler, network, this.#prng.fork(), { name: id, memoryDisk: host.disk });
    this.#commands.add(process);
    host.process = process; // So that the node does not start.
    const members = [...this.#hosts.values()].filter(({ isFoundingMember }) => isFoundingMember);
    const retry = (): void => this.#schedule(MAX_RETRY_MS, () => this.#bootstrap(id));
    bootstrapNode({
      environment: process.environment,
      machine: new KeyValueMachine(),
      cluster: CLUSTER,
      id,
      members: members.map((member) => ({ id: member.id, url: getUrl(member.id) })),
      dataDir: `/${id}`,
    }).then(
      () => this.#cluster.kill(id),
      (error: unknown) => {
        if (!process.isAlive) return;
        this.#cluster.kill(id);
        const hasConflict = hasCode(error, "WRONG_CLUSTER") && this.isInOtherCluster(id);
        if (hasCode(error, "DISK_FULL", "DISK_FAILED")) retry();
        else if (!hasConflict && !hasCode(error, "INVALID_ARGUMENT")) {
          this.#context.report("no-unexpected-error", `${id} was not bootstrapped: ${String(error)}`);
        }
      },
    );
    if (!this.#prng.chance(CRASH_CHANCE)) return;
    this.#schedule(MAX_CRASH_MS, () => {
      if (!process.isAlive) return;
      this.#cluster.crash(id, this.#cluster.disks.randomCrash(id, this.#prng));
      retry();
    });
  }

  #schedule(maxDelayMs: number, act: () => void): void {
    this.#context.scheduler.schedule(this.#prng.between(0, maxDelayMs), "fault", null, () => {
      if (!this.#isStopped) act();
    });
  }
}
