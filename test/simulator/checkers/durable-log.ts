/**
 * Tracks which log entries, term, vote and snapshots are durable on a node's disk. It observes the writes and flushes
 * of the node, so that a bug in the node can't mislead the checkers.
 */

import type { Disk, DiskFile } from "../../../src/base/environment.ts";
import { type Configuration, decodeConfiguration, EMPTY_CONFIGURATION, EntryKind } from "../../../src/raft/index.ts";
import { decodeRecords, type EntryId, FRAME_HEADER_BYTES, type WalEntry } from "../../../src/storage/wal-format.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { type DurableSnapshot, DurableSnapshots } from "./durable-snapshots.ts";

/** The persistent state of a server after a restart. */
export interface DurableState {
  /** The last index that the snapshot covers; 0 without a snapshot. */
  readonly snapshotIndex: number;
  /** True if the log continues where the snapshot ends. Otherwise a restart discards the log. */
  readonly isLogContinuous: boolean;
  /** The terms of the entries after the snapshot. */
  readonly terms: readonly number[];
  readonly term: number;
  readonly votedFor: string | null;
}

export interface DurableLogOptions {
  readonly cluster: string;
  /** Called when a new snapshot has become durable. */
  onSnapshot(snapshot: DurableSnapshot): void;
  /** Called when an entry was removed that no durable snapshot covers. */
  onEntryLost(index: number): void;
}

type LogRecord =
  | { readonly type: "reset"; readonly to: EntryId }
  | { readonly type: "entry"; readonly entry: WalEntry }
  | { readonly type: "state"; readonly term: number; readonly votedFor: string | null };

/** The records of one write. */
interface DurableFrame {
  /** The file of the log segment that contains the frame. */
  readonly path: string;
  readonly offset: number;
  readonly records: readonly LogRecord[];
}

interface DurableEntry {
  readonly term: number;
  /** The file of the log segment that contains the entry. */
  readonly path: string;
  /** Null unless the entry is a configuration. */
  readonly configuration: Configuration | null;
}

const SEGMENT_PATH = /\/wal-\d+\.log$/;
const LOG_START: EntryId = { index: 0, term: 0 };
const UNKNOWN_TERM = -1;

/** The log that results from a sequence of frames. */
class ReplayedLog {
  /** The entry just before the first entry of the log. */
  base: EntryId = LOG_START;
  lastIndex = 0;
  term = 0;
  votedFor: string | null = null;
  readonly entries = new Map<number, DurableEntry>();
  readonly #frames: DurableFrame[] = [];

  get end(): EntryId {
    return { index: this.lastIndex, term: this.entries.get(this.lastIndex)?.term ?? this.base.term };
  }

  copy(): ReplayedLog {
    const { base, lastIndex, term, votedFor } = this;
    const copy = Object.assign(new ReplayedLog(), { base, lastIndex, term, votedFor });
    for (const [index, entry] of this.entries) copy.entries.set(index, entry);
    copy.#frames.push(...this.#frames);
    return copy;
  }

  /** Returns the log without a segment that was deleted. `base` is the entry before the oldest remaining segment. */
  withoutSegment(path: string, base: EntryId): ReplayedLog {
    const log = Object.assign(new ReplayedLog(), { base, lastIndex: base.index });
    for (const frame of this.#frames) if (frame.path !== path) log.replay(frame);
    return Object.assign(log, { term: this.term, votedFor: this.votedFor });
  }

  replay(frame: DurableFrame): void {
    this.#frames.push(frame);
    for (const record of frame.records) {
      if (record.type === "state") {
        this.term = record.term;
        this.votedFor = record.votedFor;
      } else if (record.type === "reset") {
        this.entries.clear();
        this.base = record.to;
        this.lastIndex = record.to.index;
      } else this.#append(record.entry, frame.path);
    }
  }

  /** Returns true if the log contains the given entry, or starts right after that entry. */
  continuesAfter({ index, term }: EntryId): boolean {
    if (index === 0) return this.base.index === 0;
    return this.entries.get(index)?.term === term || (this.base.index === index && this.base.term === term);
  }

  #append({ index, term, kind, data }: WalEntry, path: string): void {
    for (let replaced = index; replaced <= this.lastIndex; replaced++) this.entries.delete(replaced);
    if (index <= this.base.index) this.base = { index: index - 1, term: UNKNOWN_TERM };
    const configuration = kind === EntryKind.configuration ? decodeConfiguration(data) : null;
    this.entries.set(index, { term, path, configuration });
    this.lastIndex = index;
  }
}

/** A state that a restart might find, with the log that it results from. */
interface PossibleState {
  readonly state: DurableState;
  readonly log: ReplayedLog;
}

export class DurableLog {
  readonly #options: DurableLogOptions;
  readonly #snapshots: DurableSnapshots;
  #log = new ReplayedLog();
  #disk = new MemoryDisk();
  #foundingConfiguration = EMPTY_CONFIGURATION;
  /** For the path of each segment, the entry just before the first entry of the segment. */
  readonly #segmentBases = new Map<string, EntryId>();
  /** A segment that a restart has begun. Its base depends on the unflushed frames that the restart has found. */
  #segmentOfRecovery: string | null = null;
  /** Written but not flushed, oldest first. */
  #unsyncedFrames: DurableFrame[] = [];
  /** Unsynced frames whose flush has failed. */
  readonly #failedFrames = new Set<DurableFrame>();
  #possibleStates: readonly PossibleState[] = [recover(new ReplayedLog(), LOG_START)];
  #isRecovered = false;

  constructor(options: DurableLogOptions = { cluster: "", onSnapshot: () => {}, onEntryLost: () => {} }) {
    this.#options = options;
    this.#snapshots = new DurableSnapshots(options.cluster, (snapshot) => options.onSnapshot(snapshot));
  }

  get term(): number {
    return this.#log.term;
  }

  get votedFor(): string | null {
    return this.#log.votedFor;
  }

  /** The oldest entry of the log, even if a snapshot covers it. */
  get firstIndex(): number {
    return this.#log.base.index + 1;
  }

  get lastIndex(): number {
    const { index } = this.#snapshot;
    return this.#isContinuous ? Math.max(this.#log.lastIndex, index) : index;
  }

  get lastTerm(): number {
    const { lastIndex } = this;
    const { index, term } = this.#snapshot;
    return lastIndex === index ? term : (this.#log.entries.get(lastIndex)?.term ?? 0);
  }

  /**
   * True if whole segments contain only entries that a new leader has overwritten. The node deletes these segments only
   * when its log has grown past them again.
   */
  get hasSegmentsPastEnd(): boolean {
    return this.#disk.paths().some((path) => (this.#segmentBases.get(path)?.index ?? 0) > this.#log.lastIndex);
  }

  /** The newest durable configuration, in the log or in the snapshot. */
  get configuration(): Configuration {
    const snapshot = this.#snapshots.newest;
    if (this.#isContinuous) {
      for (let index = this.#log.lastIndex; index > (snapshot?.index ?? 0); index--) {
        const configuration = this.#log.entries.get(index)?.configuration;
        if (configuration != null) return configuration;
      }
    }
    return snapshot?.configuration ?? this.#foundingConfiguration;
  }

  /** Returns true if the log contains the entry, or a snapshot covers it. */
  contains(index: number, term: number): boolean {
    if (index <= this.#snapshot.index) return true;
    return this.#isContinuous && this.#log.entries.get(index)?.term === term;
  }

  /** The states that a restart might find: everything that was flushed, and any number of the writes after it. */
  get possibleStates(): readonly DurableState[] {
    return this.#possibleStates.map(({ state }) => state);
  }

  /**
   * Works out the states that the next restart might find. If the process has exited before `recovered` was called, it
   * has changed nothing, so the earlier states still apply.
   */
  processExited(): void {
    if (this.#isRecovered) this.#possibleStates = this.#findPossibleStates();
    this.#isRecovered = false;
    this.#unsyncedFrames = [];
  }

  /**
   * Called when a node has restarted with this state, and has made it durable.
   *
   * @param foundingConfiguration the members with which the cluster was founded
   * @returns false if the disk cannot have contained this state
   */
  recovered(state: DurableState, foundingConfiguration: Configuration): boolean {
    const text = JSON.stringify(state);
    const match = this.#possibleStates.find((possible) => JSON.stringify(possible.state) === text);
    if (match !== undefined) this.#log = match.log.copy();
    if (this.#segmentOfRecovery !== null) this.#segmentBases.set(this.#segmentOfRecovery, this.#log.end);
    this.#segmentOfRecovery = null;
    this.#snapshots.update(this.#disk);
    this.#foundingConfiguration = foundingConfiguration;
    this.#unsyncedFrames = [];
    this.#isRecovered = true;
    return match !== undefined;
  }

  /** Returns a disk that forwards every operation to `disk` and observes it. */
  observe(disk: MemoryDisk): Disk {
    this.#disk = disk;
    return {
      makeFolder: (path) => disk.makeFolder(path),
      list: (path) => disk.list(path),
      open: async (path, mode) => {
        const file = await disk.open(path, mode);
        return SEGMENT_PATH.test(path) ? this.#observeSegment(file, path) : file;
      },
      rename: (from, to) => disk.rename(from, to),
      remove: async (path) => {
        await disk.remove(path);
        if (SEGMENT_PATH.test(path) && this.#disk === disk) this.#segmentRemoved(path);
      },
      syncFolder: async (path) => {
        await disk.syncFolder(path);
        if (this.#disk === disk) this.#snapshots.update(disk);
      },
      lock: (path) => disk.lock(path),
    };
  }

  get #snapshot(): EntryId {
    return this.#snapshots.newest ?? LOG_START;
  }

  /** True if the log continues where the snapshot ends. Otherwise a restart would discard the log. */
  get #isContinuous(): boolean {
    return this.#log.continuesAfter(this.#snapshot);
  }

  #observeSegment(file: DiskFile, path: string): DiskFile {
    return {
      size: () => file.size(),
      read: (offset, length) => file.read(offset, length),
      truncate: async (length) => {
        await file.truncate(length);
        // The node truncates the file to remove a frame that did not fit on a full disk.
        this.#unsyncedFrames = this.#unsyncedFrames.filter((frame) => frame.path !== path || frame.offset < length);
      },
      close: () => file.close(),
      write: async (offset, chunks) => {
        if (offset === 0) this.#segmentBases.set(path, this.#log.end);
        if (offset === 0 && !this.#isRecovered) this.#segmentOfRecovery = path;
        for (const chunk of chunks) {
          // Skips the header at offset 0, which only repeats what older segments contain. Also skips chunks of zeros,
          // which reserve space for later frames.
          if (offset > 0 && chunk.some((byte) => byte !== 0)) this.#unsyncedFrames.push(readFrame(path, offset, chunk));
        }
        await file.write(offset, chunks);
      },
      sync: async (expectedPath) => {
        const frames = this.#unsyncedFrames.filter((frame) => frame.path === path);
        try {
          await file.sync(expectedPath);
        } catch (error) {
          // A later flush does not make these frames durable (cockroach#37102), but a restart might still find them.
          for (const frame of frames) this.#failedFrames.add(frame);
          throw error;
        }
        const synced = frames.filter((frame) => !this.#failedFrames.has(frame));
        for (const frame of synced) this.#log.replay(frame);
        this.#unsyncedFrames = this.#unsyncedFrames.filter((frame) => !synced.includes(frame));
      },
    };
  }

  #segmentRemoved(path: string): void {
    const { index: covered } = this.#snapshot;
    for (const [index, entry] of this.#log.entries) {
      if (entry.path === path && index > covered && this.#isContinuous) this.#options.onEntryLost(index);
    }
    this.#segmentBases.delete(path);
    const [oldest = ""] = [...this.#segmentBases.keys()].sort();
    this.#log = this.#log.withoutSegment(path, this.#segmentBases.get(oldest) ?? this.#log.base);
  }

  #findPossibleStates(): PossibleState[] {
    const snapshots = [this.#snapshot, ...this.#snapshots.findUnsynced(this.#disk)];
    const logs = [this.#log.copy()];
    for (const frame of this.#unsyncedFrames) {
      const next = (logs.at(-1) ?? this.#log).copy();
      next.replay(frame);
      logs.push(next);
    }
    return logs.flatMap((log) => snapshots.map((snapshot) => recover(log, snapshot)));
  }
}

/** Combines a log and a snapshot as a restart does. */
function recover(log: ReplayedLog, snapshot: EntryId): PossibleState {
  // If the snapshot has a newer term than the log, the server has reached that term, but has not voted in it.
  const { term, votedFor } = snapshot.term > log.term ? { term: snapshot.term, votedFor: null } : log;
  const terms: number[] = [];
  const isLogContinuous = log.continuesAfter(snapshot);
  for (let index = snapshot.index + 1; isLogContinuous && index <= log.lastIndex; index++) {
    terms.push(log.entries.get(index)?.term ?? UNKNOWN_TERM);
  }
  return { state: { snapshotIndex: snapshot.index, isLogContinuous, terms, term, votedFor }, log };
}

function readFrame(path: string, offset: number, bytes: Uint8Array): DurableFrame {
  const records: LogRecord[] = [];
  decodeRecords(bytes.subarray(FRAME_HEADER_BYTES), {
    reset: (index, term) => void records.push({ type: "reset", to: { index, term } }),
    entry: (entry) => void records.push({ type: "entry", entry: { ...entry, data: entry.data.slice() } }),
    state: ({ term, votedFor }) => void records.push({ type: "state", term, votedFor }),
  });
  return { path, offset, records };
}
