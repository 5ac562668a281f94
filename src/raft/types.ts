/** Terms, log indexes, entries, the persistent state and the settings of one server. */

declare const brand: unique symbol;

/** A term: a period with at most one leader (paper, section 5.1). The first term is 1; 0 means "none". */
export type Term = number & { readonly [brand]: "Term" };

/** The index of an entry in the log (paper, section 5.3). The first entry has index 1; 0 means "none". */
export type LogIndex = number & { readonly [brand]: "LogIndex" };

/** The unique name of a server in the cluster. */
export type NodeId = string;

export const term = (value: number): Term => value as Term;
export const logIndex = (value: number): LogIndex => value as LogIndex;

export const NO_TERM = term(0);
export const NO_INDEX = logIndex(0);

/**
 * The kinds of entries: the no-op with which a leader starts its term (paper, section 8), a command for the state
 * machine, and a configuration, which lists the members (thesis, section 4.1).
 */
export const EntryKind = { noop: 0, command: 1, configuration: 2 } as const;
export type EntryKind = (typeof EntryKind)[keyof typeof EntryKind];

export const isEntryKind = (kind: number): kind is EntryKind =>
  kind === EntryKind.noop || kind === EntryKind.command || kind === EntryKind.configuration;

/** One entry of the replicated log. Raft reads the data of configurations only. */
export interface Entry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly kind: EntryKind;
  readonly data: Uint8Array;
}

/** The estimated size of an entry's index, term and kind. Limits on bytes add it to the size of its data. */
const ENTRY_OVERHEAD_BYTES = 32;

export const entryBytes = (entry: Entry): number => entry.data.byteLength + ENTRY_OVERHEAD_BYTES;

/**
 * The state that must survive a crash, besides the log (paper, Figure 2, "Persistent state on all servers"). Raft does
 * not require `commitIndex` here: with it, a restarted server can apply committed entries before it finds a leader.
 */
export interface HardState {
  readonly term: Term;
  readonly votedFor: NodeId | null;
  readonly commitIndex: LogIndex;
}

/** The settings of one server. Times are in milliseconds. */
export interface RaftConfig {
  readonly id: NodeId;
  /** Identifies the data directory. A server that has lost its disk starts again with another incarnation. */
  readonly incarnation: string;
  /** The interval between heartbeats while entries are replicated. See also `getMaxHeartbeatGapMs`. */
  readonly heartbeatMs: number;
  /** Each election timeout is a random time in [min, max) (paper, section 5.2). */
  readonly electionTimeoutMinMs: number;
  readonly electionTimeoutMaxMs: number;
  /**
   * The longest random delay before an early election, which does not wait for the election timeout: after the link to
   * the leader is lost, and after the first split vote.
   */
  readonly earlyElectionDelayMaxMs: number;
  /** The maximum bytes of entries in one AppendEntries. A single entry that is larger is sent alone. */
  readonly maxAppendBytes: number;
  /** The maximum number of unacknowledged AppendEntries per follower. */
  readonly maxAppendsInFlight: number;
  /** No further AppendEntries is sent to a follower while this many bytes of entries are unacknowledged. */
  readonly maxAppendBytesInFlight: number;
  /**
   * The maximum bytes of applied and durable entries to keep in memory. A follower that needs older entries waits until
   * they are read from the disk.
   */
  readonly maxLogCacheBytes: number;
  /**
   * How much faster one clock in the cluster may run than another: 0.01 for 1 %. With a number, leaders serve reads
   * under a lease (thesis, section 6.4.1). Null disables leases. The value must be the same on all servers, because the
   * followers have to wait for the leader's lease before they elect another leader.
   */
  readonly maxClockDrift: number | null;
}
