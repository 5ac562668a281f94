/**
 * Writes a snapshot of the replicated state when the log has grown, and removes the log that it replaces (paper, section 7).
 * The state is captured at once and written piece by piece, while the node continues to work.
 */

import { ConclaveError, hasCode, messageOf } from "../../platform/errors.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import {
  encodeConfiguration,
  getCompactableIndex,
  getConfigurationAt,
  getSnapshotsToKeep,
  type LogIndex,
  logIndex,
} from "../../raft/index.ts";
import type { SnapshotInfo } from "../../storage/index.ts";
import type { Applier } from "../applier.ts";
import type { NodeContext } from "../context.ts";

/** A snapshot is written when the log after the last one has reached this share of its limit. */
const LOG_SHARE = 0.75;
/** It is also written after this many entries, which a start applies again, once they have this many times its size. */
const MAX_ENTRIES = 10_000;
const GROWTH_FACTOR = 4;
/**
 * And once its entries have taken this long, because small ones can be slow, such as the changes of a large actor. The
 * size of the last snapshot adds time at a rate that is far below that of writing one.
 */
const MAX_WORK_MS = 5_000;
const BYTES_PER_WORK_MS = 5_000;
/** Checks, and attempts after a failure, follow when the log has grown by this share of its limit. */
const CHECK_SHARE = 1 / 16;
/** A snapshot is encoded in slices of this length, with pauses between them, so that commands are not delayed. */
export const MAX_SLICE_MS = 2;
export const PAUSE_MS = 6;

interface Request {
  resolve(info: SnapshotInfo): void;
  reject(error: unknown): void;
}

export class SnapshotWriter {
  /** The entries up to this index are not kept for followers. */
  obsoleteIndex = 0;
  readonly #context: NodeContext;
  /** Snapshots that must not be removed, in addition to those that the core needs. */
  readonly #getHeld: () => readonly number[];
  readonly #applier: Pick<Applier, "workMs">;
  /** That of the applier when the last snapshot began. */
  #lastWorkMs = 0;
  #writing: Promise<void> | null = null;
  #isForced = false;
  /** Requests that are answered by the next snapshot, not by one in progress. */
  #requests: Request[] = [];
  /** No snapshot is due while the log is smaller than this. */
  #nextBytes = 0;

  constructor(context: NodeContext, getHeld: () => readonly number[], applier: Pick<Applier, "workMs">) {
    this.#context = context;
    this.#getHeld = getHeld;
    this.#applier = applier;
  }

  /** Starts to write a snapshot if one is due. */
  run(): void {
    const { wal, store, raft, replica, limits, state } = this.#context;
    if (!state.may("write-snapshot")) {
      this.#rejectRequests(state.getRejection());
      return;
    }
    if (this.#writing !== null || replica.appliedIndex === 0) return;
    if (replica.outcomes.isUnchecked()) return;
    const maxWorkMs = MAX_WORK_MS + (store.latest?.bytes ?? 0) / BYTES_PER_WORK_MS;
    const isSlow = this.#applier.workMs - this.#lastWorkMs > maxWorkMs && replica.appliedIndex > raft.snapshot.index;
    if (!this.#isForced && this.#requests.length === 0 && !isSlow) {
      if (wal.bytes < this.#nextBytes || replica.appliedIndex <= raft.snapshot.index) return;
      const bytes = wal.bytesAfter(raft.snapshot.index);
      const leftBytes = limits.maxLogBytes * LOG_SHARE - bytes;
      const hasManyEntries = replica.appliedIndex - raft.snapshot.index >= MAX_ENTRIES;
      if (leftBytes > 0 && !(hasManyEntries && bytes > GROWTH_FACTOR * (store.latest?.bytes ?? 0))) {
        this.#nextBytes = wal.bytes + Math.min(leftBytes, limits.maxLogBytes * CHECK_SHARE);
        return;
      }
    }
    // A joining node does not know the members before the first entry that names them.
    if (getConfigurationAt(raft, logIndex(replica.appliedIndex)).members.length === 0) return;
    this.#isForced = false;
    this.#lastWorkMs = this.#applier.workMs;
    this.#writing = this.#write().finally(() => {
      this.#writing = null;
      if (this.#isForced || this.#requests.length > 0) this.#context.requestAdvance();
    });
  }

  /** Writes a new snapshot whatever the size of the log, for example because the last one is damaged. */
  force(): void {
    this.#isForced = true;
    this.#context.requestAdvance();
  }

  /** Writes a snapshot of the present state or a later one. @throws ConclaveError, or the error of the state machine */
  next(): Promise<SnapshotInfo> {
    return new Promise((resolve, reject) => {
      this.#requests.push({ resolve, reject });
      if (this.#context.state.isStopped) this.stop();
      else this.#context.requestAdvance();
    });
  }

  /** Resolves once no snapshot is being written. */
  async idle(): Promise<void> {
    await this.#writing;
  }

  stop(): void {
    this.#rejectRequests(stopped());
  }

  /** Asks the core to drop entries that no connected follower needs, or more if the log has become too large. */
  requestCompaction(): void {
    const { raft, wal, store, limits, submit } = this.#context;
    // A slow follower that needs more log than this receives a new snapshot sooner.
    const maxKept = Math.max(limits.maxLogBytes, 2 * (store.latest?.bytes ?? 0));
    const wanted = getCompactableIndex(raft);
    // A snapshot that was fetched for a repair can be ahead of the state.
    const most = logIndex(Math.min(raft.snapshot.index, raft.appliedIndex));
    const through = wanted >= this.obsoleteIndex && wal.bytesAfter(wanted) <= maxKept ? wanted : most;
    if (through > raft.log.base.index) submit({ type: "compact", index: through });
  }

  /** Removes snapshots that the core does not need any more, and the log up to an entry, if one is given. */
  async compact(through: LogIndex | null): Promise<void> {
    const { wal, store, raft, onEvent } = this.#context;
    try {
      await store.keepOnly(new Set([...getSnapshotsToKeep(raft), ...this.#getHeld()]));
      if (through === null) return;
      const before = wal.bytes;
      await wal.compact(through);
      if (wal.bytes < before) onEvent({ type: "compacted", through, logBytes: wal.bytes });
    } catch (error) {
      // The files only take space, and are removed at the next compaction.
      if (!hasCode(error, "CLOSED")) onEvent({ type: "snapshot-failed", reason: messageOf(error) });
    } finally {
      this.#nextBytes = 0; // It was computed from the size of the log before.
    }
  }

  #rejectRequests(error: ConclaveError): void {
    for (const { reject } of this.#requests.splice(0)) reject(error);
  }

  async #write(): Promise<void> {
    const { clock, limits, raft, replica, state, wal, store, submit, onEvent } = this.#context;
    const requests = this.#requests.splice(0);
    const startMs = clock.nowMs();
    const { divergences } = state;
    const checkState = (): void => {
      if (state.isStopped) throw stopped();
      if (state.divergences !== divergences) throw state.getRejection();
    };
    let pieces: IterableIterator<Uint8Array> | null = null;
    try {
      const snapshot = replica.snapshot();
      pieces = snapshot.pieces;
      const index = logIndex(snapshot.index);
      const term = raft.log.termAt(index);
      if (term === null) throw new RangeError(`the term of entry ${index} is not known`);
      const configuration = getConfigurationAt(raft, index);
      const slices = this.#inSlices(pieces, checkState);
      const info = await store.write({ index, term, configuration: encodeConfiguration(configuration) }, slices);
      checkState();
      onEvent({ type: "snapshot-taken", index, bytes: info.bytes, tookMs: clock.nowMs() - startMs });
      submit({ type: "snapshot-taken", snapshot: { index, term, configuration } });
      for (const { resolve } of requests) resolve(info);
    } catch (error) {
      for (const { reject } of requests) reject(error);
      this.#nextBytes = wal.bytes + limits.maxLogBytes * CHECK_SHARE;
      if (!state.isStopped) onEvent({ type: "snapshot-failed", reason: messageOf(error) });
      if (hasCode(error, "MACHINE_FAILED")) {
        onEvent({ type: "machine-failed", index: replica.appliedIndex, error: error.message });
      }
      closePieces(pieces);
    }
  }

  /** @param check called before each piece */
  async *#inSlices(pieces: Iterable<Uint8Array>, check: () => void): AsyncGenerator<Uint8Array> {
    const { clock } = this.#context;
    let workedMs = 0; // Without the time that the disk takes.
    let startMs = clock.nowMs();
    for (const piece of pieces) {
      workedMs += clock.nowMs() - startMs;
      check();
      yield piece;
      if (workedMs >= MAX_SLICE_MS) {
        await sleep(clock, PAUSE_MS);
        workedMs = 0;
      }
      startMs = clock.nowMs();
    }
  }
}

/** Ends an unfinished snapshot. An error of the state machine has no effect on the node. */
export function closePieces(pieces: Iterator<Uint8Array> | null): void {
  try {
    pieces?.return?.();
  } catch {
    // See above.
  }
}

const stopped = (): ConclaveError => new ConclaveError("CLOSED", "The node has stopped.");
