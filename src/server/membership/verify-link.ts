/**
 * Decides whether a link to another process is accepted, and with that which cluster this node belongs to.
 *
 * A node has a link only to nodes with the same cluster id, so clusters never merge. A node without an id has neither
 * a term nor a log. It adopts the id of the first node that has one. `Membership` draws the id of a new cluster.
 */

import { findMember, getConfiguration } from "../../raft/index.ts";
import { CloseCode, type Hello, type LinkRejection } from "../../transport/link/index.ts";
import { normalUrl } from "../../transport/mailbox/index.ts";
import { isBootstrapped, isFoundedBy } from "../../transport/protocol/cluster-id.ts";
import { canLeaveFirstStart, type NodeContext } from "../context.ts";
import type { Conflicts } from "./conflicts.ts";

/**
 * Accepts clients, directories, and every node of the same cluster. A node does not have to be a known member: it may
 * want to join, or lead a configuration that this node does not know yet. The first incarnation of each member is
 * stored on the disk, so that a later one under the same name is detected.
 *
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
  const conflict = await conflicts.findInData(hello, normalUrl(dialedUrl ?? url));
  if (conflict !== null) return { code: CloseCode.wrongIdentity, reason: conflict };
  const isUnrecorded = findMember(getConfiguration(raft), name)?.incarnation === null;
  if (isUnrecorded && identity.clusterId !== null) await identity.registerMember(name, incarnation);
  return null;
}

/** Joins the cluster of the other node if this one may. In that case they connect again, with the same id. */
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
    // A joining node adopts the cluster that it contacts, not one that contacts it: an old one may know its name.
    if (!hasSameFounders && dialedUrl === null) {
      return { code: CloseCode.wrongCluster, reason: `${id} has not joined its cluster yet` };
    }
    await system.adoptClusterId(clusterId);
    return { code: CloseCode.duplicate, reason: `${id} connects again as a node of the cluster` };
  }
  // A node that this one knows with earlier data may have lost the data of a cluster in which it has voted.
  const isSameData = (identity.incarnationOf(name) ?? incarnation) === incarnation;
  const canLeave = !hasSameFounders && isSameData && canLeaveFirstStart(context);
  if (canLeave || (dialedUrl !== null && canJoinAnother(context))) {
    system.joinExisting(clusterId);
    return { code: CloseCode.goingAway, reason: `${id} restarts to join the cluster of ${name}` };
  }
  conflicts.handleOtherCluster(hello, normalUrl(dialedUrl ?? url ?? ""));
  return { code: CloseCode.wrongCluster, reason: DIFFERENT_CLUSTERS };
}

/**
 * A node that joins may have met a wrong cluster first, which has stopped before it sent anything. Only a bootstrap
 * relies on nodes without a log: see `Membership.handleJoinRequest`.
 */
function canJoinAnother({ raft, identity, peers, hasJoinOption }: NodeContext): boolean {
  const isEmpty = raft.term === 0 && raft.log.lastIndex === 0 && identity.initialMembers.length === 0;
  return isEmpty && hasJoinOption && peers.all.length === 0 && !isBootstrapped(identity.clusterId ?? "");
}

const HAS_DATABASE = "it has its data in a database: join it with the option `storage`";
const DIFFERENT_CLUSTERS =
  "these nodes are in different clusters with the same name: stop the wrong cluster, and keep its data until you are sure";
