/** Nodes that are started with `join` in virtual time, each on a host with a name and a disk of its own. */

import { type Client, type ClusterNode, connect, type JoinOptions } from "../../src/index.ts";
import { MemoryDisk } from "../../src/platform/runtime/disk/memory-disk.ts";
import type { Network, Page } from "../../src/platform/runtime/environment.ts";
import type { MemoryNetwork } from "../../src/platform/runtime/network/memory-network.ts";
import { realEnvironment } from "../../src/platform/runtime/real-environment.ts";
import { joinWithMachines, type WithMachines } from "../support/machines.ts";
import { eventually } from "../support/network.ts";
import type { VirtualHost } from "../support/virtual-time.ts";

export const urlOf = (host: string): string => `ws://${host}:7000`;
export const peersOf = (...ids: readonly string[]): Record<string, string> =>
  Object.fromEntries(ids.map((id) => [id, urlOf(id)]));

export class Hosts {
  readonly network: MemoryNetwork;
  /** By host. A host without one gets an empty disk. */
  readonly disks = new Map<string, MemoryDisk>();
  /** By host. The memory of other hosts has no limit. */
  readonly memoryBytes = new Map<string, number>();
  readonly #running = new Map<string, ClusterNode>();
  /** The options of the last start. */
  readonly #options = new Map<string, WithMachines<Partial<JoinOptions>>>();
  readonly #pages = new Map<string, Readonly<Record<string, Page>> | undefined>();
  readonly #clients: Client[] = [];
  #starts = 0;

  constructor(network: MemoryNetwork) {
    this.network = network;
  }

  /** @param options by default those of the last start. The id is the name of the host. */
  async start(host: string, options = this.#options.get(host) ?? {}): Promise<ClusterNode> {
    this.#options.set(host, options);
    const disk = this.disks.get(host) ?? new MemoryDisk();
    this.disks.set(host, disk);
    const process = `${host}#${++this.#starts}`;
    const { connect, listen } = this.network.at(process);
    const network: Network = {
      connect,
      listen: (at, accept) => {
        if (at.host === host) this.#pages.set(host, at.pages);
        return listen(at, accept);
      },
    };
    const environment = { ...realEnvironment, network, disk, memoryBytes: this.memoryBytes.get(host) };
    const node = await joinWithMachines({ id: host, dataDir: "/data", onEvent: () => {}, environment, ...options });
    this.#running.set(host, node);
    return node;
  }

  /** Starts a cluster with these initial members, and waits until all of them vote. */
  async found(
    ids: readonly string[],
    options: WithMachines<Partial<JoinOptions>> = { peers: peersOf(...ids) },
  ): Promise<void> {
    await Promise.all(ids.map((id) => this.start(id, options)));
    for (const id of ids) await this.untilVoter(id);
  }

  /** Adds a node whose configuration lists only the one through which it joins. */
  async add(id: string, through: string): Promise<void> {
    await this.start(id, { peers: peersOf(through), url: urlOf(id), joinUrls: [urlOf(through)] });
    await this.untilVoter(id);
  }

  untilVoter(host: string): Promise<void> {
    const node = this.node(host);
    return eventually(`the vote of ${host}`, async () => {
      if (!["follower", "leader"].includes(node.status().role)) return false;
      const members = await node.client.cluster.members();
      return members.some(({ id, role, incarnation }) => id === node.id && role === "voter" && incarnation !== null);
    });
  }

  node(host: string): ClusterNode {
    const running = this.#running.get(host);
    if (running === undefined) throw new Error(`no node runs on ${host}`);
    return running;
  }

  /** The hosts on which a node runs, that of the leader first. */
  async byRole(): Promise<[leader: string, follower: string, other: string]> {
    const hosts = [...this.#running.keys()];
    await eventually("a leader", () => hosts.some((host) => this.node(host).isLeader));
    const rank = (host: string): number => (this.node(host).isLeader ? 0 : 1);
    const [leader = "", follower = "", other = ""] = hosts.sort((a, b) => rank(a) - rank(b));
    return [leader, follower, other];
  }

  /** The code with which the node has stopped by itself; null if it has not. */
  failureOf(host: string): string | null {
    return this.node(host).status().failure?.code ?? null;
  }

  /** The text of `/readyz`. */
  readyz(host: string): Promise<string> {
    return this.page(host, "/readyz");
  }

  async page(host: string, path: string): Promise<string> {
    const page = await this.#pages
      .get(host)
      ?.[path]?.respond({ host, body: "", query: new URLSearchParams(), origin: null });
    return String(page?.body).trim();
  }

  /** The durable content of a disk, as in a snapshot of its volume. */
  imageOf(host: string): MemoryDisk {
    const disk = this.disks.get(host);
    const image = new MemoryDisk(["/data", `/data/${this.#options.get(host)?.id ?? host}`]);
    for (const path of disk?.paths() ?? []) {
      const bytes = disk?.durableBytesOf(path) ?? null;
      if (bytes !== null) image.putFile(path, bytes);
    }
    return image;
  }

  async stop(...hosts: readonly string[]): Promise<void> {
    await Promise.all(hosts.map((host) => this.node(host).close()));
    for (const host of hosts) this.#running.delete(host);
  }

  stopAll(): Promise<void> {
    return this.stop(...this.#running.keys());
  }

  /** Stops a node, and starts it with another disk. */
  async replaceDisk(
    host: string,
    disk = new MemoryDisk(),
    options?: WithMachines<Partial<JoinOptions>>,
  ): Promise<ClusterNode> {
    if (this.#running.has(host)) await this.stop(host);
    this.disks.set(host, disk);
    return this.start(host, options);
  }

  /** Cuts a host off from these, until `network.heal` is called. */
  cut(host: string, ...others: readonly string[]): void {
    for (const other of others) this.network.cut(host, other);
  }

  async client(...hosts: readonly string[]): Promise<Client> {
    const client = await connect({ nodes: hosts.map(urlOf) });
    this.#clients.push(client);
    return client;
  }

  async close(): Promise<void> {
    this.network.heal();
    await Promise.all(this.#clients.map((client) => client.close()));
    await this.stopAll();
  }
}

/** Returns the body of a test in virtual time. */
export const withHosts =
  (body: (hosts: Hosts) => Promise<void>) =>
  async ({ network }: VirtualHost): Promise<void> => {
    const hosts = new Hosts(network);
    try {
      await body(hosts);
    } finally {
      await hosts.close();
    }
  };
