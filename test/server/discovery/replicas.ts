/** Replicas in virtual time. Replica number 3 has the address 10.0.0.3, which the name `app` lists while it runs. */

import { bootstrap, type ClusterNode, type NodeEvent, type ReplicaOptions } from "../../../src/index.ts";
import { MemoryDisk } from "../../../src/platform/runtime/disk/memory-disk.ts";
import type { Environment, Network, Page } from "../../../src/platform/runtime/environment.ts";
import type { MemoryNetwork } from "../../../src/platform/runtime/network/memory-network.ts";
import { realEnvironment } from "../../../src/platform/runtime/real-environment.ts";
import { joinWithMachines, type WithMachines } from "../../support/machines.ts";
import { sleep, type VirtualHost } from "../../support/virtual-time.ts";

const discover = "app:7101";

export const addressOf = (number: number): string => `10.0.0.${number}`;

/** Checks rarely, because each turn of virtual time costs real time. */
export async function until(isMet: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await isMet())) await sleep(100);
}

export class Replicas {
  /** A replica without one gets an empty disk. */
  readonly disks = new Map<number, MemoryDisk>();
  readonly listed = new Set<string>();
  lookup = async (_name: string): Promise<string[]> => [...this.listed];
  readonly #network: MemoryNetwork;
  readonly #nodes = new Map<number, ClusterNode>();
  readonly #events = new Map<number, NodeEvent[]>();
  readonly #pages = new Map<number, Readonly<Record<string, Page>> | undefined>();

  constructor(network: MemoryNetwork) {
    this.#network = network;
  }

  environmentOf(number: number): Environment {
    const disk = this.disks.get(number) ?? new MemoryDisk();
    this.disks.set(number, disk);
    const { connect, listen } = this.#network.at(`r${number}`);
    const network: Network = {
      connect,
      listen: (at, accept) => {
        this.#pages.set(number, at.pages);
        return listen(at, accept);
      },
    };
    const resolver = {
      lookup: (name: string) => this.lookup(name),
      getOwnAddresses: () => ["127.0.0.1", addressOf(number)],
      getHostName: () => `r${number}`,
      getHostId: async () => null,
    };
    return { ...realEnvironment, network, disk, resolver };
  }

  async start(number: number, options: WithMachines<Partial<ReplicaOptions>> = {}): Promise<ClusterNode> {
    const events: NodeEvent[] = [];
    this.#events.set(number, events);
    this.listed.add(addressOf(number));
    const onEvent = (event: NodeEvent): void => void events.push(event);
    const environment = this.environmentOf(number);
    const node = await joinWithMachines({ discover, dataDir: "/data", environment, onEvent, ...options });
    this.#nodes.set(number, node);
    return node;
  }

  /** Starts the first replica of a cluster. */
  found(number: number, options: WithMachines<Partial<ReplicaOptions>> = {}): Promise<ClusterNode> {
    return this.start(number, { ...options, claim: () => true });
  }

  bootstrap(forceNewCluster?: string): Promise<void> {
    return bootstrap({ discover, environment: this.environmentOf(0), forceNewCluster });
  }

  async stop(number: number): Promise<void> {
    await this.#nodes.get(number)?.close();
    this.#nodes.delete(number);
    this.listed.delete(addressOf(number));
  }

  /** The process can't start again. */
  kill(number: number): void {
    this.#network.breakOff(`r${number}`);
    this.listed.delete(addressOf(number));
  }

  eventsOf<Type extends NodeEvent["type"]>(number: number, type: Type): Extract<NodeEvent, { type: Type }>[] {
    const events = this.#events.get(number) ?? [];
    return events.filter((event): event is Extract<NodeEvent, { type: Type }> => event.type === type);
  }

  /** The reason in the last event `no-leader`. */
  reasonOf(number: number): string {
    return this.eventsOf(number, "no-leader").at(-1)?.reason ?? "";
  }

  metricsOf(number: number): Promise<string> {
    return this.#get(number, "/metrics");
  }

  async areReady(...numbers: readonly number[]): Promise<boolean> {
    const responses = await Promise.all(numbers.map((number) => this.#get(number, "/readyz")));
    return responses.every((response) => response.trim() === "ok");
  }

  async #get(number: number, path: string): Promise<string> {
    const request = { host: addressOf(number), body: "", query: new URLSearchParams(), origin: null };
    return String((await this.#pages.get(number)?.[path]?.respond(request))?.body);
  }
}

/** The sorted names of the hosts whose replicas vote. */
export async function getVoters({ client }: ClusterNode): Promise<string> {
  const voters = (await client.cluster.members()).filter(({ role }) => role !== "learner");
  return String(voters.map(({ id }) => id.split("-")[0]).sort());
}

/** Returns the body of a test. Its replicas end with the virtual time. */
export const withReplicas =
  (body: (replicas: Replicas) => Promise<void>) =>
  ({ network }: VirtualHost): Promise<void> =>
    body(new Replicas(network));
