/**
 * A simulated cluster: its hosts (computers), the nodes and the directory service that run on them, and the faults that
 * concern whole hosts.
 */

import { hasCode } from "../../../src/base/errors.ts";
import type { DirectoryEvent } from "../../../src/directory/directory.ts";
import { findMember, type Raft } from "../../../src/raft/index.ts";
import type { NodeEvent } from "../../../src/server/index.ts";
import { type CrashOptions, MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { INJECTED_READ_ERROR } from "../../support/read-errors.ts";
import { DurableLog } from "../checkers/durable-log.ts";
import { EventChecker } from "../checkers/event-checker.ts";
import { PayloadChecker } from "../checkers/payload-checker.ts";
import { isQuorum } from "../checkers/quorums.ts";
import { ReadinessChecker } from "../checkers/readiness-checker.ts";
import type { Count } from "../coverage.ts";
import type { Undo } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";
import type { Process } from "../engine/process.ts";
import { DiskFaults } from "../faults/disk-faults.ts";
import { Availability } from "./availability.ts";
import { BootstrapScenario } from "./bootstrap-scenario.ts";
import { SimulatedDirectory } from "./directory.ts";
import { type EntranceKind, Entrances } from "./entrances.ts";
import { ExpectedEndState } from "./expected-end-state.ts";
import { ExternalClients, type SimulatedClient } from "./external-clients.ts";
import {
  checkReceivedSnapshot,
  createHost,
  type Host,
  isMarkedAsDiverged,
  readIdentity,
  wouldReadCorruptByte,
} from "./host.ts";
import { type CriticalMoment, NodeStarter, type NodeStarterOptions } from "./node-start.ts";
import { Operator } from "./operator.ts";
import { RollingUpgrade, type RollingUpgradeOptions } from "./rolling-upgrade.ts";
import { CLUSTER, type ClusterContext, DIRECTORY, getUrl, PORT } from "./settings.ts";
import { WrongDisks } from "./wrong-disks.ts";

/** An event that a node or the directory reports. */
export type ClusterEvent = NodeEvent | DirectoryEvent;

export interface SimulatedClusterOptions
  extends RollingUpgradeOptions,
    Pick<NodeStarterOptions, "raftChecker" | "getQuota" | "getDiskBytes" | "onClientStart" | "onNodeStart"> {
  /** Determines the first start of a cluster that is bootstrapped; null if all nodes start together. */
  readonly bootstrap: Prng | null;
  /** Determines the entrances of the clients; null if all clients can dial all nodes. */
  readonly relays: Prng | null;
  readonly count: Count;
  onEvent(process: string, event: ClusterEvent): void;
  /** Called when the process of a node has exited. */
  onNodeDown(id: string, hasFailedToStart?: boolean): void;
  /** Called when the client of a node starts to close, or its process has exited. */
  onClientStop(client: SimulatedClient): void;
}

const MAX_ADDED_HOSTS = 20;

/**
 * Returns true for a disk error that is allowed to stop the node. `EMFILE` is allowed to stop only a node that is
 * starting or shutting down, because a running node has to wait for a free file descriptor. A read error that
 * passes must stop no node.
 */
const isDiskError = ({ node, isShuttingDown }: Host, error: unknown): boolean =>
  hasCode(error, "DISK_FAILED", "DISK_FULL") &&
  !error.message.includes(INJECTED_READ_ERROR) &&
  (node === null || isShuttingDown || !error.message.includes("EMFILE"));

/** Returns true if an old program has stopped because the cluster uses a version of a state machine that it lacks. */
const isOutdated = ({ runsOldVersion }: Host, error: unknown): boolean =>
  runsOldVersion && hasCode(error, "DATA_TOO_NEW");

export class SimulatedCluster {
  readonly endState: ExpectedEndState;
  readonly availability: Availability;
  readonly clients: ExternalClients;
  readonly directory: SimulatedDirectory;
  readonly operator: Operator;
  readonly upgrade: RollingUpgrade;
  readonly disks: DiskFaults;
  readonly payloadChecker: PayloadChecker;
  readonly eventChecker: EventChecker;
  readonly readinessChecker: ReadinessChecker;
  readonly wrongDisks: WrongDisks;
  readonly #context: ClusterContext;
  readonly #options: SimulatedClusterOptions;
  readonly #starter: NodeStarter;
  readonly #hosts = new Map<string, Host>();
  readonly #bootstrap: BootstrapScenario | null;
  #momentListeners: { readonly moment: CriticalMoment; readonly act: (id: string) => void }[] = [];

  constructor(context: ClusterContext, options: SimulatedClusterOptions) {
    const { raftChecker } = options;
    const { network, report, nodes, limits, timing } = context;
    this.#context = context;
    this.#options = options;
    this.payloadChecker = new PayloadChecker(this.#hosts, raftChecker, limits, report);
    this.disks = new DiskFaults((id) => this.#getHost(id), this.payloadChecker);
    this.endState = new ExpectedEndState(this.#hosts, raftChecker, limits.maxLogBytes);
    this.availability = new Availability(context, this.#hosts, raftChecker, this.endState);
    this.clients = new ExternalClients(context, options.relays && this.#createEntrances(options.relays), options.count);
    const ids = Array.from({ length: nodes + MAX_ADDED_HOSTS }, (_, i) => `n${i + 1}`);
    this.directory = new SimulatedDirectory(context, {
      getMembers: () => ids.map((id) => ({ id, url: this.getUrl(id) })),
      onEvent: (event) => options.onEvent(DIRECTORY, event),
    });
    this.operator = new Operator(context, this);
    this.eventChecker = new EventChecker({
      hosts: this.#hosts,
      network,
      raftChecker,
      report,
      timing,
      getLeader: () => this.leader,
    });
    this.readinessChecker = new ReadinessChecker(this.#hosts, raftChecker, report);
    this.#starter = new NodeStarter(context, {
      ...options,
      eventChecker: this.eventChecker,
      payloadChecker: this.payloadChecker,
      readinessChecker: this.readinessChecker,
      getJoinUrls: (id) => this.endState.nodes.filter((other) => other !== id).map((other) => this.getUrl(other)),
      onLeader: (id) => this.#bootstrap?.checkLeader(id),
      onMoment: (moment, id) => this.#reached(moment, id),
      onStartFailed: (host, error) => this.#startFailed(host, error),
      onFailed: (host, error) => this.#failed(host, error),
    });
    this.upgrade = new RollingUpgrade(context, this.#hosts, this, options);
    this.wrongDisks = new WrongDisks(context, {
      getHost: (id) => this.#getHost(id),
      getJoinOptions: (host, process) => this.#starter.getJoinOptions(host, process),
      createMachine: () => options.createMachine(),
      kill: (id) => this.kill(id),
      start: (id) => this.start(id),
      write: () => this.compareStates(),
    });
    const { bootstrap } = options;
    this.#bootstrap =
      bootstrap === null ? null : new BootstrapScenario(context, this.#hosts, this, raftChecker.disks, bootstrap);
    for (let i = 1; i <= nodes; i++) this.#createHost(`n${i}`, true);
  }

  /** The names of all nodes that there have ever been. */
  get ids(): readonly string[] {
    return [...this.#hosts.keys()];
  }

  /** The names of all hosts, including those of the directory and of the clients. */
  get hosts(): readonly string[] {
    return [...this.ids, DIRECTORY, ...this.clients.clients.keys()];
  }

  /** The Raft state of each running node. */
  get rafts(): ReadonlyMap<string, Raft> {
    const rafts = new Map<string, Raft>();
    for (const { id, raft } of this.#hosts.values()) if (raft !== null) rafts.set(id, raft);
    return rafts;
  }

  /** The leader of the newest term, or null. */
  get leader(): string | null {
    let newest: { readonly id: string; readonly term: number } | null = null;
    for (const { id, raft } of this.#hosts.values()) {
      if (raft?.role.name === "leader" && raft.term > (newest?.term ?? 0)) newest = { id, term: raft.term };
    }
    return newest?.id ?? null;
  }

  getUrl(id: string): string {
    return getUrl(id, this.#hosts.get(id)?.port);
  }

  getProcess(id: string): Process | null {
    return this.#getHost(id).process;
  }

  /** The running clients: the clients on hosts of their own, and the `node.client` of each node in `endState.nodes`. */
  get allClients(): SimulatedClient[] {
    return [...this.clients.clients.values(), ...this.endState.nodes.flatMap((id) => this.#getHost(id).client ?? [])];
  }

  get canAddHost(): boolean {
    return this.#hosts.size < this.#context.nodes + MAX_ADDED_HOSTS;
  }

  /** Adds a host for a node that is to join the cluster. */
  addHost(): string {
    const id = `n${this.#hosts.size + 1}`;
    this.#createHost(id, false);
    return id;
  }

  /** Returns true if the cluster can continue after this node has lost its data. */
  canLoseData(id: string): boolean {
    return (
      this.isFounded &&
      this.endState.isDataIntact(id) &&
      !this.operator.isChangePending &&
      this.endState.canContinueWithout(id)
    );
  }

  /** Calls `act` once, when any node next reaches `moment`, before that node has sent anything. */
  onNextMoment(moment: CriticalMoment, act: (id: string) => void): void {
    this.#momentListeners.push({ moment, act });
  }

  /** Calls `act` when a node that is down starts again. */
  onNextStart(id: string, act: () => void): void {
    this.#getHost(id).onNextStart = act;
  }

  removeListeners(): void {
    this.#momentListeners = [];
    for (const host of this.#hosts.values()) host.onNextStart = null;
  }

  /** Starts the cluster for the first time. */
  startFirst(): void {
    if (this.#bootstrap === null) this.startAll();
    else {
      this.directory.start();
      this.#bootstrap.start();
    }
  }

  /** Ends the bootstrap scenario. Afterwards all nodes belong to the same cluster. */
  completeFirstStart(): void {
    this.#bootstrap?.stop();
  }

  /**
   * True once the first start is complete, so that the members are allowed to change. The members must not change
   * earlier, because a founding member that has not joined yet knows only the original addresses of the other members.
   */
  get isFounded(): boolean {
    return this.#bootstrap?.isComplete !== false;
  }

  /** Starts every process that is down. */
  startAll(): void {
    this.directory.start();
    for (const id of this.ids) this.start(id);
  }

  /** Starts a node, unless it is running, is switched off, or was removed from the cluster. */
  start(id: string): void {
    const host = this.#getHost(id);
    if (host.process !== null || host.isSwitchedOff || host.dataState === "removed") return;
    this.#starter.start(host, this.upgrade.createMachine(id), this.upgrade.isOld(id));
  }

  #reached(moment: CriticalMoment, id: string): void {
    const listeners = this.#momentListeners.filter((listener) => listener.moment === moment);
    this.#momentListeners = this.#momentListeners.filter((listener) => !listeners.includes(listener));
    for (const { act } of listeners) act(id);
  }

  #startFailed(host: Host, error: unknown): void {
    const { id, dataState } = host;
    const isDiverged = dataState === "diverged" && hasCode(error, "DIVERGED");
    if (isDiverged) this.#options.count("replacements");
    if (isDiverged || (dataState === "corrupt" && hasCode(error, "DATA_CORRUPT"))) {
      // As an operator would do: the node starts again with an empty disk.
      this.crash(id, {});
      this.loseDisk(id);
    } else if (
      isDiskError(host, error) ||
      hasCode(error, "REMOVED") ||
      isOutdated(host, error) ||
      this.#isMisplaced(id, error)
    ) {
      this.#failed(host, error);
    } else this.#context.report("no-unexpected-error", `${id} did not start: ${String(error)}`);
  }

  /** Handles a node that has stopped by itself. Reports a violation unless a fault explains the error. */
  #failed(host: Host, error: unknown): void {
    const { id } = host;
    checkReceivedSnapshot(host);
    const hasDetectedCorruption = host.dataState === "latent-corruption" && hasCode(error, "DATA_CORRUPT");
    const isRemoved = hasCode(error, "REMOVED");
    const isDiverged = host.dataState === "diverged" && hasCode(error, "DIVERGED");
    const isExpected = isDiverged || isDiskError(host, error);
    if (isOutdated(host, error)) this.upgrade.handleOutdated(id);
    else if (!isExpected && !hasDetectedCorruption && !isRemoved && !this.#isMisplaced(id, error)) {
      this.#context.report("no-unexpected-error", `${id} stopped: ${String(error)}`);
    }
    if (isDiverged && !host.hasDiskError && !isMarkedAsDiverged(host.disk)) {
      this.#context.report("divergence-detection", `${id} has stopped with DIVERGED before it has marked its disk`);
    }
    this.kill(id);
    if (isRemoved) host.dataState = "removed";
  }

  /** Returns true if the node was bootstrapped by mistake, and has stopped because it belongs to another cluster. */
  #isMisplaced(id: string, error: unknown): boolean {
    return hasCode(error, "WRONG_CLUSTER") && this.#bootstrap?.isInOtherCluster(id) === true;
  }

  /** Shuts a node down in an orderly way. Returns false if it is not running. */
  shutDown(id: string): boolean {
    const host = this.#getHost(id);
    const { process, node } = host;
    if (node === null || host.isShuttingDown) return false;
    host.isShuttingDown = true;
    this.#stopClient(host);
    node.close().then(
      () => {
        if (host.process === process) this.kill(id);
      },
      (error) => {
        if (host.process === process) this.#failed(host, error);
      },
    );
    return true;
  }

  /** Kills a node's process. Its host keeps running, and all writes are kept. Returns false if the node is down. */
  kill(id: string): boolean {
    const host = this.#getHost(id);
    if (!this.#stopProcess(host, true)) return false;
    this.#replaceDisk(host, host.disk.kill());
    return true;
  }

  /** Stops a host, as a power failure does. Returns false if the node is down. */
  crash(id: string, remains: CrashOptions): boolean {
    const host = this.#getHost(id);
    if (!this.#stopProcess(host, false)) return false;
    this.#context.network.hostDown(id);
    this.#replaceDisk(host, host.disk.crash(remains));
    return true;
  }

  /** Crashes a host, and keeps it down until the returned function is called. */
  switchOff(id: string, remains: CrashOptions): Undo {
    const host = this.#getHost(id);
    this.crash(id, remains);
    this.#context.network.hostDown(id);
    host.isSwitchedOff = true;
    return () => {
      host.isSwitchedOff = false;
      this.#options.onNodeDown(id);
    };
  }

  #stopProcess(host: Host, isHostUp: boolean): boolean {
    if (host.process === null) return false;
    // A full disk can also fail a first start later, when the node has no free space to register the other members.
    const hasFailedToStart = host.node === null || (host.fillers.size > 0 && host.raft?.term === 0);
    host.process.kill(isHostUp);
    this.#stopClient(host);
    host.process = null;
    host.node = null;
    host.raft = null;
    host.machine = null;
    host.pendingRestores.length = 0;
    host.initialStates.length = 0;
    host.appliesTwice = false;
    host.durableLog.processExited();
    this.#options.raftChecker.serverStopped(host.id);
    this.#options.onNodeDown(host.id, hasFailedToStart);
    return true;
  }

  #stopClient(host: Host): void {
    if (host.client !== null) this.#options.onClientStop(host.client);
    host.client = null;
  }

  /** @param disk the disk as the next process finds it */
  #replaceDisk(host: Host, disk: MemoryDisk): void {
    host.disk = disk;
    host.hasDiskError = false;
    this.payloadChecker.checkDisk(host);
    checkReceivedSnapshot(host);
    if (host.dataState !== "latent-corruption") return;
    host.dataState = wouldReadCorruptByte(host) ? "corrupt" : "intact";
  }

  /** Replaces the disk of a host that is down by an empty one. */
  loseDisk(id: string): void {
    const host = this.#getHost(id);
    const wasRegistered = this.#isRegistered(id);
    const { freeBytes } = host.disk;
    this.#options.raftChecker.disks.lose(host.durableLog);
    host.disk = new MemoryDisk();
    host.disk.freeBytes = freeBytes;
    host.durableLog = this.#createLog(id);
    host.corruptByte = null;
    host.corruptPartByte = null;
    host.hasLostDisk = true;
    if (wasRegistered) host.hasLostRegisteredDisk = true;
    // If no other node had registered the old disk, no node relies on its data, so nothing is lost.
    host.dataState = wasRegistered ? "lost" : "intact";
  }

  #isRegistered(id: string): boolean {
    return [...this.#hosts.values()].some(({ id: other, disk, durableLog }) => {
      if (other === id) return false;
      const hasRegistered = readIdentity(disk, other)?.members.some(([member]) => member === id) === true;
      return hasRegistered || findMember(durableLog.configuration, id)?.incarnation != null;
    });
  }

  /** Permanently stops a node that was removed from the cluster. */
  retire(id: string): void {
    this.kill(id);
    this.#getHost(id).dataState = "removed";
  }

  /** Starts a removed node again, with an empty disk and the same id. */
  addAgain(id: string): void {
    this.loseDisk(id);
    const host = this.#getHost(id);
    host.dataState = "intact";
    host.isJoining = true;
    this.start(id);
  }

  /**
   * True once all nodes know the current address of every member. Two nodes that moved at the same time could not find
   * each other.
   */
  get canChangeAddress(): boolean {
    return this.endState.nodes.every((id) =>
      this.#getHost(id).durableLog.configuration.members.every((member) => member.url === this.getUrl(member.id)),
    );
  }

  /** Gives a node that is down another address, also in the configuration of the directory. */
  changeAddress(id: string): void {
    this.#getHost(id).port++;
    if (this.directory.kill()) this.directory.start();
  }

  /**
   * Makes the state machine of a node apply a command twice. Returns false, and does nothing, unless all states are
   * correct, and the cluster can continue after the node has lost its data.
   */
  applyTwice(id: string): boolean {
    const { states } = this.#options.raftChecker;
    if (states.isAnyDiverged || [...this.#hosts.values()].some(({ appliesTwice }) => appliesTwice)) return false;
    // A node that is still comparing its state would report the result for the state before this fault.
    if (this.#getHost(id).node?.status().state !== "sound" || !this.canLoseData(id)) return false;
    this.#getHost(id).appliesTwice = true;
    return true;
  }

  /** Called after each event of a process. */
  checkNode(id: string): void {
    this.readinessChecker.check(id);
    const host = this.#hosts.get(id);
    if (host?.dataState === "diverged" && host.raft !== null && host.node?.status().failure === null) {
      this.#context.report("divergence-detection", `${id} keeps running although it knows that it has diverged`);
    }
  }

  /** Asks the leader, if there is one, to compare the states of all nodes. */
  compareStates(): void {
    const { leader } = this;
    if (leader !== null) this.operator.request(leader, { type: "compare" });
  }

  /** True if no majority of the voters has a correct state. A person has to decide then which state is correct. */
  get hasLostCorrectMajority(): boolean {
    const { states, configuration } = this.#options.raftChecker;
    return configuration !== null && !isQuorum(configuration, ({ id }) => !states.isDiverged(id));
  }

  /** True if every node reports the state `sound`: none has stopped with `DIVERGED`, and none has found a difference. */
  get areStatesConfirmed(): boolean {
    return this.endState.nodes.every((id) => this.#getHost(id).node?.status().state === "sound");
  }

  #createEntrances(prng: Prng): Entrances {
    const { network, directories } = this.#context;
    const kinds: EntranceKind[] = ["round-robin", "sticky", "tunnel"];
    if (directories.length > 0) kinds.push("directory");
    const listBackends = () =>
      this.endState.nodes.map((host) => {
        const isRunning = this.getProcess(host) !== null;
        return { host, url: this.getUrl(host), isRunning, isReady: isRunning && this.readinessChecker.isReady(host) };
      });
    return new Entrances({ network, prng, kinds, listBackends });
  }

  #createHost(id: string, isFoundingMember: boolean): void {
    const host = createHost(id, PORT, this.#createLog(id), isFoundingMember);
    this.#hosts.set(id, host);
    if (isFoundingMember) this.upgrade.schedule(host);
  }

  #createLog(id: string): DurableLog {
    const { report } = this.#context;
    return new DurableLog({
      cluster: CLUSTER,
      onSnapshot: (snapshot) => this.#options.raftChecker.snapshotSaved(id, snapshot),
      onEntryLost: (index) => report("compaction-safety", `${id} has removed entry ${index} without a snapshot of it`),
    });
  }

  #getHost(id: string): Host {
    const host = this.#hosts.get(id);
    if (host === undefined) throw new RangeError(`there is no host ${id}`);
    return host;
  }
}
