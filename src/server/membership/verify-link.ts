/**
 * Decides whether a link to another process is accepted, and with that, which cluster this node belongs to.
 *
 * A node has links only to nodes with the same cluster id, so clusters never merge. A node without a cluster id has
 * neither a term nor a log, and adopts the id of the first suitable node that has one. `Membership` creates the id of a
 * new cluster.
 */

import { findMember, getConfiguration } from "../../raft/index.ts";
import { normalizeUrl } from "../../transport/actor-system/index.ts";
import { CloseCode, type Hello, type LinkRejection } from "../../transport/link/index.ts";
import { isBootstrapped, isFoundedBy } from "../../transport/protocol/cluster-id.ts";
import { canLeaveFirstStart, type NodeContext } from "../context.ts";
import type { Conflicts } from "./conflicts.ts";

/**
 * Accepts clients, directories, and every node of the same cluster. A node does not have to be a known member: it might
 * want to join, or lead a configuration that this node does not know yet.
 *
 * Stores the first incarnation of each member on the disk, to detect a later incarnation under the same name.
 * @throws ConclaveError `DISK_FULL`, `DISK_FAILED`
 */
export async function verifyLink(
  context: NodeContext,
  conflicts: Conflicts,
  hello: Hello,
  dialedUrl: string | null,
): Promise<LinkRejection | null> {
  const { raft, identity, directories, shared, state } = context;
  const { name, url, clusterId, incarnation } = hello;
  const { id } = raft.config;
  if (url === null) return null;
  if (shared !== null) return { code: CloseCode.wrongCluster, reason: HAS_DATABASE };
  // A node that has stopped only talks to clients, to tell them why.
  if (state.isStopped) return { code: CloseCode.goingAway, reason: `${id} has stopped` };
  if (directories.includes(dialedUrl ?? url)) return null;
  if (name === id) {
    conflicts.stopIfCopyOf(hello, dialedUrl);
    return { code: CloseCode.wrongIdentity, reason: `${id} is the name of this node` };
  }
  if (clusterId !== null && clusterId !== identity.clusterId) {
    return handleOtherCluster(context, conflicts, { ...hello, clusterId }, dialedUrl);
  }
  const conflict = await conflicts.findInData(hello, normalizeUrl(dialedUrl ?? url));
  if (conflict !== null) return { code: CloseCode.wrongIdentity, reason: conflict };
  const isUnrecorded = findMember(getConfiguration(raft), name)?.incarnation === null;
  if (isUnrecorded && identity.clusterId !== null) await identity.registerMember(name, incarnation);
  return null;
}

/**
 * Handles a node with another cluster id. The link is always rejected. But if this node is allowed to join that
 * cluster, it adopts the id, and the two nodes then connect again.
 */
async function handleOtherCluster(
  context: NodeContext,
  conflicts: Conflicts,
  hello: Hello & { readonly clusterId: string },
  dialedUrl: string | null,
): Promise<LinkRejection> {
  const { raft, identity, system } = context;
  const { name, url, clusterId, incarnation } = hello;
  const { id } = raft.config;
  const founders = identity.initialMembers;
  const hasSameFounders = isFoundedBy(clusterId, founders);
  if (identity.clusterId === null && (hasSameFounders || founders.length === 0)) {
    // A joining node adopts only a cluster that it has dialed itself, because an outdated cluster might still dial it.
    if (!hasSameFounders && dialedUrl === null) {
      return { code: CloseCode.wrongCluster, reason: `${id} has not joined its cluster yet` };
    }
    await system.adoptClusterId(clusterId);
    return { code: CloseCode.duplicate, reason: `${id} connects again as a node of the cluster` };
  }
  // Does not follow a node whose incarnation has changed: that node may have lost the data of the real cluster.
  const isSameData = (identity.incarnationOf(name) ?? incarnation) === incarnation;
  const canLeave = !hasSameFounders && isSameData && canLeaveFirstStart(context);
  if (canLeave || (dialedUrl !== null && canJoinAnother(context))) {
    system.joinExisting(clusterId);
    return { code: CloseCode.goingAway, reason: `${id} restarts to join the cluster of ${name}` };
  }
  conflicts.handleOtherCluster(hello, normalizeUrl(dialedUrl ?? url ?? ""));
  return { code: CloseCode.wrongCluster, reason: DIFFERENT_CLUSTERS };
}

/**
 * Whether a joining node is still allowed to change to another cluster. It might have met a wrong cluster first, which
 * stopped before it sent any entry. The node must not leave a bootstrapped cluster, because that cluster has counted
 * the node for its majority (see `Membership.handleJoinRequest`).
 */
function canJoinAnother({ raft, identity, peers, hasJoinOption }: NodeContext): boolean {
  const isEmpty = raft.term === 0 && raft.log.lastIndex === 0 && identity.initialMembers.length === 0;
  return isEmpty && hasJoinOption && peers.all.length === 0 && !isBootstrapped(identity.clusterId ?? "");
}

const HAS_DATABASE = "it has its data in a database: join it with the option `storage`";
const DIFFERENT_CLUSTERS =
  "these nodes are in different clusters with the same name: stop the wrong cluster, and keep its data until you are sure";
