/**
 * Identical replicas, as a platform such as Kubernetes runs them. Each has a disk and an address from a pool. One DNS
 * name lists the addresses of all replicas.
 */

import type { Environment, HttpHandler, Network, Resolver } from "../../../src/base/environment.ts";
import { DEFAULT_LIMITS } from "../../../src/base/limits.ts";
import type { AnyActor } from "../../../src/client.ts";
import type { ClusterNode, ReplicaOptions } from "../../../src/join/index.ts";
import { joinWithHooks } from "../../../src/join/join.ts";
import type { StopActions } from "../../../src/os/process/signals.ts";
import type { Raft } from "../../../src/raft/index.ts";
import type { NodeEvent } from "../../../src/server/index.ts";
import { Recorder } from "../../../src/server/monitoring/recorder.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { DurableLog } from "../checkers/durable-log.ts";
import type { RaftChecker } from "../checkers/raft-checker.ts";
import { CLUSTER, PORT } from "../cluster/settings.ts";
import type { SimulatedNetwork } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";
import { getVirtualClock, Process } from "../engine/process.ts";
import type { Scheduler } from "../engine/scheduler.ts";
import type { ReportViolation } from "../invariants.ts";

export const OPTIONS = { discover: `app.internal:${PORT}`, secret: "none", insecure: true } as const;

/** The pool is small, so that new replicas often get the addresses of old replicas. */
const ADDRESSES = Array.from({ length: 24 }, (_, i) => `10.0.0.${i + 1}`);
const HOSTS = ["h1", "h2", "h3", "h4", "h5", "h6"];
/** Within this time, the DNS name lists a new replica, and stops listing a replica that has ended. */
export const MAX_DNS_LAG_MS = 1_500;
/** Small, so that new replicas fetch snapshots. */
const LIMITS = { ...DEFAULT_LIMITS, maxLogBytes: 16_384, maxSegmentBytes: 2_048 };
export const CLOCK_RATES = { min: 0.95, max: 1.05 };
const READY_REQUEST = { query: new URLSearchParams(), host: "", origin: null, body: "" };

/** The data of a replica, which outlives its process if the platform keeps it. */
export interface Volume {
  disk: MemoryDisk;
  readonly log: DurableLog;
}

/** One process of a replica. */
export interface Pod {
  readonly process: Process;
  readonly prng: Prng;
  readonly host: string;
  readonly volume: Volume;
  readonly events: NodeEvent[];
  /** The period in which the DNS name lists the address of this pod. */
  readonly listed: { readonly fromMs: number; untilMs: number };
  /**
   * DNS shows a `blind` pod only the other blind pods, and a `hidden` pod only the other hidden pods. Pods with the
   * view `all` see each other and the blind pods, but not the hidden pods.
   */
  view: "all" | "blind" | "hidden";
  syncMs: readonly [min: number, max: number];
  raft: Raft | null;
  /** Null until `join` has returned. */
  node: ClusterNode | null;
  readyHandler: HttpHandler | undefined;
  /** The node's listeners for signals and for the exit. Without listeners, a signal ends the process at once. */
  stopActions: StopActions | null;
}

export interface FleetOptions {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly prng: Prng;
  readonly raftChecker: RaftChecker;
  readonly report: ReportViolation;
  readonly claim: ReplicaOptions["claim"];
  readonly actors: readonly AnyActor[];
  onEvent(pod: Pod, event: NodeEvent): void;
  onJoined(pod: Pod, node: ClusterNode): void;
  readonly onNodeStart?: ((recorder: Recorder, raft: Raft) => void) | undefined;
}

export const idOf = ({ raft }: Pod): string => raft?.config.id ?? "";

export function isReady({ readyHandler, node }: Pod): boolean {
  const response = readyHandler?.respond(READY_REQUEST);
  return node !== null && response !== undefined && !(response instanceof Promise) && response.status !== 503;
}

export class Fleet {
  /** The running processes, the oldest first. */
  pods: readonly Pod[] = [];
  /** False after a new cluster was forced, because `RaftChecker` can follow only one generation of a cluster. */
  isChecked = true;
  readonly #options: FleetOptions;
  /** All pods, including the pods that have ended. */
  readonly #all: Pod[] = [];

  constructor(options: FleetOptions) {
    this.#options = options;
  }

  /** The leader of the newest term. */
  get leader(): Pod | undefined {
    const leaders = this.pods.filter(({ raft }) => raft?.role.name === "leader");
    return leaders.sort((a, b) => (b.raft?.term ?? 0) - (a.raft?.term ?? 0))[0];
  }

  start(volume = this.#createVolume()): Pod {
    const { scheduler, network, prng } = this.#options;
    const name = prng.pick(ADDRESSES.filter((address) => !this.pods.some(({ process }) => process.name === address)));
    const process: Process = new Process(scheduler, network, prng.fork(), {
      name,
      clockRates: CLOCK_RATES,
      memoryDisk: volume.disk,
      disk: volume.log.observe(volume.disk),
      getSyncMs: () => pod.syncMs,
    });
    const listed = { fromMs: scheduler.nowMs + prng.skewed(0, MAX_DNS_LAG_MS), untilMs: Number.POSITIVE_INFINITY };
    const initial = {
      events: [],
      view: "all" as const,
      syncMs: [0, 5] as const,
      raft: null,
      node: null,
      readyHandler: undefined,
      stopActions: null,
    };
    const pod: Pod = { ...initial, process, prng: prng.fork(), host: prng.pick(HOSTS), volume, listed };
    this.pods = [...this.pods, pod];
    this.#all.push(pod);
    network.hostUp(name);
    void this.#join(pod);
    return pod;
  }

  /**
   * Ends the process of a pod.
   *
   * @param isHostUp false if the host fails too. Unflushed writes are then lost, and peers do not notice the end.
   */
  kill(pod: Pod, isHostUp = true): void {
    const { scheduler, network, prng, raftChecker } = this.#options;
    const { process, volume } = pod;
    if (!process.isAlive) return;
    process.kill(isHostUp);
    if (!isHostUp) network.hostDown(process.name);
    volume.disk = isHostUp ? volume.disk.kill() : volume.disk.crash({});
    volume.log.processExited();
    raftChecker.serverStopped(idOf(pod));
    pod.listed.untilMs = scheduler.nowMs + prng.skewed(0, MAX_DNS_LAG_MS);
    this.pods = this.pods.filter((other) => other !== pod);
  }

  discard({ volume }: Pod): void {
    this.#options.raftChecker.disks.lose(volume.log);
  }

  /** Returns the environment of a process on the operator's host. */
  createOperator(): Environment {
    const { scheduler, network, prng } = this.#options;
    const process = new Process(scheduler, network, prng.fork(), { name: "operator", clockRates: CLOCK_RATES });
    return { ...process.environment, resolver: this.#createResolver({ process, host: "", view: "all" }) };
  }

  #createVolume(): Volume {
    const { report, raftChecker } = this.#options;
    const log = new DurableLog({
      cluster: CLUSTER,
      onSnapshot: (snapshot) => this.isChecked && raftChecker.snapshotSaved("a replica", snapshot),
      onEntryLost: (index) => this.isChecked && report("compaction-safety", `entry ${index} was removed too early`),
    });
    return { disk: new MemoryDisk(), log };
  }

  #createResolver(own: Pick<Pod, "process" | "host" | "view">): Resolver {
    const { scheduler } = this.#options;
    const isListed = ({ listed, view }: Pod): boolean =>
      (view === own.view || (view === "blind" && own.view === "all")) &&
      listed.fromMs <= scheduler.nowMs &&
      scheduler.nowMs < listed.untilMs;
    return {
      lookup: () =>
        new Promise((resolve) => {
          const respond = (): void => resolve(this.#all.filter(isListed).map(({ process }) => process.name));
          own.process.environment.clock.setTimer(1, respond);
        }),
      getOwnAddresses: () => ["127.0.0.1", own.process.name],
      getHostName: () => own.host,
      getHostId: async () => own.host,
    };
  }

  async #join(pod: Pod): Promise<void> {
    const { scheduler, raftChecker, report, claim, actors, onEvent, onJoined, onNodeStart } = this.#options;
    const { process, volume } = pod;
    const { connect, listen } = process.environment.network;
    const listenForHandler: Network["listen"] = (options, accept) => {
      pod.readyHandler = options.handlers?.["/readyz"];
      return listen(options, accept);
    };
    const network = { connect, listen: listenForHandler };
    const environment = { ...process.environment, network, resolver: this.#createResolver(pod) };
    const recorder = onNodeStart === undefined ? undefined : new Recorder(getVirtualClock(scheduler));
    const onStart = (raft: Raft): void => {
      if (!process.isAlive) return;
      if (pod.raft !== null) volume.log.processExited(); // It has restarted within its process.
      pod.raft = raft;
      if (this.isChecked) raftChecker.serverStarted(raft.config.id, raft, volume.log);
      if (recorder !== undefined) onNodeStart?.(recorder, raft);
    };
    const handleEvent = (event: NodeEvent): void => {
      if (!process.isAlive) return;
      pod.events.push(event);
      onEvent(pod, event);
    };
    const onProcessStop = (actions: StopActions): (() => void) => {
      pod.stopActions = actions;
      return () => {
        pod.stopActions = null;
      };
    };
    try {
      const options = { ...OPTIONS, cluster: CLUSTER, dataDir: "/", claim, actors, environment, onEvent: handleEvent };
      pod.node = await joinWithHooks(options, { limits: LIMITS, recorder, onStart, onProcessStop });
      if (process.isAlive) onJoined(pod, pod.node);
      const error = await pod.node.stopped;
      // After a new cluster was forced, the replicas of the old one have to stop.
      if (error !== null && (this.isChecked || error.code !== "WRONG_CLUSTER")) throw error;
    } catch (error) {
      if (process.isAlive) report("no-unexpected-error", `${idOf(pod)} at ${process.name} stopped: ${String(error)}`);
    }
  }
}
