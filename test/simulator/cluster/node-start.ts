/** Starts the process of a simulated node through `join`, and reports what it does to the checkers. */

import type { Disk } from "../../../src/base/environment.ts";
import { joinWithHooks } from "../../../src/join/join.ts";
import type { FixedHostsOptions } from "../../../src/join/options.ts";
import { describeFailure } from "../../../src/machine/failure-reports.ts";
import type { RawMachine } from "../../../src/machine/index.ts";
import type { Raft } from "../../../src/raft/index.ts";
import type { NodeEvent } from "../../../src/server/index.ts";
import { Recorder } from "../../../src/server/monitoring/recorder.ts";
import { openWithFaults } from "../../support/read-errors.ts";
import type { EventChecker } from "../checkers/event-checker.ts";
import { observeState } from "../checkers/observed-machine.ts";
import type { PayloadChecker } from "../checkers/payload-checker.ts";
import type { RaftChecker } from "../checkers/raft-checker.ts";
import type { ReadinessChecker } from "../checkers/readiness-checker.ts";
import { getVirtualClock, Process } from "../engine/process.ts";
import type { SimulatedClient } from "./external-clients.ts";
import { getSyncMs, type Host, isMarkedAsDiverged, measureSpace } from "./host.ts";
import { createNodeSecurity } from "./secrets.ts";
import { CLUSTER, type ClusterContext, getUrl } from "./settings.ts";

/**
 * A moment at which a fault is most likely to reveal a bug:
 *
 * - `election-started`, `leader-elected`: no other node knows of the event yet.
 * - `snapshot-written`: a snapshot or a payload file has changed or a log segment was deleted, and this is not
 *   durable yet.
 */
export type CriticalMoment = "election-started" | "leader-elected" | "snapshot-written";

export interface NodeStarterOptions {
  readonly raftChecker: RaftChecker;
  readonly eventChecker: EventChecker;
  readonly readinessChecker: ReadinessChecker;
  readonly payloadChecker: PayloadChecker;
  getQuota(id: string): number | undefined;
  getDiskBytes(id: string): number | undefined;
  /** Returns the URLs through which a new node joins. */
  getJoinUrls(id: string): readonly string[];
  onEvent(id: string, event: NodeEvent): void;
  onLeader(id: string): void;
  onMoment(moment: CriticalMoment, id: string): void;
  /** Called with the client that `join` has returned. */
  onClientStart(client: SimulatedClient): void;
  onStartFailed(host: Host, error: unknown): void;
  /** Called when a node has stopped by itself. */
  onFailed(host: Host, error: unknown): void;
  /**
   * Receives the `Recorder` and the `Raft` state of every node process. Without it, nothing is recorded for the live
   * page.
   */
  readonly onNodeStart?: ((recorder: Recorder, raft: Raft) => void) | undefined;
}

/** The probability that the state machine of a node is slow until its next restart. */
const SLOW_MACHINE_CHANCE = 0.2;
const MAX_SLOW_APPLY_MS = 4;

export class NodeStarter {
  readonly #context: ClusterContext;
  readonly #options: NodeStarterOptions;
  /** The nodes with which the cluster was founded, whatever the members and their addresses are now. */
  readonly #peers: Readonly<Record<string, string>>;

  constructor(context: ClusterContext, options: NodeStarterOptions) {
    this.#context = context;
    this.#options = options;
    const ids = Array.from({ length: context.nodes }, (_, i) => `n${i + 1}`);
    this.#peers = Object.fromEntries(ids.map((id) => [id, getUrl(id)]));
  }

  start(host: Host, machine: RawMachine, isOldVersion: boolean): void {
    const { id } = host;
    const { scheduler, network, prng, hasSecrets, clockRates } = this.#context;
    const process = new Process(scheduler, network, prng.fork(), {
      name: id,
      security: hasSecrets ? createNodeSecurity() : undefined,
      clockRates,
      memoryDisk: host.disk,
      disk: this.#observeDisk(host),
      getSyncMs: () => getSyncMs(host),
    });
    host.process = process;
    host.machine = machine;
    host.runsOldVersion = isOldVersion;
    host.isShuttingDown = false;
    host.hasFailedSnapshot = false;
    host.starts++;
    host.maxApplyMs = prng.chance(SLOW_MACHINE_CHANCE) ? prng.between(0, MAX_SLOW_APPLY_MS) : 0;
    host.onNextStart?.();
    host.onNextStart = null;
    network.hostUp(id);
    this.#join(host, process, machine);
  }

  #observeDisk(host: Host): Disk {
    const { id, disk, durableLog } = host;
    const { payloadChecker, getDiskBytes, onMoment } = this.#options;
    /** The names that received snapshots have during their flush. */
    const received = new Set<string>();
    disk.onOperation = (operation, path) => {
      if (operation === "rename" && path.endsWith(".part")) received.add(path.replace(/-[^-]*\.part$/, ".snap.new"));
      if (operation === "create") received.delete(path);
      if (operation === "rename" && path.endsWith(".snap.new")) {
        payloadChecker.checkNewSnapshot(host, path.slice(0, -".new".length), received.has(path));
      }
      if (operation === "remove" && path.includes("/payloads-")) payloadChecker.checkDisk(host);
      const isSegmentDeleted = operation === "remove" && path.includes("/wal-");
      if (/\/(snapshot-|payloads)/.test(path) || isSegmentDeleted) onMoment("snapshot-written", id);
    };
    const observed = durableLog.observe(disk);
    observed.open = openWithFaults(observed, host.readFaults);
    const space = async () => measureSpace(host, getDiskBytes(id) ?? 0);
    return getDiskBytes(id) === undefined ? observed : { ...observed, space };
  }

  #join(host: Host, process: Process, machine: RawMachine): void {
    const { onNodeStart, onClientStart, onStartFailed, onFailed } = this.#options;
    const { scheduler, limits } = this.#context;
    const recorder = onNodeStart === undefined ? undefined : new Recorder(getVirtualClock(scheduler));
    const name = `${host.id}.${host.starts}`;
    const environment = this.#options.readinessChecker.observe(host.id, process.environment);
    const options = { ...this.getJoinOptions(host, process), environment };
    const onStart = (raft: Raft): void => {
      if (process.isAlive) this.#recovered(host, raft);
      if (recorder !== undefined) onNodeStart?.(recorder, raft);
    };
    const hooks = { limits, recorder, onStart, quotaBytes: this.#options.getQuota(host.id) };
    joinWithHooks(options, { ...hooks, machine: this.#observeMachine(host, process, machine) }).then(
      async (node) => {
        if (!process.isAlive) return;
        host.node = node;
        const nodes = [getUrl(host.id, host.port), ...Object.values(this.#peers)];
        host.client = { name, process, client: node.client, nodes };
        onClientStart(host.client);
        const error = await node.stopped;
        if (error !== null && process.isAlive) onFailed(host, error);
      },
      (error) => {
        if (process.isAlive) onStartFailed(host, error);
      },
    );
  }

  getJoinOptions(host: Host, process: Process): FixedHostsOptions {
    const { id, isJoining } = host;
    const { directories, timing, maxClockDrift, hasSecrets, hasDefaults } = this.#context;
    const peers = this.#peers;
    const config = {
      cluster: CLUSTER,
      nodes: Object.entries(peers).map(([id, url]) => ({ id, url })),
      directories: directories.map((url) => ({ url })),
      ...timing,
      maxClockDrift,
    };
    return {
      id,
      ...(hasDefaults ? { peers, cluster: CLUSTER } : { config }),
      url: getUrl(id, host.port),
      joinUrls: isJoining ? this.#options.getJoinUrls(id) : [],
      dataDir: "/",
      environment: process.environment,
      // Without `secret: "none"`, the node would use the secrets of the real process that runs the simulator.
      ...(hasSecrets ? {} : { secret: "none", insecure: true }),
      onEvent: (event) => {
        if (process.isAlive) this.#handleEvent(host, event);
      },
    };
  }

  #observeMachine(host: Host, process: Process, machine: RawMachine): RawMachine {
    const { id } = host;
    const { raftChecker, payloadChecker } = this.#options;
    const { states } = raftChecker;
    return observeState(machine, {
      needsState: (index) => states.needsState(id, index),
      checkState: (digest) => states.checkState(id, digest),
      applied: (index, command, result) => {
        process.spendTime(this.#context.prng.skewed(0, host.maxApplyMs));
        raftChecker.commandApplied(id, index, command, result);
      },
      payloadsAdded: (index, bytes, growth) => payloadChecker.handleAdded(host, machine, index, bytes, growth),
      rejected: () => payloadChecker.handleRejected(host),
      exceeded: (detail) => this.#context.report("quota-respected", `the state of ${id} has ${detail}`),
      shouldApplyTwice: () => host.appliesTwice,
      diverged: () => {
        host.appliesTwice = false;
        states.diverged(id);
      },
      restored: (digest) => {
        if (process.isAlive) this.#stateRestored(host, digest);
      },
    });
  }

  /** Called when the node has created its Raft state from the data on its disk. */
  #recovered(host: Host, raft: Raft): void {
    const { raftChecker } = this.#options;
    const { id, corruptByte, durableLog, initialStates } = host;
    if (host.raft !== null) {
      // The node has restarted within its process, to join the cluster of another node.
      raftChecker.serverStopped(id);
      durableLog.processExited();
    }
    host.raft = raft;
    if (host.dataState === "corrupt") {
      this.#context.report("corruption-detected", `${id} has started although ${corruptByte?.path} is corrupt`);
    }
    if (isMarkedAsDiverged(host.disk)) {
      this.#context.report("divergence-detection", `${id} has started although its disk is marked as diverged`);
    }
    // The previous process has ended before its mark was durable. The next comparison has to find the difference again.
    if (host.dataState === "diverged") host.dataState = "intact";
    raftChecker.serverStarted(id, raft, durableLog);
    for (const digest of initialStates.splice(0)) {
      raftChecker.states.restored(id, raft.snapshot.index, digest);
    }
  }

  /**
   * Called when the state machine has restored a snapshot. While `raft` is null, that is the node's own snapshot. Later
   * it is a snapshot from another node.
   */
  #stateRestored({ id, raft, initialStates, pendingRestores }: Host, digest: number): void {
    if (raft === null) {
      initialStates.push(digest);
      return;
    }
    const next = pendingRestores.shift();
    if (next === undefined)
      this.#context.report("applied-in-order", `${id} restores a snapshot that it did not report`);
    else this.#options.raftChecker.states.restored(id, next, digest);
  }

  #handleEvent(host: Host, event: NodeEvent): void {
    const { id } = host;
    const { report } = this.#context;
    const { onEvent, raftChecker } = this.#options;
    onEvent(id, event);
    if (event.type === "snapshot-installed") host.pendingRestores.push(event.index);
    if (event.type === "snapshot-failed") this.#options.payloadChecker.handleFailedSnapshot(host);
    if (event.type === "snapshot-failed" || event.type === "snapshot-interrupted") {
      host.addedBytes += 2 ** 20 * Number(/needs up to (\d+) MiB/.exec(event.reason)?.[1] ?? 0);
    }
    this.#options.eventChecker.check(id, event);
    if (event.type === "diverged") host.dataState = "diverged";
    if (event.type === "leader-elected") {
      raftChecker.checkEvent(id, event);
      this.#options.onLeader(id);
    }
    if (event.type === "leader-elected" || event.type === "election-started") this.#options.onMoment(event.type, id);
    // If the error has stopped the node, `onFailed` decides whether the error was expected.
    if (event.type === "handler-failed" && !host.node?.status().failure) {
      report("no-unexpected-error", `an actor of ${id} failed: ${event.error}`);
    }
    if (event.type === "machine-failed") {
      report(
        "no-unexpected-error",
        `the state machine of ${id} failed at entry ${event.index}: ${describeFailure(event)}`,
      );
    }
  }
}
