/**
 * Snapshots and log compaction (paper, section 7; thesis, chapter 5). Raft decides which follower needs a snapshot, and
 * what happens once it has arrived. Taking, sending and storing its bytes is the driver's job.
 */

import type { Effects, Snapshot } from "./effects.ts";
import { adoptTerm } from "./election.ts";
import type { Position } from "./log.ts";
import type { InstallSnapshot } from "./messages.ts";
import type { Progress, Raft } from "./state.ts";
import { type LogIndex, logIndex, type NodeId } from "./types.ts";

/**
 * Tells a follower to fetch a snapshot, because its next entry is compacted. Repeats the message after an election
 * timeout.
 */
export function sendInstallSnapshot(raft: Raft, effects: Effects, follower: Progress): void {
  const isFirst = follower.mode !== "snapshot";
  if (!isFirst && raft.nowMs - follower.snapshotSentMs < raft.config.electionTimeoutMaxMs) return;
  const { pendingSnapshot } = follower;
  // Offers the same snapshot again while the log continues from it, because the follower may have fetched a part of it.
  const isUsable = pendingSnapshot !== null && pendingSnapshot.index >= raft.log.base.index;
  const { index, term } = isUsable ? pendingSnapshot : raft.snapshot;
  follower.pendingSnapshot = { index, term };
  follower.mode = "snapshot";
  follower.snapshotSentMs = raft.nowMs;
  const message: InstallSnapshot = { type: "install-snapshot", term: raft.term, lastIndex: index, lastTerm: term };
  effects.messages.push({ to: follower.id, message });
  if (isFirst) effects.events.push({ type: "snapshot-offered", term: raft.term, to: follower.id, index });
}

/**
 * Asks the driver to fetch the leader's snapshot, because the leader has compacted entries that this follower needs.
 */
export function handleInstallSnapshot(raft: Raft, effects: Effects, from: NodeId, message: InstallSnapshot): void {
  const { lastIndex, lastTerm } = message;
  if (lastIndex > raft.commitIndex) {
    effects.snapshotToFetch = { from, snapshot: { index: lastIndex, term: lastTerm } };
  } else {
    // The log has caught up in the meantime. All committed entries equal the leader's.
    sendAccepted(raft, effects, from, raft.commitIndex);
  }
}

function sendAccepted(raft: Raft, effects: Effects, to: NodeId, matchIndex: LogIndex): void {
  effects.messagesAfterPersist.push({ to, message: { type: "append-entries-accepted", term: raft.term, matchIndex } });
}

/**
 * A fetched snapshot is durable (paper, Figure 13, steps 6 to 8). Keeps the entries that follow it if the log contains
 * its last entry, and otherwise replaces the whole log.
 */
export function handleSnapshotFetched(raft: Raft, effects: Effects, snapshot: Snapshot): void {
  const { index, term, configuration } = snapshot;
  // Adopts the snapshot's term, because a log must not have entries of a later term than its server. This server's term
  // can be lower if the server has restarted since it requested the snapshot.
  if (term > raft.term) adoptTerm(raft, effects, term);
  if (index > raft.commitIndex) {
    const isInLog = raft.log.termAt(index) === term;
    if (isInLog) {
      compactLog(raft, index);
    } else {
      raft.log.reset({ index, term });
      resetLogOnDisk(raft, { index, term });
      raft.configurations = [{ index, configuration }];
    }
    raft.commitIndex = index;
    effects.snapshotToRestore = snapshot;
    effects.events.push({ type: "snapshot-installed", term: raft.term, index });
  }
  recordSnapshot(raft, snapshot);
  const { role } = raft;
  if (role.name === "follower" && role.leader !== null) sendAccepted(raft, effects, role.leader, index);
}

/** Records a durable snapshot, unless there is a newer one. */
export function recordSnapshot(raft: Raft, snapshot: Snapshot): void {
  if (snapshot.index <= raft.snapshot.index) return;
  raft.snapshot = snapshot;
  // Keeps the configuration that applies at the snapshot, and all later ones.
  const first = raft.configurations.findLastIndex(({ index }) => index <= snapshot.index);
  if (first > 0) raft.configurations.splice(0, first);
}

/** Forgets a damaged or missing snapshot, so that the followers that were offered it are offered the newest one. */
export function handleSnapshotLost(raft: Raft, index: LogIndex): void {
  if (raft.role.name !== "leader") return;
  for (const follower of raft.role.followers.values()) {
    if (follower.pendingSnapshot?.index !== index) continue;
    follower.pendingSnapshot = null;
    follower.snapshotSentMs = raft.nowMs;
  }
}

/** The driver compacts the log up to `index`. */
export function handleCompact(raft: Raft, index: LogIndex): void {
  if (index > raft.snapshot.index) throw new RangeError(`can't compact entry ${index}: it is not in a snapshot`);
  if (index > raft.appliedIndex) throw new RangeError(`can't compact entry ${index}: it is not applied`);
  compactLog(raft, index);
}

function compactLog(raft: Raft, index: LogIndex): void {
  raft.log.compact(index);
  // If compacted entries were never written to the disk, the log on the disk has to skip them, so it is reset.
  if (raft.unpersistedFrom <= index) resetLogOnDisk(raft, raft.log.base);
}

/** The next `Persist` deletes the log on the disk and continues after `base`. */
function resetLogOnDisk(raft: Raft, base: Position): void {
  raft.pendingReset = base;
  raft.unpersistedFrom = logIndex(base.index + 1);
  raft.durableIndex = base.index;
  for (const persist of raft.persistsInFlight) persist.lastIndex = base.index;
}

/** How long the leader keeps entries for a follower that does not respond, in election timeouts. */
const MAX_SILENT_TIMEOUTS = 10;

/**
 * Returns the highest index up to which the log may be compacted. Keeps entries that a responding follower needs,
 * including those that follow the snapshot which it is fetching.
 */
export function getCompactableIndex(raft: Raft): LogIndex {
  const { role, snapshot, appliedIndex, config } = raft;
  let compactable: number = Math.min(snapshot.index, appliedIndex);
  const followers = role.name === "leader" ? role.followers.values() : [];
  for (const { id, pendingSnapshot, matchIndex, lastContactMs } of followers) {
    if (raft.nowMs - lastContactMs > MAX_SILENT_TIMEOUTS * config.electionTimeoutMaxMs) continue;
    if (pendingSnapshot !== null) compactable = Math.min(compactable, pendingSnapshot.index);
    else if (raft.linked.has(id)) compactable = Math.min(compactable, matchIndex);
  }
  return Math.max(compactable, raft.log.base.index) as LogIndex;
}

/** Returns the indexes of the snapshots that must be kept: the newest, and those that followers are fetching. */
export function getSnapshotsToKeep({ role, snapshot }: Raft): LogIndex[] {
  const followers = role.name === "leader" ? [...role.followers.values()] : [];
  return [snapshot.index, ...followers.flatMap(({ pendingSnapshot }) => pendingSnapshot?.index ?? [])];
}
