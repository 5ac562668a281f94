/**
 * A rolling upgrade: the founding members start with an old version of the program, and are restarted one by one. A
 * rollback takes a node back to the old version for some time.
 */

import type { RawMachine } from "../../../src/machine/index.ts";
import type { Host } from "./host.ts";
import type { ClusterContext } from "./settings.ts";

export interface RollingUpgradeOptions {
  createMachine(): RawMachine;
  /** Creates the state machine of an old version, with which the cluster starts; null for the newest version. */
  readonly createOldMachine: (() => RawMachine) | null;
}

/** The part of a simulated cluster that an upgrade uses. A node that was stopped starts again by itself. */
export interface UpgradedCluster {
  shutDown(id: string): boolean;
  kill(id: string): boolean;
}

/** All nodes are upgraded within this time. */
const MAX_UPGRADE_MS = 2_500;
/**
 * The share of upgrades with a rollback. Such an upgrade ends early, and its rollback starts at a time in the range
 * `ROLLBACK_MS`.
 */
const ROLLBACK_CHANCE = 0.5;
const ROLLBACK_MS = { min: 1_000, max: 1_600 };
const RETRY_MS = 50;

export class RollingUpgrade {
  readonly #context: ClusterContext;
  readonly #hosts: ReadonlyMap<string, Host>;
  readonly #cluster: UpgradedCluster;
  readonly #options: RollingUpgradeOptions;
  /** For each node that runs the old version, the time of its upgrade. */
  readonly #upgradesMs = new Map<string, number>();
  readonly #hasRollback: boolean;
  #isComplete = false;

  constructor(
    context: ClusterContext,
    hosts: ReadonlyMap<string, Host>,
    cluster: UpgradedCluster,
    options: RollingUpgradeOptions,
  ) {
    this.#context = context;
    this.#hosts = hosts;
    this.#cluster = cluster;
    this.#options = options;
    this.#hasRollback = options.createOldMachine !== null && context.prng.chance(ROLLBACK_CHANCE);
  }

  /** Lets a founding member start with the old version, if there is one. */
  schedule(host: Host): void {
    const { prng, scheduler } = this.#context;
    this.#useOldVersion(host, prng.between(0, this.#hasRollback ? ROLLBACK_MS.min / 2 : MAX_UPGRADE_MS));
    if (!this.#hasRollback) return;
    const [atMs, forMs] = [prng.between(ROLLBACK_MS.min, ROLLBACK_MS.max), prng.between(0, MAX_UPGRADE_MS)];
    scheduler.schedule(atMs, "workload", null, () => void (this.#isComplete || this.rollBack(host.id, forMs)));
  }

  /** Restarts a node with the old version, and upgrades it again later. Returns false if that is not possible. */
  rollBack(id: string, forMs: number): boolean {
    const host = this.#hosts.get(id);
    if (host === undefined || host.runsOldVersion || host.node === null) return false;
    return this.#useOldVersion(host, forMs) && this.#cluster.shutDown(id);
  }

  /** Called when a node has stopped with `DATA_TOO_NEW`. The node uses the new version from its next start on. */
  handleOutdated(id: string): void {
    this.#upgradesMs.delete(id);
  }

  /** Restarts all nodes that run the old version. */
  complete(): void {
    this.#isComplete = true;
    this.#upgradesMs.clear();
    for (const { id, runsOldVersion } of this.#hosts.values()) if (runsOldVersion) this.#cluster.kill(id);
  }

  /** Returns true if a node that starts now uses the old version. */
  isOld(id: string): boolean {
    return this.#context.scheduler.nowMs < (this.#upgradesMs.get(id) ?? 0);
  }

  createMachine(id: string): RawMachine {
    const { createMachine, createOldMachine } = this.#options;
    return createOldMachine !== null && this.isOld(id) ? createOldMachine() : createMachine();
  }

  /** Makes the host start the old version for the next `forMs`. Returns false if there is no old version. */
  #useOldVersion(host: Host, forMs: number): boolean {
    const { scheduler } = this.#context;
    if (this.#options.createOldMachine === null) return false;
    this.#upgradesMs.set(host.id, scheduler.nowMs + forMs);
    scheduler.schedule(forMs, "workload", null, () => this.#restart(host));
    return true;
  }

  #restart(host: Host): void {
    if (!host.runsOldVersion || host.process === null || host.isShuttingDown) return;
    if (this.#cluster.shutDown(host.id)) return;
    this.#context.scheduler.schedule(RETRY_MS, "workload", null, () => this.#restart(host));
  }
}
