/**
 * Binds a client to one cluster: the cluster of the node in its process, or else of the first leader that it finds. The
 * client rejects any other cluster at the same addresses, because that cluster knows nothing of its sessions and locks.
 * It does accept the successor of its own cluster, which has a new id after a restore or a forced new cluster. There
 * its sessions and locks end with a clear error.
 */

import { type ActorSystem, normalizeUrl, type Peer } from "../transport/actor-system/index.ts";
import { CloseCode, type Hello, type LinkRejection } from "../transport/link/index.ts";
import { isSuccessor } from "../transport/protocol/cluster-id.ts";

const OTHER_CLUSTER: LinkRejection = {
  code: CloseCode.wrongCluster,
  reason: "it belongs to another cluster than the one that this client has used; only a new client can connect to it",
};

export class KnownCluster {
  readonly #system: Pick<ActorSystem, "replaceLinks">;
  readonly #ownNode: string | null;
  #id: string | null = null;
  #hadLeader = false;

  /** @param ownNode the URL of the node in this process, if there is one */
  constructor(system: Pick<ActorSystem, "replaceLinks">, ownNode: string | null) {
    this.#system = system;
    this.#ownNode = ownNode === null ? null : normalizeUrl(ownNode);
  }

  /** Binds the client to the cluster of a node that has reported itself as the leader. */
  remember(leader: Peer): void {
    this.#hadLeader = true;
    this.#setId(leader.hello.clusterId);
  }

  /**
   * Returns a rejection for a peer of another cluster. Peers without a cluster id, such as directories (name servers),
   * are accepted.
   */
  verify(hello: Hello, dialedUrl: string | null): LinkRejection | null {
    // Takes the cluster id from the node in this process until there has been a leader, because during its first start
    // a node can switch clusters.
    if (!this.#hadLeader && dialedUrl !== null && dialedUrl === this.#ownNode) this.#setId(hello.clusterId);
    return this.isForeign(hello) ? OTHER_CLUSTER : null;
  }

  isForeign({ clusterId }: Hello): boolean {
    const own = this.#id;
    return own !== null && clusterId !== null && clusterId !== own && !isSuccessor(clusterId, own);
  }

  /** Sets the id of the client's cluster, and closes the connections to nodes of other clusters. */
  #setId(id: string | null): void {
    if (id === null || id === this.#id) return;
    this.#id = id;
    this.#system.replaceLinks((remote) => remote !== null && this.isForeign(remote));
  }
}
