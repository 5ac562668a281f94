/** All limits with their defaults. Sizes are in bytes, times in milliseconds. */

/** The limits that a configuration can set. Sizes are in bytes, times in milliseconds. */
export interface LimitSettings {
  /** The longest key that clients and leaders accept. */
  readonly maxKeyBytes: number;
  /** The largest value that clients and leaders accept. */
  readonly maxValueBytes: number;
  /** The largest message on a link. Must be larger than the largest command. */
  readonly maxMessageBytes: number;
  /** The most links that one process accepts. */
  readonly maxConnections: number;
  /** The most sessions in the replicated state. */
  readonly maxSessions: number;
  /** How long a session lasts without a link to its client. */
  readonly sessionTimeoutMs: number;
  /** The most watch requests that may wait for a change on one node. Further requests are rejected with `BUSY`. */
  readonly maxWatches: number;
  /** The leader rejects a command with `BUSY` if the command would have to wait longer than this to be applied. */
  readonly maxProposalWaitMs: number;
  /** The most bytes of the log on disk. Before it reaches this size, a snapshot is taken and the log is compacted. */
  readonly maxLogBytes: number;
}

/** All limits of a node. `deriveLimits` returns them; tests and the simulator choose lower ones. */
export interface Limits extends LimitSettings {
  /** The most unsent bytes on one link. A link with more is closed, because the other side reads too slowly. */
  readonly maxSendBufferBytes: number;
  /** The most messages in the mailbox of one actor. Messages from one link may take an eighth of the free space. */
  readonly maxMailboxSize: number;
  /** The most unanswered commands of one session. */
  readonly maxSessionWindow: number;
  /** The most uncommitted proposals of a leader, and their bytes. Further ones are rejected with `BUSY`. */
  readonly maxProposals: number;
  readonly maxProposalBytes: number;
  /** The most of these proposals, and of their bytes, that may come from one link. */
  readonly maxLinkProposals: number;
  readonly maxLinkProposalBytes: number;
  /**
   * The most reads on one node that wait until they may be served, and the most that are being served. Further ones are
   * rejected with `BUSY`.
   */
  readonly maxReads: number;
  /** The most bytes of requests in each of these groups: waiting reads, reads being served, and watches. */
  readonly maxReadBytes: number;
  /** The most of these reads, and of their bytes, that may come from one link. */
  readonly maxLinkReads: number;
  readonly maxLinkReadBytes: number;
  /** The most bytes of entries in one AppendEntries, and the most unacknowledged AppendEntries per follower. */
  readonly maxAppendBytes: number;
  readonly maxAppendsInFlight: number;
  /** The most bytes of entries in unacknowledged AppendEntries per follower. */
  readonly maxAppendBytesInFlight: number;
  /** The most bytes of log entries in memory. */
  readonly maxLogCacheBytes: number;
  /** The size at which the log starts a new file. Compaction removes whole files. */
  readonly maxSegmentBytes: number;
}

const KiB = 1024;
const MiB = 1024 * KiB;

/** The lowest allowed quota for the replicated state. The largest value must fit into it. */
export const MIN_QUOTA_BYTES = 4 * MiB;
/** The most unanswered commands of a client. */
export const MAX_CLIENT_WINDOW = 2_048;
/** The most bytes of commands or queries in one message of a client. A larger one is sent alone. */
export const MAX_CLIENT_BATCH_BYTES = 512 * KiB;
/** The most bytes of unanswered commands of a client, and of unanswered queries. */
export const MAX_CLIENT_WINDOW_BYTES = 4 * MiB;
/** The most unanswered messages with queries of a client. */
export const MAX_CLIENT_READS = 256;
/**
 * The largest encoded result of a machine or an actor. It fits into a message of the default size. It is not a setting,
 * because all nodes must reject the same commands.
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

/** The log consists of at least this many files, so that compaction can remove some in time. */
const MIN_SEGMENTS = 8;
/** The lowest `maxLogBytes`: each of its files has at least one block. */
export const MIN_LOG_BYTES = MIN_SEGMENTS * 4 * KiB;

/** Returns the size of the largest command: a compare-and-swap has a key and two values. */
export const maxCommandBytes = ({
  maxKeyBytes,
  maxValueBytes,
}: Pick<Limits, "maxKeyBytes" | "maxValueBytes">): number =>
  Math.max(maxKeyBytes + 2 * maxValueBytes, MAX_CLIENT_BATCH_BYTES);

/** Returns the lowest `maxMessageBytes` with which the largest command fits into a message. */
export const minMessageBytes = (settings: LimitSettings): number => maxCommandBytes(settings) + HEADROOM_BYTES;

/** The limits that apply unless the configuration sets others. */
export const DEFAULT_LIMIT_SETTINGS: LimitSettings = {
  maxKeyBytes: KiB,
  maxValueBytes: MiB,
  maxMessageBytes: 8 * MiB,
  maxConnections: 20_000,
  maxSessions: 100_000,
  sessionTimeoutMs: 60_000,
  maxWatches: 16_384,
  maxProposalWaitMs: 2_000,
  maxLogBytes: 64 * MiB,
};

/**
 * Returns all limits. Those that a configuration can't set are derived from the settings, or from the limits of one
 * client.
 */
export const deriveLimits = (settings: LimitSettings): Limits => ({
  ...settings,
  // The buffer must hold two messages. It must also hold the entries in flight to a follower several times, because the
  // leader may send them again.
  maxSendBufferBytes: Math.max(64 * MiB, 2 * settings.maxMessageBytes),
  maxMailboxSize: 65_536,
  maxSessionWindow: 2 * MAX_CLIENT_WINDOW,
  maxProposals: 8 * MAX_CLIENT_WINDOW,
  maxProposalBytes: 16 * MAX_CLIENT_WINDOW_BYTES,
  maxLinkProposals: MAX_CLIENT_WINDOW,
  maxLinkProposalBytes: 2 * MAX_CLIENT_WINDOW_BYTES,
  maxReads: 256 * MAX_CLIENT_READS,
  maxReadBytes: 16 * MAX_CLIENT_WINDOW_BYTES,
  maxLinkReads: 32 * MAX_CLIENT_READS,
  maxLinkReadBytes: 2 * MAX_CLIENT_WINDOW_BYTES,
  maxAppendBytes: MiB,
  maxAppendsInFlight: 64,
  maxAppendBytesInFlight: 4 * MiB,
  maxLogCacheBytes: 4 * MiB,
  maxSegmentBytes: Math.min(8 * MiB, Math.ceil(settings.maxLogBytes / MIN_SEGMENTS)),
});

export const DEFAULT_LIMITS: Limits = deriveLimits(DEFAULT_LIMIT_SETTINGS);

/** The longest name of a topic, in UTF-16 units. */
export const MAX_TOPIC_LENGTH = 512;
/** The longest suffix for `fitsWithSuffix`. It is long enough for a random id. */
export const MAX_SUFFIX_LENGTH = 24;

/**
 * Checks the length of a name without counting a suffix. Features and adapters derive the names of topics, locks and
 * rate limiters by appending a suffix, as in "mail:events". That must also work if the user's name has the maximum
 * length.
 */
export const fitsWithSuffix = (name: string, maxLength: number): boolean =>
  name.length <= maxLength ||
  (name.length <= maxLength + MAX_SUFFIX_LENGTH && name.replace(/[:#][\w-]+$/, "").length <= maxLength);
