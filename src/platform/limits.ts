/** All limits with their defaults. Sizes are in bytes, times in milliseconds. */

/** Limits on memory, disk space and traffic. Sizes are in bytes, times in milliseconds. */
export interface Limits {
  /** The longest key that clients and leaders accept. */
  readonly maxKeyBytes: number;
  /** The largest value that clients and leaders accept. */
  readonly maxValueBytes: number;
  /** The largest message on a link. Must be larger than the largest command. */
  readonly maxMessageBytes: number;
  /** The most unsent bytes on one link. A link with more is closed, because the other side reads too slowly. */
  readonly maxSendBufferBytes: number;
  /** The most messages in the mailbox of one actor. Messages from one link may take an eighth of the free space. */
  readonly maxMailboxSize: number;
  /** The most links that one process accepts. */
  readonly maxConnections: number;
  /** The most sessions in the replicated state. */
  readonly maxSessions: number;
  /** How long a session lasts without a link to its client. */
  readonly sessionTimeoutMs: number;
  /** The most unanswered commands of one session. */
  readonly maxSessionWindow: number;
  /** The most uncommitted proposals of a leader, and their bytes. Further ones are rejected with `BUSY`. */
  readonly maxProposals: number;
  readonly maxProposalBytes: number;
  /** The share of these that one link may use. */
  readonly maxLinkProposals: number;
  readonly maxLinkProposalBytes: number;
  /** A command that would wait longer than this until it is applied is rejected with `BUSY`. */
  readonly maxProposalWaitMs: number;
  /**
   * The most reads on one node that wait until they may be served, and the most that are being served. Further ones are
   * rejected with `BUSY`.
   */
  readonly maxReads: number;
  /** The most requests of watches that wait on one node for a change. Further ones are rejected with `BUSY`. */
  readonly maxPolls: number;
  /** The most bytes of requests in each of these groups: waiting reads, reads being served, and watches. */
  readonly maxReadBytes: number;
  /** The share of these that one link may use. */
  readonly maxLinkReads: number;
  readonly maxLinkReadBytes: number;
  /** The most bytes of entries in one AppendEntries, and the most unacknowledged AppendEntries per follower. */
  readonly maxAppendBytes: number;
  readonly maxAppendsInFlight: number;
  /** The most bytes of entries in unacknowledged AppendEntries per follower. */
  readonly maxAppendBytesInFlight: number;
  /** The most bytes of log entries in memory. */
  readonly maxLogCacheBytes: number;
  /** The most bytes of the log on disk. Before it reaches this size, a snapshot is taken and the log is compacted. */
  readonly maxLogBytes: number;
  /** The size from which on a log file is followed by a new one. Compaction removes whole files. */
  readonly maxSegmentBytes: number;
}

const KiB = 1024;
const MiB = 1024 * KiB;

/** The lowest quota of the replicated state: the largest value must fit. */
export const MIN_QUOTA_BYTES = 4 * MiB;
/** The most unanswered commands of a client. */
export const MAX_CLIENT_WINDOW = 2_048;
/** The most bytes of commands or queries in one message of a client. A larger one is sent alone. */
export const MAX_CLIENT_BATCH_BYTES = 512 * KiB;
/** A batch is one entry, which each node applies without a break: heartbeats and renewals wait for that. */
export const MAX_CLIENT_BATCH_SIZE = 1_024;
/** Commands of machines with a name take about ten times as long as those of the store, and more for each byte. */
export const MAX_NAMED_BATCH_SIZE = 128;
export const MAX_NAMED_BATCH_BYTES = 64 * KiB;
/** The most bytes of unanswered commands of a client, and of unanswered queries. */
export const MAX_CLIENT_WINDOW_BYTES = 4 * MiB;
/** The most unanswered messages with queries of a client. */
export const MAX_CLIENT_READS = 256;
/**
 * The largest encoded result of a machine or an actor. It fits into a message of the default size. It is not a setting,
 * because all replicas must reject the same commands.
 */
export const MAX_ANSWER_BYTES = 8_000_000;
/** The most leases of a cluster. A client has one for each time to live that it uses. */
export const MAX_LEASES = 100_000;
/** At least the bytes that a batch adds to a single command in it. */
const BATCH_OVERHEAD_BYTES = 64;
/** Returns the largest size of a message of a client with several commands. */
export const maxClientBatchBytes = (count: number): number => MAX_CLIENT_BATCH_BYTES + count * BATCH_OVERHEAD_BYTES;
/** At least the bytes that a message and a batch add to the commands in it. */
const HEADROOM_BYTES = 64 * KiB;

/** The log must consist of at least this many files, so that compaction can remove some in time. */
const MIN_SEGMENTS = 4;

/** Returns the size of the largest command: a compare-and-swap has a key and two values. */
export const maxCommandBytes = ({
  maxKeyBytes,
  maxValueBytes,
}: Pick<Limits, "maxKeyBytes" | "maxValueBytes">): number =>
  Math.max(maxKeyBytes + 2 * maxValueBytes, MAX_CLIENT_BATCH_BYTES);

/**
 * Returns a limit that is too low for the others, the lowest value that it may have, and why; null if there is none.
 */
export function findLowLimit(
  limits: Limits,
): { readonly limit: keyof Limits; readonly min: number; readonly reason: string } | null {
  const { maxMessageBytes, maxAppendBytesInFlight, maxSegmentBytes } = limits;
  const maxClientBytes = MAX_CLIENT_WINDOW_BYTES + MAX_CLIENT_WINDOW * BATCH_OVERHEAD_BYTES;
  const clientReason = "one client may have that much unanswered";
  const rules = [
    {
      limit: "maxMessageBytes",
      min: maxCommandBytes(limits) + HEADROOM_BYTES,
      reason: "the largest command must fit into a message",
    },
    { limit: "maxSendBufferBytes", min: 2 * maxMessageBytes, reason: "two messages must fit" },
    {
      limit: "maxSendBufferBytes",
      min: 4 * maxAppendBytesInFlight,
      reason: "entries in flight to a follower must fit several times, because they may be sent again",
    },
    { limit: "maxSessionWindow", min: MAX_CLIENT_WINDOW, reason: clientReason },
    {
      limit: "maxLogBytes",
      min: MIN_SEGMENTS * maxSegmentBytes,
      reason: "the log is compacted by removing whole files",
    },
    { limit: "maxLinkProposals", min: MAX_CLIENT_WINDOW, reason: clientReason },
    { limit: "maxLinkProposalBytes", min: maxClientBytes, reason: clientReason },
    { limit: "maxLinkReads", min: MAX_CLIENT_READS, reason: clientReason },
    { limit: "maxLinkReadBytes", min: maxClientBytes, reason: clientReason },
  ] as const;
  return rules.find(({ limit, min }) => limits[limit] < min) ?? null;
}

/**
 * The limits of a configuration that does not set any.
 *
 * @example
 * ```ts
 * import { DEFAULT_LIMITS } from "conclave";
 *
 * console.log(DEFAULT_LIMITS.maxKeyBytes, DEFAULT_LIMITS.maxValueBytes); // 1024 1048576
 * ```
 */
export const DEFAULT_LIMITS: Limits = {
  maxKeyBytes: KiB,
  maxValueBytes: MiB,
  maxMessageBytes: 8 * MiB,
  maxSendBufferBytes: 64 * MiB,
  maxMailboxSize: 65_536,
  maxConnections: 20_000,
  maxSessions: 100_000,
  sessionTimeoutMs: 60_000,
  maxSessionWindow: 4_096,
  maxProposals: 16_384,
  maxProposalBytes: 64 * MiB,
  maxLinkProposals: 2_048,
  maxLinkProposalBytes: 8 * MiB,
  maxProposalWaitMs: 2_000,
  maxReads: 65_536,
  maxPolls: 16_384,
  maxReadBytes: 64 * MiB,
  maxLinkReads: 8_192,
  maxLinkReadBytes: 8 * MiB,
  maxAppendBytes: MiB,
  maxAppendsInFlight: 64,
  maxAppendBytesInFlight: 4 * MiB,
  maxLogCacheBytes: 4 * MiB,
  maxLogBytes: 64 * MiB,
  maxSegmentBytes: 8 * MiB,
};
