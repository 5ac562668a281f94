/** A cluster in the process of the test, in real or virtual time. Each node can be stopped and started again. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { SOFT_STATES } from "../../src/features/soft-states.ts";
import { type Client, ConclaveError, type ConnectOptions, connect, type NodeEvent } from "../../src/index.ts";
import { getPage } from "../../src/live-page/page.ts";
import type { RawMachine } from "../../src/machine/index.ts";
import type { Limits } from "../../src/platform/limits.ts";
import { DEFAULT_LIMITS } from "../../src/platform/limits.ts";
import type { Environment } from "../../src/platform/runtime/environment.ts";
import { realEnvironment } from "../../src/platform/runtime/real-environment.ts";
import type { Raft } from "../../src/raft/index.ts";
import type { DirectoryEvent } from "../../src/server/directory/index.ts";
import { type RunningDirectory, startDirectory } from "../../src/server/directory/index.ts";
import type { Member, Timing } from "../../src/server/index.ts";
import { type RunningNode, startNode } from "../../src/server/index.ts";
import { type ActorEvent, type ActorRef, ActorSystem } from "../../src/transport/mailbox/index.ts";
import { NODE_ACTOR, type NodeMessage, type NodeResponse, nodeProtocol } from "../../src/transport/protocol/node.ts";
import { Events, eventually } from "../support/network.ts";
import { skipStalls } from "../support/steady-clock.ts";
import { choosePorts, virtualHost } from "../support/virtual-time.ts";

export const CLUSTER = "test";
const TIMING: Timing = { heartbeatMs: 50, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 };

export interface NodeChanges {
  readonly environment?: Environment;
  readonly machine?: RawMachine;
  readonly limits?: Partial<Limits>;
  readonly members?: readonly Member[];
  readonly directories?: readonly string[];
  /** The URL, if it is not the one in `members`. */
  readonly url?: string;
  /** Members through which the node joins. */
  readonly joinUrls?: readonly string[];
  readonly forceNewCluster?: string;
  readonly maxClockDrift?: number;
  readonly onEvent?: (event: NodeEvent) => void;
  readonly onStart?: (raft: Raft) => void;
}

export class InProcessCluster {
  readonly folder = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
  readonly members: readonly Member[];
  readonly directoryUrl: string;
  readonly nodes = new Map<string, RunningNode>();
  /** The events of each node, also from before a restart. */
  readonly #events = new Map<string, Events<NodeEvent>>();
  readonly directoryEvents = new Events<DirectoryEvent | ActorEvent>();
  readonly fatal = new Events<{ readonly id: string; readonly error: ConclaveError }>();
  readonly timing: Timing;
  readonly #limits: Limits;
  readonly #closing: (() => Promise<void>)[] = [];
  #directory: RunningDirectory | null = null;

  private constructor(ports: readonly number[], limits: Partial<Limits>, timing: Partial<Timing>) {
    const [directoryPort, ...nodePorts] = ports;
    this.directoryUrl = `ws://127.0.0.1:${directoryPort}`;
    this.members = nodePorts.map((port, i) => ({ id: `n${i + 1}`, url: `ws://127.0.0.1:${port}` }));
    this.timing = { ...TIMING, ...timing };
    this.#limits = { ...DEFAULT_LIMITS, ...limits };
    for (const { id } of this.members) this.#events.set(id, new Events());
  }

  /** Starts nothing yet. */
  static async create(
    nodes: number,
    limits: Partial<Limits> = {},
    timing: Partial<Timing> = {},
  ): Promise<InProcessCluster> {
    return new InProcessCluster(await choosePorts(nodes + 1), limits, timing);
  }

  get ids(): string[] {
    return this.members.map(({ id }) => id);
  }

  urlOf(id: string): string {
    const url = this.members.find((member) => member.id === id)?.url;
    if (url === undefined) throw new Error(`${id} is not a member`);
    return url;
  }

  node(id: string): RunningNode {
    const node = this.nodes.get(id);
    if (node === undefined) throw new Error(`${id} is not running`);
    return node;
  }

  eventsOf(id: string): Events<NodeEvent> {
    const events = this.#events.get(id);
    if (events === undefined) throw new Error(`${id} is not a member`);
    return events;
  }

  async start(id: string, changes: NodeChanges = {}): Promise<RunningNode> {
    const node = await startNode({
      environment: changes.environment ?? realEnvironment,
      cluster: CLUSTER,
      id,
      members: changes.members ?? this.members,
      directories: changes.directories ?? [this.directoryUrl],
      url: changes.url,
      joinUrls: changes.joinUrls,
      forceNewCluster: changes.forceNewCluster,
      host: "127.0.0.1",
      port: Number(new URL(changes.url ?? this.urlOf(id)).port),
      allowedOrigins: [],
      dataDir: path.join(this.folder, id),
      machine: changes.machine ?? new KeyValueMachine(),
      softStates: SOFT_STATES,
      getPage,
      timing: this.timing,
      limits: { ...this.#limits, ...changes.limits },
      maxClockDrift: changes.maxClockDrift,
      onEvent: changes.onEvent ?? ((event) => this.eventsOf(id).add(event)),
      onFatal: (error) => this.fatal.add({ id, error }),
      ...(changes.onStart === undefined ? {} : { onStart: changes.onStart }),
    });
    this.nodes.set(id, node);
    return node;
  }

  async startAll(): Promise<void> {
    await Promise.all(this.ids.map((id) => this.start(id)));
  }

  async stop(id: string): Promise<void> {
    const node = this.node(id);
    this.nodes.delete(id);
    await node.close();
  }

  async wipe(id: string): Promise<void> {
    const folder = path.join(this.folder, id);
    if (virtualHost === null) return rmSync(folder, { recursive: true });
    const { disk } = virtualHost;
    await Promise.all(disk.paths().map((file) => file.startsWith(`${folder}/`) && disk.remove(file)));
  }

  async startDirectory(): Promise<void> {
    this.#directory = await startDirectory({
      environment: realEnvironment,
      cluster: CLUSTER,
      url: this.directoryUrl,
      host: "127.0.0.1",
      port: Number(new URL(this.directoryUrl).port),
      members: this.members,
      allowedOrigins: [],
      limits: this.#limits,
      onEvent: (event) => this.directoryEvents.add(event),
    });
  }

  async stopDirectory(): Promise<void> {
    await this.#directory?.close();
    this.#directory = null;
  }

  /** Connects a client through the nodes, without the directory. */
  async client(options: Partial<ConnectOptions> = {}): Promise<Client> {
    const onBusyHost = virtualHost === null ? { timeoutMs: 60_000 } : {};
    const client = await connect({ nodes: this.members.map(({ url }) => url), ...onBusyHost, ...options });
    this.#closing.push(() => client.close());
    return client;
  }

  /** An actor system, without a URL like that of a client. */
  system(name = "client", options: { readonly url?: string; readonly incarnation?: string } = {}): ActorSystem {
    const system = new ActorSystem({
      environment: realEnvironment,
      cluster: CLUSTER,
      name,
      backoff: { firstMs: 5, longestMs: 50 },
      ...options,
    });
    this.#closing.push(() => system.close());
    return system;
  }

  /** The address of a node, for requests from another actor system. */
  ref(system: ActorSystem, id: string): ActorRef<NodeMessage, NodeResponse> {
    return system.ref(`${this.urlOf(id)}/${NODE_ACTOR}`, nodeProtocol);
  }

  /** Waits until a node for which `isExpected` is true leads, and returns its name. */
  async leader(isExpected: (id: string) => boolean = () => true): Promise<string> {
    let leader = "";
    await eventually("a leader", () => {
      leader = [...this.nodes].find(([id, node]) => node.status().role === "leader" && isExpected(id))?.[0] ?? "";
      return leader !== "";
    });
    return leader;
  }

  async close(): Promise<void> {
    await Promise.all(this.#closing.map((close) => close()));
    await Promise.all([...this.nodes.values()].map((node) => node.close()));
    await this.stopDirectory();
    rmSync(this.folder, { recursive: true, force: true });
  }
}

/** Runs a test with a cluster, and removes it afterwards. With `idle`, the test starts the nodes itself. */
export async function withNodes(
  nodes: number,
  body: (cluster: InProcessCluster) => Promise<void>,
  options: { readonly limits?: Partial<Limits>; readonly timing?: Partial<Timing>; readonly idle?: boolean } = {},
): Promise<void> {
  const cluster = await InProcessCluster.create(nodes, options.limits, options.timing);
  // Also in slow tests, because the nodes and their clients share the clock.
  const countStalls = virtualHost === null ? skipStalls() : null;
  try {
    if (options.idle !== true) await cluster.startAll();
    await body(cluster);
  } catch (error) {
    // The test runner cannot print an error that has `details`.
    throw error instanceof ConclaveError ? new Error(`${error.code}: ${error.message}`, { cause: error }) : error;
  } finally {
    await cluster.close().finally(countStalls);
  }
}
