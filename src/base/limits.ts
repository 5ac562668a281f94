/** All limits with their defaults. Sizes are in bytes, times in milliseconds. */

import { ConclaveError } from "./errors.ts";

/** The limits that a configuration can set. Sizes are in bytes, times in milliseconds. */
export interface LimitSettings {
  /** The longest key that clients and leaders accept. */
  readonly maxKeyBytes: number;
  /**
   * The largest value of a key, message of a topic, and data or result of a job or step. Clients and leaders check it
   * before the log, so nodes with different settings still agree. At most `MAX_VALUE_BYTES`.
   */
  readonly maxValueBytes: number;
  /** The largest message on a connection. Must be larger than the largest command. */
  readonly maxMessageBytes: number;
  /** The maximum number of connections that one process accepts. */
  readonly maxConnections: number;
  /** The maximum number of client sessions in the replicated state. A small quota allows fewer. */
  readonly maxSessions: number;
  /** How long a session lasts while its client is not connected. */
  readonly sessionTimeoutMs: number;
  /**
   * The maximum number of watch requests that wait for a change on one node. Further requests are rejected with `BUSY`.
   */
  readonly maxWatches: number;
  /** The leader rejects a command with `BUSY` if the command would have to wait longer than this to be applied. */
  readonly maxProposalWaitMs: number;
  /** The maximum size of the log on disk. Before it reaches this size, a snapshot is taken and the log is compacted. */
  readonly maxLogBytes: number;
}

/** All limits of a node. `deriveLimits` returns them; tests and the simulator choose lower ones. */
export interface Limits extends LimitSettings {
  /**
   * The maximum of unsent bytes on one connection. A connection that exceeds it is closed, because the other side reads
   * too slowly.
   */
  readonly maxSendBufferBytes: number;
  /**
   * The maximum number of messages in the mailbox of one actor. Messages from one connection can take at most an eighth
   * of the free space.
   */
  readonly maxMailboxSize: number;
  /** The maximum number of unanswered commands in one session. */
  readonly maxSessionWindow: number;
  /**
   * The maximum number and total bytes of a leader's uncommitted proposals. Further proposals are rejected with `BUSY`.
   */
  readonly maxProposals: number;
  readonly maxProposalBytes: number;
  /** The maximum number and total bytes of uncommitted proposals from one connection. */
  readonly maxLinkProposals: number;
  readonly maxLinkProposalBytes: number;
  /**
   * The maximum number of reads on one node. It applies separately to reads that wait until the node is allowed to
   * serve them, and to reads that are being served. Further reads are rejected with `BUSY`.
   */
  readonly maxReads: number;
  /** The maximum total bytes of requests. It applies separately to waiting reads, reads being served, and watches. */
  readonly maxReadBytes: number;
  /** Like `maxReads` and `maxReadBytes`, but for the reads from one connection. */
  readonly maxLinkReads: number;
  readonly maxLinkReadBytes: number;
  /**
   * The maximum bytes of log entries in one AppendEntries message, and the maximum number of unacknowledged
   * AppendEntries messages per follower.
   */
  readonly maxAppendBytes: number;
  readonly maxAppendsInFlight: number;
  /** The maximum total bytes of log entries in unacknowledged AppendEntries messages, per follower. */
  readonly maxAppendBytesInFlight: number;
  /** The maximum total bytes of log entries that are cached in memory. */
  readonly maxLogCacheBytes: number;
  /** The size at which the log starts a new file. Compaction removes whole files. */
  readonly maxSegmentBytes: number;
  /** Payload files with less live data are merged. It is also the least space for which a snapshot is written. */
  readonly smallPayloadFileBytes: number;
  /** The pause after a node has verified all of its payload files, until it verifies them again. */
  readonly verifyPayloadsAfterMs: number;
  /** How long all processes must have supported a new cluster version before the leader activates it. */
  readonly activationDelayMs: number;
}

const KiB = 1024;
const MiB = 1024 * KiB;

/**
 * The highest `maxValueBytes`. Two such values fit into a message of the default size, as in a compare-and-swap, or in a
 * job with its result. State machines check only this fixed limit.
 */
export const MAX_VALUE_BYTES = 3.5 * MiB;
/** The lowest allowed quota for the replicated state. The largest value must fit into it. */
export const MIN_QUOTA_BYTES = 4 * MiB;
/** The disk quota of a storage whose free space is unknown, such as PostgreSQL. */
export const DEFAULT_DISK_QUOTA_BYTES = 2_048 * MiB;
/** The maximum number of commands that a client has sent without a response yet. */
export const MAX_CLIENT_WINDOW = 2_048;
/**
 * The maximum total bytes of commands or queries in one message from a client. A larger command or query is sent alone.
 */
export const MAX_CLIENT_BATCH_BYTES = 512 * KiB;
/** The maximum total bytes of a client's unanswered commands, and separately of its unanswered queries. */
export const MAX_CLIENT_WINDOW_BYTES = 4 * MiB;
/** The maximum number of query messages that a client has sent without a response yet. */
export const MAX_CLIENT_READS = 256;
/**
 * The largest encoded result of a machine or an actor. It fits into a message of the default size. It is not a setting,
 * because all nodes must reject the same commands.
 */
export const MAX_RESPONSE_BYTES = 8_000_000;
/**
 * The maximum number of leases in a cluster; a small quota allows fewer. A client has one lease for each time to live
 * that it uses.
 */
export const MAX_LEASES = 100_000;
/** An upper bound for the bytes that a batch adds to each of its commands. */
const BATCH_OVERHEAD_BYTES = 64;
/** Returns the maximum size of a client's message that contains `count` commands, if `count` is more than 1. */
export const maxClientBatchBytes = (count: number): number => MAX_CLIENT_BATCH_BYTES + count * BATCH_OVERHEAD_BYTES;
/** An upper bound for the bytes that the headers of a message and its batch add to the commands. */
const HEADROOM_BYTES = 64 * KiB;

/** The log consists of at least this many files, so that compaction can remove some in time. */
const MIN_SEGMENTS = 8;
/** The lowest `maxLogBytes`: each file of the log gets at least one disk block of 4 KiB. */
export const MIN_LOG_BYTES = MIN_SEGMENTS * 4 * KiB;

/** Checks a size that the option `maxValueBytes` limits. @throws ConclaveError `TOO_LARGE` */
export function checkValueSize(what: string, bytes: number, maxValueBytes: number): void {
  if (bytes <= maxValueBytes) return;
  const remedy =
    bytes > MAX_VALUE_BYTES
      ? `\`maxValueBytes\` can be at most ${MAX_VALUE_BYTES}, so store the content elsewhere, and pass a reference to it.`
      : `The limit is ${maxValueBytes}. Raise the option \`maxValueBytes\` of each \`join\` and \`connect\`.`;
  throw new ConclaveError("TOO_LARGE", `The ${what} has ${bytes} bytes. ${remedy}`);
}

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
  // The buffer must hold two messages, and also the entries in flight to a follower.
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
  smallPayloadFileBytes: Math.min(MiB, Math.ceil(settings.maxLogBytes / 64)),
  verifyPayloadsAfterMs: 6 * 3_600_000,
  activationDelayMs: 600_000,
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

/** The latest time that a `Date` can hold, in milliseconds since 1970. */
export const MAX_TIME_MS = 8_640_000_000_000_000;
