/**
 * Nodes in the process of the test, in real or virtual time, which the test starts and stops itself.
 *
 * The nodes `n1`, `n2` and so on share the host of the test: each has a loopback port, and a folder on its disk. In
 * virtual time, any other name is a host of its own, with an empty disk, the folder /data, and the URL of `urlOf`.
 */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { standardClock } from "../../src/base/async/clock.ts";
import type { Environment } from "../../src/base/environment.ts";
import { DEFAULT_LIMITS, type Limits } from "../../src/base/limits.ts";
import type { BrowserClient, BrowserOptions } from "../../src/browser.ts";
import type { DirectoryEvent } from "../../src/directory/directory.ts";
import { type RunningDirectory, startDirectory } from "../../src/directory/start.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { SOFT_STATES } from "../../src/features/soft-states.ts";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import {
  type Client,
  type ClusterNode,
  type ConclaveError,
  type ConnectOptions,
  connect,
  type FixedHostsOptions,
  type NodeEvent,
  type ReplicaOptions,
} from "../../src/index.ts";
import type { MemoryNetwork } from "../../src/os/network/memory-network.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import {
  type MemberAddress,
  type NodeOptions,
  type RunningNode,
  startNode,
  type Timing,
} from "../../src/server/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import {
  type ActorEvent,
  type ActorRef,
  ActorSystem,
  type SystemOptions,
} from "../../src/transport/actor-system/index.ts";
import { NODE_ACTOR, type NodeMessage, type NodeResponse, nodeProtocol } from "../../src/transport/protocol/node.ts";
import { connectTo } from "./browsers.ts";
import { joinWithMachines, type WithMachines } from "./machines.ts";
import { Events, eventually } from "./network.ts";
import { skipStalls } from "./steady-clock.ts";
import { afterTest } from "./suite.ts";
import { choosePorts, virtualHost } from "./virtual-time.ts";

export const CLUSTER = "conclave";
const SERVER_TIMING: Timing = { heartbeatMs: 50, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 };

export const urlOf = (host: string): string => `ws://${host}:7000`;
export const peersOf = (...hosts: readonly string[]): Record<string, string> =>
  Object.fromEntries(hosts.map((host) => [host, urlOf(host)]));

interface Settings extends WithMachines<Pick<ConnectOptions, "secret">> {
  /** The number of nodes on the host of the test; default 0. */
  readonly nodes?: number;
  /** For `startServer` and `startDirectory`. They may be too low for a configuration. */
  readonly limits?: Partial<Limits>;
  readonly timing?: Partial<Timing>;
}

type StartOptions = WithMachines<Partial<FixedHostsOptions>>;

export type ServerOptions = Partial<Omit<NodeOptions, "limits">> & Pick<Settings, "limits">;

/** The members that tests destructure are arrow functions. */
export class Nodes {
  /** Contains the data directories of the nodes on the host of the test. */
  readonly folder: string;
  /** The nodes on the host of the test. */
  readonly ids: readonly string[];
  readonly members: readonly MemberAddress[];
  readonly peers: Readonly<Record<string, string>>;
  readonly directoryUrl: string;
  /** The running nodes of `start`, and those of `startServer`. */
  readonly nodes = new Map<string, ClusterNode>();
  readonly servers = new Map<string, RunningNode>();
  /** By host. A host without a disk gets an empty one. */
  readonly disks = new Map<string, MemoryDisk>();
  /** By host. The memory of other hosts has no limit. */
  readonly memoryBytes = new Map<string, number>();
  readonly directoryEvents = new Events<DirectoryEvent | ActorEvent>();
  /** The errors with which servers have stopped. */
  readonly fatal = new Events<{ readonly id: string; readonly error: ConclaveError }>();
  readonly timing: Timing;
  readonly #settings: Settings;
  readonly #events = new Map<string, Events<NodeEvent>>();
  readonly #lastOptions = new Map<string, StartOptions>();
  readonly #clients: { close(): Promise<void> }[] = [];
  #directory: RunningDirectory | null = null;
  #gateway: Promise<BrowserGateway> | null = null;

  constructor([directoryPort, ...ports]: readonly number[], settings: Settings) {
    this.#settings = settings;
    this.folder = virtualHost === null ? mkdtempSync(path.join(os.tmpdir(), "conclave-")) : `/nodes-${directoryPort}`;
    this.timing = { ...SERVER_TIMING, ...settings.timing };
    this.directoryUrl = `ws://127.0.0.1:${directoryPort}`;
    this.members = ports.map((port, i) => ({ id: `n${i + 1}`, url: `ws://127.0.0.1:${port}` }));
    this.ids = this.members.map(({ id }) => id);
    this.peers = Object.fromEntries(this.members.map(({ id, url }) => [id, url]));
  }

  /** Starts a node as a program does. */
  readonly start = (id: string, options: StartOptions = {}): Promise<ClusterNode> => {
    this.#lastOptions.set(id, options);
    return this.join(id, { id, ...(options.config === undefined && { peers: this.peers }), ...options });
  };

  /** Starts a node that has stopped, with the options of its last start. */
  restart(id: string): Promise<ClusterNode> {
    return this.start(id, this.#lastOptions.get(id));
  }

  /** Like `start`, but without `id` and `peers`, which a replica does not have. */
  async join(name: string, options: StartOptions | WithMachines<Partial<ReplicaOptions>>): Promise<ClusterNode> {
    const { secret, machines } = this.#settings;
    const onEvent = (event: NodeEvent): void => this.eventsOf(name).add(event);
    const isOnOwnHost = virtualHost !== null && !(name in this.peers);
    const place = isOnOwnHost ? { dataDir: "/data", environment: this.environmentOf(name) } : { dataDir: this.folder };
    const node = await joinWithMachines({ ...place, secret, machines, onEvent, ...options } as FixedHostsOptions);
    this.nodes.set(name, node);
    return node;
  }

  /**
   * Starts only the server of a node, with short timeouts and only the key-value store. It has no client, so it gets no
   * messages but those of the test.
   */
  async startServer(id: string, options: ServerOptions = {}): Promise<RunningNode> {
    const server = await startNode({
      ...this.#getListenOptions(options.url ?? this.urlOf(id)),
      id,
      directories: [this.directoryUrl],
      dataDir: path.join(this.folder, id),
      machine: new KeyValueMachine(),
      softStates: SOFT_STATES,
      timing: this.timing,
      onEvent: (event) => this.eventsOf(id).add(event),
      onFatal: (error) => this.fatal.add({ id, error }),
      ...options,
      limits: { ...DEFAULT_LIMITS, ...this.#settings.limits, ...options.limits },
    });
    this.servers.set(id, server);
    return server;
  }

  async startServers(): Promise<void> {
    await Promise.all(this.ids.map((id) => this.startServer(id)));
  }

  async startDirectory(): Promise<void> {
    this.#directory = await startDirectory({
      ...this.#getListenOptions(this.directoryUrl),
      url: this.directoryUrl,
      limits: { ...DEFAULT_LIMITS, ...this.#settings.limits },
      onEvent: (event) => this.directoryEvents.add(event),
    });
  }

  #getListenOptions(url: string) {
    const { hostname: host, port } = new URL(url);
    const { members } = this;
    return { environment: realEnvironment, cluster: CLUSTER, members, host, port: Number(port), allowedOrigins: [] };
  }

  /** Starts a cluster with these hosts as its initial members, and waits until all of them vote. */
  async found(hosts: readonly string[], options: StartOptions = { peers: peersOf(...hosts) }): Promise<void> {
    await Promise.all(hosts.map((host) => this.start(host, options)));
    for (const host of hosts) await this.untilVoter(host);
  }

  /** Adds a host whose configuration lists only the host through which it joins. */
  async add(host: string, through: string): Promise<void> {
    await this.start(host, { peers: peersOf(through), url: urlOf(host), joinUrls: [urlOf(through)] });
    await this.untilVoter(host);
  }

  untilVoter(name: string): Promise<void> {
    const node = this.node(name);
    return eventually(`the vote of ${name}`, async () => {
      if (!["follower", "leader"].includes(node.status().role)) return false;
      const members = await node.client.cluster.members();
      return members.some(({ id, role, incarnation }) => id === node.id && role === "voter" && incarnation !== null);
    });
  }

  readonly node = (name: string): ClusterNode => this.nodes.get(name) ?? fail(`${name} is not running`);

  server(id: string): RunningNode {
    return this.servers.get(id) ?? fail(`${id} is not running`);
  }

  urlOf(id: string): string {
    return this.peers[id] ?? fail(`${id} is not a member`);
  }

  /** Includes the events from before a restart. */
  eventsOf(name: string): Events<NodeEvent> {
    const events = this.#events.get(name) ?? new Events();
    this.#events.set(name, events);
    return events;
  }

  /** Returns the code with which a node has stopped by itself, or null. */
  failureOf(name: string): string | null {
    return this.node(name).status().failure?.code ?? null;
  }

  /** Waits until a node for which `isExpected` is true leads, and returns its name. */
  readonly leader = async (isExpected = (_name: string): boolean => true): Promise<string> => {
    const find = (): string | undefined =>
      [...this.nodes, ...this.servers].find(([name, node]) => node.status().role === "leader" && isExpected(name))?.[0];
    let leader: string | undefined;
    await eventually("a leader", () => {
      leader = find();
      return leader !== undefined;
    });
    return leader ?? "";
  };

  /** Returns the names of the running nodes, the leader first. */
  async byRole(): Promise<[leader: string, follower: string, other: string]> {
    const leader = await this.leader();
    const [follower = "", other = ""] = [...this.nodes.keys()].filter((name) => name !== leader);
    return [leader, follower, other];
  }

  async stop(...names: readonly string[]): Promise<void> {
    const running = names.map((name) => this.servers.get(name) ?? this.node(name));
    for (const name of names) for (const map of [this.nodes, this.servers]) map.delete(name);
    await Promise.all(running.map((node) => node.close()));
  }

  stopAll(): Promise<void> {
    return this.stop(...this.nodes.keys(), ...this.servers.keys());
  }

  async stopDirectory(): Promise<void> {
    await this.#directory?.close();
    this.#directory = null;
  }

  /** Removes the data of a node on the host of the test. */
  async wipe(id: string): Promise<void> {
    const folder = path.join(this.folder, id);
    if (virtualHost === null) return rmSync(folder, { recursive: true });
    const { disk } = virtualHost;
    await Promise.all(disk.paths().map((file) => file.startsWith(`${folder}/`) && disk.remove(file)));
  }

  get network(): MemoryNetwork {
    return virtualHost?.network ?? fail("hosts exist only in virtual time");
  }

  environmentOf(host: string): Environment {
    const disk = this.disks.get(host) ?? new MemoryDisk();
    this.disks.set(host, disk);
    return { ...realEnvironment, network: this.network.at(host), disk, memoryBytes: this.memoryBytes.get(host) };
  }

  /** Returns the durable content of a host's disk, as in a snapshot of its volume. */
  imageOf(host: string): MemoryDisk {
    const disk = this.disks.get(host);
    const image = new MemoryDisk(["/data", `/data/${this.#lastOptions.get(host)?.id ?? host}`]);
    for (const file of disk?.paths() ?? []) {
      const bytes = disk?.durableBytesOf(file) ?? null;
      if (bytes !== null) image.putFile(file, bytes);
    }
    return image;
  }

  /** Stops the node of a host, and starts it with another disk. */
  async replaceDisk(host: string, disk = new MemoryDisk(), options?: StartOptions): Promise<ClusterNode> {
    if (this.nodes.has(host)) await this.stop(host);
    this.disks.set(host, disk);
    return options === undefined ? this.restart(host) : this.start(host, options);
  }

  /** Cuts a host off from these hosts, until `network.heal` is called. */
  cut(host: string, ...others: readonly string[]): void {
    for (const other of others) this.network.cut(host, other);
  }

  /** Returns the text that a host serves at a path, such as `/readyz`. */
  async fetchText(host: string, pathname: string): Promise<string> {
    return (await (await fetch(`${urlOf(host)}${pathname}`)).text()).trim();
  }

  /** Connects a client, by default to the nodes on the host of the test, and without a secret. */
  readonly connect = async (options: ConnectOptions = {}): Promise<Client> => {
    const onBusyHost = virtualHost === null && { timeoutMs: 60_000 };
    const client = await connect({ nodes: Object.values(this.peers), ...onBusyHost, ...options });
    this.#clients.push(client);
    return client;
  };

  connectTo(...hosts: readonly string[]): Promise<Client> {
    return this.connect({ nodes: hosts.map(urlOf) });
  }

  /** Returns a gateway that has a client of its own, with the secret of the cluster. */
  readonly getGateway = (): Promise<BrowserGateway> =>
    (this.#gateway ??= this.connect({ secret: this.#settings.secret }).then((client) => new BrowserGateway(client)));

  readonly connectBrowser = async (accessToken: BrowserOptions["accessToken"]): Promise<BrowserClient> =>
    connectTo(await this.getGateway(), { accessToken, timeoutMs: 30_000 });

  /** Returns an actor system. It can send any message, and claim anything in its hello. */
  readonly system = ({ secret, ...options }: Partial<SystemOptions> & { secret?: string } = {}): ActorSystem => {
    const environment = {
      ...realEnvironment,
      ...(secret !== undefined && { security: createSecurity({ secret }, standardClock) }),
    };
    const backoff = { firstMs: 5, longestMs: 50 };
    const system = new ActorSystem({ environment, cluster: CLUSTER, name: "client", backoff, ...options });
    this.#clients.push(system);
    return system;
  };

  /** Returns the reference through which an actor system sends messages to a node. */
  readonly ref = (system: ActorSystem, id: string): ActorRef<NodeMessage, NodeResponse> =>
    system.ref(`${this.urlOf(id)}/${NODE_ACTOR}`, nodeProtocol);

  async close(): Promise<void> {
    virtualHost?.network.heal();
    await Promise.all(this.#clients.map((client) => client.close()));
    await this.stopAll();
    await this.stopDirectory();
    if (virtualHost === null) rmSync(this.folder, { recursive: true, force: true });
  }
}

function fail(message: string): never {
  throw new Error(message);
}

/** Runs a test with nodes that have not started yet. Afterwards, it closes all nodes and clients. */
export async function withNodes(settings: Settings, body: (nodes: Nodes) => Promise<void>): Promise<void> {
  const nodes = new Nodes(await choosePorts((settings.nodes ?? 0) + 1), settings);
  // Skips stalls even in slow tests. That is safe here, because the nodes and their clients share the clock.
  if (virtualHost === null) afterTest(skipStalls());
  try {
    await body(nodes);
  } finally {
    await nodes.close();
  }
}
