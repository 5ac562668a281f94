/**
 * Keeps a client with one cluster: that of its own node, or else of its first leader. Another cluster at the same
 * addresses knows nothing of its sessions and locks. The client only follows a later generation of its own, forced
 * or restored, in which they end with an error.
 */

import { CloseCode, type Hello, type LinkRejection } from "../transport/link/index.ts";
import { type ActorSystem, normalUrl, type Peer } from "../transport/mailbox/index.ts";
import { isSuccessor } from "../transport/protocol/cluster-id.ts";

const OTHER_CLUSTER: LinkRejection = {
  code: CloseCode.wrongCluster,
  reason: "it belongs to another cluster than the one that this client has used; only a new client can use that one",
};

export class KnownCluster {
  readonly #system: Pick<ActorSystem, "replaceLinks">;
  readonly #ownNode: string | null;
  #id: string | null = null;
  #hadLeader = false;

  /** @param ownNode the URL of the node in this process, if there is one */
  constructor(system: Pick<ActorSystem, "replaceLinks">, ownNode: string | null) {
    this.#system = system;
    this.#ownNode = ownNode === null ? null : normalUrl(ownNode);
  }

  /** This node has reported that it leads. */
  remember(leader: Peer): void {
    this.#hadLeader = true;
    this.#setId(leader.hello.clusterId);
  }

  /** Accepts directories and nodes without a cluster too. */
  verify(hello: Hello, dialedUrl: string | null): LinkRejection | null {
    // In its first start, a node may leave one cluster for another.
    if (!this.#hadLeader && dialedUrl !== null && dialedUrl === this.#ownNode) this.#setId(hello.clusterId);
    return this.isForeign(hello) ? OTHER_CLUSTER : null;
  }

  isForeign({ clusterId }: Hello): boolean {
    const own = this.#id;
    return own !== null && clusterId !== null && clusterId !== own && !isSuccessor(clusterId, own);
  }

  /** Closes the links to nodes of other clusters. */
  #setId(id: string | null): void {
    if (id === null || id === this.#id) return;
    this.#id = id;
    this.#system.replaceLinks((remote) => remote !== null && this.isForeign(remote));
  }
}
