/** The hosts of a script, their network and name service, and the clients that call them. */

import type { Network } from "../../../src/base/environment.ts";
import { ConclaveError } from "../../../src/base/errors.ts";
import { type Client, connect } from "../../../src/index.ts";
import type { MemoryNetwork } from "../../../src/os/network/memory-network.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { getConfigurationAt } from "../../../src/raft/index.ts";
import { Host } from "./host.ts";
import { Transcript, withoutSuffixes } from "./transcript.ts";

const CALL_TIMEOUT_MS = 5_000;

export class World {
  readonly network: MemoryNetwork;
  readonly transcript = new Transcript();
  /** The nodes in the option `peers`. */
  configured: readonly Host[] = [];
  readonly #hosts = new Map<string, Host>();

  constructor(network: MemoryNetwork) {
    this.network = network;
  }

  /** A host exists from its first mention. */
  host(name: string): Host {
    const host = this.#hosts.get(name) ?? new Host(name, this);
    this.#hosts.set(name, host);
    return host;
  }

  /** Sorted by name. */
  get hosts(): Host[] {
    return [...this.#hosts.keys()].sort().map((name) => this.host(name));
  }

  get running(): Host[] {
    return this.hosts.filter(({ isRunning }) => isRunning);
  }

  get peers(): Record<string, string> {
    return Object.fromEntries(this.configured.map(({ id, url }) => [id, url]));
  }

  async lookup(): Promise<string[]> {
    return this.running.map(({ address }) => address);
  }

  /** Returns the committed voters or learners, as the running node with the highest commit index knows them. */
  listMembers(kind: "voters" | "learners"): string {
    const [raft] = this.running.flatMap((host) => host.raft ?? []).sort((a, b) => b.commitIndex - a.commitIndex);
    const members = raft === undefined ? [] : getConfigurationAt(raft, raft.commitIndex).members;
    const names = members
      .filter(({ role }) => (role === "learner") === (kind === "learners"))
      .map(({ id }) => {
        const name = withoutSuffixes(id);
        return this.host(name).id === id ? name : `${name}(old)`;
      });
    return names.sort().join(" ");
  }

  /** Runs a function with a new client, which reaches only these hosts. */
  async withClient<T>(use: (client: Client) => Promise<T>, hosts = this.hosts): Promise<T> {
    const nodes = hosts.map(({ url }) => url);
    const all = this.network.at("client");
    const network: Network = {
      ...all,
      connect: (url, ...rest) => all.connect(nodes.includes(new URL(url).origin) ? url : "ws://nowhere", ...rest),
    };
    await using client = await connect({
      nodes,
      timeoutMs: CALL_TIMEOUT_MS,
      environment: { ...realEnvironment, network },
    });
    return await use(client);
  }

  /** Returns the result of a call, or the code of its error. */
  call(use: (client: Client) => Promise<unknown>, hosts = this.hosts): Promise<string> {
    return this.withClient(use, hosts).then(String, (error: unknown) => {
      if (!(error instanceof ConclaveError)) throw error;
      this.transcript.lastError = error;
      return `error ${error.code}`;
    });
  }
}
