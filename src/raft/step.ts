/** `step`: the only way to change the state of a server. */

import type { Effects, Persist, RaftInput } from "./effects.ts";
import {
  adoptTerm,
  checkQuorum,
  followLeader,
  handleElectionTimeout,
  handleIneligible,
  handleLinkLost,
  handleLinkUp,
  handleRequestVote,
  handleRequestVoteResponse,
  handleStall,
  handleTimeoutNow,
  handleVotePersisted,
  hasLeaderContact,
} from "./election.ts";
import { continueChange, handleChange, reportCommittedConfigurations } from "./membership.ts";
import type { AppendEntriesAccepted, AppendEntriesRejected, HeartbeatResponse, Message } from "./messages.ts";
import {
  dropReadsFrom,
  forwardReads,
  getReadDeadlineMs,
  handleHeartbeatResponse,
  handleRead,
  handleReadIndex,
  handleReadIndexResponse,
  rejectForwardedReads,
  rejectOverdueReads,
  sendHeartbeats,
  startReadRound,
} from "./read-index.ts";
import {
  advanceCommitIndex,
  handleAppendEntries,
  handleAppendEntriesAccepted,
  handleAppendEntriesRejected,
  handleHeartbeat,
  handleLogRead,
  probeSilentFollowers,
  replicate,
  startProbing,
} from "./replication.ts";
import {
  handleCompact,
  handleInstallSnapshot,
  handleSnapshotFetched,
  handleSnapshotLost,
  recordSnapshot,
} from "./snapshots.ts";
import { awaitFirstLeader, getConfigurationAt, getLeader, type Raft } from "./state.ts";
import { checkTransfer, continueTransfer, startTransfer, transferByPriority } from "./transfer.ts";
import { EntryKind, type HardState, type LogIndex, logIndex, type NodeId } from "./types.ts";

/**
 * Handles a batch of inputs, and everything that is due at `nowMs`. Changes `raft` and returns what the driver has to
 * do. The same state, inputs and times always give the same effects.
 *
 * @param nowMs the time of a monotonic clock, in milliseconds
 * @throws RangeError if `nowMs` is lower than in the step before
 */
export function step(raft: Raft, inputs: readonly RaftInput[], nowMs: number): Effects {
  if (nowMs < raft.nowMs) throw new RangeError(`the clock went back from ${raft.nowMs} to ${nowMs}`);
  raft.nowMs = nowMs;
  const { commitIndex, term } = raft;
  const committedConfiguration = getConfigurationAt(raft, commitIndex);
  const leader = getLeader(raft);
  const effects: Effects = {
    persist: null,
    messages: [],
    messagesAfterPersist: [],
    commitIndex,
    proposals: [],
    changes: [],
    reads: [],
    logReads: [],
    snapshotToFetch: null,
    snapshotToRestore: null,
    events: [],
    deadlineMs: Infinity,
  };
  for (const input of inputs) handleInput(raft, effects, input);
  // Runs before the timers, so that the heartbeats for the reads replace the regular heartbeats that are due.
  startReadRound(raft, effects);
  handleTimers(raft, effects);
  if (getLeader(raft) !== leader || raft.term !== term) rejectForwardedReads(raft, effects);
  forwardReads(raft, effects);
  reportCommittedConfigurations(raft, effects, commitIndex, committedConfiguration);
  if (raft.role.name === "leader") continueChange(raft, effects, raft.role);
  replicate(raft, effects); // Runs after all inputs, so that one message carries the entries of the whole batch.
  if (raft.role.name === "leader") continueTransfer(raft, effects, raft.role);
  raft.log.evict(Math.min(raft.appliedIndex, raft.durableIndex) as LogIndex, raft.config.maxLogCacheBytes);
  effects.persist = nextPersist(raft);
  effects.commitIndex = raft.commitIndex;
  effects.deadlineMs = getDeadlineMs(raft);
  return effects;
}

function handleInput(raft: Raft, effects: Effects, input: RaftInput): void {
  switch (input.type) {
    case "message":
      handleMessage(raft, effects, input.from, input.message);
      return;
    case "tick":
      return;
    case "stalled":
      handleStall(raft);
      return;
    case "propose":
      handlePropose(raft, effects, input.ticket, input.data);
      return;
    case "change":
      handleChange(raft, effects, input.ticket, input.changes);
      return;
    case "read":
      handleRead(raft, effects, input.ticket, input.canUseLease);
      return;
    case "persisted":
      handlePersisted(raft, input.seq);
      return;
    case "applied":
      raft.appliedIndex = input.index;
      return;
    case "log-read":
      handleLogRead(raft, effects, input.to, input.entries);
      return;
    case "snapshot-taken":
      recordSnapshot(raft, input.snapshot);
      return;
    case "snapshot-fetched":
      handleSnapshotFetched(raft, effects, input.snapshot);
      return;
    case "snapshot-lost":
      handleSnapshotLost(raft, input.index);
      return;
    case "compact":
      handleCompact(raft, input.index);
      return;
    case "admitted":
      raft.isAdmitted = true;
      if (raft.role.name === "follower" && raft.role.leader === null) awaitFirstLeader(raft);
      return;
    case "link-up":
      raft.linked.add(input.peer);
      forgetMessagesInFlight(raft, input.peer);
      handleLinkUp(raft, effects, input.peer);
      return;
    case "link-lost":
      raft.linked.delete(input.peer);
      forgetMessagesInFlight(raft, input.peer);
      if (getLeader(raft) === input.peer) rejectForwardedReads(raft, effects);
      handleLinkLost(raft, effects, input.peer);
      return;
    case "ineligible":
      handleIneligible(raft, effects, new Set(input.ids));
      return;
    case "transfer":
      startTransfer(raft, effects, input.to);
      return;
  }
}

function handlePropose(raft: Raft, effects: Effects, ticket: number, data: Uint8Array): void {
  const { role, term } = raft;
  if (role.name !== "leader") effects.proposals.push({ ticket, rejection: "not-leader" });
  else if (role.transfer !== null) effects.proposals.push({ ticket, rejection: "transferring" });
  else effects.proposals.push({ ticket, index: raft.log.appendNew(term, EntryKind.command, data), term });
}

function handlePersisted(raft: Raft, seq: number): void {
  for (let oldest = raft.persistsInFlight[0]; oldest !== undefined && oldest.seq <= seq;) {
    raft.durableIndex = oldest.lastIndex;
    if (oldest.hasNewVote) handleVotePersisted(raft, raft.nowMs - oldest.startMs);
    raft.persistsInFlight.shift();
    oldest = raft.persistsInFlight[0];
  }
  advanceCommitIndex(raft);
}

/** Called when a link is opened or lost. The messages that were on their way over the old link may be lost. */
function forgetMessagesInFlight(raft: Raft, peer: NodeId): void {
  const follower = raft.role.name === "leader" ? raft.role.followers.get(peer) : undefined;
  if (follower !== undefined) startProbing(follower);
  dropReadsFrom(raft, peer);
}

/** Compares terms first (paper, Figure 2, "Rules for Servers", "All Servers"). */
function handleMessage(raft: Raft, effects: Effects, from: NodeId, message: Message): void {
  if (message.term < raft.term) {
    rejectOutdatedRequest(raft, effects, from, message);
    return;
  }
  if (message.term > raft.term && isTermAdopted(raft, message)) adoptTerm(raft, effects, message.term);
  switch (message.type) {
    case "request-vote":
      handleRequestVote(raft, effects, from, message);
      return;
    case "request-vote-response":
      handleRequestVoteResponse(raft, effects, from, message);
      return;
    case "append-entries":
      if (followLeader(raft, effects, from)) handleAppendEntries(raft, effects, from, message);
      return;
    case "heartbeat":
      if (followLeader(raft, effects, from)) handleHeartbeat(raft, effects, from, message);
      return;
    case "install-snapshot":
      if (followLeader(raft, effects, from)) handleInstallSnapshot(raft, effects, from, message);
      return;
    case "read-index":
      handleReadIndex(raft, from, message.id);
      return;
    case "read-index-response":
      if (getLeader(raft) === from) handleReadIndexResponse(raft, effects, message);
      return;
    case "timeout-now":
      handleTimeoutNow(raft, effects, from, message);
      return;
    case "append-entries-accepted":
    case "append-entries-rejected":
    case "heartbeat-response":
      handleFollowerResponse(raft, effects, from, message);
      return;
  }
}

/**
 * Returns whether this server adopts the higher term of a message. It does not if the message belongs to a pre-vote,
 * whose term has not started, or requests a vote although this server hears from a leader (thesis, section 4.2.3).
 */
function isTermAdopted(raft: Raft, message: Message): boolean {
  if (message.type === "request-vote") return !message.isPreVote && (message.isTransfer || !hasLeaderContact(raft));
  if (message.type === "request-vote-response") return !(message.isPreVote && message.rejection === null);
  return true;
}

/** Responds to an outdated request with the current term, so that the sender steps down. Ignores outdated responses. */
function rejectOutdatedRequest({ term }: Raft, effects: Effects, from: NodeId, message: Message): void {
  const { type } = message;
  if (type === "request-vote") {
    const { isPreVote } = message;
    const rejection = "outdated-term";
    effects.messages.push({ to: from, message: { type: "request-vote-response", term, isPreVote, rejection } });
  } else if (type === "append-entries" || type === "heartbeat" || type === "install-snapshot") {
    effects.messages.push({ to: from, message: { type: "heartbeat-response", term, round: 0 } });
  }
}

function handleFollowerResponse(
  raft: Raft,
  effects: Effects,
  from: NodeId,
  message: AppendEntriesAccepted | AppendEntriesRejected | HeartbeatResponse,
): void {
  const { role } = raft;
  const follower = role.name === "leader" ? role.followers.get(from) : undefined;
  if (role.name !== "leader" || follower === undefined) return;
  follower.lastContactMs = raft.nowMs;
  switch (message.type) {
    case "append-entries-accepted":
      handleAppendEntriesAccepted(raft, effects, role, follower, message);
      return;
    case "append-entries-rejected":
      handleAppendEntriesRejected(raft, follower, message);
      return;
    case "heartbeat-response":
      handleHeartbeatResponse(raft, effects, role, follower, message);
      return;
  }
}

function handleTimers(raft: Raft, effects: Effects): void {
  const { role, nowMs } = raft;
  rejectOverdueReads(raft, effects);
  if (role.name !== "leader") {
    if (nowMs >= role.electionDeadlineMs) handleElectionTimeout(raft, effects, role);
    return;
  }
  checkTransfer(raft, effects, role);
  // Checks the quorum before sending heartbeats. Heartbeats from a leader that was suspended for long would only delay
  // the election of its successor.
  if (nowMs >= role.quorumDeadlineMs) checkQuorum(raft, effects, role);
  if (raft.role !== role) return;
  if (nowMs >= role.heartbeatDeadlineMs) sendHeartbeats(raft, effects, role);
  probeSilentFollowers(raft, effects, role);
  transferByPriority(raft, effects, role);
}

function getDeadlineMs(raft: Raft): number {
  const { role } = raft;
  if (role.name !== "leader") return Math.min(role.electionDeadlineMs, getReadDeadlineMs(raft));
  return Math.min(role.heartbeatDeadlineMs, role.quorumDeadlineMs, role.transfer?.deadlineMs ?? Infinity);
}

/**
 * Returns everything that has changed since the last `Persist`, as one atomic write; null if there is nothing to write.
 * A change of the commit index alone is not worth a write and waits for the next one.
 */
function nextPersist(raft: Raft): Persist | null {
  const { log, persistedState, pendingReset, term, votedFor, commitIndex } = raft;
  const entries = log.slice(raft.unpersistedFrom, Infinity);
  if (entries === null) throw new RangeError(`entry ${raft.unpersistedFrom} left memory before it was written`);
  const hasNewVote = term !== persistedState.term || votedFor !== persistedState.votedFor;
  if (!hasNewVote && pendingReset === null && entries.length === 0) return null;
  const hasChanged = hasNewVote || commitIndex !== persistedState.commitIndex;
  const hardState: HardState | null = hasChanged ? { term, votedFor, commitIndex } : null;
  if (hardState !== null) raft.persistedState = hardState;
  raft.pendingReset = null;
  raft.unpersistedFrom = logIndex(log.lastIndex + 1);
  const seq = ++raft.persistSeq;
  raft.persistsInFlight.push({ seq, startMs: raft.nowMs, lastIndex: log.lastIndex, hasNewVote });
  return { seq, reset: pendingReset, hardState, entries };
}
