/**
 * Owns the state in `member-state.ts`: finds out whether this node has to join the cluster, may vote, or was removed. The
 * configurations in the log decide who is a member.
 */

import { ConclaveError, hasCode } from "../../platform/errors.ts";
import {
  type Configuration,
  countsAsVoter,
  findMember,
  getConfiguration,
  getConfigurationAt,
  getConfigurationEntry,
  getLeader,
  getRetryTimeouts,
  isJoint,
  type Member,
} from "../../raft/index.ts";
import { REJOIN_ADVICE } from "../../storage/index.ts";
import { DEFAULT_BACKOFF, type RedialDelays } from "../../transport/link/index.ts";
import { normalUrl, type Peer } from "../../transport/mailbox/index.ts";
import { createClusterId } from "../../transport/protocol/cluster-id.ts";
import type { MemberView } from "../../transport/protocol/node.ts";
import { canLeaveFirstStart, type NodeContext } from "../context.ts";
import type { Timing } from "../options.ts";
import type { Addresses } from "./addresses.ts";
import { getFirstTerm } from "./generation.ts";
import type { MemberState } from "./member-state.ts";
import type { JoinRequest } from "./membership-changes.ts";
import { HAS_BACKUP } from "./restore.ts";

/** The most by which the term of a message may be ahead: a single message must not use up all safe integers. */
const MAX_TERM_LEAP = 100_000_000;
const DISK_FULL_RETRY_MS = 500;
/** Most elections end sooner. */
const LOST_HEARTBEATS = 3;

/**
 * A node that starts as the only voter may have lost the data of a cluster that has grown since, or have an old copy of
 * it. It leads only after this time, in which the members of that cluster reach it.
 */
export const getLoneStartDelayMs = (timing: Timing): number => Math.min(getRetryTimeouts(timing).minMs, 1_500);

/** Members try to reach each other several times within that delay. */
export const getBackoff = (timing: Timing): RedialDelays => ({
  firstMs: DEFAULT_BACKOFF.firstMs,
  longestMs: getLoneStartDelayMs(timing) / 3,
  wrongClusterMs: (2 * getLoneStartDelayMs(timing)) / 3,
});

export class Membership {
  readonly #context: NodeContext;
  readonly #addresses: Addresses;
  /** The initial members that have registered this node. */
  readonly #registeredBy = new Set<string>();
  /** The configured nodes that have asked to join the cluster that this node was bootstrapped for. */
  readonly #joining = new Set<string>();
  /** Peers that were asked whether this node is still a member, and those that denied it. Cleared when a leader is known. */
  readonly #asked = new Set<Peer>();
  readonly #deniedBy = new Set<string>();
  /** Another node knows this member with other data: this data may be old, and a newer node may have its name. */
  #isProbablyReplaced = false;
  /** Whether there was a leader at the last maintenance, and whether it was a known member. */
  #hasLeader = false;
  #hasMemberAsLeader = false;
  /** The last time when each was true. */
  #leaderLostMs: number;
  #memberLeaderLostMs: number;
  /** The last time when members were asked whether this node is one of them. */
  #askedMs = 0;
  #isFounding = false;

  constructor(context: NodeContext, addresses: Addresses) {
    this.#addresses = addresses;
    this.#context = context;
    if (!this.#awaitsCluster) this.#context.state.stepMember("cluster-found");
    this.#leaderLostMs = context.clock.nowMs();
    this.#memberLeaderLostMs = this.#leaderLostMs;
  }

  get #state(): MemberState {
    return this.#context.state.member;
  }

  start(): void {
    const { configured, onEvent } = this.#context;
    this.updateLinks();
    if (this.#state === "bootstrapping") onEvent({ type: "bootstrapped", nodes: configured.map(({ id }) => id) });
    else if (this.#state === "first-start" && this.isUnregistered)
      onEvent({ type: "first-start", waitsFor: this.others.map(({ id }) => id) });
  }

  get others(): Member[] {
    const { raft } = this.#context;
    return getConfiguration(raft).members.filter(({ id }) => id !== raft.config.id);
  }

  get #own(): Member | undefined {
    const { raft } = this.#context;
    return findMember(getConfiguration(raft), raft.config.id);
  }

  /** The members, as clients see them. */
  get views(): MemberView[] {
    return getConfiguration(this.#context.raft).members.map(({ id, url, role, priority, incarnation, promotion }) => ({
      id,
      url,
      role,
      priority,
      incarnation,
      promotion,
    }));
  }

  /**
   * Keeps links to all members. Until a change is committed, that includes the ones that it removes: the leader may be among
   * them.
   */
  updateLinks(): void {
    this.#addresses.keepLinks(this.#possibleMembers);
  }

  /** The members of the last committed configuration and of all later ones. */
  get #possibleMembers(): Member[] {
    const { configurations, commitIndex } = this.#context.raft;
    const committed = configurations.findLastIndex(({ index }) => index <= commitIndex);
    return configurations.slice(Math.max(0, committed)).flatMap(({ configuration }) => configuration.members);
  }

  #isPossibleMember(peer: Peer): boolean {
    const { peers, identity } = this.#context;
    if (peers.isMember(peer) === true) return true;
    const { name, incarnation } = peer.hello;
    const isPeer = (one: Member): boolean =>
      one.id === name && (one.incarnation ?? identity.incarnationOf(name)) === incarnation;
    return this.#possibleMembers.some(isPeer);
  }

  /**
   * Whether Raft requests of this process are handled. While a known member leads, only those of members are. Without such a
   * leader, this node may have missed a membership change, and a member that it does not know may lead, or need its vote
   * (thesis, section 4.1).
   */
  acceptsRequestsOf(peer: Peer): boolean {
    const { nowMs, config } = this.#context.raft;
    const isLed = this.#hasMemberAsLeader || nowMs - this.#memberLeaderLostMs < getRetryTimeouts(config).maxMs;
    return !isLed || this.#isPossibleMember(peer) || this.#possibleMembers.length === 0;
  }

  /** @throws RangeError if the term is too far ahead to be the result of elections */
  checkTerm(term: number): void {
    const { raft, identity } = this.#context;
    if (term <= raft.term) return;
    const own = Math.max(raft.term, getFirstTerm(identity.clusterId ?? ""));
    if (term > own + MAX_TERM_LEAP) throw new RangeError(`term ${term} is too far ahead of term ${own}`);
  }

  /**
   * If none of the initial members has a cluster id, and all are connected, the first of them by name draws it. If some
   * of them have a backup, the first of these restores it. Called at every maintenance.
   */
  foundClusterIfDue(): void {
    const { raft, identity, peers, random, system } = this.#context;
    if (identity.clusterId !== null || this.#isFounding) return;
    const founders = identity.initialMembers;
    const { id: own } = raft.config;
    const ids = founders.map(({ id }) => id).sort();
    const hasBackup = (id: string): boolean =>
      id === own ? system.restore !== null : peers.get(id)?.hello.features.includes(HAS_BACKUP) === true;
    if ((ids.find(hasBackup) ?? ids[0]) !== own || !ids.every(peers.isPresent)) return;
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

  /** Tells a newly connected node whether this node has registered it. */
  sendRecognition(peer: Peer): void {
    const { raft, peers } = this.#context;
    const { index, configuration } = getConfigurationEntry(raft);
    const isMember = peers.isMember(peer);
    if (isMember === true) {
      // A node whose incarnation is in the log may have replaced one that has voted. It may vote once it has that entry itself.
      const isInLog = findMember(configuration, peer.hello.name)?.incarnation !== null;
      if (!isInLog) peers.send(peer, { type: "recognized" });
    } else if (isMember === false || index > 0) peers.send(peer, { type: "unrecognized" });
  }

  /** Once all other initial members have registered this incarnation, no earlier one can have voted, and this node may vote. */
  handleRecognized(peer: Peer): void {
    if (!this.isUnregistered || this.#registeredBy.has(peer.hello.name)) return;
    if (!this.#isPossibleMember(peer)) return;
    this.#registeredBy.add(peer.hello.name);
    if (this.others.every(({ id }) => this.#registeredBy.has(id))) this.#markAdmitted();
  }

  /** Whether the members include the name of this node, but neither they nor the log have accepted its data. */
  get isUnregistered(): boolean {
    return !this.#context.raft.isAdmitted && this.#own?.incarnation === null;
  }

  /** Whether nothing in the data of this node shows that its cluster has started. */
  get #awaitsCluster(): boolean {
    const { raft, identity, discovery } = this.#context;
    if (discovery !== null && this.#own === undefined) return identity.clusterId === null;
    // After the loss of its disk, a node may fetch a snapshot from the time when it was alone.
    const hasFirstMembers = (this.others.length === 0) === (this.#state === "bootstrapping");
    return this.isUnregistered && hasFirstMembers && !countsAsVoter(raft);
  }

  /**
   * A bootstrapped node may lead once a majority of the configured nodes has left its first start for this cluster. They never
   * join another one with the same data, so that a second node that was bootstrapped by mistake gets no majority.
   *
   * @throws ConclaveError `NAME_TAKEN` if the other node has lost data that may belong to a running cluster,
   * `CONFIG_INVALID` if this node waits for it to register, which a node that joins never does
   */
  handleJoinRequest({ hello: { name, incarnation } }: Peer): void {
    const { configured, identity, raft } = this.#context;
    const isWaiting = this.#state === "first-start" && canLeaveFirstStart(this.#context);
    if (isWaiting && !this.#registeredBy.has(name) && this.others.some(({ id }) => id === name)) {
      throw new ConclaveError("CONFIG_INVALID", otherPeersText(raft.config.id, name));
    }
    if (this.#state !== "bootstrapping" || this.#joining.has(name) || !configured.some(({ id }) => id === name)) return;
    const { id: own } = raft.config;
    if ((identity.incarnationOf(name) ?? incarnation) !== incarnation) {
      const reason = `${own} knows ${name} with earlier data, which may belong to a running cluster`;
      const remedy = `If there is none, delete the data of ${own}, and bootstrap it again`;
      throw new ConclaveError("NAME_TAKEN", `${reason}. ${remedy}.`);
    }
    this.#joining.add(name);
    if ((this.#joining.size + 1) * 2 > configured.length) this.#markAdmitted();
  }

  /**
   * The other node knows this one with other data. Any node may say so, because all initial members may have been replaced. The
   * leader decides whether this node joins again.
   */
  handleUnrecognized(peer: Peer): void {
    if (this.#own === undefined) return;
    this.#isProbablyReplaced = this.#own.incarnation !== null;
    if (this.#state !== "first-start" && this.#state !== "bootstrapping") return;
    this.#context.state.stepMember("cluster-found");
    this.#context.onEvent({ type: "unrecognized", by: peer.hello.name });
  }

  /** Whether this node has to ask to join the cluster, or to correct its URL. */
  get hasToJoin(): boolean {
    const { raft, url, discovery } = this.#context;
    const state = this.#state;
    if (state === "leaving" || state === "removed" || raft.role.name === "leader") return false;
    const own = this.#own;
    if (discovery !== null) {
      // A replica that was removed while it was away hears from no leader, and joins again.
      const isLost =
        getLeader(raft) === null && raft.nowMs - this.#leaderLostMs >= raft.config.heartbeatMs * LOST_HEARTBEATS;
      return own === undefined || normalUrl(own.url) !== url || isLost;
    }
    const isNew = !this.joinRequest.wasMember;
    if (own === undefined) return isNew;
    const hasLeader = getLeader(raft) !== null;
    // The entry that added this node may never be committed. Then no leader knows of it.
    if (isNew && !hasLeader) return true;
    if (this.isUnregistered) return state === "joining";
    if (own.incarnation !== null && own.incarnation !== raft.config.incarnation) return true;
    // The leader either accepts the node as it is, or says that its data is too old.
    if (this.#isProbablyReplaced && !hasLeader) return true;
    if (normalUrl(own.url) !== url) return true;
    // The same is true of the entry with the new URL.
    const committed = findMember(getConfigurationAt(raft, raft.commitIndex), raft.config.id);
    return committed !== undefined && normalUrl(committed.url) !== url && !hasLeader;
  }

  /**
   * The request with which this node joins. `wasMember` is true if it was a member before, or was started as an initial member.
   * Then the leader does not add it as a new member: if it is not in the configuration, it was removed.
   */
  get joinRequest(): JoinRequest {
    const { raft, url, joinUrls } = this.#context;
    const { id, incarnation } = raft.config;
    const isInOwnLog = this.#state === "member";
    return { id, url, incarnation, wasMember: isInOwnLog || joinUrls.length === 0, isInOwnLog };
  }

  /** Answers a node that knows no leader and asks whether it is still a member. Only a certain "no" is sent. */
  answerMembership(peer: Peer): void {
    const { raft, peers } = this.#context;
    const { index, configuration } = getConfigurationEntry(raft);
    const isCertain = getLeader(raft) !== null && index <= raft.commitIndex && !isJoint(configuration);
    if (isCertain && findMember(configuration, peer.hello.name) === undefined) {
      peers.send(peer, { type: "not-a-member", index });
    }
  }

  /**
   * According to the other node, the configuration at `index` does not contain this one. A majority of such answers removes it,
   * unless it has not joined yet.
   */
  handleNotMember(peer: Peer, index: number): void {
    const { raft } = this.#context;
    if (!this.joinRequest.wasMember) return;
    if (getLeader(raft) !== null || !this.#asked.has(peer) || !this.#isPossibleMember(peer)) return;
    const { index: own, configuration } = getConfigurationEntry(raft);
    // The other node may not know yet that this one was added.
    if (index < own || (index === own && this.#own !== undefined)) return;
    this.#deniedBy.add(peer.hello.name);
    // Not a quorum of a joint configuration: that may need members that were removed after this node, and will never answer.
    const members = configuration.members.filter(({ role }) => role !== "learner");
    const denied = members.filter(({ id }) => id === raft.config.id || this.#deniedBy.has(id));
    if (denied.length * 2 > members.length) this.#markRemoved();
  }

  /** Called when the leader, the members or the links have changed, and periodically. */
  maintain(): void {
    const { raft, clock, peers } = this.#context;
    const nowMs = clock.nowMs();
    this.#followLog();
    const leader = getLeader(raft);
    const leaderPeer = leader === null ? null : peers.get(leader);
    if (this.#hasLeader) this.#leaderLostMs = nowMs;
    if (this.#hasMemberAsLeader) this.#memberLeaderLostMs = nowMs;
    this.#hasLeader = leader !== null;
    this.#hasMemberAsLeader = leader === raft.config.id || (leaderPeer !== null && this.#isPossibleMember(leaderPeer));
    if (!this.#hasLeader) {
      this.#searchLeader(nowMs);
      return;
    }
    this.#isProbablyReplaced = false;
    this.#asked.clear();
    this.#deniedBy.clear();
  }

  /** Without a leader for a while, this node may have been removed, or all members may have new addresses. */
  #searchLeader(nowMs: number): void {
    const { raft, peers } = this.#context;
    const { maxMs } = getRetryTimeouts(raft.config);
    if (nowMs - this.#leaderLostMs < maxMs || nowMs - this.#askedMs < maxMs) return;
    this.#askedMs = nowMs;
    for (const peer of peers.all) {
      if (!this.#isPossibleMember(peer)) continue;
      this.#asked.add(peer);
      peers.send(peer, { type: "am-i-a-member" });
    }
    this.#addresses.dialMissing();
  }

  /** Passes the events that follow from the log to the state. */
  #followLog(): void {
    const { raft, discovery } = this.#context;
    if (!this.#awaitsCluster) this.#context.state.stepMember("cluster-found");
    if (discovery !== null) {
      this.#context.state.stepMember(this.#isNamed(getConfigurationAt(raft, raft.commitIndex)) ? "added" : "dropped");
      return;
    }
    const committed = raft.configurations.filter(({ index }) => index <= raft.commitIndex);
    if (committed.some(({ configuration }) => this.#isNamed(configuration))) this.#context.state.stepMember("added");
    const isCertain = getConfigurationEntry(raft).index <= raft.commitIndex && raft.role.name !== "leader";
    if (this.#own === undefined && this.#state === "member" && isCertain) this.#markRemoved();
  }

  /** Whether the configuration contains this node, with its present incarnation. */
  #isNamed(configuration: Configuration): boolean {
    const { config, isAdmitted } = this.#context.raft;
    const member = findMember(configuration, config.id);
    if (member === undefined) return false;
    return member.incarnation === null ? isAdmitted : member.incarnation === config.incarnation;
  }

  #markAdmitted(): void {
    const { identity, timers, submit, onEvent, fail } = this.#context;
    identity.markAdmitted().then(
      () => {
        if (this.#context.state.isStopped) return;
        onEvent({ type: "admitted" });
        submit({ type: "admitted" });
      },
      (error) => {
        if (!hasCode(error, "DISK_FULL")) fail(error);
        else timers.setTimer(DISK_FULL_RETRY_MS, () => this.#markAdmitted());
      },
    );
  }

  /** Stops the node after a short time, in which it can still send its last messages. */
  #markRemoved(): void {
    if (this.#state === "removed" || this.#context.discovery !== null) return;
    this.#context.state.stepMember("removed");
    const { raft, identity, timers, onEvent, fail } = this.#context;
    const { id } = raft.config;
    const { minMs } = getRetryTimeouts(raft.config);
    onEvent({ type: "removed" });
    identity.markRemoved().then(
      () => timers.setTimer(minMs, () => fail(removedError(id))),
      (error) => {
        // With a full disk, the node finds out again at its next start.
        const isFull = hasCode(error, "DISK_FULL");
        fail(isFull ? new ConclaveError("DISK_FULL", `${id} was removed from the cluster. ${error.message}`) : error);
      },
    );
  }
}

const otherPeersText = (own: string, other: string): string =>
  `${own} has no data yet, and waits for ${other} to start the cluster with it. But ${other} was started with other ` +
  "peers, or to join. If this is the first start of the cluster, empty the data directories of its nodes, and start " +
  "all of them with the same peers.";

export const removedError = (id: string): ConclaveError =>
  new ConclaveError("REMOVED", `${id} was removed from the cluster. To add it again, ${REJOIN_ADVICE}`);
