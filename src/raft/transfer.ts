/** Leadership transfer (thesis, section 3.10): on request, on removal of the leader, and by priority. */

import { findMember, getVoterSets } from "./configuration.ts";
import type { Effects, TransferFailure } from "./effects.ts";
import { canKeepUp, getConfiguration, getRetryTimeouts, type Leader, type Raft } from "./state.ts";
import type { NodeId } from "./types.ts";

/** Starts a transfer, by default to the follower with the most complete log. Until it ends, proposals are rejected. */
export function startTransfer(raft: Raft, effects: Effects, to: NodeId | null): void {
  const { role } = raft;
  if (role.name !== "leader" || role.transfer !== null) return;
  const target = chooseTarget(raft, role, to);
  if (target === undefined) {
    const isIneligible = [...raft.ineligible].some((id) => raft.linked.has(id) && (to === null || id === to));
    const reason = isIneligible ? "ineligible" : "unreachable";
    effects.events.push({ type: "leadership-transfer-failed", term: raft.term, to, reason });
    return;
  }
  const deadlineMs = raft.nowMs + raft.config.electionTimeoutMinMs;
  role.transfer = { to: target, deadlineMs, hasSentTimeoutNow: false };
  effects.events.push({ type: "leadership-transfer-started", term: raft.term, to: target });
}

/** Returns the voters that may take over. In a joint configuration these are the new set, which will remain voters. */
const getCandidates = (raft: Raft): NodeId[] =>
  (getVoterSets(getConfiguration(raft))[0] ?? []).filter((id) => id !== raft.config.id && !raft.ineligible.has(id));

function chooseTarget(raft: Raft, leader: Leader, to: NodeId | null): NodeId | undefined {
  const matchIndexOf = (id: NodeId): number => leader.followers.get(id)?.matchIndex ?? 0;
  // Prefers followers that have responded recently, because a follower that hangs may also have the whole log.
  const sinceMs = raft.nowMs - getRetryTimeouts(raft.config).minMs;
  const isResponsive = (id: NodeId): number =>
    Number((leader.followers.get(id)?.lastContactMs ?? -Infinity) >= sinceMs);
  const [target] = getCandidates(raft)
    .filter((id) => raft.linked.has(id) && (to === null || id === to))
    .sort((a, b) => isResponsive(b) - isResponsive(a) || matchIndexOf(b) - matchIndexOf(a));
  return target;
}

/** Asks the target to start its election as soon as it has the whole log. */
export function continueTransfer(raft: Raft, effects: Effects, leader: Leader): void {
  const { transfer } = leader;
  if (transfer === null || transfer.hasSentTimeoutNow) return;
  if (leader.followers.get(transfer.to)?.matchIndex !== raft.log.lastIndex) return;
  transfer.hasSentTimeoutNow = true;
  sendTimeoutNow(raft, effects, leader, transfer.to);
}

/** Ends a transfer that has failed. The leader then accepts proposals again. */
export function checkTransfer(raft: Raft, effects: Effects, leader: Leader): void {
  if (leader.transfer === null) return;
  const { to, deadlineMs } = leader.transfer;
  const reason = findFailure(raft, to, deadlineMs);
  if (reason === null) return;
  effects.events.push({ type: "leadership-transfer-failed", term: raft.term, to, reason });
  leader.transfer = null;
}

function findFailure(raft: Raft, to: NodeId, deadlineMs: number): TransferFailure | null {
  if (!raft.linked.has(to)) return "unreachable";
  if (raft.ineligible.has(to)) return "ineligible";
  return raft.nowMs < deadlineMs ? null : "timeout";
}

/** Asks the follower with the most complete log to take over, without waiting until it has the whole log. */
export function transferAtOnce(raft: Raft, effects: Effects, leader: Leader): void {
  const target = chooseTarget(raft, leader, null);
  if (target !== undefined) sendTimeoutNow(raft, effects, leader, target);
}

function sendTimeoutNow(raft: Raft, effects: Effects, leader: Leader, to: NodeId): void {
  leader.hasForfeitedLease = true;
  effects.messages.push({ to, message: { type: "timeout-now", term: raft.term } });
}

/** The interval of priority checks, in multiples of the `maxMs` of `getRetryTimeouts`. */
const PRIORITY_CHECK_TIMEOUTS = 4;

export const nextPriorityCheckMs = ({ nowMs, config }: Raft): number =>
  nowMs + PRIORITY_CHECK_TIMEOUTS * getRetryTimeouts(config).maxMs;

/**
 * Transfers leadership to a voter that has a higher priority and keeps up. Priorities do not influence elections,
 * because that could only delay them.
 */
export function transferByPriority(raft: Raft, effects: Effects, leader: Leader): void {
  if (raft.nowMs < leader.priorityCheckMs) return;
  leader.priorityCheckMs = nextPriorityCheckMs(raft);
  const priorityOf = (id: NodeId): number => findMember(getConfiguration(raft), id)?.priority ?? 0;
  const [best] = getCandidates(raft)
    .filter((id) => canKeepUp(raft, leader, id))
    .sort((a, b) => priorityOf(b) - priorityOf(a));
  if (best !== undefined && priorityOf(best) > priorityOf(raft.config.id)) startTransfer(raft, effects, best);
}
