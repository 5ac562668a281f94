/** The inputs of `step`, and the effects and events that it returns. */

import type { ChangeRejection, Configuration, ConfigurationChange } from "./configuration.ts";
import type { Position } from "./log.ts";
import type { Message, OutgoingMessage, VoteRejection } from "./messages.ts";
import type { Entry, HardState, LogIndex, NodeId, Term } from "./types.ts";

/** A durable snapshot: the state after the entry at `index`, and the configuration at that entry. */
export interface Snapshot extends Position {
  readonly configuration: Configuration;
}

export type RaftInput =
  /** A message has arrived from another server, or from this one (see `Effects.messagesAfterPersist`). */
  | { readonly type: "message"; readonly from: NodeId; readonly message: Message }
  /** Time has passed. Due at `Effects.deadlineMs`. */
  | { readonly type: "tick" }
  /** The process did not run for a while, so messages from other servers may be unread. */
  | { readonly type: "stalled" }
  /** A client proposes a command. The result is in `Effects.proposals`, with the same ticket. */
  | { readonly type: "propose"; readonly ticket: number; readonly data: Uint8Array }
  /** A client changes the members. The result is in `Effects.changes`, with the same ticket. */
  | { readonly type: "change"; readonly ticket: number; readonly changes: readonly ConfigurationChange[] }
  /**
   * A client wants to read. The result is in `Effects.reads`, with the same ticket. With `canUseLease`, a leader that
   * holds a lease serves the read without a round of heartbeats (thesis, section 6.4.1).
   */
  | { readonly type: "read"; readonly ticket: number; readonly canUseLease: boolean }
  /** The `Persist` with this `seq`, and all before it, are durable. */
  | { readonly type: "persisted"; readonly seq: number }
  /** The state machine has applied all entries up to `index`. */
  | { readonly type: "applied"; readonly index: LogIndex }
  /** The entries that a `LogRead` requested. */
  | { readonly type: "log-read"; readonly to: NodeId; readonly entries: readonly Entry[] }
  /** A snapshot of this server's own state machine is durable. */
  | { readonly type: "snapshot-taken"; readonly snapshot: Snapshot }
  /** A snapshot from another server is durable. */
  | { readonly type: "snapshot-fetched"; readonly snapshot: Snapshot }
  /** The snapshot at `index` is damaged or missing. Followers that are fetching it need another one. */
  | { readonly type: "snapshot-lost"; readonly index: LogIndex }
  /** The log may be compacted up to `index`. Must not exceed `getCompactableIndex`. */
  | { readonly type: "compact"; readonly index: LogIndex }
  /** Every other server has recorded this server's incarnation, so this server may vote. See `Raft.isAdmitted`. */
  | { readonly type: "admitted" }
  | { readonly type: "link-up"; readonly peer: NodeId }
  /** The link to a server is lost. The links of a crashed process are lost at once, which allows an early election. */
  | { readonly type: "link-lost"; readonly peer: NodeId }
  /** Replaces `Raft.ineligible`. */
  | { readonly type: "ineligible"; readonly ids: readonly NodeId[] }
  /** Transfers leadership to `to`, or if null to the voter with the most complete log (thesis, section 3.10). */
  | { readonly type: "transfer"; readonly to: NodeId | null };

/** A write to the log file, which must be atomic. */
export interface Persist {
  /** 1 for the first write, 2 for the second, and so on. */
  readonly seq: number;
  /** If set, first delete all earlier entries. The log then continues after this position, the end of a snapshot. */
  readonly reset: Position | null;
  readonly hardState: HardState | null;
  /** Consecutive entries. If the first one has the index of an earlier entry, delete that entry and all after it. */
  readonly entries: readonly Entry[];
}

export type ProposalRejection = "not-leader" | "transferring";

/** The position of the proposed entry, which is not committed yet, or the reason why the proposal is rejected. */
export type ProposalOutcome =
  | { readonly ticket: number; readonly index: LogIndex; readonly term: Term }
  | { readonly ticket: number; readonly rejection: ProposalRejection };

/**
 * The position of the first entry of the change, which is not committed yet, or the reason why the change is rejected.
 * `index` is null if the members already are as requested.
 */
export type ChangeOutcome =
  | { readonly ticket: number; readonly index: LogIndex | null; readonly term: Term }
  | { readonly ticket: number; readonly rejection: ProposalRejection | ChangeRejection };

/** The read can be served once the state machine has applied `index`. A rejected read can be tried again. */
export type ReadOutcome =
  { readonly ticket: number; readonly index: LogIndex } | { readonly ticket: number; readonly rejection: "not-leader" };

/**
 * Asks the driver to read entries that a follower needs from the log file, and to return them as a `log-read` input.
 */
interface LogRead {
  readonly to: NodeId;
  readonly from: LogIndex;
  readonly through: LogIndex;
  /** Stop at this size, but read at least one entry. */
  readonly maxBytes: number;
}

/**
 * The snapshot to fetch, and the server that has it. A newer snapshot must not be fetched in its place: it may contain
 * entries of a term that this server has not reached.
 */
export interface SnapshotSource {
  readonly from: NodeId;
  readonly snapshot: Position;
}

/**
 * Everything that the driver has to do after a step. The driver is the code that calls `step`, and performs the I/O.
 */
export interface Effects {
  persist: Persist | null;
  /** Messages to send at once. */
  readonly messages: OutgoingMessage[];
  /**
   * Messages to send once `persist` and all earlier writes are durable: votes and acknowledgements. A message to this
   * server itself comes back as a `message` input.
   */
  readonly messagesAfterPersist: OutgoingMessage[];
  /** Entries up to this index are committed and may be applied. */
  commitIndex: LogIndex;
  readonly proposals: ProposalOutcome[];
  readonly changes: ChangeOutcome[];
  readonly reads: ReadOutcome[];
  readonly logReads: LogRead[];
  /** The snapshot that this server needs from the leader. Replaces the `snapshotToFetch` of an earlier step. */
  snapshotToFetch: SnapshotSource | null;
  /** A fetched snapshot with which the state machine must replace its state. */
  snapshotToRestore: Snapshot | null;
  readonly events: RaftEvent[];
  /** When the next `tick` is due, on the clock of the `nowMs` passed to `step`. */
  deadlineMs: number;
}

/** Why a server starts a pre-vote. `split-vote`: it has lost its previous election. */
export type PreVoteReason = "election-timeout" | "leader-link-lost" | "split-vote";

/**
 * Why a leader steps down:
 * - `higher-term`: a message from another server has a higher term.
 * - `quorum-lost`: it has not heard from a majority within an election timeout (check-quorum).
 * - `transferred`: it has transferred its leadership.
 * - `removed`: it is no longer a voter.
 */
export type StepDownReason = "higher-term" | "quorum-lost" | "transferred" | "removed";

/**
 * Why a transfer of leadership fails:
 * - `unreachable`: the target is not a voter to which this server has a link.
 * - `ineligible`: the target is not fit to lead now, see `Raft.ineligible`.
 * - `timeout`: the target was not elected within an election timeout.
 */
export type TransferFailure = "unreachable" | "ineligible" | "timeout";

/**
 * An event for logs and monitoring. `term` is the term of the server that reports it, unless its comment says
 * otherwise.
 */
export type RaftEvent =
  /** This server asks the voters whether they would elect it in the next term. */
  | { readonly type: "pre-vote-started"; readonly term: Term; readonly reason: PreVoteReason }
  /** This server is a candidate in `term`. `isTransfer`: the previous leader asked it to take over. */
  | { readonly type: "election-started"; readonly term: Term; readonly isTransfer: boolean }
  /** This server granted or rejected a vote. `term` is that of the request; `rejection` is null if granted. */
  | {
      readonly type: "vote-response-sent";
      readonly term: Term;
      readonly to: NodeId;
      readonly isPreVote: boolean;
      readonly rejection: VoteRejection | null;
    }
  /** Another server granted or rejected its vote to this one. `term` is that of the response. */
  | {
      readonly type: "vote-response-received";
      readonly term: Term;
      readonly from: NodeId;
      readonly isPreVote: boolean;
      readonly rejection: VoteRejection | null;
    }
  /** This server is the leader of `term`, elected by `votes`. */
  | { readonly type: "leader-elected"; readonly term: Term; readonly votes: readonly NodeId[] }
  /** This server was the leader of `term` and no longer is. */
  | { readonly type: "stepped-down"; readonly term: Term; readonly reason: StepDownReason }
  /** This server follows the leader of `term`. */
  | { readonly type: "following"; readonly term: Term; readonly leader: NodeId }
  /** A follower has all committed entries, for the first time after this leader was elected or the follower joined. */
  | { readonly type: "follower-caught-up"; readonly term: Term; readonly follower: NodeId; readonly index: LogIndex }
  /**
   * This server reaches only `reachable`, which are too few voters to elect a leader or to commit. `isStarting`: it has
   * not led or followed a leader since its start.
   */
  | {
      readonly type: "quorum-lost";
      readonly term: Term;
      readonly reachable: readonly NodeId[];
      readonly isStarting: boolean;
    }
  /** This server leads or follows a leader again. */
  | { readonly type: "quorum-regained"; readonly term: Term }
  | { readonly type: "leadership-transfer-started"; readonly term: Term; readonly to: NodeId }
  /** This server is still the leader. `to` is null if the request named no target, and none could be chosen. */
  | {
      readonly type: "leadership-transfer-failed";
      readonly term: Term;
      readonly to: NodeId | null;
      readonly reason: TransferFailure;
    }
  /** A follower needs entries that are compacted. It fetches the snapshot at `index` from this leader. */
  | { readonly type: "snapshot-offered"; readonly term: Term; readonly to: NodeId; readonly index: LogIndex }
  /** The state machine continues from the fetched snapshot at `index`. */
  | { readonly type: "snapshot-installed"; readonly term: Term; readonly index: LogIndex }
  /**
   * The log has a new configuration at `index`. It takes effect at once. If it is not committed yet it may still be
   * rolled back, and is reported again when it is committed.
   */
  | {
      readonly type: "configuration-changed";
      readonly term: Term;
      readonly index: LogIndex;
      readonly configuration: Configuration;
      readonly isCommitted: boolean;
    }
  /** A new leader replaced the entry at `index`, so its configuration no longer applies. */
  | { readonly type: "configuration-rolled-back"; readonly term: Term; readonly index: LogIndex };
