/** The messages between servers. Each carries the term of its sender (paper, Figure 2). */

import type { Entry, LogIndex, NodeId, Term } from "./types.ts";

/** RequestVote (paper, section 5.2) and PreVote (thesis, section 9.6). */
export interface RequestVote {
  readonly type: "request-vote";
  /** The candidate's term. In a pre-vote: the term in which the sender would start an election. */
  readonly term: Term;
  readonly isPreVote: boolean;
  /**
   * The leader started this election to transfer its leadership (thesis, section 3.10). Voters then do not reject the
   * request with `has-leader`.
   */
  readonly isTransfer: boolean;
  readonly lastLogIndex: LogIndex;
  readonly lastLogTerm: Term;
}

/**
 * The reason why a server rejects a request for its vote.
 *
 * - `has-leader`: it has heard from a leader within the election timeout.
 * - `already-voted`: it has voted for another candidate in this term.
 * - `outdated-log`: the candidate's log is less up-to-date than its own.
 * - `outdated-term`: the candidate's term is lower than its own.
 * - `election-in-progress`: in a pre-vote, the votes of the current term may still be on their way to the disks.
 */
export type VoteRejection = "has-leader" | "already-voted" | "outdated-log" | "outdated-term" | "election-in-progress";

export interface RequestVoteResponse {
  readonly type: "request-vote-response";
  /** The responder's term. In a granted pre-vote: the term of the request. */
  readonly term: Term;
  readonly isPreVote: boolean;
  /** Null if the vote is granted. */
  readonly rejection: VoteRejection | null;
}

/** AppendEntries (paper, section 5.3). Heartbeats are separate messages. */
export interface AppendEntries {
  readonly type: "append-entries";
  readonly term: Term;
  readonly prevLogIndex: LogIndex;
  readonly prevLogTerm: Term;
  readonly leaderCommit: LogIndex;
  readonly entries: readonly Entry[];
}

/** All entries up to `matchIndex` equal the leader's and are durable on the follower. */
export interface AppendEntriesAccepted {
  readonly type: "append-entries-accepted";
  readonly term: Term;
  readonly matchIndex: LogIndex;
}

/**
 * The follower's log lacks the entry at `prevLogIndex`, so the leader has to send earlier entries (paper, end of 5.3).
 */
export interface AppendEntriesRejected {
  readonly type: "append-entries-rejected";
  readonly term: Term;
  /** Copied from the request. */
  readonly prevLogIndex: LogIndex;
  /** The term of the follower's entry at `prevLogIndex`; 0 if its log is shorter. */
  readonly conflictTerm: Term;
  /** The first index of `conflictTerm` in the follower's log; the index after its last entry if the log is shorter. */
  readonly conflictIndex: LogIndex;
}

/**
 * Keeps followers from starting an election, and confirms leadership for reads (thesis, section 6.4). It is not an
 * empty AppendEntries, because its response does not have to wait for the follower's disk.
 */
export interface Heartbeat {
  readonly type: "heartbeat";
  readonly term: Term;
  /** Numbers the leader's heartbeats within its term. */
  readonly round: number;
  /** The leader's commit index, but not past the entries that this follower has acknowledged. */
  readonly commitIndex: LogIndex;
}

export interface HeartbeatResponse {
  readonly type: "heartbeat-response";
  readonly term: Term;
  /** Copied from the heartbeat. 0 in the response to a request of an earlier term. */
  readonly round: number;
}

/** The leader asks the receiver to start an election at once, to take over leadership (thesis, section 3.10). */
export interface TimeoutNow {
  readonly type: "timeout-now";
  readonly term: Term;
}

/**
 * The follower needs entries that the leader has compacted (InstallSnapshot; paper, section 7). This message only names
 * the snapshot: the follower fetches it outside of this protocol, and then responds with `AppendEntriesAccepted`.
 */
export interface InstallSnapshot {
  readonly type: "install-snapshot";
  readonly term: Term;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
}

/** A follower asks the leader for the index at which it may serve reads of its own clients (thesis, end of 6.4). */
export interface ReadIndex {
  readonly type: "read-index";
  readonly term: Term;
  /** Unique among the requests that this follower has sent since its start. */
  readonly id: number;
}

export interface ReadIndexResponse {
  readonly type: "read-index-response";
  readonly term: Term;
  /** Copied from the request. */
  readonly id: number;
  /** The follower may serve the reads once it has applied this entry. */
  readonly index: LogIndex;
}

export type Message =
  | RequestVote
  | RequestVoteResponse
  | AppendEntries
  | AppendEntriesAccepted
  | AppendEntriesRejected
  | Heartbeat
  | HeartbeatResponse
  | TimeoutNow
  | InstallSnapshot
  | ReadIndex
  | ReadIndexResponse;

/**
 * Whether a message is a response. The driver must drop a response unless its sender has the recorded incarnation of
 * that member, because a server that has lost its disk has forgotten its earlier votes and acknowledgements. Requests,
 * in contrast, are accepted from any server (thesis, section 4.1).
 */
export const isResponse = ({ type }: Message): boolean =>
  type === "request-vote-response" ||
  type === "append-entries-accepted" ||
  type === "append-entries-rejected" ||
  type === "heartbeat-response" ||
  type === "read-index-response";

export interface OutgoingMessage {
  readonly to: NodeId;
  readonly message: Message;
}
