/** All limits with their defaults. Sizes are in bytes, times in milliseconds. */

/** Limits on memory, disk space and traffic. Sizes are in bytes, times in milliseconds. */
export interface Limits {
  /** The longest key that clients and leaders accept. */
  readonly keyBytesMax: number;
  /** The largest value that clients and leaders accept. */
  readonly valueBytesMax: number;
  /** The largest message on a link. Must be larger than the largest command. */
  readonly messageBytesMax: number;
  /** The most unsent bytes on one link. A link with more is closed, because the other side reads too slowly. */
  readonly sendBufferBytesMax: number;
  /** The most messages in the mailbox of one actor. Messages from one link may take an eighth of the free space. */
  readonly mailboxMax: number;
  /** The most links that one process accepts. */
  readonly connectionsMax: number;
  /** The most sessions in the replicated state. */
  readonly sessionsMax: number;
  /** How long a session lasts without a link to its client. */
  readonly sessionTimeoutMs: number;
  /** The most unanswered commands of one session. */
  readonly sessionWindowMax: number;
  /** The most uncommitted proposals of a leader, and their bytes. Further ones are rejected with `BUSY`. */
  readonly proposalsMax: number;
  readonly proposalBytesMax: number;
  /** The share of these that one link may use. */
  readonly linkProposalsMax: number;
  readonly linkProposalBytesMax: number;
  /** A command that would wait longer than this until it is applied is rejected with `BUSY`. */
  readonly proposalWaitMsMax: number;
  /**
   * The most reads on one node that wait until they may be served, and the most that are being served. Further ones are
   * rejected with `BUSY`.
   */
  readonly readsMax: number;
  /** The most requests of watches that wait on one node for a change. Further ones are rejected with `BUSY`. */
  readonly pollsMax: number;
  /** The most bytes of requests in each of these groups: waiting reads, reads being served, and watches. */
  readonly readBytesMax: number;
  /** The share of these that one link may use. */
  readonly linkReadsMax: number;
  readonly linkReadBytesMax: number;
  /** The most bytes of entries in one AppendEntries, and the most unacknowledged AppendEntries per follower. */
  readonly appendBytesMax: number;
  readonly appendsInFlightMax: number;
  /** The most bytes of entries in unacknowledged AppendEntries per follower. */
  readonly appendBytesInFlightMax: number;
  /** The most bytes of log entries in memory. */
  readonly logCacheBytesMax: number;
  /** The most bytes of the log on disk. Before it reaches this size, a snapshot is taken and the log is compacted. */
  readonly logBytesMax: number;
  /** The size from which on a log file is followed by a new one. Compaction removes whole files. */
  readonly segmentBytesMax: number;
}

const KiB = 1024;
const MiB = 1024 * KiB;

/** The lowest quota of the replicated state: the largest value must fit. */
export const QUOTA_BYTES_MIN = 4 * MiB;
/** The most unanswered commands of a client. */
export const CLIENT_WINDOW_MAX = 2_048;
/** The most bytes of commands or queries in one message of a client. A larger one is sent alone. */
export const CLIENT_BATCH_BYTES_MAX = 512 * KiB;
/** A batch is one entry, which each node applies without a break: heartbeats and renewals wait for that. */
export const CLIENT_BATCH_MAX = 1_024;
/** Commands of machines with a name take about ten times as long as those of the store, and more for each byte. */
export const NAMED_BATCH_MAX = 128;
export const NAMED_BATCH_BYTES_MAX = 64 * KiB;
/** The most bytes of unanswered commands of a client, and of unanswered queries. */
export const CLIENT_WINDOW_BYTES_MAX = 4 * MiB;
/** The most unanswered messages with queries of a client. */
export const CLIENT_READS_MAX = 256;
/**
 * The largest encoded result of a machine or an actor. It fits into a message of the default size. It is not a setting,
 * because all replicas must reject the same commands.
 */
export const ANSWER_BYTES_MAX = 8_000_000;
/** The most leases of a cluster. A client has one for each time to live that it uses. */
export const LEASES_MAX = 100_000;
/** At least the bytes that a batch adds to a single command in it. */
const BATCH_OVERHEAD_BYTES = 64;
/** Returns the largest size of a message of a client with several commands. */
export const clientBatchBytesMax = (count: number): number => CLIENT_BATCH_BYTES_MAX + count * BATCH_OVERHEAD_BYTES;
/** At least the bytes that a message and a batch add to the commands in it. */
const HEADROOM_BYTES = 64 * KiB;

/** The log must consist of at least this many files, so that compaction can remove some in time. */
const SEGMENTS_MIN = 4;

/** Returns the size of the largest command: a compare-and-swap has a key and two values. */
export const commandBytesMax = ({
  keyBytesMax,
  valueBytesMax,
}: Pick<Limits, "keyBytesMax" | "valueBytesMax">): number =>
  Math.max(keyBytesMax + 2 * valueBytesMax, CLIENT_BATCH_BYTES_MAX);

/**
 * Returns a limit that is too low for the others, the lowest value that it may have, and why; null if there is none.
 */
export function findLowLimit(
  limits: Limits,
): { readonly limit: keyof Limits; readonly min: number; readonly reason: string } | null {
  const { messageBytesMax, appendBytesInFlightMax, segmentBytesMax } = limits;
  const clientBytesMax = CLIENT_WINDOW_BYTES_MAX + CLIENT_WINDOW_MAX * BATCH_OVERHEAD_BYTES;
  const clientReason = "one client may have that much unanswered";
  const rules = [
    {
      limit: "messageBytesMax",
      min: commandBytesMax(limits) + HEADROOM_BYTES,
      reason: "the largest command must fit into a message",
    },
    { limit: "sendBufferBytesMax", min: 2 * messageBytesMax, reason: "two messages must fit" },
    {
      limit: "sendBufferBytesMax",
      min: 4 * appendBytesInFlightMax,
      reason: "entries in flight to a follower must fit several times, because they may be sent again",
    },
    { limit: "sessionWindowMax", min: CLIENT_WINDOW_MAX, reason: clientReason },
    {
      limit: "logBytesMax",
      min: SEGMENTS_MIN * segmentBytesMax,
      reason: "the log is compacted by removing whole files",
    },
    { limit: "linkProposalsMax", min: CLIENT_WINDOW_MAX, reason: clientReason },
    { limit: "linkProposalBytesMax", min: clientBytesMax, reason: clientReason },
    { limit: "linkReadsMax", min: CLIENT_READS_MAX, reason: clientReason },
    { limit: "linkReadBytesMax", min: clientBytesMax, reason: clientReason },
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
 * console.log(DEFAULT_LIMITS.keyBytesMax, DEFAULT_LIMITS.valueBytesMax); // 1024 1048576
 * ```
 */
export const DEFAULT_LIMITS: Limits = {
  keyBytesMax: KiB,
  valueBytesMax: MiB,
  messageBytesMax: 8 * MiB,
  sendBufferBytesMax: 64 * MiB,
  mailboxMax: 65_536,
  connectionsMax: 20_000,
  sessionsMax: 100_000,
  sessionTimeoutMs: 60_000,
  sessionWindowMax: 4_096,
  proposalsMax: 16_384,
  proposalBytesMax: 64 * MiB,
  linkProposalsMax: 2_048,
  linkProposalBytesMax: 8 * MiB,
  proposalWaitMsMax: 2_000,
  readsMax: 65_536,
  pollsMax: 16_384,
  readBytesMax: 64 * MiB,
  linkReadsMax: 8_192,
  linkReadBytesMax: 8 * MiB,
  appendBytesMax: MiB,
  appendsInFlightMax: 64,
  appendBytesInFlightMax: 4 * MiB,
  logCacheBytesMax: 4 * MiB,
  logBytesMax: 64 * MiB,
  segmentBytesMax: 8 * MiB,
};
