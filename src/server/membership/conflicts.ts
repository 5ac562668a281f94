/**
 * Detects a node whose data is wrong: the data belongs to another cluster, is a copy, or is older than what the node
 * has acknowledged. The node that finds such a conflict rejects the link, and sends a report to the other node. If the
 * report proves that the receiver's data is wrong, the receiver stops, and refuses every later start with that data.
 */

import {
  findMember,
  getConfiguration,
  getConfigurationAt,
  getConfigurationEntry,
  getLeader,
  type LogIndex,
  type Message,
  type Raft,
} from "../../raft/index.ts";
import { REJOIN_ADVICE } from "../../storage/index.ts";
import { normalizeUrl, type Peer } from "../../transport/actor-system/index.ts";
import type { Hello } from "../../transport/link/index.ts";
import { isForced, isRestored, isSuccessor } from "../../transport/protocol/cluster-id.ts";
import { type Conflict, NODE_ACTOR, type NodeMessage, nodeProtocol } from "../../transport/protocol/node.ts";
import { canLeaveFirstStart, type NodeContext } from "../context.ts";
import type { Watermarks } from "./watermarks.ts";

type OtherCluster = Extract<Conflict, { type: "other-cluster" }>;

/**
 * A twin is a second process with the same data. If the old process does not respond within this time, the node counts
 * as having moved.
 */
const TWIN_TIMEOUT_MS = 2_000;

export class Conflicts {
  readonly #context: NodeContext;
  readonly #watermarks: Pick<Watermarks, "findForgotten">;
  /** The URL that the log had for this node at its start; null if the node still has that URL. */
  readonly #oldUrl: string | null;
  /** The ids of the members at whose URL a node of a later generation (see `generation.ts`) has responded. */
  readonly #replaced = new Set<string>();

  constructor(context: NodeContext, watermarks: Pick<Watermarks, "findForgotten">) {
    this.#context = context;
    this.#watermarks = watermarks;
    const recorded = this.#getRecordedUrl(context.raft.config.id);
    this.#oldUrl = recorded === context.url ? null : recorded;
  }

  /**
   * If this node has a new URL, connects to its old URL. A node that still runs there means that this data is a copy.
   */
  start(): void {
    const url = this.#oldUrl;
    if (url !== null) this.#context.actor.ref(`${url}/${NODE_ACTOR}`, nodeProtocol).tell({ type: "status" });
  }

  /** Handles a node of another cluster. It is a conflict only if that node has the name and the URL of a member. */
  handleOtherCluster(hello: Hello, url: string): void {
    const { raft, identity, peers } = this.#context;
    const { clusterId } = identity;
    // Skips members without an incarnation. They were never reached, so they may have been added with a wrong URL.
    const members = getConfigurationAt(raft, raft.commitIndex).members.filter((one) => one.incarnation !== null);
    const isMember = members.some((member) => member.id === hello.name && normalizeUrl(member.url) === url);
    const other = hello.clusterId ?? "";
    if (clusterId === null || !isMember || peers.isLinked(hello.name)) return;
    const isLater = isSuccessor(other, clusterId);
    if (isLater) this.#replaced.add(hello.name);
    // This node yields to a forced cluster at once, but to a restored cluster only if that cluster has a majority of
    // the members. A minority might just have lost its disks while the option `restore` was still set.
    if (isLater && (isForced(other) || this.#replaced.size * 2 > members.length))
      this.stopAsSuperseded(hello.name, url);
    else {
      const hasLeader = getLeader(raft) !== null;
      this.#report(hello, url, { type: "other-cluster", clusterId, memberCount: members.length, hasLeader });
    }
  }

  /**
   * Stops this node for good, because the node `name` belongs to a cluster that was forced or restored from this one.
   */
  stopAsSuperseded(name: string, url: string): void {
    const { raft, system } = this.#context;
    const message =
      `${name} at ${url} belongs to a new cluster that was forced or restored from the data of this one, so ` +
      `${raft.config.id} must not continue. To add it to the new cluster, ${REJOIN_ADVICE} If the new cluster is a mistake, ` +
      "stop its nodes, and use --force-new-cluster on the node with the newest data.";
    system.stopForGood({ code: "WRONG_CLUSTER", message });
  }

  #report({ process }: Hello, url: string, conflict: Conflict): void {
    const { raft, system, url: ownUrl } = this.#context;
    system.tellOnce(url, { type: "conflict", process, from: { id: raft.config.id, url: ownUrl }, conflict });
  }

  /**
   * Checks whether the data of a connecting node is a copy, or was rolled back, and reports that to the node.
   * @returns the reason to reject the link; null if the node may connect
   */
  async findInData(hello: Hello, url: string): Promise<string | null> {
    const { name } = hello;
    const twin = await this.#findTwin(hello);
    if (twin?.url != null) {
      // The process at the URL in the log counts as the original, so that all nodes choose the same process.
      const isOriginal = hello.url === this.#getRecordedUrl(name);
      const { index } = getConfigurationEntry(this.#context.raft);
      if (isOriginal) this.#report(twin.hello, twin.url, { type: "copied", original: url, index });
      else {
        this.#report(hello, url, { type: "copied", original: twin.url, index });
        return `${name} runs at another URL with the same data`;
      }
    }
    const watermark = this.#watermarks.findForgotten(hello);
    if (watermark === null) return null;
    this.#report(hello, url, { type: "rolled-back", watermark });
    return `the data of ${name} is older than what it has acknowledged`;
  }

  /**
   * Returns a running process that has the same data as `hello`, at another URL; null if there is none. Asks that
   * process for its status, because the old link to a node that has merely moved can still look open.
   */
  async #findTwin({ name, incarnation, process, url }: Hello): Promise<Peer | null> {
    const twin = this.#context.peers.all.find(
      ({ hello }) => hello.name === name && hello.incarnation === incarnation && hello.process !== process,
    );
    if (twin === undefined || twin.hello.url === url) return null;
    const asked = twin.ref(NODE_ACTOR, nodeProtocol).ask({ type: "status" }, { timeoutMs: TWIN_TIMEOUT_MS });
    const response = await asked.catch(() => null);
    return response?.type === "status" && response.status.role !== "stopped" ? twin : null;
  }

  /**
   * Handles a process that has the name of this node. Stops this node if that process has the same data, and runs at
   * the old URL of this node: then this node is the copy.
   */
  stopIfCopyOf({ incarnation, process }: Hello, dialedUrl: string | null): void {
    const { raft, system } = this.#context;
    const isTwin = incarnation === raft.config.incarnation && process !== system.processId;
    if (isTwin && dialedUrl !== null && dialedUrl === this.#oldUrl) this.stopAsCopy(dialedUrl);
  }

  #getRecordedUrl(id: string): string | null {
    const member = findMember(getConfiguration(this.#context.raft), id);
    return member === undefined ? null : normalizeUrl(member.url);
  }

  /**
   * Stops this node if the message shows that the leader lacks a committed entry. That can happen after a node with an
   * undetected old disk has voted for the leader.
   * @returns whether this node has stopped
   */
  stopIfEntriesLost({ hello }: Peer, message: Message): boolean {
    const { raft, identity, system } = this.#context;
    const index = message.term < raft.term ? null : findContradiction(raft, message);
    if (index === null || hello.clusterId !== identity.clusterId) return false;
    const { id } = raft.config;
    const text =
      `ACKNOWLEDGED WRITES ARE LOST: the leader ${hello.name} lacks entry ${index}, which ${id} knows to be ` +
      "committed. Likely cause: another node was restored from an older copy of its disk. Keep a copy of the data " +
      `directory of ${id}. To continue with that data, and lose what was written since, stop the others and ` +
      `use --force-new-cluster. To continue with the leader's data instead, stop ${id}, ${REJOIN_ADVICE}`;
    system.stopForGood({ code: "ENTRIES_LOST", message: text });
    return true;
  }

  handleReport({ process, from, conflict }: Extract<NodeMessage, { type: "conflict" }>): void {
    const { raft, system } = this.#context;
    const { id } = raft.config;
    if (process !== system.processId) return;
    if (conflict.type === "copied") {
      if (!this.#hasMovedAfter(conflict.index)) this.stopAsCopy(conflict.original);
    } else if (conflict.type === "rolled-back") {
      const [term, , index] = conflict.watermark;
      const message =
        `The data of ${id} is older than what it has acknowledged: ${from.id} has seen it in term ${term}` +
        `${index > 0 ? ` with entry ${index}` : ""}. Likely cause: its disk was restored from a copy. If a majority ` +
        `of the cluster runs without this node, ${REJOIN_ADVICE} Otherwise use --force-new-cluster on the node with ` +
        "the newest data.";
      system.stopForGood({ code: "DATA_ROLLED_BACK", message });
    } else if (!this.#yieldsTo(conflict)) return;
    else if (canLeaveFirstStart(this.#context)) system.joinExisting(conflict.clusterId);
    else {
      const message =
        `${id} is a member of the cluster of ${from.id} at ${from.url}, but its data belongs to another cluster. ` +
        "Likely cause: it has started a new one after its disk was lost, or it has the wrong data directory. " +
        "Start it with the right directory if that exists. If the other cluster is the outdated one, stop its nodes " +
        "for good, and use --force-new-cluster on this node. Otherwise keep a copy of this node's data, " +
        REJOIN_ADVICE;
      system.stopForGood({ code: "WRONG_CLUSTER", message });
    }
  }

  /**
   * Whether a report of a copy is out of date, because a later committed configuration has the URL of this node.
   * @param reportedIndex the index of the newest configuration that the reporting node knows
   */
  #hasMovedAfter(reportedIndex: number): boolean {
    const { raft, url } = this.#context;
    const { index } = getConfigurationEntry(raft);
    return reportedIndex < index && index <= raft.commitIndex && this.#getRecordedUrl(raft.config.id) === url;
  }

  stopAsCopy(original: string): void {
    const { raft, system } = this.#context;
    const message =
      `This is a copy of the data of ${raft.config.id}, which still runs at ${original}. Delete the copy. ` +
      "To move the node, stop it before you copy its data. To add a node, use another id, and --join or joinUrls.";
    system.stopForGood({ code: "DATA_COPIED", message });
  }

  /**
   * Whether this node has to yield to another cluster that lists it as a member.
   *
   * The nodes of a wrong cluster report conflicts too. So the other cluster has to be at least as large as this node's
   * cluster, and needs a leader unless this node is alone. A node that is still in its first start always yields.
   *
   * Between two generations of a cluster, the later generation wins. The exception is a restored node that no other
   * node has joined yet: it might have restored a backup only because it has lost its disk.
   */
  #yieldsTo({ clusterId, memberCount, hasLeader }: OtherCluster): boolean {
    const { raft, identity, configured } = this.#context;
    const own = identity.clusterId;
    const ownCount = getConfiguration(raft).members.length;
    if (own === null || own === clusterId || ownCount === 0) return false;
    if (isSuccessor(own, clusterId)) return isRestored(own) && ownCount === 1 && (hasLeader || configured.length === 1);
    if (canLeaveFirstStart(this.#context) || isSuccessor(clusterId, own)) return true;
    return memberCount >= ownCount && (hasLeader || ownCount === 1);
  }
}

/** Returns the index of a committed entry for which a leader's message has another term; null if there is none. */
function findContradiction({ log, commitIndex }: Raft, message: Message): LogIndex | null {
  const check = (index: LogIndex, term: number): LogIndex | null => {
    if (index > commitIndex) return null;
    const own = log.termAt(index);
    return (own === null ? term > log.base.term : term !== own) ? index : null;
  };
  if (message.type === "install-snapshot") return check(message.lastIndex, message.lastTerm);
  if (message.type !== "append-entries") return null;
  // It is enough to check the last committed entry in the message: two logs with the same entry are equal before that
  // entry.
  const last =
    message.prevLogIndex < commitIndex ? message.entries.findLast(({ index }) => index <= commitIndex) : null;
  return last == null ? check(message.prevLogIndex, message.prevLogTerm) : check(last.index, last.term);
}
