/**
 * Decides whether a link to another process is accepted, and with that which cluster this node belongs to.
 *
 * A node has a link only to nodes with the same cluster id, so clusters never merge. A node without an id has neither
 * a term nor a log. It adopts the id of the first node that has one. If none of the initial members has one, and all
 * are connected, the first of them by name draws it. If some of them have a backup, the first of these restores it.
 */

import { findMember, getConfiguration } from "../../raft/index.ts";
import { CloseCode, type Hello, type LinkRejection } from "../../transport/link/index.ts";
import { normalUrl } from "../../transport/mailbox/index.ts";
import { createClusterId, isBootstrapped, isFoundedBy } from "../../transport/protocol/cluster-id.ts";
import { canLeaveFirstStart, type NodeContext } from "../context.ts";
import type { Conflicts } from "./conflicts.ts";
import { HAS_BACKUP } from "./restore.ts";

export class LinkVerifier {
  readonly #context: NodeContext;
  readonly #conflicts: Conflicts;
  #isFounding = false;

  constructor(context: NodeContext, conflicts: Conflicts) {
    this.#context = context;
    this.#conflicts = conflicts;
  }

  /** Starts a new cluster if that is due. Called at every maintenance. */
  maintain(): void {
    const { raft, identity, peers, random, system } = this.#context;
    if (identity.clusterId !== null || this.#isFounding) return;
    const founders = identity.initialMembers;
    const { id: own } = raft.config;
    const ids = founders.map(({ id }) => id).sort();
    const hasBackup = (id: string): boolean =>
      id === own ? system.restore !== null : peers.get(id)?.hello.features.includes(HAS_BACKUP) === true;
    if ((ids.find(hasBackup) ?? ids[0]) !== own || !ids.every((id) => id === own || peers.isLinked(id))) return;
    this.#isFounding = true;
    if (system.restore !== null) {
      system.restore();
      return;
    }
    // With a full disk, the next maintenance tries again.
    system.adoptClusterId(createClusterId(random, founders)).catch(() => {
      this.#isFounding = false;
    });
  }

  /**
   * Accepts clients, directories, and every node of the same cluster. A node does not have to be a known member: it may
   * want to join, or lead a configuration that this node does not know yet. The first incarnation of each member is
   * stored on the disk, so that a later one under the same name is detected.
   *
   * @throws ConclaveError `DISK_FULL`, `DISK_FAILED`
   */
  async verify(hello: Hello, dialedUrl: string | null): Promise<LinkRejection | null> {
    const { raft, identity, directories } = this.#context;
    const { name, url, clusterId, incarnation } = hello;
    const { id } = raft.config;
    if (url === null || directories.includes(dialedUrl ?? url)) return null;
    if (name === id) {
      this.#conflicts.stopIfCopyOf(hello, dialedUrl);
      return { code: CloseCode.wrongIdentity, reason: `${id} is the name of this node` };
    }
    if (clusterId !== null && clusterId !== identity.clusterId) {
      return this.#handleOtherCluster(hello, clusterId, dialedUrl);
    }
    const conflict = await this.#conflicts.findInData(hello, normalUrl(dialedUrl ?? url));
    if (conflict !== null) return { code: CloseCode.wrongIdentity, reason: conflict };
    const isUnrecorded = findMember(getConfiguration(raft), name)?.incarnation === null;
    if (isUnrecorded && identity.clusterId !== null) await identity.registerMember(name, incarnation);
    return null;
  }

  /** Joins the cluster of the other node if this one may. In that case they connect again, with the same id. */
  async #handleOtherCluster(hello: Hello, clusterId: string, dialedUrl: string | null): Promise<LinkRejection> {
    const { raft, identity, system } = this.#context;
    const { name, url, incarnation } = hello;
    const { id } = raft.config;
    const founders = identity.initialMembers;
    const hasSameFounders = isFoundedBy(clusterId, founders);
    if (identity.clusterId === null && (hasSameFounders || founders.length === 0)) {
      // A joining node adopts the cluster that it contacts, not one that contacts it: an old one may know its name.
      if (!hasSameFounders && dialedUrl === null) {
        return { code: CloseCode.wrongCluster, reason: `${id} has not joined its cluster yet` };
      }
      await system.adoptClusterId(clusterId);
      return { code: CloseCode.duplicate, reason: `${id} connects again as a node of the cluster` };
    }
    // A node that this one knows with earlier data may have lost the data of a cluster in which it has voted.
    const isSameData = (identity.incarnationOf(name) ?? incarnation) === incarnation;
    const canLeave = !hasSameFounders && isSameData && canLeaveFirstStart(this.#context);
    if (canLeave || (dialedUrl !== null && this.#canJoinAnother)) {
      system.joinExisting(clusterId);
      return { code: CloseCode.goingAway, reason: `${id} restarts to join the cluster of ${name}` };
    }
    this.#conflicts.handleOtherCluster(hello, normalUrl(dialedUrl ?? url ?? ""));
    return { code: CloseCode.wrongCluster, reason: DIFFERENT_CLUSTERS };
  }

  /**
   * A node that joins may have met a wrong cluster first, which has stopped before it sent anything. Only a bootstrap
   * relies on nodes without a log: see `Membership.handleJoinRequest`.
   */
  get #canJoinAnother(): boolean {
    const { raft, identity, peers, hasJoinOption } = this.#context;
    const isEmpty = raft.term === 0 && raft.log.lastIndex === 0 && identity.initialMembers.length === 0;
    return isEmpty && hasJoinOption && peers.all.length === 0 && !isBootstrapped(identity.clusterId ?? "");
  }
}

const DIFFERENT_CLUSTERS =
  "these nodes are in different clusters with the same name: stop the wrong cluster, and keep its data until you are sure";
