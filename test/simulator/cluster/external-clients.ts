/** The clients that run on hosts of their own. */

import { Client } from "../../../src/features/client.ts";
import { ActorSystem } from "../../../src/transport/actor-system/index.ts";
import type { Count } from "../coverage.ts";
import { type ClockRates, INACCURATE_CLOCKS, Process } from "../engine/process.ts";
import type { ReportViolation } from "../invariants.ts";
import type { Entrance, Entrances } from "./entrances.ts";
import { CLIENT_SECURITY } from "./secrets.ts";
import { CLUSTER, type ClusterContext } from "./settings.ts";

/** A client on a host of its own, or the `node.client` of a node. */
export interface SimulatedClient {
  /** Unique within the run. */
  readonly name: string;
  readonly process: Process;
  readonly client: Client;
  /** The URLs of the nodes with which it was started. */
  readonly nodes: readonly string[];
  /** Missing if the client can dial all nodes. */
  readonly entrance?: Entrance | undefined;
}

export interface ClientOptions {
  /** The timeout of calls that have none of their own. */
  readonly timeoutMs: number;
  readonly clockRates?: ClockRates;
}

export class ExternalClients {
  readonly #context: ClusterContext;
  readonly #entrances: Entrances | null;
  readonly #count: Count;
  readonly #clients = new Map<string, SimulatedClient>();

  /** @param entrances null if all clients can dial all nodes */
  constructor(context: ClusterContext, entrances: Entrances | null, count: Count) {
    this.#context = context;
    this.#entrances = entrances;
    this.#count = count;
  }

  /** The clients that are running, by name. */
  get clients(): ReadonlyMap<string, SimulatedClient> {
    return this.#clients;
  }

  /** Starts a client with the URLs of some nodes, or with an entrance instead. */
  start(name: string, nodes: readonly string[], options: ClientOptions): SimulatedClient {
    const { timeoutMs, clockRates = INACCURATE_CLOCKS } = options;
    const { directories, limits } = this.#context;
    const process = startClientProcess(this.#context, name, clockRates);
    const { maxMessageBytes } = limits;
    const { environment } = process;
    const entrance = this.#entrances?.pick();
    if (entrance !== undefined) this.#count("clientsBehindRelays");
    const client = new Client(
      { directories, nodes, ...entrance?.seeds, cluster: CLUSTER, timeoutMs, maxMessageBytes },
      { ...environment, network: entrance?.restrict(environment.network) ?? environment.network },
    );
    const started = { name, process, client, nodes, entrance };
    this.#clients.set(name, started);
    return started;
  }

  pause(name: string, forMs: number): void {
    this.#clients.get(name)?.process.pause(forMs);
  }

  /** Kills a client. Its pending calls never settle. */
  kill(name: string): void {
    this.#clients.get(name)?.process.kill(true);
    this.#clients.delete(name);
  }
}

/** Starts a process outside of the cluster, with the secret of the clients if there are secrets. */
export const startClientProcess = (
  { scheduler, network, prng, hasSecrets }: ClusterContext,
  name: string,
  clockRates = INACCURATE_CLOCKS,
): Process =>
  new Process(scheduler, network, prng.fork(), {
    name,
    clockRates,
    security: hasSecrets ? CLIENT_SECURITY : undefined,
  });

/** Creates an actor system in a process outside of the cluster. Reports failures of its actors. */
export const createActorSystem = ({ name, environment }: Process, report: ReportViolation): ActorSystem =>
  new ActorSystem({
    environment,
    cluster: CLUSTER,
    name,
    onEvent: (event) => {
      if (event.type === "handler-failed") report("no-unexpected-error", `the ${name} failed: ${event.error}`);
    },
  });
