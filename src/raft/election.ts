/**
 * Leader election: pre-vote (thesis, section 9.6), votes (paper, sections 5.2 and 5.4.1), terms (5.1), and how a leader
 * steps down (check-quorum; thesis, section 6.2).
 *
 * An election needs two flushes to disk, one after the other: the candidate flushes its own vote, and then the voters
 * flush theirs. The paper requires this to take far less than an election timeout (5.6). Here a slow disk only makes an
 * election last longer, because servers that know of an election wait for its flushes, and candidates back off after
 * each failed election.
 */

import { getVoters, isVoter } from "./configuration.ts";
import type { Effects, PreVoteReason, StepDownReason } from "./effects.ts";
import type { RequestVote, RequestVoteResponse, TimeoutNow, VoteRejection } from "./messages.ts";
import { countVotes, hasQuorum } from "./quorum.ts";
import { rejectPendingReads } from "./read-index.ts";
import {
  becomeFollower,
  type Candidate,
  canVote,
  countsAsVoter,
  createProgress,
  type Follower,
  getBackOffFactor,
  getConfiguration,
  getLeader,
  getOtherVoters,
  getPeers,
  type Leader,
  nextRandom,
  type Raft,
  randomEarlyElectionDelayMs,
  randomElectionTimeoutMs,
  randomRetryTimeoutMs,
} from "./state.ts";
import { checkTransfer, nextPriorityCheckMs } from "./transfer.ts";
import { EntryKind, logIndex, NO_INDEX, type NodeId, type Term, term } from "./types.ts";

/** Starts a pre-vote, because the election deadline has passed. Waits instead if a vote is still being written. */
export function handleElectionTimeout(raft: Raft, effects: Effects, role: Follower | Candidate): void {
  if (isWritingVote(raft)) {
    role.electionDeadlineMs = raft.nowMs + randomElectionTimeoutMs(raft);
    return;
  }
  if (role.name === "candidate") raft.failedElections++;
  startPreVote(raft, effects, role.name === "follower" ? role.preVoteReason : "election-timeout");
}

const isWritingVote = (raft: Raft): boolean => raft.persistsInFlight.some(({ hasNewVote }) => hasNewVote);

/**
 * The longest wait for the votes of other servers, in election timeouts. The wait is estimated from this server's own
 * write, which is misleading if the write has waited for disk space, or if the process was paused.
 */
const MAX_FLUSH_WAIT_TIMEOUTS = 4;

/**
 * Extends the election deadline after this server has needed `writeMs` to flush a new term or vote. Other servers with
 * an equally slow disk need up to twice that time for their votes, because they may have to complete another write
 * first.
 */
export function handleVotePersisted(raft: Raft, writeMs: number): void {
  const { role, config, nowMs } = raft;
  if (role.name === "leader" || getLeader(raft) !== null) return;
  const waitMs = Math.min(2 * writeMs, MAX_FLUSH_WAIT_TIMEOUTS * config.electionTimeoutMaxMs);
  raft.votesDueMs = nowMs + waitMs;
  role.electionDeadlineMs = Math.max(role.electionDeadlineMs, nowMs) + waitMs;
}

/**
 * Asks the voters whether they would elect this server. Without this pre-vote, a server that returns from a partition
 * would raise the term and disrupt a healthy leader.
 */
function startPreVote(raft: Raft, effects: Effects, reason: PreVoteReason): void {
  const { id } = raft.config;
  raft.stalls = 0;
  if (!countsAsVoter(raft)) {
    becomeFollower(raft);
    return;
  }
  const isReachable = (voter: NodeId): boolean => voter === id || raft.linked.has(voter);
  if (!hasQuorum(getConfiguration(raft), isReachable)) {
    reportQuorumLost(raft, effects, isReachable);
    becomeFollower(raft);
    return;
  }
  effects.events.push({ type: "pre-vote-started", term: raft.term, reason });
  raft.role = {
    name: "pre-candidate",
    isTransfer: false,
    votes: new Map([[id, true]]),
    electionDeadlineMs: raft.nowMs + randomRetryTimeoutMs(raft),
  };
  for (const voter of getOtherVoters(raft)) sendRequestVote(raft, effects, voter);
  checkElectionResult(raft, effects, raft.role);
}

/** Starts an election in a new term. The candidate's own vote counts once it is durable, like any other. */
function startElection(raft: Raft, effects: Effects, isTransfer: boolean): void {
  raft.term = term(raft.term + 1);
  raft.votedFor = raft.config.id;
  raft.matchedIndex = NO_INDEX;
  raft.role = {
    name: "candidate",
    isTransfer,
    votes: new Map(),
    electionDeadlineMs: raft.nowMs + randomElectionTimeoutMs(raft) * getBackOffFactor(raft),
  };
  effects.events.push({ type: "election-started", term: raft.term, isTransfer });
  const ownVote: RequestVoteResponse = {
    type: "request-vote-response",
    term: raft.term,
    isPreVote: false,
    rejection: null,
  };
  effects.messagesAfterPersist.push({ to: raft.config.id, message: ownVote });
  for (const voter of getOtherVoters(raft)) sendRequestVote(raft, effects, voter);
}

/**
 * Starts an election at the leader's request (thesis, section 3.10). It needs no pre-vote, because the leader agrees.
 */
export function handleTimeoutNow(raft: Raft, effects: Effects, from: NodeId, message: TimeoutNow): void {
  if (message.term === raft.term && getLeader(raft) === from && countsAsVoter(raft)) startElection(raft, effects, true);
}

/** Does nothing if this server is not a candidate, or is not connected to `to`. */
function sendRequestVote(raft: Raft, effects: Effects, to: NodeId): void {
  const { role, log } = raft;
  if ((role.name !== "candidate" && role.name !== "pre-candidate") || !raft.linked.has(to)) return;
  const isPreVote = role.name === "pre-candidate";
  const message: RequestVote = {
    type: "request-vote",
    term: isPreVote ? term(raft.term + 1) : raft.term,
    isPreVote,
    isTransfer: role.isTransfer,
    lastLogIndex: log.lastIndex,
    lastLogTerm: log.lastTerm,
  };
  (isPreVote ? effects.messages : effects.messagesAfterPersist).push({ to, message });
}

/**
 * Grants or rejects a vote. `step` has rejected a request with a lower term. The request's term is higher only in a
 * pre-vote, or while this server hears from a leader.
 */
export function handleRequestVote(raft: Raft, effects: Effects, from: NodeId, request: RequestVote): void {
  if (!canVote(raft)) return;
  const { isPreVote } = request;
  const rejection = getVoteRejection(raft, from, request);
  effects.events.push({ type: "vote-response-sent", term: request.term, to: from, isPreVote, rejection });
  const isGranted = rejection === null;
  const response: RequestVoteResponse = {
    type: "request-vote-response",
    term: isPreVote && isGranted ? request.term : raft.term,
    isPreVote,
    rejection,
  };
  if (isGranted && !isPreVote) {
    raft.votedFor = from;
    becomeFollower(raft);
    effects.messagesAfterPersist.push({ to: from, message: response });
    return;
  }
  effects.messages.push({ to: from, message: response });
  if (isGranted && raft.role.name === "follower") {
    // Delays this server's own pre-vote, so that the first candidate can win without a split vote.
    const earliestMs = raft.nowMs + raft.config.earlyElectionDelayMaxMs;
    raft.role.electionDeadlineMs = Math.max(raft.role.electionDeadlineMs, earliestMs);
  } else if (isGranted && raft.role.name === "pre-candidate" && isPreferred(raft, from, request)) {
    // Gives up this server's own pre-vote. On a slow network, both would win their pre-votes, and split the vote.
    becomeFollower(raft, null, raft.role.electionDeadlineMs);
  } else if (isPreVote && rejection === "outdated-log" && raft.role.name === "follower") {
    hastenElection(raft, raft.role); // Neither server has a leader, and this server has the newer log.
  }
}

/**
 * Whether this pre-candidate yields to a rival to which it has granted a pre-vote. The rival continues if its log is
 * newer, or if the logs are equal and its id is lower.
 */
const isPreferred = ({ config, log }: Raft, rival: NodeId, { lastLogIndex, lastLogTerm }: RequestVote): boolean =>
  rival < config.id || lastLogIndex !== log.lastIndex || lastLogTerm !== log.lastTerm;

function hastenElection(raft: Raft, role: Follower): void {
  role.electionDeadlineMs = Math.min(role.electionDeadlineMs, raft.nowMs + randomEarlyElectionDelayMs(raft));
}

function getVoteRejection(raft: Raft, from: NodeId, request: RequestVote): VoteRejection | null {
  if (!request.isTransfer && hasLeaderContact(raft)) return "has-leader";
  if (request.isPreVote) {
    if (request.term <= raft.term) return "outdated-term";
    // Protects an election whose votes are still being flushed. The candidate that has this server's vote is exempt,
    // because it asks again only after it has given up that election.
    if (from !== raft.votedFor && (isWritingVote(raft) || raft.nowMs < raft.votesDueMs)) return "election-in-progress";
  } else if (raft.votedFor !== null && raft.votedFor !== from) {
    return "already-voted";
  }
  return isLogUpToDate(raft, request) ? null : "outdated-log";
}

/**
 * Returns whether this server leads, or has heard from the leader within the shortest election timeout. It then rejects
 * candidates (thesis, section 4.2.3). With leases, this holds even if the link to the leader was lost in the meantime.
 */
export function hasLeaderContact(raft: Raft): boolean {
  const { role } = raft;
  if (role.name === "leader") return true;
  const isFollowing = role.name === "follower" && role.leader !== null;
  return (isFollowing || hasLeases(raft)) && raft.nowMs - raft.leaderContactMs < raft.config.electionTimeoutMinMs;
}

const hasLeases = ({ config }: Raft): boolean => config.maxClockDrift !== null;

/** The election restriction: the candidate's log must be at least as up-to-date as this one (paper, section 5.4.1). */
function isLogUpToDate(raft: Raft, { lastLogTerm, lastLogIndex }: RequestVote): boolean {
  const { lastTerm, lastIndex } = raft.log;
  return lastLogTerm > lastTerm || (lastLogTerm === lastTerm && lastLogIndex >= lastIndex);
}

/** Counts the vote of a voter, unless it belongs to an earlier election or pre-vote. */
export function handleRequestVoteResponse(
  raft: Raft,
  effects: Effects,
  from: NodeId,
  response: RequestVoteResponse,
): void {
  const { role } = raft;
  const { rejection, isPreVote } = response;
  if (role.name !== "candidate" && role.name !== "pre-candidate") return;
  if (!isVoter(getConfiguration(raft), from)) return;
  if (isPreVote !== (role.name === "pre-candidate")) return;
  const expectedTerm = isPreVote && rejection === null ? raft.term + 1 : raft.term;
  if (response.term !== expectedTerm || role.votes.has(from)) return;
  role.votes.set(from, rejection === null);
  if (from !== raft.config.id) {
    effects.events.push({ type: "vote-response-received", term: response.term, from, isPreVote, rejection });
  }
  checkElectionResult(raft, effects, role);
}

/** Ends the election or pre-vote if its result is certain. Voters without a link count as rejections. */
function checkElectionResult(raft: Raft, effects: Effects, role: Candidate): void {
  const configuration = getConfiguration(raft);
  const unreachable = getOtherVoters(raft).filter((voter) => !role.votes.has(voter) && !raft.linked.has(voter));
  const votes = new Map([...role.votes, ...unreachable.map((voter): [NodeId, boolean] => [voter, false])]);
  const result = countVotes(configuration, votes);
  if (result === "pending") return;
  if (role.name === "pre-candidate") {
    if (result === "won") startElection(raft, effects, false);
    else becomeFollower(raft, null, role.electionDeadlineMs);
  } else if (result === "won") {
    const grantedBy = getVoters(configuration).filter((voter) => votes.get(voter) === true);
    becomeLeader(raft, effects, grantedBy);
  } else {
    raft.failedElections++;
    raft.votesDueMs = -Infinity;
    const electionDeadlineMs = raft.nowMs + randomEarlyElectionDelayMs(raft);
    raft.role = { name: "follower", leader: null, electionDeadlineMs, preVoteReason: "split-vote" };
  }
}

/** Starts the term with a no-op. Committing it commits all earlier entries (paper, sections 5.4.2 and 8). */
function becomeLeader(raft: Raft, effects: Effects, votes: NodeId[]): void {
  const noopIndex = logIndex(raft.log.lastIndex + 1);
  raft.failedElections = 0;
  raft.role = {
    name: "leader",
    noopIndex,
    isTransfer: raft.role.name === "candidate" && raft.role.isTransfer,
    followers: new Map(getPeers(raft).map((peer) => [peer, createProgress(raft, peer, noopIndex)])),
    heartbeatDeadlineMs: raft.nowMs + raft.config.heartbeatMs,
    heartbeatSentMs: raft.nowMs,
    quorumDeadlineMs: raft.nowMs + raft.config.electionTimeoutMinMs,
    stalledMs: -Infinity,
    heartbeatRound: 0,
    unconfirmedRounds: [],
    queuedReads: [],
    readRound: null,
    leaseUntilMs: -Infinity,
    hasForfeitedLease: false,
    transfer: null,
    priorityCheckMs: nextPriorityCheckMs(raft),
  };
  effects.events.push({ type: "leader-elected", term: raft.term, votes });
  reportQuorumRegained(raft, effects);
  raft.log.appendNew(raft.term, EntryKind.noop, new Uint8Array(0));
}

/** Adopts the higher term of a message. A leader or candidate becomes a follower (paper, section 5.1). */
export function adoptTerm(raft: Raft, effects: Effects, newTerm: Term): void {
  const { role } = raft;
  if (role.name === "leader") {
    stepDown(raft, effects, role.transfer?.hasSentTimeoutNow ? "transferred" : "higher-term");
  } else if (role.name === "follower") {
    becomeFollower(raft, null, role.electionDeadlineMs);
  } else {
    // The election failed only because of its term, so it is worth trying again soon.
    const soonMs = raft.nowMs + randomEarlyElectionDelayMs(raft);
    becomeFollower(raft, null, Math.min(role.electionDeadlineMs, soonMs));
  }
  raft.term = newTerm;
  raft.votedFor = null;
  raft.matchedIndex = NO_INDEX;
}

/** Ends the leadership of this server. */
export function stepDown(raft: Raft, effects: Effects, reason: StepDownReason): void {
  rejectPendingReads(raft, effects);
  effects.events.push({ type: "stepped-down", term: raft.term, reason });
  becomeFollower(raft);
}

/** Replaces `Raft.ineligible`. A transfer of leadership to one of these servers fails. */
export function handleIneligible(raft: Raft, effects: Effects, ids: ReadonlySet<NodeId>): void {
  raft.ineligible = ids;
  if (raft.role.name === "leader") checkTransfer(raft, effects, raft.role);
}

/**
 * Check-quorum (thesis, section 6.2): a leader that has not heard from a quorum within an election timeout steps down.
 * It cannot commit anything, and another leader may have been elected.
 */
export function checkQuorum(raft: Raft, effects: Effects, leader: Leader): void {
  const isReachable = hasRespondedWithin(raft, leader, raft.config.electionTimeoutMinMs);
  if (hasQuorum(getConfiguration(raft), isReachable)) {
    leader.quorumDeadlineMs = raft.nowMs + raft.config.electionTimeoutMinMs;
  } else {
    reportQuorumLost(raft, effects, isReachable);
    stepDown(raft, effects, "quorum-lost");
  }
}

const hasRespondedWithin =
  ({ config, nowMs }: Raft, leader: Leader, ms: number) =>
  (voter: NodeId): boolean =>
    voter === config.id || (leader.followers.get(voter)?.lastContactMs ?? -Infinity) >= nowMs - ms;

function reportQuorumLost(raft: Raft, effects: Effects, isReachable: (voter: NodeId) => boolean): void {
  if (raft.quorum === "lost") return;
  const isStarting = raft.quorum === "starting";
  raft.quorum = "lost";
  const reachable = [raft.config.id, ...getOtherVoters(raft).filter(isReachable)];
  effects.events.push({ type: "quorum-lost", term: raft.term, reachable, isStarting });
}

function reportQuorumRegained(raft: Raft, effects: Effects): void {
  if (raft.quorum === "lost") effects.events.push({ type: "quorum-regained", term: raft.term });
  raft.quorum = "present";
}

/**
 * Follows the sender of a message that only the leader of the current term sends, and restarts the election timeout.
 *
 * @returns false if this server is that leader itself: the message is invalid
 */
export function followLeader(raft: Raft, effects: Effects, leader: NodeId): boolean {
  const { role } = raft;
  if (role.name === "leader") return false;
  raft.stalls = 0;
  raft.leaderContactMs = raft.nowMs;
  becomeFollower(raft, leader);
  if (role.name === "follower" && role.leader === leader) return true;
  raft.failedElections = 0;
  raft.votesDueMs = -Infinity;
  effects.events.push({ type: "following", term: raft.term, leader });
  reportQuorumRegained(raft, effects);
  return true;
}

/** Handles a new link. A candidate asks `peer` for its vote, and a follower without a quorum tries an election soon. */
export function handleLinkUp(raft: Raft, effects: Effects, peer: NodeId): void {
  if (getOtherVoters(raft).includes(peer)) sendRequestVote(raft, effects, peer);
  const { role } = raft;
  if (role.name === "follower" && role.leader === null && raft.quorum === "lost") hastenElection(raft, role);
}

/**
 * A follower that has lost the link to its leader, or to the candidate that has its vote, starts an early pre-vote:
 * that server has probably crashed.
 */
export function handleLinkLost(raft: Raft, effects: Effects, peer: NodeId): void {
  const { role } = raft;
  if (role.name === "follower" && (role.leader ?? raft.votedFor) === peer) {
    if (!hasLeases(raft)) raft.leaderContactMs = -Infinity;
    role.preVoteReason = "leader-link-lost";
    // With leases, the election has to wait until the leader's lease has expired, because it might still serve reads.
    const earliestMs = Math.max(raft.nowMs, raft.leaderContactMs + raft.config.electionTimeoutMinMs);
    role.electionDeadlineMs = Math.min(role.electionDeadlineMs, earliestMs + randomEarlyElectionDelayMs(raft));
  } else if (role.name === "candidate" || role.name === "pre-candidate") {
    checkElectionResult(raft, effects, role);
  } else if (role.name === "leader") {
    checkTransfer(raft, effects, role);
  }
}

/** A leader that has not heard from a quorum for this many election timeouts gets no extra time after a stall. */
export const MAX_STALLED_LEADER_TIMEOUTS = 2;

/** The maximum number of stalls in a row for which a server postpones its election. */
const MAX_STALLS = 8;

/**
 * Handles a stall: a time in which the process did not run, for example because its event loop was blocked.
 *
 * A follower postpones its election by two heartbeat intervals, because heartbeats of a healthy leader may be unread.
 * It does not wait if the link to the leader is lost, because then it has read all messages.
 *
 * A leader has sent no heartbeats during the stall, so it gives its followers an election timeout to respond to the
 * next heartbeats.
 */
export function handleStall(raft: Raft): void {
  const { role, config } = raft;
  if (role.name === "leader") {
    // Gives up the lease, because the clock may have stopped too, and so the lease may have expired unnoticed.
    role.leaseUntilMs = -Infinity;
    role.unconfirmedRounds = [];
    const isReachable = hasRespondedWithin(raft, role, MAX_STALLED_LEADER_TIMEOUTS * config.electionTimeoutMinMs);
    if (!hasQuorum(getConfiguration(raft), isReachable)) return;
    role.quorumDeadlineMs = raft.nowMs + config.electionTimeoutMinMs;
    role.stalledMs = raft.nowMs;
    return;
  }
  if (raft.stalls >= MAX_STALLS) return;
  if (role.name === "follower" && role.preVoteReason === "leader-link-lost") return;
  raft.stalls++;
  // The random part keeps servers that stalled together, on one host, from starting elections at the same time.
  const earliestMs = raft.nowMs + (2 + nextRandom(raft)) * config.heartbeatMs;
  role.electionDeadlineMs = Math.max(role.electionDeadlineMs, earliestMs);
}
