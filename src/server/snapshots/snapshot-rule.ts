/**
 * Decides when a node writes a snapshot. One rule weighs what a snapshot saves against what it costs: it is due once
 * replaying the log would take longer than writing the snapshot. It is also due if it frees more disk space than it
 * writes. Unless the node is idle, such snapshots take at most a thirtieth of its time. A short replay is worth one
 * snapshot a minute.
 *
 * Two bounds come before that rule: the size of the log, and the size of the payloads that are still in memory.
 */

import { type SnapshotSizes, totalBytesOf } from "../../storage/index.ts";
import { getFreeBytes, isAlone, type NodeContext } from "../context.ts";

/** A snapshot is due when the applied log after the newest snapshot has reached this share of `#logCapacityBytes`. */
const LOG_SHARE = 0.75;
/** A log of this share of `#logCapacityBytes` is cheaper to send than any snapshot, which has to be stored and loaded. */
const SHORT_LOG_SHARE = 1 / 1024;
/** The bytes of a snapshot that a node stores per millisecond, on its own disk and in a database. */
const DISK_BYTES_PER_MS = 300_000;
const DATABASE_BYTES_PER_MS = 30_000;
/** The state that a node encodes per millisecond at best. It matters if the state has grown since the last snapshot. */
const STATE_BYTES_PER_MS = 1_000_000;
/** The least cost of a snapshot, for its flushes. */
const MIN_COST_MS = 25;
/** A shorter replay is never worth a snapshot, because the rest of a start takes longer. */
const MIN_REPLAY_MS = 100;
/**
 * A replay below `LONG_REPLAY_MS` causes a snapshot only after this pause. A light load overstates the replay, because
 * entries that arrive one by one take several times as long to apply as entries in a row.
 */
const SHORT_REPLAY_PAUSE_MS = 60_000;
const LONG_REPLAY_MS = 500;
/** A state up to this size, with its unwritten payloads, is always worth a snapshot when a lone node stops. */
const SMALL_STATE_BYTES = 8 * 1024 * 1024;
/** A node is idle once it has applied no entry for this time. */
const IDLE_MS = 50;
/** The pause after a snapshot, as a multiple of its cost. */
const PAUSE_PER_COST = 30;
/** The first and the longest pause after a snapshot has failed. */
const MIN_RETRY_MS = 500;
const MAX_RETRY_MS = 8_000;

/**
 * The steps by which a node bounds its unwritten payloads, as multiples of `#payloadStepBytes`: it writes a snapshot,
 * then the leader rejects large commands, and finally every node stops applying entries.
 */
const Steps = { snapshot: 1, reject: 2, pause: 3 } as const;

/** The counters of a node at the moment of a snapshot. */
export interface SnapshotMark {
  readonly workMs: number;
  readonly addedPayloadBytes: number;
  readonly payloadBytes: number;
  readonly totalBytes: number;
}

type RuleContext = Pick<
  NodeContext,
  "clock" | "getDiskSpace" | "limits" | "raft" | "replicated" | "shared" | "state" | "store" | "wal"
>;

export class SnapshotRule {
  readonly #context: RuleContext;
  /** The total time that this node has spent on applying entries, and when it has applied the last one. */
  #workMs = 0;
  #workedMs = 0;
  /** The counters of the snapshot that the replicated state has most recently written or loaded. */
  #last: SnapshotMark;
  /** The counters and the sizes at that snapshot, or at a later count. */
  #counted: SnapshotMark & Omit<SnapshotSizes, "liveBytes">;
  #countedMs = Number.NEGATIVE_INFINITY;
  #endedMs = Number.NEGATIVE_INFINITY;
  #encodingMs = 0;
  /** The pause until the next attempt; null unless the most recent attempt has failed. */
  #retryMs: number | null = null;
  /** The size at which the log would be as large as the free space that it leaves, by the most recent measurement. */
  #logSpaceBytes = Number.POSITIVE_INFINITY;

  constructor(context: RuleContext) {
    this.#context = context;
    this.#last = this.mark();
    this.#counted = this.#withStoredSizes(this.#last);
  }

  /** Like `getFreeBytes`, but also updates the space that the log may take. */
  async measureFreeBytes(): Promise<number> {
    const freeBytes = await getFreeBytes(this.#context);
    this.#logSpaceBytes = (freeBytes + this.#context.wal.bytes) / 2;
    return freeBytes;
  }

  /** The size that the log may have: `maxLogBytes`, but no more than it leaves free on the disk. */
  get #logCapacityBytes(): number {
    return Math.min(this.#context.limits.maxLogBytes, this.#logSpaceBytes);
  }

  /**
   * The size of the log that a leader keeps for a follower that is behind, or that copies a snapshot. Beyond twice the
   * snapshot with its payload files, a new snapshot is faster. With less, the copy of a busy backlog would never finish.
   */
  get followerLogBytes(): number {
    const { limits, store } = this.#context;
    const snapshotBytes = store.latest === null ? 0 : totalBytesOf(store.latest);
    return Math.min(Math.max(limits.maxLogBytes, 2 * snapshotBytes), this.#logSpaceBytes);
  }

  /**
   * The size of the newest log that stays although a snapshot covers it, for members that are away. A follower keeps it
   * too, because it might lead when they return. A longer log would be more to copy than the snapshot with its files.
   */
  get keptLogBytes(): number {
    const { raft, store } = this.#context;
    if (isAlone(raft) || store.latest === null || this.#retryMs !== null) return 0;
    const capacityBytes = this.#logCapacityBytes;
    return Math.min(LOG_SHARE * capacityBytes, Math.max(SHORT_LOG_SHARE * capacityBytes, totalBytesOf(store.latest)));
  }

  /** Records the time during which an entry was applied. */
  handleApplied(startMs: number, endMs: number): void {
    this.#workMs += endMs - startMs;
    this.#workedMs = endMs;
  }

  mark(): SnapshotMark {
    const { addedPayloadBytes, payloadBytes, totalBytes } = this.#context.replicated;
    return { workMs: this.#workMs, addedPayloadBytes, payloadBytes, totalBytes };
  }

  /** Records that the state of `mark` is in a snapshot. @param encodingMs how long the snapshot has taken to encode */
  handleStored(mark: SnapshotMark, encodingMs = 0): void {
    this.#last = mark;
    this.#counted = this.#withStoredSizes(mark);
    this.#endedMs = this.#context.clock.nowMs();
    this.#encodingMs = encodingMs;
    this.#retryMs = null;
  }

  handleFailed(): void {
    this.#endedMs = this.#context.clock.nowMs();
    this.#retryMs = this.#retryMs === null ? MIN_RETRY_MS : Math.min(2 * this.#retryMs, MAX_RETRY_MS);
  }

  /** Corrects the estimates, which do not know whether deleted payloads were in memory or in files. */
  handleCounted(mark: SnapshotMark, { snapshotBytes, unwrittenBytes }: Omit<SnapshotSizes, "liveBytes">): void {
    this.#counted = { ...mark, snapshotBytes, unwrittenBytes };
    this.#countedMs = this.#context.clock.nowMs();
  }

  /** True if the payloads in memory can't be written, so that no further ones may be added. */
  get isStuck(): boolean {
    return this.#retryMs !== null && this.hasManyUnwritten;
  }

  /** When the next snapshot is due, by `clock.nowMs`; infinite if the current state needs none. */
  get dueMs(): number {
    const { store } = this.#context;
    if (this.#retryMs !== null) return this.#endedMs + this.#retryMs;
    if (store.payloads.needsRewrite || this.hasManyUnwritten || this.#isLogFull) return 0;
    if (this.#isCatchingUp || !this.#isReplaySlow) return Number.POSITIVE_INFINITY;
    if (this.#replayMs < LONG_REPLAY_MS) return this.#endedMs + SHORT_REPLAY_PAUSE_MS;
    return Math.min(this.#endedMs + PAUSE_PER_COST * this.#costMs, this.#workedMs + IDLE_MS);
  }

  /** The time of the next count of the live payloads; infinite unless deletions might let a snapshot free space. */
  get countDueMs(): number {
    const { limits, replicated, store } = this.#context;
    if (this.#retryMs !== null || this.#isCatchingUp) return Number.POSITIVE_INFINITY;
    const { addedPayloadBytes, payloadBytes, unwrittenBytes } = this.#counted;
    const deletedBytes = payloadBytes + replicated.addedPayloadBytes - addedPayloadBytes - replicated.payloadBytes;
    // At best, each deleted byte is one more to free, and one less to copy.
    const mostBytes = Math.min(store.payloads.bytes, store.payloads.gainBytes - unwrittenBytes + 2 * deletedBytes);
    if (mostBytes + this.#gainOfSnapshotFile < limits.smallPayloadFileBytes) return Number.POSITIVE_INFINITY;
    return Math.max(this.#endedMs, this.#countedMs) + PAUSE_PER_COST * this.#costMs;
  }

  /**
   * True if a snapshot frees more than it writes, by the most recent count. The margin is less than that of
   * `countDueMs`, so that a node just below the margin does not count after each deletion.
   */
  get freesSpace(): boolean {
    const { limits, store } = this.#context;
    const gainBytes = store.payloads.gainBytes - this.#counted.unwrittenBytes + this.#gainOfSnapshotFile;
    return gainBytes >= limits.smallPayloadFileBytes / 2;
  }

  /** An estimate of the next snapshot's own file. */
  get snapshotBytes(): number {
    const { totalBytes } = this.#context.replicated;
    const counted = this.#counted;
    if (totalBytes >= counted.totalBytes) return counted.snapshotBytes + totalBytes - counted.totalBytes;
    return (counted.snapshotBytes * totalBytes) / counted.totalBytes;
  }

  /** An estimate of the space that the next snapshot needs even if it copies nothing. */
  get neededBytes(): number {
    return this.snapshotBytes + this.#unwrittenBytes;
  }

  /** True if the only node of a cluster writes a snapshot before it stops. */
  get isDueAtStop(): boolean {
    const { totalBytes } = this.#context.replicated;
    // Only an earlier snapshot shows the size of a program's own `StateMachine`.
    const bytes = Math.max(totalBytes, this.snapshotBytes) + this.#unwrittenBytes;
    return bytes <= SMALL_STATE_BYTES || this.#isReplaySlow;
  }

  /** True if a restart would spend more time on the entries after the newest snapshot than a new snapshot takes. */
  get #isReplaySlow(): boolean {
    return this.#replayMs >= MIN_REPLAY_MS && this.#replayMs >= this.#costMs;
  }

  /** True if the payloads in memory call for a snapshot. On a small disk, their copy in the log does so earlier. */
  get hasManyUnwritten(): boolean {
    const { limits, replicated } = this.#context;
    const diskBytes = Math.max(replicated.diskQuotaBytes / 4, limits.smallPayloadFileBytes);
    return this.#unwrittenBytes >= Math.min(Steps.snapshot * this.#payloadStepBytes, diskBytes);
  }

  /**
   * True if producers have to wait for the snapshot. After a failure, they are stopped by the disk quota instead, which
   * lets workers continue. @param pendingBytes the size of the commands that are not applied yet
   */
  hasTooManyUnwritten(pendingBytes: number): boolean {
    if (this.isStuck || !this.hasManyUnwritten) return false;
    return this.#unwrittenBytes + pendingBytes >= Steps.reject * this.#payloadStepBytes;
  }

  /** True if a snapshot needs no pauses: the node is idle, or the payloads in memory will soon hold commands up. */
  get isUrgent(): boolean {
    if (this.#context.clock.nowMs() >= this.#workedMs + IDLE_MS) return true;
    return this.#unwrittenBytes >= ((Steps.snapshot + Steps.reject) / 2) * this.#payloadStepBytes;
  }

  /**
   * False if the next entry has to wait for a snapshot. After a failure, the commands that were under way still fit.
   */
  get canApply(): boolean {
    const extraBytes = this.isStuck ? this.#context.limits.maxProposalBytes : 0;
    return this.#unwrittenBytes < Steps.pause * this.#payloadStepBytes + extraBytes;
  }

  /** An upper bound of the size of the payloads that are only in memory and in the log. */
  get #unwrittenBytes(): number {
    return this.#context.replicated.addedPayloadBytes - this.#counted.addedPayloadBytes + this.#counted.unwrittenBytes;
  }

  get #payloadStepBytes(): number {
    const { limits, replicated } = this.#context;
    return Math.min(limits.maxLogBytes / 2, replicated.quotaBytes / 4);
  }

  /** Counts only applied entries, because a snapshot can't replace the others. */
  get #isLogFull(): boolean {
    const { limits, raft, replicated, store, wal } = this.#context;
    // However small the disk is, a snapshot has to free a segment, and more than it writes.
    const minBytes = Math.max(limits.maxSegmentBytes, store.latest?.bytes ?? 0);
    const maxBytes = Math.min(LOG_SHARE * limits.maxLogBytes, Math.max(LOG_SHARE * this.#logCapacityBytes, minBytes));
    if (wal.bytes < maxBytes || replicated.appliedIndex <= raft.snapshot.index) return false;
    const unappliedBytes = replicated.appliedIndex < raft.log.lastIndex ? wal.bytesAfter(replicated.appliedIndex) : 0;
    return wal.bytesAfter(raft.snapshot.index) - unappliedBytes >= maxBytes;
  }

  get #replayMs(): number {
    return this.#workMs - this.#last.workMs;
  }

  /**
   * The time to encode and to store a snapshot. The wait for the disk is estimated, because a load would distort it.
   */
  get #costMs(): number {
    const { replicated, shared, store } = this.#context;
    const encodingMs = Math.max(this.#encodingMs, replicated.totalBytes / STATE_BYTES_PER_MS);
    const storingMs = (store.latest?.bytes ?? 0) / (shared === null ? DISK_BYTES_PER_MS : DATABASE_BYTES_PER_MS);
    return Math.max(MIN_COST_MS, encodingMs + storingMs);
  }

  /** A snapshot of a node that is catching up would be outdated at once. */
  get #isCatchingUp(): boolean {
    const { raft, replicated, state } = this.#context;
    return state.service === "replaying" || replicated.appliedIndex < raft.snapshot.index;
  }

  /** The space that replacing the snapshot's own file frees, minus what it writes. Usually negative. */
  get #gainOfSnapshotFile(): number {
    return (this.#context.store.latest?.bytes ?? 0) - 2 * this.snapshotBytes;
  }

  #withStoredSizes(mark: SnapshotMark): SnapshotMark & Omit<SnapshotSizes, "liveBytes"> {
    return { ...mark, snapshotBytes: this.#context.store.latest?.bytes ?? 0, unwrittenBytes: 0 };
  }
}
