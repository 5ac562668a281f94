/** The snapshots of a node: when they are written, fetched from another node, and restored. */

import { ConclaveError, hasCode, messageOf } from "../../platform/errors.ts";
import { type Effects, type LogIndex, logIndex, type SnapshotSource } from "../../raft/index.ts";
import type { NodeAnswer } from "../../transport/protocol/node.ts";
import type { Applier } from "../applier.ts";
import type { NodeContext } from "../context.ts";
import { ServedSnapshots } from "./served-snapshots.ts";
import { SnapshotFetcher } from "./snapshot-fetcher.ts";
import { SnapshotWriter } from "./snapshot-writer.ts";

/** A snapshot is sent in parts of at most this size. */
const MAX_PART_BYTES = 512 * 1024;

/** A snapshot of another node that is to replace a wrong state. */
interface Replacement {
  readonly source: SnapshotSource;
  readonly isNeeded: () => boolean;
  /** The snapshot is durable on this node. */
  isFetched: boolean;
  readonly resolve: (isReplaced: boolean) => void;
}

interface SnapshotListener {
  /**
   * Called before a snapshot of a diverged node is fetched, because its state may be wrong. The fetch waits for the
   * promise.
   */
  onDiverged(index: number): Promise<void>;
  /** Called after a snapshot of another node has replaced the state. No entry is applied until the promise resolves. */
  onRestored(index: number): Promise<void>;
}

export class Snapshots {
  readonly #context: NodeContext;
  readonly #applier: Applier;
  readonly #listener: SnapshotListener;
  readonly #writer: SnapshotWriter;
  readonly #fetcher: SnapshotFetcher;
  readonly served: ServedSnapshots;
  #replacement: Replacement | null = null;
  /** The most recent restore. The next restore waits for it. */
  #restoring: Promise<void> = Promise.resolve();
  /**
   * Log files were removed up to this index. It starts at -1, because a crash may have left files that should be
   * removed.
   */
  #compactedIndex = -1;
  /** The index of the core's snapshot when a compaction was last requested. */
  #snapshotIndex: LogIndex;

  constructor(context: NodeContext, applier: Applier, listener: SnapshotListener) {
    const { raft } = context;
    this.#context = context;
    this.#applier = applier;
    this.#listener = listener;
    this.#snapshotIndex = raft.snapshot.index;
    this.#writer = new SnapshotWriter(context, () => this.served.held, applier);
    const isNeeded = (index: number): boolean =>
      index > raft.commitIndex || index === this.#replacement?.source.snapshot.index;
    this.#fetcher = new SnapshotFetcher(context, isNeeded, listener.onDiverged);
    this.served = new ServedSnapshots(context, {
      write: () => this.#writer.next(),
      read: (index, offset) => this.read(index, offset),
    });
  }

  /** Writes a snapshot of the present state or a later one, and returns its index. @throws ConclaveError */
  async take(): Promise<number> {
    return (await this.#writer.next()).index;
  }

  /** Writes a snapshot, and drops the log up to `index` even if followers lack it. Returns false if the write fails. */
  async replaceLog(index: number): Promise<boolean> {
    this.#writer.obsoleteIndex = index;
    return (await this.take().catch(() => null)) !== null;
  }

  /** Writes a snapshot soon, whatever the size of the log. */
  force(): void {
    this.#writer.force();
  }

  /**
   * Reads a part of a snapshot for another process.
   *
   * @throws ConclaveError `COMPACTED`, `DISK_FAILED`, `INVALID_ARGUMENT`; `DIVERGED` if the snapshot may be wrong
   */
  async read(index: number, offset: number): Promise<NodeAnswer> {
    const { store, raft, limits, state, submit, onEvent } = this.#context;
    state.check("send-snapshot");
    const isDiverged = state.divergedAt !== null;
    try {
      const { bytes, next, done } = await store.readChunks(
        index,
        offset,
        Math.min(MAX_PART_BYTES, limits.maxMessageBytes / 2),
      );
      const info = store.all.find((one) => one.index === index);
      // Identifies the file. Snapshots of the same state can differ in their bytes, so their parts must not be mixed.
      const source = `${raft.config.incarnation}/${info?.checksum ?? 0}`;
      return { type: "chunks", bytes, next: done ? null : next, total: info?.bytes ?? 0, source, isDiverged };
    } catch (error) {
      if (!hasCode(error, "DATA_CORRUPT")) throw error;
      onEvent({ type: "snapshot-damaged", index, reason: messageOf(error) });
      submit({ type: "snapshot-lost", index: logIndex(index) });
      this.#writer.force();
      throw new ConclaveError("COMPACTED", `The snapshot at index ${index} is damaged and will be replaced.`);
    }
  }

  /**
   * Replaces a wrong state by the snapshot of another node, even if that has a lower index than the state. The log must
   * contain the last entry of the snapshot, and that entry must be committed.
   *
   * @param isNeeded checked again when the snapshot has arrived: the leader may have replaced the state first
   * @returns whether the state was replaced
   */
  async replaceState(source: SnapshotSource, isNeeded: () => boolean): Promise<boolean> {
    // Otherwise a write in progress could store a snapshot of the wrong state after the right one.
    await this.#writer.idle();
    if (!isNeeded()) return false;
    return new Promise((resolve) => {
      const replacement = { source, isNeeded, isFetched: false, resolve };
      this.#replacement = replacement;
      this.#fetcher.fetch(source, (isFetched) => {
        if (isFetched) replacement.isFetched = true;
        else {
          if (this.#replacement === replacement) this.#replacement = null;
          resolve(false);
        }
      });
    });
  }

  /** Handles the effects of a step. Must be called before entries are applied. */
  carryOut({ snapshotToFetch, snapshotToRestore }: Effects): void {
    const { replica, store } = this.#context;
    if (snapshotToFetch !== null) this.#fetcher.fetch(snapshotToFetch);
    if (snapshotToRestore !== null) {
      const { index } = snapshotToRestore;
      void this.#restore(index, () => replica.restore(index, store.read(index)));
    }
    if (this.#replacement?.isFetched === true) this.#replace(this.#replacement);
  }

  /** Removes log files and snapshots that the core does not need any more, and writes a snapshot if one is due. */
  run(): void {
    const { raft } = this.#context;
    if (this.#applier.isPaused) return; // The snapshot that is being restored must not be removed.
    const hasNewSnapshot = raft.snapshot.index !== this.#snapshotIndex;
    if (raft.log.base.index !== this.#compactedIndex) {
      this.#compactedIndex = raft.log.base.index;
      void this.#writer.compact(raft.log.base.index);
    } else if (hasNewSnapshot) void this.#writer.compact(null); // Keeps the log, which a slow follower may need.
    if (hasNewSnapshot) {
      this.#snapshotIndex = raft.snapshot.index;
      this.#writer.requestCompaction();
    }
    this.#writer.run();
  }

  /** Called periodically: followers may have caught up, so that more of the log can be removed. */
  maintain(): void {
    this.served.removeExpired();
    this.#writer.requestCompaction();
  }

  stop(): void {
    this.#writer.stop();
  }

  #replace({ source, isNeeded, resolve }: Replacement): void {
    const { raft, replica, store, onEvent } = this.#context;
    const { from, snapshot } = source;
    const { index } = snapshot;
    this.#replacement = null;
    // Gives up if there is a newer snapshot, because the log may lack the entries between the two.
    if (!isNeeded() || raft.snapshot.index > index) {
      resolve(false);
      return;
    }
    onEvent({ type: "state-replaced", index, from });
    void this.#restore(index, () => replica.replace(index, store.read(index))).then(() => resolve(true));
  }

  /** Replaces the state by a snapshot, and applies no entry until that is done. */
  #restore(index: LogIndex, restore: () => Promise<void>): Promise<void> {
    const { state, requestAdvance, fail } = this.#context;
    this.#applier.pause();
    this.#restoring = this.#restoring
      .then(async () => {
        state.stepReplica({ type: "restore-started" });
        await restore();
        await this.#listener.onRestored(index);
        state.stepReplica({ type: "restored" });
        this.#applier.resume();
        requestAdvance();
      })
      .catch(fail);
    return this.#restoring;
  }
}
