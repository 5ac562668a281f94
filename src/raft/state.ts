/** The state of one server, and functions that read it. Only the functions of this folder change it. */

import { type Configuration, EMPTY_CONFIGURATION, findMember, getVoters, isVoter } from "./configuration.ts";
import type { PreVoteReason, Snapshot } from "./effects.ts";
import type { Log, Position } from "./log.ts";
import { type HardState, type LogIndex, logIndex, NO_INDEX, type NodeId, type RaftConfig, type Term } from "./types.ts";

/** The leader's view of one follower (paper, Figure 2, nextIndex and matchIndex; `Progress` in etcd/raft). */
export interface Progress {
  readonly id: NodeId;
  /** The last entry that is known to equal the leader's and to be durable on the follower. */
  matchIndex: LogIndex;
  /** The next entry to send. */
  nextIndex: LogIndex;
  /**
   * - `probe`: it is unknown where the logs match, so only one AppendEntries is sent at a time.
   * - `replicate`: the logs match, so several are sent without waiting for responses.
   * - `snapshot`: the next entry is compacted, so the follower has to fetch a snapshot.
   */
  mode: "probe" | "replicate" | "snapshot";
  /** Unacknowledged AppendEntries, oldest first. `sentMs` is the time of the message, or of the latest probe for it. */
  inFlight: { readonly lastIndex: LogIndex; readonly bytes: number; sentMs: number }[];
  inFlightBytes: number;
  /** The next entries are being read from the disk. */
  isReadingDisk: boolean;
  /**
   * When the follower's most recent response in this term arrived. It starts as the time of the first heartbeat,
   * because the follower might not respond earlier: its response to entries has to wait for a flush.
   */
  lastContactMs: number;
  /** The highest heartbeat round that the follower has responded to. */
  heartbeatRound: number;
  /** The follower has had all committed entries at least once. */
  hasCaughtUp: boolean;
  /**
   * The snapshot that the follower was asked to install, until it has acknowledged it. A newer snapshot does not
   * replace it, so that the follower can resume fetching after a lost link.
   */
  pendingSnapshot: Position | null;
  snapshotSentMs: number;
  /**
   * The index that ends the current round of catching up: the leader's last entry when the round began (thesis, 4.2.1).
   */
  catchUpTarget: LogIndex;
  catchUpStartMs: number;
  /**
   * The most recent round of catching up took less than an election timeout, so as a voter, the follower would not
   * delay commits for long.
   */
  canKeepUp: boolean;
}

export interface Follower {
  readonly name: "follower";
  readonly leader: NodeId | null;
  /** When to start a pre-vote. */
  electionDeadlineMs: number;
  /** The reason to report for that pre-vote. */
  preVoteReason: PreVoteReason;
}

export interface Candidate {
  readonly name: "pre-candidate" | "candidate";
  /** The previous leader requested the election, to transfer its leadership. */
  readonly isTransfer: boolean;
  /** Whether each voter that has responded granted its vote. */
  readonly votes: Map<NodeId, boolean>;
  /** When to start over with another pre-vote. */
  electionDeadlineMs: number;
}

export interface Leader {
  readonly name: "leader";
  /** The index of the no-op with which the leader started its term. */
  readonly noopIndex: LogIndex;
  /** The previous leader requested the election, to transfer its leadership. */
  readonly isTransfer: boolean;
  readonly followers: Map<NodeId, Progress>;
  /** When to send the next heartbeat. */
  heartbeatDeadlineMs: number;
  /** When the most recent heartbeat was sent. It starts as the time of the election. */
  heartbeatSentMs: number;
  /** When to check whether a quorum still responds. */
  quorumDeadlineMs: number;
  /** When a stall of this process most recently postponed the quorum check. */
  stalledMs: number;
  /** The `round` of the most recent heartbeat. */
  heartbeatRound: number;
  /** Heartbeat rounds that a quorum has not responded to yet, oldest first. */
  unconfirmedRounds: { readonly round: number; readonly sentMs: number }[];
  /** Reads that wait for the next round of heartbeats. */
  queuedReads: ReadRequester[];
  /** Reads that wait for responses to heartbeat `round`. They may then be served at `index`. */
  readRound: { readonly round: number; readonly index: LogIndex; readonly requesters: readonly ReadRequester[] } | null;
  /** Until this time, no other server can be elected (thesis, section 6.4.1). -Infinity without leases. */
  leaseUntilMs: number;
  /** The leader has sent a TimeoutNow, so another server may be elected at any time, in spite of the lease. */
  hasForfeitedLease: boolean;
  /** The leadership transfer in progress. */
  transfer: { readonly to: NodeId; readonly deadlineMs: number; hasSentTimeoutNow: boolean } | null;
  /** When to look for a follower with a higher priority. */
  priorityCheckMs: number;
}

type Role = Follower | Candidate | Leader;

/** A client of this server, identified by its ticket, or a follower that asks for its own clients. */
export type ReadRequester = { readonly ticket: number } | { readonly from: NodeId; readonly id: number };

/** A configuration, and the index of its entry in the log. */
export interface ConfigurationEntry {
  readonly index: LogIndex;
  readonly configuration: Configuration;
}

/** A write that is not known to be durable. */
interface PersistInFlight {
  readonly seq: number;
  readonly startMs: number;
  /** The last index of the log when the write started. */
  lastIndex: LogIndex;
  /** The write changes the term or the vote. */
  readonly hasNewVote: boolean;
}

export interface Raft {
  readonly config: RaftConfig;
  readonly log: Log;
  /** The newest durable snapshot. Before the first one: index 0 and the initial configuration. */
  snapshot: Snapshot;
  /** The configuration at `snapshot`, and all later ones in the log. The last one applies, committed or not. */
  configurations: ConfigurationEntry[];

  term: Term;
  votedFor: NodeId | null;
  commitIndex: LogIndex;
  appliedIndex: LogIndex;
  role: Role;

  /**
   * Whether every other server has recorded the incarnation of this server. Until then, this server votes only if the
   * configuration has its incarnation, because it might have lost its disk, and with it a vote or an acknowledgement
   * that it has given.
   */
  isAdmitted: boolean;
  /** The servers to which a link (a connection) is open. */
  readonly linked: Set<NodeId>;
  /** Other servers whose state machine is not ready to lead. Transfers and promotions skip them. */
  ineligible: ReadonlySet<NodeId>;
  /** The time of the current step. */
  nowMs: number;
  /** The state of the random number generator. */
  randomState: number;

  /**
   * When the leader was last heard from. It starts as the start time with leases, and otherwise as -Infinity. It is
   * also -Infinity if the leader's link was lost and leases are disabled.
   */
  leaderContactMs: number;
  /** A follower's log is known to equal the leader's log up to this index. A heartbeat can't commit later entries. */
  matchedIndex: LogIndex;
  /** Elections that this server has lost, or that have timed out, since it last had a leader. */
  failedElections: number;
  /**
   * Until this time, voters may still be flushing their votes of the current term. -Infinity once that election has
   * ended.
   */
  votesDueMs: number;
  /** The number of stalls (see `handleStall`) since this server last started a pre-vote or heard from a leader. */
  stalls: number;
  /** Whether this server has contact with a quorum: `lost` from `quorum-lost` until `quorum-regained`. */
  quorum: "starting" | "present" | "lost";

  /** Tickets of reads for which this follower has yet to ask the leader. */
  readsToForward: number[];
  /**
   * Tickets of reads for which this follower has asked the leader, by the id of the ReadIndex request, oldest first.
   */
  readonly forwardedReads: Map<number, { readonly tickets: readonly number[]; readonly sentMs: number }>;
  /** The id of the most recent ReadIndex request. */
  lastReadId: number;

  /** The first entry that was not part of a `Persist` yet. */
  unpersistedFrom: LogIndex;
  /** The hard state that was most recently passed in a `Persist`. */
  persistedState: HardState;
  /** The `reset` of the next `Persist`. */
  pendingReset: Position | null;
  /** The `seq` of the most recent `Persist`. */
  persistSeq: number;
  /** The writes that are not durable yet, oldest first. */
  persistsInFlight: PersistInFlight[];
  /** Up to this index the log is durable on this server. */
  durableIndex: LogIndex;
}

/** The durable state from which a server starts. */
export interface RecoveredState {
  readonly hardState: HardState;
  readonly snapshot: Snapshot;
  /** Must contain all entries after the snapshot. */
  readonly log: Log;
  /** The configurations in the log, oldest first. */
  readonly configurations: readonly ConfigurationEntry[];
  /**
   * The log on the disk does not reach the snapshot, or conflicts with it, because a crash interrupted the installation
   * of the snapshot. The first `Persist` then resets it.
   */
  readonly needsReset: boolean;
  /** See `Raft.isAdmitted`. */
  readonly isAdmitted: boolean;
  /** How long the only voter waits before it starts its election. Default: 0. */
  readonly loneStartDelayMs?: number;
}

/**
 * Returns the state of a server that has just started, as a follower.
 *
 * @param seed any 32-bit number, from which the random election timeouts follow
 */
export function createRaft(config: RaftConfig, recovered: RecoveredState, nowMs: number, seed: number): Raft {
  const { hardState, snapshot, log, configurations, needsReset } = recovered;
  if (log.base.index > snapshot.index) {
    throw new RangeError(`the log starts after entry ${log.base.index}, but the snapshot ends at ${snapshot.index}`);
  }
  if (hardState.commitIndex > log.lastIndex) {
    throw new RangeError(`commit index ${hardState.commitIndex} is past the end of the log, ${log.lastIndex}`);
  }
  // A fetched snapshot can reach the disk before the term in which it was sent. After a crash in between, the server
  // adopts the snapshot's term. It has not voted in that term.
  const isOutdated = hardState.term < snapshot.term;
  const raft: Raft = {
    config,
    log,
    snapshot,
    configurations: [{ index: snapshot.index, configuration: snapshot.configuration }, ...configurations],
    term: isOutdated ? snapshot.term : hardState.term,
    votedFor: isOutdated ? null : hardState.votedFor,
    // Snapshots contain only committed entries.
    commitIndex: Math.max(hardState.commitIndex, snapshot.index) as LogIndex,
    appliedIndex: snapshot.index,
    role: { name: "follower", leader: null, electionDeadlineMs: 0, preVoteReason: "election-timeout" },
    isAdmitted: recovered.isAdmitted,
    linked: new Set(),
    ineligible: new Set(),
    nowMs,
    randomState: mixSeed(seed),
    // This server may have heard from a leader just before it restarted, and must not break that leader's lease.
    leaderContactMs: config.maxClockDrift === null ? -Infinity : nowMs,
    matchedIndex: NO_INDEX,
    failedElections: 0,
    votesDueMs: -Infinity,
    stalls: 0,
    quorum: "starting",
    readsToForward: [],
    forwardedReads: new Map(),
    lastReadId: 0,
    unpersistedFrom: logIndex(log.lastIndex + 1),
    persistedState: hardState,
    pendingReset: needsReset ? { index: snapshot.index, term: snapshot.term } : null,
    persistSeq: 0,
    persistsInFlight: [],
    durableIndex: log.lastIndex,
  };
  awaitFirstLeader(raft, recovered.loneStartDelayMs);
  return raft;
}

/**
 * Sets the time of the first election. The only voter does not have to wait for a timeout, unless an uncommitted change
 * has made it the only voter: then another server may still lead.
 */
export function awaitFirstLeader(raft: Raft, loneDelayMs = 0): void {
  const { index, configuration } = getConfigurationEntry(raft);
  const isOnlyVoter = getVoters(configuration).every((voter) => voter === raft.config.id);
  const isAlone = countsAsVoter(raft) && isOnlyVoter && index <= raft.commitIndex;
  becomeFollower(raft, null, raft.nowMs + (isAlone ? loneDelayMs : randomRetryTimeoutMs(raft)));
}

/** Makes this server a follower of `leader`. With null, it is a follower that has not heard from a leader yet. */
export function becomeFollower(
  raft: Raft,
  leader: NodeId | null = null,
  electionDeadlineMs = raft.nowMs + randomElectionTimeoutMs(raft),
): void {
  raft.role = { name: "follower", leader, electionDeadlineMs, preVoteReason: "election-timeout" };
}

/** Caps the gap if the election timeout is long, because membership changes wait for responses to heartbeats. */
const MAX_IDLE_GAP_MS = 250;

/**
 * Returns the longest time between two heartbeats. A tenth of the election timeout leaves the rest for delays: with the
 * defaults, for an event loop that is blocked for 2 s, and a round trip of 200 ms.
 */
export const getMaxHeartbeatGapMs = ({ heartbeatMs, electionTimeoutMinMs }: RaftConfig): number =>
  Math.max(heartbeatMs, Math.min(electionTimeoutMinMs / 10, MAX_IDLE_GAP_MS));

/** Returns what a leader knows about a follower from which it has not heard yet (paper, Figure 2). */
export const createProgress = (raft: Raft, id: NodeId, nextIndex: LogIndex): Progress => ({
  id,
  matchIndex: NO_INDEX,
  nextIndex,
  mode: "probe",
  inFlight: [],
  inFlightBytes: 0,
  isReadingDisk: false,
  lastContactMs: raft.nowMs + raft.config.heartbeatMs,
  heartbeatRound: 0,
  hasCaughtUp: false,
  pendingSnapshot: null,
  snapshotSentMs: -Infinity,
  catchUpTarget: raft.log.lastIndex,
  catchUpStartMs: raft.nowMs,
  canKeepUp: false,
});

/** Returns the leader of the current term, or null if this server does not know it. */
export function getLeader(raft: Raft): NodeId | null {
  if (raft.role.name === "leader") return raft.config.id;
  return raft.role.name === "follower" ? raft.role.leader : null;
}

/** Returns the current configuration: the last one in the log, committed or not (thesis, section 4.1). */
export const getConfiguration = (raft: Raft): Configuration => getConfigurationEntry(raft).configuration;

export const getConfigurationEntry = ({ configurations, snapshot }: Raft): ConfigurationEntry =>
  configurations.at(-1) ?? snapshot;

/** Returns the configuration as of the entry at `index`, which must not be before the newest snapshot. */
export const getConfigurationAt = ({ configurations }: Raft, index: LogIndex): Configuration =>
  configurations.findLast((one) => one.index <= index)?.configuration ?? EMPTY_CONFIGURATION;

/** Returns all other members, learners included. */
export const getPeers = (raft: Raft): NodeId[] =>
  getConfiguration(raft)
    .members.map(({ id }) => id)
    .filter((id) => id !== raft.config.id);

export const getOtherVoters = (raft: Raft): NodeId[] =>
  getVoters(getConfiguration(raft)).filter((id) => id !== raft.config.id);

/**
 * Returns whether this leader has committed an entry of its own term. Before that it does not know which entries are
 * committed, so it must not serve reads (thesis, section 6.4) or change the members.
 */
export const hasCommittedInTerm = (raft: Raft, leader: Leader): boolean => raft.commitIndex >= leader.noopIndex;

/** Returns whether a follower responds, and as a voter or leader would not delay commits. */
export function canKeepUp(raft: Raft, leader: Leader, id: NodeId): boolean {
  const follower = leader.followers.get(id);
  if (follower === undefined) return false;
  return follower.canKeepUp && raft.nowMs - follower.lastContactMs < raft.config.electionTimeoutMinMs;
}

/**
 * Returns whether this server is allowed to vote, because it is certain that it has not lost a disk with earlier votes.
 * See `Raft.isAdmitted`.
 */
export const canVote = (raft: Raft): boolean =>
  raft.isAdmitted || findMember(getConfiguration(raft), raft.config.id)?.incarnation === raft.config.incarnation;

/**
 * Returns whether this server is a voter in the last committed configuration or in a later one. If the entry that
 * removes its vote is not committed, this server may be the only one that has it, and then no other server can be
 * elected (thesis, section 4.2.2).
 */
export function countsAsVoter(raft: Raft): boolean {
  const { id, incarnation } = raft.config;
  const committed = raft.configurations.findLastIndex(({ index }) => index <= raft.commitIndex);
  return raft.configurations.slice(Math.max(committed, 0)).some(({ configuration }) => {
    const member = findMember(configuration, id);
    if (member === undefined || !isVoter(configuration, id)) return false;
    return member.incarnation === null ? raft.isAdmitted : member.incarnation === incarnation;
  });
}

export function randomElectionTimeoutMs(raft: Raft): number {
  const { electionTimeoutMinMs, electionTimeoutMaxMs } = raft.config;
  return electionTimeoutMinMs + nextRandom(raft) * (electionTimeoutMaxMs - electionTimeoutMinMs);
}

/**
 * Returns the timeouts after which a server without a leader tries another election. The normal election timeout is
 * long, so that a leader survives a pause of its process. Without a leader, there is no reason to wait that long.
 *
 * The result is 300 to 600 ms. If a tenth of `electionTimeoutMinMs` is longer than 300 ms, it is one to two tenths. It
 * never exceeds the election timeouts.
 */
export function getRetryTimeouts(config: Pick<RaftConfig, "electionTimeoutMinMs" | "electionTimeoutMaxMs">): {
  readonly minMs: number;
  readonly maxMs: number;
} {
  const { electionTimeoutMinMs, electionTimeoutMaxMs } = config;
  const ms = Math.max(300, electionTimeoutMinMs / 10);
  return { minMs: Math.min(ms, electionTimeoutMinMs), maxMs: Math.min(2 * ms, electionTimeoutMaxMs) };
}

/**
 * Returns a random time within `getRetryTimeouts`. With leases, it returns a whole election timeout instead, because an
 * earlier leader may still serve reads.
 */
export function randomRetryTimeoutMs(raft: Raft): number {
  if (raft.config.maxClockDrift !== null) return randomElectionTimeoutMs(raft);
  const { minMs, maxMs } = getRetryTimeouts(raft.config);
  return minMs + nextRandom(raft) * (maxMs - minMs);
}

const MAX_BACK_OFF_FACTOR = 32;

/**
 * Returns the factor for election delays: 1, doubled for each failed election. An election can fail because the voters
 * need more time, or because the candidates start too close to each other.
 */
export const getBackOffFactor = (raft: Raft): number => Math.min(2 ** raft.failedElections, MAX_BACK_OFF_FACTOR);

/**
 * Returns a short random delay before an election that does not wait for the election timeout. Its maximum backs off up
 * to an election timeout, so that candidates do not split the vote forever.
 */
export function randomEarlyElectionDelayMs(raft: Raft): number {
  const maxMs = raft.config.earlyElectionDelayMaxMs * getBackOffFactor(raft);
  return nextRandom(raft) * Math.min(maxMs, raft.config.electionTimeoutMaxMs);
}

/** Returns the next pseudo-random number in [0, 1) (xorshift32). */
export function nextRandom(raft: Raft): number {
  let x = raft.randomState;
  x ^= x << 13;
  x ^= x >>> 17;
  x ^= x << 5;
  raft.randomState = x;
  return (x >>> 0) / 2 ** 32;
}

/**
 * Spreads similar seeds, which would otherwise give similar timeouts (the finalizer of MurmurHash3). Never returns 0,
 * from which xorshift32 would yield only zeros.
 */
function mixSeed(seed: number): number {
  let x = seed | 0;
  x = Math.imul(x ^ (x >>> 16), 0x85ebca6b);
  x = Math.imul(x ^ (x >>> 13), 0xc2b2ae35);
  return x ^ (x >>> 16) || 1;
}
