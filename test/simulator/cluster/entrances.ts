/**
 * The single URLs through which some clients reach the cluster. Such a client can dial no other address, so it needs a
 * relay (`src/transport/link/relay.ts`) to reach the leader. A load balancer or a tunnel only translates the address,
 * so its connections suffer all faults between the client's host and the node's host.
 */

import type { Network } from "../../../src/base/environment.ts";
import type { SimulatedNetwork } from "../engine/network.ts";
import { Prng } from "../engine/prng.ts";
import { DIRECTORY, getUrl } from "./settings.ts";

/**
 * - `round-robin`: a program behind a load balancer that sends each connection to the next running node.
 * - `sticky`: a program behind a load balancer that sends it to the same node for as long as that node is ready.
 * - `tunnel`: a program with a tunnel to one node. The operator moves the tunnel only if that node is removed.
 * - `directory`: a program that has only the URL of the directory.
 */
export type EntranceKind = "round-robin" | "sticky" | "tunnel" | "directory";

/** A node to which a load balancer or a tunnel can lead. */
export interface Backend {
  readonly host: string;
  readonly url: string;
  readonly isRunning: boolean;
  readonly isReady: boolean;
}

export interface EntrancesOptions {
  readonly network: SimulatedNetwork;
  readonly prng: Prng;
  readonly kinds: readonly EntranceKind[];
  listBackends(): readonly Backend[];
}

/** The only way of one client into the cluster. */
export interface Entrance {
  readonly kind: EntranceKind;
  readonly url: string;
  /** The options with which a client connects. */
  readonly seeds: { readonly nodes: readonly string[]; readonly directories: readonly string[] };
  /** Returns the network as the client sees it. */
  restrict(network: Network): Network;
  /** Returns the hosts to which the next connections lead. */
  listHosts(): readonly string[];
  /** Returns the URL that a node has within the cluster. */
  findNodeUrl(host: string): string | undefined;
}

/** A host that never responds. */
const SILENT_HOST = "unreachable";
/** Separates the random numbers of relays from all others, so that a run without relays draws none for them. */
const STREAM = 0x67617465;

/** The probability that a run has relays. It is higher with secrets, because relays then pass on rights. */
const RELAYS_CHANCE = { withSecrets: 0.5, withoutSecrets: 0.2 };
/** The share of the external clients that have an entrance, in a run with relays. */
const ENTRANCE_CHANCE = 0.7;

/** Returns the random numbers for the relays of a run, or null if the run has no relays. */
export function pickRelays(
  { seed, relays }: { readonly seed: number; readonly relays?: boolean },
  hasSecrets: boolean,
): Prng | null {
  const prng = new Prng(seed ^ STREAM);
  const isPicked = prng.chance(RELAYS_CHANCE[hasSecrets ? "withSecrets" : "withoutSecrets"]);
  return (relays ?? isPicked) ? prng : null;
}

export class Entrances {
  readonly #options: EntrancesOptions;
  /** The number of connections that the round-robin load balancer has accepted from all clients. */
  #turn = 0;

  constructor(options: EntrancesOptions) {
    this.#options = options;
    options.network.hostDown(SILENT_HOST);
  }

  /** Returns an entrance for some of the clients, and undefined for the clients that can dial all nodes. */
  pick(): Entrance | undefined {
    return this.#options.prng.chance(ENTRANCE_CHANCE) ? this.create() : undefined;
  }

  /** Returns an entrance of a random kind. */
  create(): Entrance {
    const { prng, kinds, listBackends } = this.#options;
    const kind = prng.pick(kinds);
    const url = getUrl(kind === "directory" ? DIRECTORY : kind);
    const listTargets = this.#createTargets(kind);
    const translate = (dialed: string): string => {
      const targets = dialed === url ? listTargets() : [];
      const turn = kind === "round-robin" ? this.#turn++ : 0;
      return targets[turn % targets.length]?.url ?? getUrl(SILENT_HOST);
    };
    return {
      kind,
      url,
      seeds: kind === "directory" ? { nodes: [], directories: [url] } : { nodes: [url], directories: [] },
      restrict: (network) => ({
        ...network,
        connect: (to, ...rest) => network.connect(translate(to), ...rest),
      }),
      listHosts: () => listTargets().map(({ host }) => host),
      findNodeUrl: (id) => listBackends().find(({ host }) => host === id)?.url,
    };
  }

  #createTargets(kind: EntranceKind): () => readonly Pick<Backend, "host" | "url">[] {
    const { listBackends } = this.#options;
    if (kind === "directory") return () => [{ host: DIRECTORY, url: getUrl(DIRECTORY) }];
    const listRunning = (): Backend[] => listBackends().filter(({ isRunning }) => isRunning);
    if (kind === "round-robin") return listRunning;
    const prng = this.#options.prng.fork();
    let chosen: string | undefined;
    return () => {
      const ready = listBackends().filter(({ isReady }) => isReady);
      // If no node is ready, the load balancer uses all nodes, as those of AWS do.
      const usable = kind === "tunnel" ? listBackends() : ready.length > 0 ? ready : listRunning();
      if (usable.length > 0 && !usable.some(({ host }) => host === chosen)) chosen = prng.pick(usable).host;
      return usable.filter(({ host }) => host === chosen);
    };
  }
}
