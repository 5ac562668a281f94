/** Replicas in virtual time. Replica number 3 has the address 10.0.0.3, which the name `app` lists while it runs. */

import type { Environment } from "../../../src/base/environment.ts";
import { bootstrap, type ClusterNode, type NodeEvent, type ReplicaOptions } from "../../../src/index.ts";
import type { WithMachines } from "../../support/machines.ts";
import type { Nodes } from "../../support/nodes.ts";
import { sleep } from "../../support/virtual-time.ts";

const discover = "app:7101";

export const addressOf = (number: number): string => `10.0.0.${number}`;

/** Checks rarely, because each turn of virtual time costs real time. */
export async function until(isMet: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await isMet())) await sleep(100);
}

/** Adds a name server to `withNodes`. The host of replica number 3 is `r3`. */
export class Replicas {
  readonly listed = new Set<string>();
  lookup = async (_name: string): Promise<string[]> => [...this.listed];
  readonly hosts: Nodes;

  constructor(hosts: Nodes) {
    this.hosts = hosts;
  }

  environmentOf(number: number): Environment {
    const resolver = {
      lookup: (name: string) => this.lookup(name),
      getOwnAddresses: () => ["127.0.0.1", addressOf(number)],
      getHostName: () => `r${number}`,
      getHostId: async () => null,
    };
    return { ...this.hosts.environmentOf(`r${number}`), resolver };
  }

  start(number: number, options: WithMachines<Partial<ReplicaOptions>> = {}): Promise<ClusterNode> {
    this.hosts.eventsOf(`r${number}`).all.length = 0;
    this.listed.add(addressOf(number));
    return this.hosts.join(`r${number}`, { discover, environment: this.environmentOf(number), ...options });
  }

  /** Starts the first replica of a cluster. */
  found(number: number, options: WithMachines<Partial<ReplicaOptions>> = {}): Promise<ClusterNode> {
    return this.start(number, { ...options, claim: () => true });
  }

  bootstrap(forceNewCluster?: string): Promise<void> {
    return bootstrap({ discover, environment: this.environmentOf(0), forceNewCluster });
  }

  async stop(number: number): Promise<void> {
    await this.hosts.stop(`r${number}`);
    this.listed.delete(addressOf(number));
  }

  /** The process can't start again. */
  kill(number: number): void {
    this.hosts.network.breakOff(`r${number}`);
    this.hosts.nodes.delete(`r${number}`);
    this.listed.delete(addressOf(number));
  }

  /** Returns events since the last start. */
  eventsOf<Type extends NodeEvent["type"]>(number: number, type: Type): Extract<NodeEvent, { type: Type }>[] {
    const events = this.hosts.eventsOf(`r${number}`).all;
    return events.filter((event): event is Extract<NodeEvent, { type: Type }> => event.type === type);
  }

  /** The reason in the last event `no-leader`. */
  reasonOf(number: number): string {
    return this.eventsOf(number, "no-leader").at(-1)?.reason ?? "";
  }

  async page(number: number, path: string): Promise<string> {
    return (await fetch(`http://${addressOf(number)}:7101${path}`)).text();
  }

  async areReady(...numbers: readonly number[]): Promise<boolean> {
    const pages = await Promise.all(numbers.map((number) => this.page(number, "/readyz").catch(String)));
    return pages.every((page) => page.trim() === "ok");
  }
}

/** The sorted names of the hosts whose replicas vote. */
export async function getVoters({ client }: ClusterNode): Promise<string> {
  const voters = (await client.cluster.members()).filter(({ role }) => role !== "learner");
  return String(voters.map(({ id }) => id.split("-")[0]).sort());
}
