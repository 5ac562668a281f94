/**
 * Steps the `MemberState` of this node: finds out whether this node has to join the cluster, may vote, or was removed.
 * The configurations in the log decide who is a member.
 */

import { ConclaveError, hasCode } from "../../base/errors.ts";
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
import { normalizeUrl, type Peer } from "../../transport/actor-system/index.ts";
import { DEFAULT_BACKOFF, type RedialDelays } from "../../transport/link/index.ts";
import { createClusterId } from "../../transport/protocol/cluster-id.ts";
import type { MemberView } from "../../transport/protocol/node.ts";
import { canLeaveFirstStart, type NodeContext } from "../context.ts";
import type { MemberState } from "../node-state.ts";
import type { Timing } from "../options.ts";
import type { Addresses } from "./addresses.ts";
import { getFirstTerm } from "./generation.ts";
import type { JoinRequest } from "./membership-changes.ts";
import { HAS_BACKUP } from "./restore.ts";

/**
 * How far the term of a message is allowed to be ahead of this node's term. Without a limit, one forged message could
 * raise the term to the largest safe integer, and no further election would be possible.
 */
const MAX_TERM_LEAP = 100_000_000;
const DISK_FULL_RETRY_MS = 500;
/**
 * After this many heartbeat intervals without a leader, a node with `discover` asks to join again. Most elections end
 * sooner.
 */
const LOST_HEARTBEATS = 3;

/**
 * Returns how long a node that starts as the only voter waits before it leads. Such a node might have lost the data of
 * a cluster that has grown in the meantime, or might have an old copy of that data. The delay lets the members of that
 * cluster reach the node, and stop it.
 */
export const getLoneStartDelayMs = (timing: Timing): number => Math.min(getRetryTimeouts(timing).minMs, 1_500);

/** Returns the delays between attempts to connect. They allow several attempts within `getLoneStartDelayMs`. */
export const getBackoff = (timing: Timing): RedialDelays => ({
  firstMs: DEFAULT_BACKOFF.firstMs,
  longestMs: getLoneStartDelayMs(timing) / 3,
  wrongClusterMs: (2 * getLoneStartDelayMs(timing)) / 3,
});

export class Membership {
  readonly #context: NodeContext;
  readonly #addresses: Addresses;
  /** The initial members that have registered this node, that is, have stored its incarnation on their disks. */
  readonly #registeredBy = new Set<string>();
  /** On a bootstrapped node, the configured nodes that have asked to join its cluster. */
  readonly #joining = new Set<string>();
  /**
   * The nodes that were asked whether this node is still a member, and the ids of the nodes that said no. Both sets
   * are cleared when a leader is known.
   */
  readonly #asked = new Set<Peer>();
  readonly #deniedBy = new Set<string>();
  /** Another node knows a different incarnation under this node's name, so a newer node may have replaced this node. */
  #isProbablyReplaced = false;
  /** Whether there was a leader at the previous maintenance, and whether it was a known member. */
  #hasLeader = false;
  #hasMemberAsLeader = false;
  /** The most recent times at which `#hasLeader` and `#hasMemberAsLeader` were true. */
  #leaderLostMs: number;
  #memberLeaderLostMs: number;
  /** When this node last asked the members whether it is still a member. */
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
   * Keeps links to all members. That includes the members that an uncommitted change removes, because one of them may
   * be the leader.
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
   * Whether this node handles Raft requests from `peer`. While a known member leads, only members may send requests.
   * Without such a leader, any node may send requests: this node might have missed a membership change, so a member
   * that it does not know might lead, or need its vote (thesis, section 4.1).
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
   * Starts a new cluster once all initial members are connected, and none of them has a cluster id. Only one member
   * does that: the first by name among the members with a backup, or else among all members. It restores its backup, or
   * creates a random cluster id. Called at every maintenance.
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

  /**
   * Tells a connected node whether this node has stored its incarnation (`recognized`), or knows no member with that
   * incarnation (`unrecognized`).
   */
  sendRecognition(peer: Peer): void {
    const { raft, peers } = this.#context;
    const { index, configuration } = getConfigurationEntry(raft);
    const isMember = peers.isMember(peer);
    if (isMember === true) {
      // Sends no `recognized` to a node whose incarnation is in the log, because it might have replaced a node that has
      // voted. The new node is allowed to vote once its own log has the entry with its incarnation.
      const isInLog = findMember(configuration, peer.hello.name)?.incarnation !== null;
      if (!isInLog) peers.send(peer, { type: "recognized" });
    } else if (isMember === false || index > 0) peers.send(peer, { type: "unrecognized" });
  }

  /**
   * Counts a member that has stored the incarnation of this node. Once all other initial members have done so, no
   * earlier incarnation can have voted, so this node may vote.
   */
  handleRecognized(peer: Peer): void {
    if (!this.isUnregistered || this.#registeredBy.has(peer.hello.name)) return;
    if (!this.#isPossibleMember(peer)) return;
    this.#registeredBy.add(peer.hello.name);
    if (this.others.every(({ id }) => this.#registeredBy.has(id))) this.#markAdmitted();
  }

  /**
   * Whether this node is a member by name only: it is not admitted yet (see `Raft.isAdmitted`), and the log has no
   * incarnation for it.
   */
  get isUnregistered(): boolean {
    return !this.#context.raft.isAdmitted && this.#own?.incarnation === null;
  }

  /** Whether the cluster has not started yet, as far as the data of this node shows. */
  get #awaitsCluster(): boolean {
    const { raft, identity, discovery } = this.#context;
    if (discovery !== null && this.#own === undefined) return identity.clusterId === null;
    // Checks that the log still has the first members: this node alone if it was bootstrapped, and otherwise several.
    // After a lost disk, a node may fetch an old snapshot in which it was the only member.
    const hasFirstMembers = (this.others.length === 0) === (this.#state === "bootstrapping");
    return this.isUnregistered && hasFirstMembers && !countsAsVoter(raft);
  }

  /**
   * Counts the nodes that ask to join a bootstrapped node. The bootstrapped node may lead once a majority of the
   * configured nodes has joined it. A node never joins a second cluster with the same data, so a second node that was
   * bootstrapped by mistake gets no majority.
   * @throws ConclaveError `NAME_TAKEN` if the other node has lost data that may belong to a running cluster,
   * `CONFIG_INVALID` if this node waits for a common first start with the other node, which was started to join instead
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
   * Handles a node that knows another incarnation under this node's name. Accepts that from any node, because all
   * initial members might have been replaced in the meantime. The leader then decides whether this node is allowed to
   * join again.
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
      // A node with `discover` that hears from no leader may have been removed while it was away, so it joins again.
      const isLost =
        getLeader(raft) === null && raft.nowMs - this.#leaderLostMs >= raft.config.heartbeatMs * LOST_HEARTBEATS;
      return own === undefined || normalizeUrl(own.url) !== url || isLost;
    }
    const isNew = !this.joinRequest.wasMember;
    if (own === undefined) return isNew;
    const hasLeader = getLeader(raft) !== null;
    // Keeps asking, because the entry that added this node might never be committed. The next leader would not know
    // this node.
    if (isNew && !hasLeader) return true;
    if (this.isUnregistered) return state === "joining";
    if (own.incarnation !== null && own.incarnation !== raft.config.incarnation) return true;
    // In response to the request, the leader either accepts this node as it is, or says that its data is too old.
    if (this.#isProbablyReplaced && !hasLeader) return true;
    if (normalizeUrl(own.url) !== url) return true;
    // Keeps asking while the entry with the new URL is uncommitted, because the next leader may lack that entry.
    const committed = findMember(getConfigurationAt(raft, raft.commitIndex), raft.config.id);
    return committed !== undefined && normalizeUrl(committed.url) !== url && !hasLeader;
  }

  /**
   * The request with which this node joins. `wasMember` is true if the node was a member before, or was started as an
   * initial member. The leader never adds such a node as a new member: if the configuration lacks it, it was removed.
   */
  get joinRequest(): JoinRequest {
    const { raft, url, joinUrls } = this.#context;
    const { id, incarnation } = raft.config;
    const isInOwnLog = this.#state === "member";
    return { id, url, incarnation, wasMember: isInOwnLog || joinUrls.length === 0, isInOwnLog };
  }

  /**
   * Responds to a node that has no leader and asks whether it is still a member. Sends `not-a-member` if that is
   * certain, and otherwise nothing.
   */
  respondWithMembership(peer: Peer): void {
    const { raft, peers } = this.#context;
    const { index, configuration } = getConfigurationEntry(raft);
    const isCertain = getLeader(raft) !== null && index <= raft.commitIndex && !isJoint(configuration);
    if (isCertain && findMember(configuration, peer.hello.name) === undefined) {
      peers.send(peer, { type: "not-a-member", index });
    }
  }

  /**
   * Handles the response that the configuration at `index` lacks this node. When a majority of the voters has said so,
   * this node counts as removed. A node that has not joined yet ignores these responses.
   */
  handleNotMember(peer: Peer, index: number): void {
    const { raft } = this.#context;
    if (!this.joinRequest.wasMember) return;
    if (getLeader(raft) !== null || !this.#asked.has(peer) || !this.#isPossibleMember(peer)) return;
    const { index: own, configuration } = getConfigurationEntry(raft);
    // Ignores an older configuration, because the other node might not know yet that this node was added.
    if (index < own || (index === own && this.#own !== undefined)) return;
    this.#deniedBy.add(peer.hello.name);
    // Counts a simple majority. A joint quorum could need members that were removed later, and that will never respond.
    const members = configuration.members.filter(({ role }) => role !== "learner");
    const denied = members.filter(({ id }) => id === raft.config.id || this.#deniedBy.has(id));
    if (denied.length * 2 > members.length) this.#markRemoved();
  }

  /** Updates the member state, and looks for a leader if there is none. Called at every maintenance. */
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

  /** After some time without a leader, asks the members whether this node was removed, and tries their other URLs. */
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

  /** Updates the member state from the configurations in the log. */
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

  /** Whether the configuration contains this node, with its current incarnation. */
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

  /**
   * Records the removal on disk, and stops the node after a short time, in which it can still send its final messages.
   */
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
        // With a full disk, the removal is not recorded. The node then learns of it again at its next start.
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
