/**
 * Conflicts between the data of a node and what other nodes know about it. The node that finds one rejects the link,
 * and reports it to the other node, which stops for good if the report proves that its data is wrong.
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
import type { Hello } from "../../transport/link/index.ts";
import { normalUrl, type Peer } from "../../transport/mailbox/index.ts";
import { isForced, isRestored, isSuccessor } from "../../transport/protocol/cluster-id.ts";
import { type Conflict, NODE_ACTOR, type NodeMessage, nodeProtocol } from "../../transport/protocol/node.ts";
import { canLeaveFirstStart, type NodeContext } from "../context.ts";
import type { Watermarks } from "./watermarks.ts";

type OtherCluster = Extract<Conflict, { type: "other-cluster" }>;

/** A node that has not answered for this long at its old URL has moved. */
const TWIN_TIMEOUT_MS = 2_000;

export class Conflicts {
  readonly #context: NodeContext;
  readonly #watermarks: Pick<Watermarks, "findForgotten">;
  /** The URL that the log had for this node at its start, if it has another one now. */
  readonly #oldUrl: string | null;
  /** The members in whose place a node of a later generation has answered. */
  readonly #replaced = new Set<string>();

  constructor(context: NodeContext, watermarks: Pick<Watermarks, "findForgotten">) {
    this.#context = context;
    this.#watermarks = watermarks;
    const recorded = this.#getRecordedUrl(context.raft.config.id);
    this.#oldUrl = recorded === context.url ? null : recorded;
  }

  /** A node with a new URL connects to its old one, where the original of its data may still run. */
  start(): void {
    const url = this.#oldUrl;
    if (url !== null) this.#context.actor.ref(`${url}/${NODE_ACTOR}`, nodeProtocol).tell({ type: "status" });
  }

  /** A node of another cluster has answered at this URL. That is a conflict if it has taken the place of a member. */
  handleOtherCluster(hello: Hello, url: string): void {
    const { raft, identity, peers } = this.#context;
    const { clusterId } = identity;
    // Members without an incarnation have never been reached: any name and URL can be added.
    const members = getConfigurationAt(raft, raft.commitIndex).members.filter((one) => one.incarnation !== null);
    const isMember = members.some((member) => member.id === hello.name && normalUrl(member.url) === url);
    const other = hello.clusterId ?? "";
    if (clusterId === null || !isMember || peers.isLinked(hello.name)) return;
    const isLater = isSuccessor(other, clusterId);
    if (isLater) this.#replaced.add(hello.name);
    // A restored minority may only have lost its disks, with the option left in place.
    if (isLater && (isForced(other) || this.#replaced.size * 2 > members.length))
      this.stopAsSuperseded(hello.name, url);
    else {
      const hasLeader = getLeader(raft) !== null;
      this.#report(hello, url, { type: "other-cluster", clusterId, memberCount: members.length, hasLeader });
    }
  }

  /** The node of this name belongs to a later generation of this cluster. */
  stopAsSuperseded(name: string, url: string): void {
    const { raft, system } = this.#context;
    const message =
      `${name} at ${url} belongs to a new cluster that was forced or restored from the data of this one, so ` +
      `${raft.config.id} must not continue. To add it to the new cluster, ${REJOIN_ADVICE} If that was a mistake, ` +
      "stop its nodes, and use --force-new-cluster on the node with the newest data.";
    system.stopForGood({ code: "WRONG_CLUSTER", message });
  }

  #report({ process }: Hello, url: string, conflict: Conflict): void {
    const { raft, system, url: ownUrl } = this.#context;
    system.tellOnce(url, { type: "conflict", process, from: { id: raft.config.id, url: ownUrl }, conflict });
  }

  /** Returns why a node of this cluster must not speak for the member whose data it has; null if it may. */
  async findInData(hello: Hello, url: string): Promise<string | null> {
    const { name } = hello;
    const twin = await this.#findTwin(hello);
    if (twin?.url != null) {
      // Every node has to choose the same one of the two.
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

  /** Returns another process with the same data that still runs. The link to a node that has moved may look open. */
  async #findTwin({ name, incarnation, process, url }: Hello): Promise<Peer | null> {
    const twin = this.#context.peers.all.find(
      ({ hello }) => hello.name === name && hello.incarnation === incarnation && hello.process !== process,
    );
    if (twin === undefined || twin.hello.url === url) return null;
    const asked = twin.ref(NODE_ACTOR, nodeProtocol).ask({ type: "status" }, { timeoutMs: TWIN_TIMEOUT_MS });
    const answer = await asked.catch(() => null);
    return answer?.type === "status" && answer.status.role !== "stopped" ? twin : null;
  }

  /** A process with the name of this node has answered. */
  stopIfCopyOf({ incarnation, process }: Hello, dialedUrl: string | null): void {
    const { raft, system } = this.#context;
    const isTwin = incarnation === raft.config.incarnation && process !== system.processId;
    if (isTwin && dialedUrl !== null && dialedUrl === this.#oldUrl) this.stopAsCopy(dialedUrl);
  }

  #getRecordedUrl(id: string): string | null {
    const member = findMember(getConfiguration(this.#context.raft), id);
    return member === undefined ? null : normalUrl(member.url);
  }

  /** Returns whether the leader lacks a committed entry: a node whose rollback was not detected has elected it. */
  stopIfEntriesLost({ hello }: Peer, message: Message): boolean {
    const { raft, identity, system } = this.#context;
    const index = message.term < raft.term ? null : findContradiction(raft, message);
    if (index === null || hello.clusterId !== identity.clusterId) return false;
    const { id } = raft.config;
    const text =
      `ACKNOWLEDGED WRITES ARE LOST: the leader ${hello.name} lacks entry ${index}, which ${id} knows to be ` +
      "committed. Likely cause: another node was restored from an older copy of its disk. Keep a copy of the data " +
      `directory of ${id}. To continue with that data, and lose what was written since, stop the others and ` +
      `use --force-new-cluster. To continue with the leader's, ${REJOIN_ADVICE}`;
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
        "for good, and use --force-new-cluster on this one. Otherwise keep a copy of its data, " +
        REJOIN_ADVICE;
      system.stopForGood({ code: "WRONG_CLUSTER", message });
    }
  }

  /** Whether the reporter has missed the entry that confirms the URL of this node. */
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
   * Whether the other cluster, which has this node as a member, is the right one. Nodes of a wrong cluster report
   * conflicts too, so it must not be the smaller one. It also needs a leader, except against a node that is alone or
   * has no data yet. A later generation is the right one, except for a restored node that no other has joined yet.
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

/** Returns the index of a committed entry that has another term in this message of a leader; null if there is none. */
function findContradiction({ log, commitIndex }: Raft, message: Message): LogIndex | null {
  const check = (index: LogIndex, term: number): LogIndex | null => {
    if (index > commitIndex) return null;
    const own = log.termAt(index);
    return (own === null ? term > log.base.term : term !== own) ? index : null;
  };
  if (message.type === "install-snapshot") return check(message.lastIndex, message.lastTerm);
  if (message.type !== "append-entries") return null;
  // Logs that have the same entry are equal before it.
  const last =
    message.prevLogIndex < commitIndex ? message.entries.findLast(({ index }) => index <= commitIndex) : null;
  return last == null ? check(message.prevLogIndex, message.prevLogTerm) : check(last.index, last.term);
}
