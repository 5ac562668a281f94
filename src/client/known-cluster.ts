/**
 * Keeps a client with one cluster: that of its own node, or else of its first leader. Another cluster at the same
 * addresses knows nothing of its sessions and locks. The client only follows a cluster that was forced from the data of
 * its own, in which they either continue or end with an error.
 */

import type { ActorSystem, Peer } from "../actor/index.ts";
import { CloseCode, type Hello, type LinkRejection } from "../link/index.ts";
import { isSuccessor } from "../protocol/cluster-id.ts";

const OTHER_CLUSTER: LinkRejection = {
  code: CloseCode.wrongCluster,
  reason: "it belongs to another cluster than the one that this client has used; only a new client can use that one",
};

export class KnownCluster {
  readonly #system: Pick<ActorSystem, "replaceLinks">;
  #id: string | null = null;

  constructor(system: Pick<ActorSystem, "replaceLinks">) {
    this.#system = system;
  }

  /** The client uses this node. Closes the links to nodes of other clusters. */
  remember(peer: Peer | null): void {
    const id = peer?.hello.clusterId ?? null;
    if (id === null || id === this.#id || this.isForeign(peer)) return;
    this.#id = id;
    this.#system.replaceLinks((remote) => remote !== null && this.verify(remote) !== null);
  }

  isForeign(peer: Peer | null): boolean {
    return peer !== null && this.verify(peer.hello) !== null;
  }

  /** Accepts directories and nodes without a cluster too. */
  verify({ clusterId }: Hello): LinkRejection | null {
    const own = this.#id;
    return own === null || clusterId === null || clusterId === own || isSuccessor(clusterId, own)
      ? null
      : OTHER_CLUSTER;
  }
}
