/**
 * Decides when a node writes a snapshot. One rule weighs what a snapshot saves against what it costs: it is due once
 * replaying the log would take longer than writing it, or once it would free disk space. Such snapshots take at most a
 * twentieth of the node's time.
 *
 * Two bounds come before that rule: the size of the log, and the size of the payloads that are still in memory.
 */

import type { NodeContext } from "../context.ts";

/** A snapshot is due when the applied log after the newest snapshot has reached this share of `maxLogBytes`. */
const LOG_SHARE = 0.75;
/** The estimated cost of a snapshot is 1 ms for this much state, and at least `MIN_COST_MS` for its flushes. */
const STATE_BYTES_PER_MS = 100_000;
const MIN_COST_MS = 20;
/** A shorter replay is not worth a snapshot, because the rest of a start takes as long. */
const MIN_REPLAY_MS = 100;
/** The pause after a snapshot, as a multiple of its cost. */
const PAUSE_PER_COST = 20;
/** The first and the longest pause after a snapshot has failed. */
const MIN_RETRY_MS = 500;
const MAX_RETRY_MS = 8_000;

/**
 * The steps by which a node bounds its unwritten payloads, as multiples of `#payloadStepBytes`: it writes a snapshot,
 * then the leader rejects large commands, and finally every node stops applying entries.
 */
const Steps = { snapshot: 1, reject: 2, pause: 3 } as const;

/** The counters of a node at the moment of a snapshot. */
export interface Mark {
  readonly workMs: number;
  readonly addedPayloadBytes: number;
  readonly payloadBytes: number;
}

type RuleContext = Pick<NodeContext, "clock" | "limits" | "raft" | "replica" | "state" | "store" | "wal">;

export class SnapshotRule {
  /** The total time that this node has spent on applying entries. */
  workMs = 0;
  readonly #context: RuleContext;
  /** The counters of the snapshot that the replica has most recently written or loaded. */
  #last: Mark;
  /** The value that `addedPayloadBytes` would have if no payload were in memory. */
  #writtenBytes = 0;
  #endedMs = Number.NEGATIVE_INFINITY;
  #encodingMs = 0;
  /** The pause until the next attempt; null unless the most recent attempt has failed. */
  #retryMs: number | null = null;

  constructor(context: RuleContext) {
    this.#context = context;
    this.#last = this.mark();
  }

  mark(): Mark {
    const { addedPayloadBytes, payloadBytes } = this.#context.replica;
    return { workMs: this.workMs, addedPayloadBytes, payloadBytes };
  }

  /** Records that the state of `mark` is in a snapshot. @param encodingMs how long the snapshot has taken to encode */
  handleStored(mark: Mark, encodingMs = 0): void {
    this.#last = mark;
    this.#writtenBytes = mark.addedPayloadBytes;
    this.#endedMs = this.#context.clock.nowMs();
    this.#encodingMs = encodingMs;
    this.#retryMs = null;
  }

  handleFailed(): void {
    this.#endedMs = this.#context.clock.nowMs();
    this.#retryMs = this.#retryMs === null ? MIN_RETRY_MS : Math.min(2 * this.#retryMs, MAX_RETRY_MS);
  }

  /** Corrects the estimate of the unwritten payloads, which still includes those that were deleted. */
  handleCounted(mark: Mark, unwrittenBytes: number): void {
    this.#writtenBytes = mark.addedPayloadBytes - unwrittenBytes;
  }

  /** True if the payloads in memory can't be written, so that no further ones may be added. */
  get isStuck(): boolean {
    return this.#retryMs !== null && this.hasManyUnwritten;
  }

  /** When the next snapshot is due, by `clock.nowMs`; infinite if the present state needs none. */
  get dueMs(): number {
    const { raft, replica, state, store } = this.#context;
    if (this.#retryMs !== null) return this.#endedMs + this.#retryMs;
    if (store.payloads.needsRewrite || this.hasManyUnwritten || this.#isLogFull) return 0;
    // A snapshot of a node that is catching up would be outdated at once.
    if (state.replica === "replaying" || replica.appliedIndex < raft.snapshot.index) return Number.POSITIVE_INFINITY;
    if (!this.isReplaySlow && !this.#freesSpace) return Number.POSITIVE_INFINITY;
    return this.#endedMs + PAUSE_PER_COST * this.#costMs;
  }

  /** True if a restart would spend more time on the entries after the newest snapshot than a new snapshot takes. */
  get isReplaySlow(): boolean {
    const replayMs = this.workMs - this.#last.workMs;
    return replayMs >= MIN_REPLAY_MS && replayMs >= this.#costMs;
  }

  /** True if the payloads in memory call for a snapshot. */
  get hasManyUnwritten(): boolean {
    return this.#unwrittenBytes >= Steps.snapshot * this.#payloadStepBytes;
  }

  /**
   * True if producers have to wait for the snapshot. After a failure, they are stopped by the disk quota instead, which
   * lets workers continue. @param pendingBytes the size of the commands that are not applied yet
   */
  hasTooManyUnwritten(pendingBytes: number): boolean {
    if (this.isStuck || !this.hasManyUnwritten) return false;
    return this.#unwrittenBytes + pendingBytes >= Steps.reject * this.#payloadStepBytes;
  }

  /** True if the payloads in memory are about to hold up commands. */
  get isHoldingUp(): boolean {
    return this.#unwrittenBytes >= ((Steps.snapshot + Steps.reject) / 2) * this.#payloadStepBytes;
  }

  /** False if the next entry has to wait for a snapshot. After a failure, the commands that were under way still fit. */
  get canApply(): boolean {
    const extraBytes = this.isStuck ? this.#context.limits.maxProposalBytes : 0;
    const unwrittenBytes = this.#unwrittenBytes;
    return unwrittenBytes === 0 || unwrittenBytes < Steps.pause * this.#payloadStepBytes + extraBytes;
  }

  /** An upper bound of the size of the payloads that are only in memory and in the log. */
  get #unwrittenBytes(): number {
    return this.#context.replica.addedPayloadBytes - this.#writtenBytes;
  }

  get #payloadStepBytes(): number {
    const { limits, replica } = this.#context;
    const bytes = Math.min(limits.maxLogBytes / 2, replica.quotaBytes / 4, replica.diskQuotaBytes / 4);
    return Math.max(bytes, limits.smallPayloadFileBytes);
  }

  /** Counts only applied entries, because a snapshot can't replace the others. */
  get #isLogFull(): boolean {
    const { limits, raft, replica, wal } = this.#context;
    const maxBytes = LOG_SHARE * limits.maxLogBytes;
    if (wal.bytes < maxBytes || replica.appliedIndex <= raft.snapshot.index) return false;
    const unappliedBytes = replica.appliedIndex < raft.log.lastIndex ? wal.bytesAfter(replica.appliedIndex) : 0;
    return wal.bytesAfter(raft.snapshot.index) - unappliedBytes >= maxBytes;
  }

  get #costMs(): number {
    const { replica, store } = this.#context;
    const bytes = Math.max(replica.stateBytes, store.latest?.bytes ?? 0);
    return Math.max(MIN_COST_MS, this.#encodingMs, bytes / STATE_BYTES_PER_MS);
  }

  get #freesSpace(): boolean {
    const { limits, replica, store } = this.#context;
    const { payloads } = store;
    if (payloads.current.files.length === 0) return false;
    const addedBytes = replica.addedPayloadBytes - this.#last.addedPayloadBytes;
    const deletedBytes = Math.min(payloads.bytes, this.#last.payloadBytes + addedBytes - replica.payloadBytes);
    return deletedBytes + payloads.reclaimableBytes >= limits.smallPayloadFileBytes;
  }
}
