/**
 * The Raft consensus algorithm, as a pure state machine: no clock, no network, no disk, and no imports from other
 * folders. References are to the paper ("In Search of an Understandable Consensus Algorithm", extended version) and to
 * Diego Ongaro's thesis ("Consensus: Bridging Theory and Practice").
 *
 * `step(raft, inputs, nowMs)` takes what has happened (messages, client requests, completed writes, passing time) and
 * returns what the driver has to do (send messages, write to disk, apply entries, respond to clients). The driver is in
 * src/server.
 *
 * | file | contains | paper | thesis |
 * | --- | --- | --- | --- |
 * | step.ts | `step`: dispatches inputs, handles timers, collects the next write | Figure 2 | |
 * | effects.ts | inputs, effects and events | | |
 * | messages.ts | the messages between servers | Figure 2 | |
 * | state.ts | the state of a server, and of each follower at the leader | Figure 2 | |
 * | election.ts | pre-vote, votes, terms, check-quorum | 5.1, 5.2, 5.4.1 | 4.2.3, 6.2, 9.6 |
 * | replication.ts | AppendEntries, flow control, the commit rule | 5.3, 5.4.2 | 10.2 |
 * | read-index.ts | linearizable reads, heartbeats, leases | 8 | 6.4 |
 * | transfer.ts | leadership transfer | | 3.10 |
 * | configuration.ts, membership.ts | membership changes by joint consensus, learners | 6 | 4 |
 * | snapshots.ts | snapshot installation, log compaction | 7 | 5 |
 * | log.ts, quorum.ts | the log in memory; majorities | | |
 *
 * ```ts
 * const effects = step(raft, [{ type: "propose", ticket: 1, data }], nowMs);
 * // Write effects.persist to disk, then report { type: "persisted", seq } in the next step.
 * // Send effects.messages at once, and effects.messagesAfterPersist once the write is durable.
 * // Apply the entries up to effects.commitIndex.
 * ```
 */

export {
  type ChangeRejection,
  type Configuration,
  type ConfigurationChange,
  createConfiguration,
  createMember,
  decodeConfiguration,
  EMPTY_CONFIGURATION,
  encodeConfiguration,
  findMember,
  getFailureTolerance,
  getVoters,
  isJoint,
  isVoter,
  type Member,
  type MemberRole,
  type ServerInstance,
} from "./configuration.ts";
export type * from "./effects.ts";
export { MAX_STALLED_LEADER_TIMEOUTS } from "./election.ts";
export { Log, type Position } from "./log.ts";
export { canChangeMembers } from "./membership.ts";
export type * from "./messages.ts";
export { isResponse } from "./messages.ts";
export { hasQuorum } from "./quorum.ts";
export { getCompactableIndex, getSnapshotsToKeep } from "./snapshots.ts";
export {
  type ConfigurationEntry,
  canKeepUp,
  canVote,
  countsAsVoter,
  createRaft,
  getConfiguration,
  getConfigurationAt,
  getConfigurationEntry,
  getLeader,
  getMaxHeartbeatGapMs,
  getRetryTimeouts,
  type Leader,
  type Raft,
  type RecoveredState,
} from "./state.ts";
export { step } from "./step.ts";
export * from "./types.ts";
