/**
 * Conflicts between the data of a node and what other nodes know about it. The node that finds one rejects the link,
 * and reports it to the other node, which stops for good if the report proves that its data is wrong.
 */

import { normalUrl } from "../actor/index.ts";
import type { Hello } from "../link/index.ts";
import { isSuccessor } from "../protocol/cluster-id.ts";
import type { Conflict, NodeMessage } from "../protocol/node.ts";
import { getConfiguration, getConfigurationAt, getLeader } from "../raft/index.ts";
import { REJOIN_ADVICE } from "../storage/index.ts";
import { canLeaveFirstStart, type NodeContext } from "./context.ts";

type ConflictsContext = Pick<NodeContext, "raft" | "identity" | "peers" | "url" | "system">;
type OtherCluster = Extract<Conflict, { type: "other-cluster" }>;

export class Conflicts {
  readonly #context: ConflictsContext;

  constructor(context: ConflictsContext) {
    this.#context = context;
  }

  /** A node of another cluster has answered at this URL. That is a conflict if it has taken the place of a member. */
  reportOtherCluster(hello: Hello, url: string): void {
    const { raft, identity, peers } = this.#context;
    const { clusterId } = identity;
    // Members without an incarnation have never been reached: any name and URL can be added.
    const members = getConfigurationAt(raft, raft.commitIndex).members.filter((one) => one.incarnation !== null);
    const isMember = members.some((member) => member.id === hello.name && normalUrl(member.url) === url);
    if (clusterId === null || !isMember || peers.isLinked(hello.name)) return;
    const hasLeader = getLeader(raft) !== null;
    this.#report(hello, url, { type: "other-cluster", clusterId, memberCount: members.length, hasLeader });
  }

  #report({ process }: Hello, url: string, conflict: Conflict): void {
    const { raft, system, url: ownUrl } = this.#context;
    system.tellOnce(url, { type: "conflict", process, from: { id: raft.config.id, url: ownUrl }, conflict });
  }

  handleReport({ process, from, conflict }: Extract<NodeMessage, { type: "conflict" }>): void {
    const { raft, system } = this.#context;
    if (process !== system.processId || !this.#yieldsTo(conflict)) return;
    if (canLeaveFirstStart(this.#context)) {
      system.joinExisting(conflict.clusterId);
      return;
    }
    const message =
      `${raft.config.id} is a member of the cluster of ${from.id} at ${from.url}, but its data belongs to another ` +
      "cluster. Likely cause: it has started a new one after its disk was lost, or it has the wrong data directory. " +
      `Start it with the right directory if that exists. Otherwise ${REJOIN_ADVICE}`;
    system.stopForGood({ code: "WRONG_CLUSTER", message });
  }

  /**
   * Whether the other cluster, which has this node as a member, is the right one. Nodes of a wrong cluster report
   * conflicts too, so the larger one wins. It needs a leader for that, except against a node that is alone.
   */
  #yieldsTo({ clusterId, memberCount, hasLeader }: OtherCluster): boolean {
    const { raft, identity } = this.#context;
    const own = identity.clusterId;
    const ownCount = getConfiguration(raft).members.length;
    if (own === null || own === clusterId || ownCount === 0 || isSuccessor(own, clusterId)) return false;
    if (!hasLeader) return ownCount === 1 && memberCount > 1;
    if (memberCount > ownCount) return true;
    return ownCount > 1 && raft.quorum !== "present" && (memberCount === ownCount || isSuccessor(clusterId, own));
  }
}
