/**
 * Linearizable reads without writing to the log, and the heartbeats that confirm them (ReadIndex; thesis, section 6.4).
 *
 * The leader notes its commit index and sends a round of heartbeats. Once a quorum has responded, no newer leader can
 * have committed anything before the read arrived, so the read may be served as soon as that index is applied. One
 * round confirms all reads that wait for it; reads that arrive in the meantime share the next round. With a lease
 * (6.4.1), no round is needed. Followers ask the leader for the index and serve the reads themselves.
 */

import type { Effects } from "./effects.ts";
import type { Heartbeat, HeartbeatResponse, ReadIndexResponse } from "./messages.ts";
import { getQuorumValue } from "./quorum.ts";
import {
  getConfiguration,
  getMaxHeartbeatGapMs,
  hasCommittedInTerm,
  type Leader,
  type Progress,
  type Raft,
  type ReadRequester,
} from "./state.ts";
import type { LogIndex, NodeId } from "./types.ts";

/**
 * Handles a read of one of this server's clients. The leader queues it or uses its lease. A follower asks the leader.
 */
export function handleRead(raft: Raft, effects: Effects, ticket: number, canUseLease: boolean): void {
  const { role } = raft;
  if (role.name === "leader") {
    if (canUseLease && hasLease(raft, role)) effects.reads.push({ ticket, index: raft.commitIndex });
    else role.queuedReads.push({ ticket });
  } else {
    raft.readsToForward.push(ticket);
  }
}

/** Returns whether the leader can be certain, without asking, that no other server has been elected. */
const hasLease = (raft: Raft, leader: Leader): boolean =>
  raft.nowMs < leader.leaseUntilMs && !leader.hasForfeitedLease && hasCommittedInTerm(raft, leader);

/** Queues the request of a follower, which needs the read index to serve the reads of its own clients. */
export function handleReadIndex(raft: Raft, from: NodeId, id: number): void {
  if (raft.role.name === "leader") raft.role.queuedReads.push({ from, id });
}

/** Starts a round of heartbeats for the queued reads, unless the previous one is not confirmed yet. */
export function startReadRound(raft: Raft, effects: Effects): void {
  const { role } = raft;
  if (role.name !== "leader" || role.queuedReads.length === 0 || role.readRound !== null) return;
  if (!hasCommittedInTerm(raft, role)) return;
  role.readRound = { round: role.heartbeatRound + 1, index: raft.commitIndex, requesters: role.queuedReads };
  role.queuedReads = [];
  sendHeartbeats(raft, effects, role);
}

export function sendHeartbeats(raft: Raft, effects: Effects, leader: Leader): void {
  leader.heartbeatRound++;
  leader.unconfirmedRounds.push({ round: leader.heartbeatRound, sentMs: raft.nowMs });
  leader.heartbeatSentMs = raft.nowMs;
  leader.heartbeatDeadlineMs = raft.nowMs + getMaxHeartbeatGapMs(raft.config);
  for (const { id, matchIndex } of leader.followers.values()) {
    if (!raft.linked.has(id)) continue;
    const message: Heartbeat = {
      type: "heartbeat",
      term: raft.term,
      round: leader.heartbeatRound,
      commitIndex: Math.min(raft.commitIndex, matchIndex) as LogIndex,
    };
    effects.messages.push({ to: id, message });
  }
  checkConfirmedRounds(raft, effects, leader); // If the leader is the only voter, the round is confirmed at once.
}

/** Makes the next heartbeat due within `heartbeatMs`, but no sooner than `heartbeatMs` after the previous heartbeat. */
export function hastenHeartbeat({ nowMs, config: { heartbeatMs } }: Raft, leader: Leader): void {
  const intervals = Math.floor((nowMs - leader.heartbeatSentMs) / heartbeatMs) + 1;
  leader.heartbeatDeadlineMs = Math.min(leader.heartbeatDeadlineMs, leader.heartbeatSentMs + intervals * heartbeatMs);
}

export function handleHeartbeatResponse(
  raft: Raft,
  effects: Effects,
  leader: Leader,
  follower: Progress,
  { round }: HeartbeatResponse,
): void {
  if (round > follower.heartbeatRound && round <= leader.heartbeatRound) follower.heartbeatRound = round;
  checkConfirmedRounds(raft, effects, leader);
}

/**
 * Renews the lease and confirms the reads if a quorum has responded to their round of heartbeats, or to a later one.
 */
function checkConfirmedRounds(raft: Raft, effects: Effects, leader: Leader): void {
  const confirmed = getQuorumValue(getConfiguration(raft), (voter) =>
    voter === raft.config.id ? leader.heartbeatRound : (leader.followers.get(voter)?.heartbeatRound ?? 0),
  );
  renewLease(raft, leader, confirmed);
  const { readRound } = leader;
  if (readRound === null || readRound.round > confirmed) return;
  leader.readRound = null;
  for (const requester of readRound.requesters) respondToRead(raft, effects, requester, readRound.index);
}

/**
 * The lease starts when the most recent confirmed heartbeat was sent: the voters that responded elect no other leader
 * for an election timeout after they received it. The lease is shorter than that by `maxClockDrift`, because their
 * clocks might run faster than the leader's.
 */
function renewLease(raft: Raft, leader: Leader, confirmed: number): void {
  const { maxClockDrift, electionTimeoutMinMs } = raft.config;
  let sentMs = -Infinity;
  while (leader.unconfirmedRounds[0] !== undefined && leader.unconfirmedRounds[0].round <= confirmed) {
    sentMs = leader.unconfirmedRounds.shift()?.sentMs ?? sentMs;
  }
  if (maxClockDrift === null) return;
  leader.leaseUntilMs = Math.max(leader.leaseUntilMs, sentMs + electionTimeoutMinMs * (1 - maxClockDrift));
}

function respondToRead(raft: Raft, effects: Effects, requester: ReadRequester, index: LogIndex): void {
  if ("ticket" in requester) {
    effects.reads.push({ ticket: requester.ticket, index });
  } else {
    const { from, id } = requester;
    effects.messages.push({ to: from, message: { type: "read-index-response", term: raft.term, id, index } });
  }
}

/**
 * Drops the reads of a follower whose link was replaced. The follower may have restarted, and may use the same request
 * ids again. It would then mistake the response to an old request for the response to a new request.
 */
export function dropReadsFrom(raft: Raft, peer: NodeId): void {
  const { role } = raft;
  if (role.name !== "leader") return;
  const isKept = (requester: ReadRequester): boolean => !("from" in requester) || requester.from !== peer;
  role.queuedReads = role.queuedReads.filter(isKept);
  if (role.readRound !== null) {
    role.readRound = { ...role.readRound, requesters: role.readRound.requesters.filter(isKept) };
  }
}

/** Rejects the reads of a leader that steps down. Followers notice by themselves that the leader has changed. */
export function rejectPendingReads({ role }: Raft, effects: Effects): void {
  if (role.name !== "leader") return;
  const requesters = [...(role.readRound?.requesters ?? []), ...role.queuedReads];
  rejectReads(
    effects,
    requesters.flatMap((requester) => ("ticket" in requester ? [requester.ticket] : [])),
  );
}

function rejectReads(effects: Effects, tickets: readonly number[]): void {
  for (const ticket of tickets) effects.reads.push({ ticket, rejection: "not-leader" });
}

/** A follower asks the leader for the read index, with one request for all reads that have arrived. */
export function forwardReads(raft: Raft, effects: Effects): void {
  const { role, readsToForward } = raft;
  if (readsToForward.length === 0) return;
  raft.readsToForward = [];
  if (role.name !== "follower" || role.leader === null || !raft.linked.has(role.leader)) {
    rejectReads(effects, readsToForward);
    return;
  }
  const id = ++raft.lastReadId;
  raft.forwardedReads.set(id, { tickets: readsToForward, sentMs: raft.nowMs });
  effects.messages.push({ to: role.leader, message: { type: "read-index", term: raft.term, id } });
}

export function handleReadIndexResponse(raft: Raft, effects: Effects, { id, index }: ReadIndexResponse): void {
  for (const ticket of raft.forwardedReads.get(id)?.tickets ?? []) effects.reads.push({ ticket, index });
  raft.forwardedReads.delete(id);
}

/** Rejects all reads that were forwarded to the leader. Called when the leader has changed, or its link is lost. */
export function rejectForwardedReads(raft: Raft, effects: Effects): void {
  for (const { tickets } of raft.forwardedReads.values()) rejectReads(effects, tickets);
  raft.forwardedReads.clear();
}

/** Rejects the reads whose request or response is probably lost. */
export function rejectOverdueReads(raft: Raft, effects: Effects): void {
  for (const [id, { tickets }] of raft.forwardedReads) {
    if (raft.nowMs < getReadDeadlineMs(raft)) return;
    rejectReads(effects, tickets);
    raft.forwardedReads.delete(id);
  }
}

/** Returns when the oldest ReadIndex request times out; Infinity if there is none. */
export function getReadDeadlineMs({ forwardedReads, config }: Raft): number {
  const [oldest] = forwardedReads.values();
  return oldest === undefined ? Infinity : oldest.sentMs + config.electionTimeoutMaxMs;
}
