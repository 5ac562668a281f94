/** Log replication: AppendEntries (paper, section 5.3) and when entries are committed (5.4.2). */

import { decodeConfiguration } from "./configuration.ts";
import type { Effects } from "./effects.ts";
import { adoptConfiguration, rollBackConfigurations } from "./membership.ts";
import type { AppendEntries, AppendEntriesAccepted, AppendEntriesRejected, Heartbeat } from "./messages.ts";
import { getQuorumValue } from "./quorum.ts";
import { hastenHeartbeat } from "./read-index.ts";
import { sendInstallSnapshot } from "./snapshots.ts";
import { getConfiguration, type Leader, type Progress, type Raft } from "./state.ts";
import { type Entry, EntryKind, entryBytes, type LogIndex, logIndex, NO_INDEX, NO_TERM, type NodeId } from "./types.ts";

/**
 * The leader's commit rule: an entry is committed once a quorum has it on disk. Only entries of the leader's own term
 * are counted; entries of earlier terms are committed along with them (paper, section 5.4.2 and Figure 8).
 */
export function advanceCommitIndex(raft: Raft): void {
  const { role } = raft;
  if (role.name !== "leader") return;
  const quorumIndex = getQuorumValue(getConfiguration(raft), (voter) =>
    voter === raft.config.id ? raft.durableIndex : (role.followers.get(voter)?.matchIndex ?? NO_INDEX),
  ) as LogIndex;
  if (quorumIndex > raft.commitIndex && raft.log.termAt(quorumIndex) === raft.term) raft.commitIndex = quorumIndex;
  // Runs even without a new commit, because a slow follower learns of a commit only after it acknowledges the entry.
  if (role.followers.size > 0) hastenHeartbeat(raft, role);
}

/** A follower adopts the leader's commit index, but not past `matchIndex`, up to which its log equals the leader's. */
function followCommitIndex(raft: Raft, leaderCommit: LogIndex, matchIndex: LogIndex): void {
  const commitIndex = Math.min(leaderCommit, matchIndex) as LogIndex;
  if (commitIndex > raft.commitIndex) raft.commitIndex = commitIndex;
}

/** The leader of the current term sends entries to this follower (paper, Figure 2, AppendEntries RPC). */
export function handleAppendEntries(raft: Raft, effects: Effects, from: NodeId, request: AppendEntries): void {
  const { log } = raft;
  const { prevLogIndex, entries } = request;
  const prevTerm = log.termAt(prevLogIndex);
  // Skips the check for compacted entries: they are committed, so they match the leader's.
  if (prevLogIndex >= log.base.index && prevTerm !== request.prevLogTerm) {
    const rejected: AppendEntriesRejected = {
      type: "append-entries-rejected",
      term: raft.term,
      prevLogIndex,
      conflictTerm: prevTerm ?? NO_TERM,
      conflictIndex: prevTerm === null ? logIndex(log.lastIndex + 1) : log.firstIndexOfTermAt(prevLogIndex),
    };
    effects.messages.push({ to: from, message: rejected });
    return;
  }
  // Keeps entries that match, including those after the end of this message: a delayed message must not shorten the
  // log.
  const firstNew = entries.find(({ index, term }) => index > log.base.index && log.termAt(index) !== term);
  if (firstNew !== undefined) {
    // Ignores invalid requests: committed entries never change, and terms never decrease along the log.
    if (firstNew.index <= raft.commitIndex) return;
    if (firstNew.term < (log.termAt(logIndex(firstNew.index - 1)) ?? NO_TERM)) return;
    replaceEntries(raft, effects, entries.slice(entries.indexOf(firstNew)));
  }
  const matchIndex = logIndex(prevLogIndex + entries.length);
  if (matchIndex > raft.matchedIndex) raft.matchedIndex = matchIndex;
  followCommitIndex(raft, request.leaderCommit, matchIndex);
  const accepted: AppendEntriesAccepted = { type: "append-entries-accepted", term: raft.term, matchIndex };
  effects.messagesAfterPersist.push({ to: from, message: accepted });
}

/** Appends entries of the leader. The first one may replace an entry of this log, and with it all that follow. */
function replaceEntries(raft: Raft, effects: Effects, entries: readonly Entry[]): void {
  const lastKept = logIndex((entries[0]?.index ?? NO_INDEX) - 1);
  if (lastKept < raft.log.lastIndex) {
    rollBackConfigurations(raft, effects, lastKept);
    raft.unpersistedFrom = Math.min(raft.unpersistedFrom, lastKept + 1) as LogIndex;
    raft.durableIndex = Math.min(raft.durableIndex, lastKept) as LogIndex;
    // A write in flight still makes the entries up to `lastKept` durable, but no longer the entries that are replaced.
    for (const persist of raft.persistsInFlight) persist.lastIndex = Math.min(persist.lastIndex, lastKept) as LogIndex;
  }
  for (const entry of entries) {
    raft.log.append(entry);
    if (entry.kind !== EntryKind.configuration) continue;
    adoptConfiguration(raft, effects, { index: entry.index, configuration: decodeConfiguration(entry.data) });
  }
}

export function handleHeartbeat(raft: Raft, effects: Effects, from: NodeId, { round, commitIndex }: Heartbeat): void {
  followCommitIndex(raft, commitIndex, raft.matchedIndex);
  effects.messages.push({ to: from, message: { type: "heartbeat-response", term: raft.term, round } });
}

/** Sends each follower the entries that it lacks, within the limits on unacknowledged messages and bytes. */
export function replicate(raft: Raft, effects: Effects): void {
  const { role } = raft;
  if (role.name !== "leader") return;
  for (const follower of role.followers.values()) {
    if (raft.linked.has(follower.id)) replicateTo(raft, effects, follower);
  }
}

function replicateTo(raft: Raft, effects: Effects, follower: Progress): void {
  const { maxAppendsInFlight, maxAppendBytesInFlight, maxAppendBytes } = raft.config;
  if (follower.nextIndex <= raft.log.base.index) {
    sendInstallSnapshot(raft, effects, follower);
    return;
  }
  while (!follower.isReadingDisk) {
    const maxWindow = follower.mode === "probe" ? 1 : maxAppendsInFlight;
    if (follower.inFlight.length >= maxWindow || follower.inFlightBytes >= maxAppendBytesInFlight) return;
    if (follower.mode === "replicate" && follower.nextIndex > raft.log.lastIndex) return;
    const entries = raft.log.slice(follower.nextIndex, maxAppendBytes);
    if (entries === null) {
      const { id: to, nextIndex: from } = follower;
      effects.logReads.push({ to, from, through: raft.log.lastIndex, maxBytes: maxAppendBytes });
      follower.isReadingDisk = true;
      return;
    }
    sendAppendEntries(raft, effects, follower, entries);
  }
}

function createAppendEntries(raft: Raft, follower: Progress, entries: readonly Entry[]): AppendEntries {
  const prevLogIndex = logIndex(follower.nextIndex - 1);
  const prevLogTerm = raft.log.termAt(prevLogIndex);
  if (prevLogTerm === null)
    throw new RangeError(`next index ${follower.nextIndex} of ${follower.id} is not in the log`);
  const { term, commitIndex: leaderCommit } = raft;
  return { type: "append-entries", term, prevLogIndex, prevLogTerm, leaderCommit, entries };
}

function sendAppendEntries(raft: Raft, effects: Effects, follower: Progress, entries: readonly Entry[]): void {
  const message = createAppendEntries(raft, follower, entries);
  effects.messages.push({ to: follower.id, message });
  const bytes = entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
  const lastIndex = logIndex(message.prevLogIndex + entries.length);
  follower.inFlight.push({ lastIndex, bytes, sentMs: raft.nowMs });
  follower.inFlightBytes += bytes;
  // A probe does not advance `nextIndex`: the follower may reject it.
  if (follower.mode === "replicate") follower.nextIndex = logIndex(lastIndex + 1);
}

/** Sends entries that were read from the disk, if the follower still needs them. */
export function handleLogRead(raft: Raft, effects: Effects, to: NodeId, read: readonly Entry[]): void {
  const { role } = raft;
  const follower = role.name === "leader" ? role.followers.get(to) : undefined;
  if (follower === undefined || !follower.isReadingDisk) return;
  follower.isReadingDisk = false;
  // While the disk was read, entries may have been replaced, if this leader was a follower for a time, or compacted.
  const invalid = read.findIndex(({ index, term }) => index <= raft.log.base.index || raft.log.termAt(index) !== term);
  const entries = invalid === -1 ? read : read.slice(0, invalid);
  if (entries[0]?.index === follower.nextIndex) sendAppendEntries(raft, effects, follower, entries);
}

export function handleAppendEntriesAccepted(
  raft: Raft,
  effects: Effects,
  leader: Leader,
  follower: Progress,
  { matchIndex }: AppendEntriesAccepted,
): void {
  if (matchIndex > raft.log.lastIndex) return;
  while (follower.inFlight[0] !== undefined && follower.inFlight[0].lastIndex <= matchIndex) {
    follower.inFlightBytes -= follower.inFlight.shift()?.bytes ?? 0;
  }
  // A probe that is still in flight is lost, or its entries are sent again now, so it must not take up the window.
  if (follower.mode === "probe") Object.assign(follower, { inFlight: [], inFlightBytes: 0 });
  if (matchIndex > follower.matchIndex) follower.matchIndex = matchIndex;
  if (follower.nextIndex <= matchIndex) follower.nextIndex = logIndex(matchIndex + 1);
  // Leaves the mode `snapshot` only if the log still has the follower's next entry. The response may be an old one.
  if (follower.nextIndex > raft.log.base.index) follower.mode = "replicate";
  const { pendingSnapshot } = follower;
  if (pendingSnapshot !== null && follower.matchIndex >= pendingSnapshot.index) follower.pendingSnapshot = null;
  updateCatchUpRound(raft, follower);
  if (!follower.hasCaughtUp && follower.matchIndex >= Math.max(raft.commitIndex, leader.noopIndex)) {
    follower.hasCaughtUp = true;
    effects.events.push({
      type: "follower-caught-up",
      term: raft.term,
      follower: follower.id,
      index: follower.matchIndex,
    });
  }
  advanceCommitIndex(raft);
}

/**
 * Ends a round of catching up, once the follower has all entries that the leader had at the start of the round. A short
 * round shows that the follower can keep up (thesis, section 4.2.1).
 */
function updateCatchUpRound(raft: Raft, follower: Progress): void {
  if (follower.matchIndex < follower.catchUpTarget) return;
  const roundMs = raft.nowMs - follower.catchUpStartMs;
  follower.canKeepUp = follower.matchIndex === raft.log.lastIndex || roundMs < raft.config.electionTimeoutMinMs;
  follower.catchUpTarget = raft.log.lastIndex;
  follower.catchUpStartMs = raft.nowMs;
}

/** Moves `nextIndex` back to where the logs may match, skipping a whole term at a time (paper, end of section 5.3). */
export function handleAppendEntriesRejected(
  raft: Raft,
  follower: Progress,
  { prevLogIndex, conflictTerm, conflictIndex }: AppendEntriesRejected,
): void {
  if (follower.mode === "snapshot") return;
  if (prevLogIndex <= follower.matchIndex || prevLogIndex > raft.log.lastIndex) return;
  // Ignores responses to earlier probes.
  if (follower.mode === "probe" && prevLogIndex !== follower.nextIndex - 1) return;
  const lastOfTerm = raft.log.lastIndexUpToTerm(conflictTerm);
  const hasTerm = conflictTerm !== NO_TERM && raft.log.termAt(lastOfTerm) === conflictTerm;
  const nextIndex = hasTerm ? lastOfTerm + 1 : conflictIndex;
  startProbing(follower);
  follower.nextIndex = logIndex(Math.max(follower.matchIndex + 1, Math.min(nextIndex, prevLogIndex)));
}

/** Forgets the AppendEntries in flight, which may be lost, and searches again for the point where the logs match. */
export function startProbing(follower: Progress): void {
  follower.mode = "probe";
  follower.inFlight = [];
  follower.inFlightBytes = 0;
  follower.isReadingDisk = false;
  follower.canKeepUp = false;
  follower.nextIndex = logIndex(Math.max(follower.matchIndex + 1, follower.nextIndex));
}

/**
 * Probes followers that have not acknowledged an AppendEntries within an election timeout. The message might be lost,
 * but more often the link or the disk is slow. The probe therefore carries no entries, and the messages before it stay
 * in flight. It arrives after them, so the follower rejects it only if one of them is lost.
 */
export function probeSilentFollowers(raft: Raft, effects: Effects, leader: Leader): void {
  for (const follower of leader.followers.values()) {
    const oldest = follower.inFlight[0];
    if (oldest === undefined || raft.nowMs - oldest.sentMs < raft.config.electionTimeoutMaxMs) continue;
    oldest.sentMs = raft.nowMs;
    follower.canKeepUp = false;
    if (follower.nextIndex <= raft.log.base.index) startProbing(follower);
    else effects.messages.push({ to: follower.id, message: createAppendEntries(raft, follower, []) });
  }
}
