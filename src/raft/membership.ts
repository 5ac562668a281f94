/**
 * Membership changes by joint consensus (thesis, section 4.3), and how configurations take effect: as soon as they are
 * in the log, committed or not (4.1). configuration.ts has the roles of the members and computes each configuration.
 *
 * 1. A request appends a joint configuration, or a simple one if no server gains or loses its vote.
 * 2. When a joint configuration is committed, the leader appends the one that ends it.
 * 3. When a learner that is to be promoted keeps up with the leader, the leader starts a change by itself.
 *
 * The configuration itself shows which step is next, so if the leader crashes, its successor completes the change.
 */

import {
  applyChanges,
  type Configuration,
  type ConfigurationChange,
  encodeConfiguration,
  findMember,
  isJoint,
  isSameConfiguration,
  isSameServer,
  isVoter,
  leaveJoint,
  promoteLearners,
} from "./configuration.ts";
import type { Effects } from "./effects.ts";
import { stepDown } from "./election.ts";
import {
  type ConfigurationEntry,
  canKeepUp,
  createProgress,
  getConfiguration,
  getConfigurationEntry,
  getPeers,
  hasCommittedInTerm,
  type Leader,
  type Raft,
} from "./state.ts";
import { transferAtOnce } from "./transfer.ts";
import { EntryKind, type LogIndex, logIndex } from "./types.ts";

/** Starts a membership change that a client has requested, or rejects it. */
export function handleChange(
  raft: Raft,
  effects: Effects,
  ticket: number,
  changes: readonly ConfigurationChange[],
): void {
  const { role, term } = raft;
  if (role.name !== "leader") effects.changes.push({ ticket, rejection: "not-leader" });
  else if (role.transfer !== null) effects.changes.push({ ticket, rejection: "transferring" });
  // A leader whose removal was committed in this step is about to step down, and could not complete another change.
  else if (!canChangeMembers(raft, role) || !isVoter(getConfiguration(raft), raft.config.id)) {
    const reason = hasCommittedInTerm(raft, role) ? "in-progress" : "not-ready";
    effects.changes.push({ ticket, rejection: { reason } });
  } else {
    const before = getConfiguration(raft);
    const after = applyChanges(before, changes);
    if ("reason" in after) effects.changes.push({ ticket, rejection: after });
    else if (after === before) effects.changes.push({ ticket, index: null, term });
    else effects.changes.push({ ticket, index: appendConfiguration(raft, effects, role, after), term });
  }
}

/**
 * Returns whether the current configuration is committed, and an entry of this leader's term too. Without the second
 * condition, two leaders could change the members in conflicting ways (Ongaro, "bug in single-server membership
 * changes", raft-dev mailing list, 2015).
 */
export const canChangeMembers = (raft: Raft, leader: Leader): boolean =>
  hasCommittedInTerm(raft, leader) && getConfigurationEntry(raft).index <= raft.commitIndex;

/** Takes the next step of a change: ends a joint configuration, steps down if removed, or promotes learners. */
export function continueChange(raft: Raft, effects: Effects, leader: Leader): void {
  if (!canChangeMembers(raft, leader)) return;
  const configuration = getConfiguration(raft);
  if (isJoint(configuration)) {
    appendConfiguration(raft, effects, leader, leaveJoint(configuration));
  } else if (!isVoter(configuration, raft.config.id)) {
    // A removed leader leads until the configuration without it is committed (thesis, section 4.2.2).
    transferAtOnce(raft, effects, leader);
    stepDown(raft, effects, "removed");
  } else if (leader.transfer === null) {
    const after = promoteLearners(configuration, (id) => canKeepUp(raft, leader, id) && !raft.ineligible.has(id));
    if (after !== configuration) appendConfiguration(raft, effects, leader, after);
  }
}

function appendConfiguration(raft: Raft, effects: Effects, leader: Leader, configuration: Configuration): LogIndex {
  const before = getConfiguration(raft);
  const index = raft.log.appendNew(raft.term, EntryKind.configuration, encodeConfiguration(configuration));
  adoptConfiguration(raft, effects, { index, configuration });
  for (const id of [...leader.followers.keys()]) {
    if (!isSameServer(findMember(before, id), findMember(configuration, id))) leader.followers.delete(id);
  }
  for (const id of getPeers(raft)) {
    if (!leader.followers.has(id)) leader.followers.set(id, createProgress(raft, id, logIndex(index + 1)));
  }
  return index;
}

/** Makes a configuration that was appended to the log the current one. */
export function adoptConfiguration(raft: Raft, effects: Effects, { index, configuration }: ConfigurationEntry): void {
  raft.configurations.push({ index, configuration });
  if (index > raft.commitIndex) {
    effects.events.push({ type: "configuration-changed", term: raft.term, index, configuration, isCommitted: false });
  }
}

/** Removes the configurations after `lastKept`, because their entries are about to be removed from the log. */
export function rollBackConfigurations(raft: Raft, effects: Effects, lastKept: LogIndex): void {
  for (let last = getConfigurationEntry(raft); last.index > lastKept; last = getConfigurationEntry(raft)) {
    raft.configurations.pop();
    effects.events.push({ type: "configuration-rolled-back", term: raft.term, index: last.index });
  }
}

/** Reports the configurations that were committed in this step. */
export function reportCommittedConfigurations(
  raft: Raft,
  effects: Effects,
  commitIndexBefore: LogIndex,
  committedBefore: Configuration,
): void {
  if (raft.commitIndex === commitIndexBefore) return;
  for (const { index, configuration } of raft.configurations) {
    if (index <= commitIndexBefore || index > raft.commitIndex) continue;
    // Skips a configuration that has not changed. A fetched snapshot can repeat the previous configuration.
    if (isSameConfiguration(configuration, committedBefore)) continue;
    effects.events.push({ type: "configuration-changed", term: raft.term, index, configuration, isCommitted: true });
  }
}
