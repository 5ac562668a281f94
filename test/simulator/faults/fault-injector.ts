/** Injects faults into a simulated cluster. `FAULTS` describes each of them. */

import type { CriticalMoment } from "../cluster/node-start.ts";
import { ABNORMAL_CLOSURE } from "../engine/connection.ts";
import type { Direction } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";
import { LastingFaults } from "./lasting-faults.ts";
import type { FaultInjectorOptions } from "./options.ts";
import { FAULT_PROFILES, type FaultKind, type FaultProfile, formatMs } from "./profiles.ts";

const RESTART_MS = 2;
const MAX_DOUBLE_CRASH_MS = 600;
const MAX_SNAPSHOT_OPERATIONS = 12;
const MAX_CLOCK_JUMP_MS = 3_600_000;
/** Far shorter than the time for which a node repeats a read of its log. */
const MAX_READ_ERRORS_MS = 2_000;
const MAX_FREE_BYTES = 2_048;
/** The share of full disks that stay full until recovery. */
const FULL_UNTIL_RECOVERY = 0.2;
/** The approximate size of the response to a heartbeat, including its envelope. */
const RESPONSE_BYTES = 50;
/** In the fault `stale-leader`, each response to the leader takes this many heartbeat intervals to transmit. */
const HEARTBEATS_PER_RESPONSE = 4;
/** Longer than the time to live of most locks in the workload, so that clients lose their locks. */
const MAX_CLIENT_FAULT_MS = 1_200;
const CLIENT_DELAY_MS = { min: 30, max: 150 };
/** Longer than most restarts. */
const ROLLBACK_MS = { min: 500, max: 4_000 };
/**
 * The handshake that opens a connection has four messages, so the proxy ends a connection during the handshake or soon
 * after it.
 */
const MAX_PROXY_MESSAGES = 6;
/** A reset, or a close frame: normal, going away, internal error, service restart. */
const PROXY_CLOSE_CODES = [ABNORMAL_CLOSURE, ABNORMAL_CLOSURE, 1000, 1001, 1011, 1012];
/** Longer than the timeouts of most calls. */
const MAX_PROXY_MS = 6_000;

export class FaultInjector {
  readonly #options: FaultInjectorOptions;
  readonly #profile: FaultProfile;
  readonly #lasting: LastingFaults;
  /** The faults of the kind `needless-election` that have not ended yet. */
  readonly #pendingElections = new Set<object>();
  /** The number of scheduled steps: second parts of faults, and their ends. */
  #pendingSteps = 0;
  #isStopped = false;

  constructor(options: FaultInjectorOptions) {
    this.#options = options;
    this.#profile = FAULT_PROFILES[options.profile];
    this.#lasting = new LastingFaults(options);
  }

  /** Cancels the remaining steps of all faults. */
  stop(): void {
    this.#isStopped = true;
    this.#lasting.stop();
    this.#pendingElections.clear();
    this.#options.cluster.removeListeners();
  }

  /** True if all faults have ended. */
  get isIdle(): boolean {
    return this.#pendingElections.size === 0 && this.#pendingSteps === 0;
  }

  randomDurationMs(prng: Prng): number {
    const { durations, maxDurationMs } = this.#profile;
    return prng[durations](1, maxDurationMs * this.#options.timeScale);
  }

  /** Returns a description of what was done, or null if the fault is not possible now. */
  inject(kind: FaultKind, prng: Prng): string | null {
    if (kind === "client-pause" || kind === "slow-client") {
      const name = this.#options.workers.pickClient(prng);
      if (name === null) return null;
      return kind === "client-pause" ? this.#pauseClient(name, prng) : this.#slowClient(name, prng);
    }
    const id = this.#pickNode(prng);
    if (id === null) return null;
    return this.#injectAt(id, kind, prng, this.randomDurationMs(prng));
  }

  #failReads(ids: readonly string[], prng: Prng, durationMs: number): string {
    for (const id of ids) this.#schedule(durationMs, this.#options.cluster.disks.failReads(id, prng));
    return `reads fail on ${ids.join(", ")} for ${formatMs(durationMs)}`;
  }

  /** Returns this node or the leader, followed by none, some or all of the other nodes. */
  #pickSeveral(id: string, prng: Prng): string[] {
    const first = prng.chance(0.5) ? (this.#options.cluster.leader ?? id) : id;
    const share = prng.pick([0, 0.5, 1]);
    return [first, ...this.#nodesExcept(first).filter(() => prng.chance(share))];
  }

  #injectAt(id: string, kind: FaultKind, prng: Prng, durationMs: number): string | null {
    const { cluster, network, workers } = this.#options;
    const { leader } = cluster;
    switch (kind) {
      case "kill":
        return cluster.kill(id) ? id : null;
      case "crash":
        return this.#crash(id, prng) ? id : null;
      case "double-crash":
        return this.#crashTwice(id, prng);
      case "snapshot-crash":
        return this.#crashAtSnapshot(prng);
      case "shutdown":
        return cluster.shutDown(id) ? id : null;
      case "disk-loss":
        if (!cluster.canLoseData(id) || !this.#crash(id, prng)) return null;
        cluster.loseDisk(id);
        return id;
      case "disk-corruption":
        if (!cluster.canLoseData(id) || !this.#crash(id, prng)) return null;
        return cluster.disks.corrupt(id, prng) ? id : `${id}, only a crash: its log is too short`;
      case "bit-rot":
        return cluster.canLoseData(id) ? cluster.disks.corruptWhileRunning(id, prng) : null;
      case "payload-damage": {
        const ids = this.#pickSeveral(id, prng);
        const damage = cluster.disks.damagePayloads(ids, prng);
        if (damage === null || prng.chance(0.7)) return damage;
        return `${damage}; ${this.#failReads(this.#nodesExcept(ids[0] ?? id), prng, MAX_READ_ERRORS_MS)}`;
      }
      case "read-errors":
        return this.#failReads(this.#pickSeveral(id, prng), prng, Math.min(durationMs, MAX_READ_ERRORS_MS));
      case "pause": {
        const process = cluster.getProcess(id);
        process?.pause(durationMs);
        return process === null ? null : `${id} for ${formatMs(durationMs)}`;
      }
      case "clock-jump": {
        const byMs = Math.round(prng.between(-MAX_CLOCK_JUMP_MS, MAX_CLOCK_JUMP_MS));
        const process = cluster.getProcess(id);
        process?.adjustWallClock(byMs);
        return process === null ? null : `${id} by ${formatMs(byMs)}`;
      }
      case "isolation":
        return this.#partition([id], this.#nodesExcept(id), durationMs);
      case "one-way-partition": {
        const others = this.#nodesExcept(id).filter(() => prng.chance(0.7));
        return this.#partition([id], others, durationMs, "one-way");
      }
      case "lost-heartbeats":
        return leader === null || leader === id ? null : this.#partition([leader], [id], durationMs, "one-way");
      case "link-down":
        return this.#partition([id], [prng.pick(this.#nodesExcept(id))], durationMs);
      case "election-isolation":
        return this.#isolateAt(prng.pick(["leader-elected", "election-started"]), durationMs);
      case "needless-election":
        return this.#causeNeedlessElection(durationMs);
      case "stale-leader":
        return this.#leaveStaleLeader(prng, durationMs);
      case "stale-leader-after-transfer":
        return this.#leaveStaleLeaderAfterTransfer(prng, durationMs);
      case "restarted-voters":
        return this.#restartVoters(id, durationMs);
      case "partition": {
        // The sides include the clients and the directory service, so some clients do not learn of a new leader.
        const side = cluster.hosts.filter(() => prng.chance(0.5));
        const others = cluster.hosts.filter((host) => !side.includes(host));
        return this.#partition(side, others, durationMs);
      }
      case "slow-link":
        return this.#slowLink(id, prng, durationMs);
      case "connection-reset":
      case "half-open-connection": {
        const other = prng.pick(this.#nodesExcept(id));
        network.reset(id, other, kind === "connection-reset");
        return `${id} - ${other}`;
      }
      case "slow-disk": {
        const maxSyncMs = prng.between(20, 400);
        this.#schedule(durationMs, cluster.disks.slowDown(id, maxSyncMs));
        return `${id}, up to ${formatMs(maxSyncMs)} per flush`;
      }
      case "disk-error": {
        const operation = prng.pick(["sync", "sync", "syncFolder", "create", "rename", "read"] as const);
        cluster.disks.failNext(id, operation);
        return `${id}, at the next ${operation}`;
      }
      case "full-disk":
        return this.#fillDisk(id, prng, durationMs);
      case "no-descriptors": {
        const undo = cluster.disks.useUpDescriptors(id);
        if (undo === null) return null;
        this.#schedule(durationMs, undo);
        return `${id} for ${formatMs(durationMs)}`;
      }
      case "directory-crash":
        if (!cluster.directory.kill()) return null;
        this.#schedule(durationMs, () => cluster.directory.start());
        return "";
      case "client-crash":
        return workers.replaceClient(prng);
      case "leadership-transfer":
        if (leader === null) return null;
        cluster.operator.request(leader, { type: "transfer", to: null });
        return "";
      case "membership-change":
        return cluster.operator.changeMembers(prng);
      case "address-change":
        if (!cluster.canChangeAddress || !cluster.canLoseData(id) || !this.#crash(id, prng)) return null;
        cluster.changeAddress(id);
        return `${id} to ${cluster.getUrl(id)}`;
      case "double-apply":
        return cluster.applyTwice(id) ? id : null;
      case "power-loss":
        return cluster.ids.filter((one) => this.#crash(one, prng)).join(" ") || null;
      case "broken-proxy":
        return this.#breakProxy(id, prng);
      case "rollback":
        return this.#rollBack(prng.chance(0.5) ? cluster.endState.nodes : [id], prng);
      case "empty-seed":
      case "rolled-back-disk":
      case "cloned-disk":
        if (!this.#isStopped || !cluster.canLoseData(id)) return null;
        cluster.wrongDisks.inject(kind, id, (delayMs, act) => this.#schedule(delayMs, act));
        return id;
      case "slow-disks":
      case "long-round-trips":
      case "busy-program":
      case "isolated-relay":
      case "long-outage":
      case "idle-period":
        return this.#lasting.inject(kind, prng);
      case "client-pause":
      case "slow-client":
        return null; // Handled by `inject`.
    }
  }

  /** In the calm profile only one follower has a fault at a time. */
  #pickNode(prng: Prng): string | null {
    const { cluster, profile } = this.#options;
    if (profile !== "calm") return prng.pick(cluster.endState.nodes);
    const { leader } = cluster;
    const followers = cluster.ids.filter((id) => id !== leader);
    return leader === null || !this.#isHealthy(leader) ? null : prng.pick(followers);
  }

  /** Returns true if all nodes are running, can reach each other, and follow the leader. */
  #isHealthy(leader: string): boolean {
    const { cluster, network } = this.#options;
    const { ids, rafts } = cluster;
    const isConnected = ids.every((a) => ids.every((b) => a === b || !network.isCut(a, b)));
    if (!isConnected || rafts.size !== ids.length) return false;
    return [...rafts.values()].every(
      ({ role }) => role.name === "leader" || (role.name === "follower" && role.leader === leader),
    );
  }

  #nodesExcept(...ids: readonly string[]): string[] {
    return this.#options.cluster.endState.nodes.filter((id) => !ids.includes(id));
  }

  #randomClients(prng: Prng): string[] {
    return [...this.#options.cluster.clients.clients.keys()].filter(() => prng.chance(0.5));
  }

  #crash(id: string, prng: Prng): boolean {
    const { cluster } = this.#options;
    return cluster.crash(id, cluster.disks.randomCrash(id, prng));
  }

  #crashTwice(id: string, prng: Prng): string | null {
    if (!this.#crash(id, prng)) return null;
    const afterMs = prng.skewed(0, MAX_DOUBLE_CRASH_MS);
    this.#options.cluster.onNextStart(id, () => {
      this.#schedule(afterMs, () => void (this.#isStopped || this.#crash(id, prng)));
    });
    return `${id}, again ${formatMs(afterMs)} after its restart`;
  }

  #crashAtSnapshot(prng: Prng): string {
    const operations = prng.below(MAX_SNAPSHOT_OPERATIONS);
    const wait = (remaining: number): void =>
      this.#options.cluster.onNextMoment("snapshot-written", (id) => {
        if (remaining > 0) wait(remaining - 1);
        else this.#schedule(0, () => void (this.#isStopped || this.#crash(id, prng)));
      });
    wait(operations);
    return `after ${operations + 1} operations on snapshots and old segments`;
  }

  #fillDisk(id: string, prng: Prng, durationMs: number): string {
    const freeBytes = Math.floor(prng.skewed(0, MAX_FREE_BYTES));
    const undo = this.#options.cluster.disks.fill(id, freeBytes);
    if (prng.chance(FULL_UNTIL_RECOVERY)) return `${id}, except ${freeBytes} bytes, until recovery`;
    this.#schedule(durationMs, undo);
    return `${id}, except ${freeBytes} bytes, for ${formatMs(durationMs)}`;
  }

  /** Returns a description, or null if one of the sides is empty. */
  #partition(
    side: readonly string[],
    others: readonly string[],
    durationMs: number,
    direction: Direction = "both-ways",
  ): string | null {
    if (side.length === 0 || others.length === 0) return null;
    this.#schedule(durationMs, this.#options.network.partition(side, others, direction));
    return `${side.join(" ")} ${direction === "one-way" ? ">" : "|"} ${others.join(" ")} for ${formatMs(durationMs)}`;
  }

  #isolate(id: string, durationMs: number): void {
    const others = this.#options.cluster.hosts.filter((host) => host !== id);
    this.#partition([id], others, durationMs);
  }

  #isolateAt(moment: CriticalMoment, durationMs: number): string {
    this.#options.cluster.onNextMoment(moment, (id) => this.#isolate(id, durationMs));
    return `at the next ${moment}, for ${formatMs(durationMs)}`;
  }

  #causeNeedlessElection(durationMs: number): string | null {
    const { cluster } = this.#options;
    const { leader } = cluster;
    if (leader === null) return null;
    const election = {};
    this.#pendingElections.add(election);
    const reconnect = this.#options.network.partition([leader], this.#nodesExcept(leader));
    cluster.onNextMoment("election-started", (id) => {
      reconnect();
      this.#isolate(id, durationMs);
      this.#schedule(durationMs, () => this.#pendingElections.delete(election));
    });
    return `${leader} until an election starts, then the candidate for ${formatMs(durationMs)}`;
  }

  /**
   * Isolates the leader together with some clients. In half of the cases, only the leader's outgoing messages are lost,
   * and delayed responses still arrive. The leader then believes for a while that it reaches a majority, while the
   * other nodes elect a new leader and commit entries.
   */
  #leaveStaleLeader(prng: Prng, durationMs: number): string | null {
    const { cluster, network, timing } = this.#options;
    const { leader, ids, hosts } = cluster;
    if (leader === null) return null;
    // Sometimes isolates the next leader too. Its first entry then conflicts with the uncommitted entries of the old
    // leader (paper, Figure 8).
    if (prng.chance(0.3)) this.#isolateAt("leader-elected", durationMs);
    const clients = this.#randomClients(prng);
    const others = hosts.filter((host) => host !== leader && !clients.includes(host));
    if (prng.chance(0.5)) return this.#partition([leader, ...clients], others, durationMs);
    const slowMs = prng.between(0, timing.electionTimeoutMinMs);
    const cutMs = durationMs + timing.electionTimeoutMaxMs;
    const bytesPerMs = RESPONSE_BYTES / (HEARTBEATS_PER_RESPONSE * timing.heartbeatMs);
    const slowdowns = ids.map((id) => network.slowDown(id, leader, { bytesPerMs }));
    this.#schedule(slowMs, () => {
      if (this.#isStopped) return;
      this.#partition(clients, others, cutMs);
      this.#partition([leader], others, cutMs, "one-way");
    });
    this.#schedule(slowMs + cutMs, () => {
      for (const undo of slowdowns) undo();
    });
    const sides = `${[leader, ...clients].join(" ")} > ${others.join(" ")}`;
    return `${sides} after ${formatMs(slowMs)} for ${formatMs(cutMs)}`;
  }

  #leaveStaleLeaderAfterTransfer(prng: Prng, durationMs: number): string | null {
    const { cluster } = this.#options;
    const { leader } = cluster;
    if (leader === null) return null;
    const side = [leader, ...this.#randomClients(prng)];
    cluster.operator.request(leader, { type: "transfer", to: null });
    cluster.onNextMoment("election-started", () => {
      const others = cluster.hosts.filter((host) => !side.includes(host));
      this.#partition(side, others, durationMs);
    });
    return `${side.join(" ")} for ${formatMs(durationMs)}, when the next election starts`;
  }

  /**
   * Cuts `candidate` off from the leader, so that it starts an election. The other followers would reject the
   * candidate, because they have just heard from the leader. The fault restarts them, so that they forget this, and
   * isolates the leader.
   */
  #restartVoters(candidate: string, durationMs: number): string | null {
    const { cluster, scheduler, timing } = this.#options;
    const { leader } = cluster;
    if (leader === null || leader === candidate) return null;
    const voters = this.#nodesExcept(leader, candidate);
    this.#partition([leader], [candidate], durationMs + timing.electionTimeoutMaxMs, "one-way");
    this.#schedule(timing.electionTimeoutMaxMs, () => {
      if (this.#isStopped) return;
      this.#partition([leader], [candidate, ...voters], durationMs);
      for (const id of voters) {
        if (cluster.kill(id)) scheduler.schedule(RESTART_MS, "fault", null, () => cluster.start(id));
      }
    });
    return `${voters.join(" ")} before ${candidate} asks them; ${leader} is isolated for ${formatMs(durationMs)}`;
  }

  #slowLink(id: string, prng: Prng, durationMs: number): string {
    const other = prng.pick(this.#nodesExcept(id));
    const jitterMs = prng.between(10, this.#options.timing.electionTimeoutMaxMs);
    const speed = { jitterMs, bytesPerMs: prng.between(1, 100) };
    this.#schedule(durationMs, this.#options.network.slowDown(id, other, speed));
    return `${id} > ${other}, by up to ${formatMs(jitterMs)}`;
  }

  #rollBack(ids: readonly string[], prng: Prng): string | null {
    const { cluster, timeScale } = this.#options;
    const forMs = prng.between(ROLLBACK_MS.min, ROLLBACK_MS.max) * timeScale;
    const restarted = ids.filter((id) => cluster.upgrade.rollBack(id, forMs));
    return restarted.length === 0 ? null : `${restarted.join(" ")} for ${formatMs(forMs)}`;
  }

  /** Puts a broken proxy in front of one node or all nodes. It affects one client, or all hosts. */
  #breakProxy(id: string, prng: Prng): string {
    const { cluster, network, workers } = this.#options;
    const client = prng.chance(0.5) ? workers.pickClient(prng) : null;
    const [from, to] = [client === null ? cluster.hosts : [client], prng.chance(0.5) ? cluster.ids : [id]];
    const count = prng.chance(0.5) ? prng.below(MAX_PROXY_MESSAGES + 1) : null;
    const proxy = {
      getMessageCount: () => count ?? prng.below(MAX_PROXY_MESSAGES + 1),
      closeCode: prng.pick(PROXY_CLOSE_CODES),
    };
    const forMs = prng.skewed(100, MAX_PROXY_MS);
    const proxies = from.flatMap((a) => to.map((b) => network.addBrokenProxy(a, b, proxy)));
    this.#schedule(forMs, () => {
      for (const undo of proxies) undo();
    });
    const how = `code ${proxy.closeCode} after ${count ?? "some"} messages`;
    return `${client ?? "all"} > ${to.join(" ")}, ${how}, for ${formatMs(forMs)}`;
  }

  #pauseClient(name: string, prng: Prng): string {
    const { cluster } = this.#options;
    const forMs = prng.between(0, MAX_CLIENT_FAULT_MS);
    cluster.clients.pause(name, forMs);
    return `${name} for ${formatMs(forMs)}`;
  }

  #slowClient(name: string, prng: Prng): string {
    const { cluster, network } = this.#options;
    const delayMs = prng.between(CLIENT_DELAY_MS.min, CLIENT_DELAY_MS.max);
    const slowMs = prng.between(0, MAX_CLIENT_FAULT_MS / 2);
    const cutMs = prng.chance(0.8) ? prng.between(0, MAX_CLIENT_FAULT_MS) : 0;
    const isSending = prng.chance(0.1);
    const slowdowns = cluster.ids.map((node) =>
      isSending ? network.slowDown(name, node, { delayMs }) : network.slowDown(node, name, { delayMs }),
    );
    this.#schedule(slowMs, () => {
      if (!this.#isStopped && cutMs > 0) this.#partition([name], cluster.ids, cutMs);
      for (const undo of slowdowns) undo();
    });
    const direction = isSending ? `messages from ${name}` : `messages to ${name}`;
    return `${direction} by ${formatMs(delayMs)} for ${formatMs(slowMs)}, then none for ${formatMs(cutMs)}`;
  }

  #schedule(delayMs: number, act: () => void): void {
    this.#pendingSteps++;
    this.#options.scheduler.schedule(delayMs, "fault", null, () => {
      this.#pendingSteps--;
      act();
      this.#options.onStep();
    });
  }
}
