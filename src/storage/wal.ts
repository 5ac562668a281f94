/**
 * The durable log of a node (write-ahead log): entries, term, vote and commit index.
 *
 * Appends that arrive during a flush are written together with the next one (group commit). Nothing is overwritten in
 * place: an entry at an index that the log already has replaces the older entry and discards all after it. The oldest
 * segments are deleted once a snapshot covers them.
 *
 * See `wal-format.ts` for the file format, and `wal-recovery.ts` for the handling of torn writes.
 */

import { Histogram } from "../base/codec/prometheus.ts";
import type { Clock, Disk, DiskFile } from "../base/environment.ts";
import { ConclaveError, hasCode } from "../base/errors.ts";
import {
  type DataFolder,
  diskFailed,
  diskFull,
  isNoSpaceError,
  isNotFoundError,
  missingFileError,
  removeIfExists,
  toDiskError,
} from "./files.ts";
import {
  batchBytes,
  encodeFrame,
  encodeSegmentHeader,
  type LogHandler,
  type SegmentRecord,
  segmentName,
  segmentPath,
  visitRecords,
  type WalBatch,
  type WalEntry,
} from "./wal-format.ts";
import type { WalIndex } from "./wal-index.ts";
import { readEntries } from "./wal-read.ts";
import { detachNewestSegment, type RecoveredLog, recoverLog } from "./wal-recovery.ts";

export interface WalOptions {
  /** The log starts a new segment when the current segment reaches this size. */
  readonly maxSegmentBytes: number;
  /**
   * How much space is reserved at a time for small frames. A flush is faster if the file does not grow, since only the
   * data has to be written, and not the file's new size.
   */
  readonly reserveBytes: number;
  /** The salt of the checksums: differs between nodes, and is the same at every start of a node. */
  readonly salt: number;
  readonly clock: Pick<Clock, "nowMs" | "setTimer">;
  /** Records which segment is the newest. Without it, the loss of that segment goes unnoticed. */
  readonly record?: SegmentRecord;
  /** Whether an earlier process might still have the log open. Default: false. */
  readonly mayHaveOtherWriter?: boolean;
  /** Called when appends start to wait for disk space, and when they no longer do. */
  readonly onFull?: (isFull: boolean) => void;
}

/** Appends are combined into one frame up to this size. A larger frame would delay the first appends in it. */
const MAX_FRAME_BYTES = 4 * 1024 * 1024;
/** A good value for `reserveBytes`. Writing it takes less than a millisecond, and it can hold hundreds of frames. */
export const RESERVE_BYTES = 256 * 1024;
/** Space is reserved only after frames up to this size. For larger frames, reserving costs more time than it saves. */
const MAX_SMALL_FRAME_BYTES = 16 * 1024;
const DISK_FULL_RETRY_MS = 500;

interface PendingAppend {
  readonly batch: WalBatch;
  resolve(): void;
  reject(error: ConclaveError): void;
}

export class Wal {
  readonly #data: DataFolder;
  readonly #options: WalOptions;
  readonly #index: WalIndex;
  /** The size of the torn write that was truncated when the log was opened; 0 if there was none. */
  readonly tornBytes: number;
  /** How long flushes of the newest segment took, in seconds. */
  readonly flushSeconds = new Histogram(0.001, 14);
  /** The newest segment; null once the log is closed. */
  #file: DiskFile | null;
  /** A new segment whose header is not written yet, because the disk is full. */
  #pendingSegment: DiskFile | null = null;
  /** The newest segment has space up to this offset. */
  #reservedTo: number;
  /** The index of the most recently appended entry, durable or not. */
  #lastAppended: number;
  #pendingAppends: PendingAppend[] = [];
  #flushing: Promise<void> | null = null;
  #compacting: Promise<void> = Promise.resolve();
  /** The reason why appends are rejected; null while they are accepted. */
  #failure: ConclaveError | null = null;
  #isFull = false;
  #cancelRetry: () => void = () => {};
  /** Whether the last frame has records, so that `close` has to write an empty one. */
  #needsEndFrame: boolean;

  private constructor(data: DataFolder, options: WalOptions, { index, file, tornBytes, needsEndFrame }: RecoveredLog) {
    this.#data = data;
    this.#options = options;
    this.#index = index;
    this.#file = file;
    this.tornBytes = tornBytes;
    this.#needsEndFrame = needsEndFrame;
    this.#reservedTo = index.end;
    this.#lastAppended = index.nextSegmentStart.base.index;
  }

  /**
   * Opens the log in an existing folder, and passes its records to `handler`. Truncates a torn write.
   *
   * @throws ConclaveError `DATA_CORRUPT` with file and offset of other damage, `DATA_TOO_NEW`, `DISK_FAILED`,
   * `DISK_FULL` if there is no space for the first segment
   */
  static async open(disk: Disk, folder: string, options: WalOptions, handler: LogHandler): Promise<Wal> {
    const data = { disk, folder, salt: options.salt };
    const what = `The log in ${folder} can't be opened`;
    const recovering = recoverLog(data, options.record?.newestSegment ?? 0, handler);
    const ready = options.mayHaveOtherWriter ? recovering.then((log) => detachNewestSegment(data, log)) : recovering;
    const recovered = await ready.catch((error: unknown) => {
      throw toDiskError(error, what);
    });
    const wal = new Wal(data, options, recovered);
    try {
      if (recovered.file === null) await wal.#startSegment(1);
    } catch (error) {
      await wal.#pendingSegment?.close().catch(() => {});
      await disk.remove(segmentPath(folder, 1)).catch(() => {});
      throw toDiskError(error, what);
    }
    return wal;
  }

  /** The size of the log on the disk, with reserved space. */
  get bytes(): number {
    const { bytes, end } = this.#index;
    return bytes + Math.max(0, this.#reservedTo - end);
  }

  /** The names of the segments that are in use. */
  get files(): string[] {
    return this.#index.segmentsInUse.map(segmentName);
  }

  /** Estimates the size of the log after an entry; see `WalIndex.bytesAfter`. */
  bytesAfter(index: number): number {
    return this.#index.bytesAfter(index);
  }

  /** See `WalIndex.indexWithin`. */
  indexWithin(maxBytes: number): number {
    return this.#index.indexWithin(maxBytes);
  }

  /**
   * Appends a batch. The promise resolves when the batch is durable, in the order of the calls. On a full disk it waits
   * for space.
   *
   * @throws ConclaveError `DISK_FAILED`, also for every later call: after a failed flush, the content of the disk is
   * uncertain. `DATA_CORRUPT` if another program has deleted the log. `DISK_FULL` if the log is closed before there is
   * space. `DATA_LOCKED` if the lock is lost. `CLOSED`. RangeError if an entry would leave a gap
   */
  append(batch: WalBatch): Promise<void> {
    if (this.#failure !== null) return Promise.reject(this.#failure);
    try {
      this.#lastAppended = lastIndexAfter(batch, this.#lastAppended);
    } catch (error) {
      return Promise.reject(error);
    }
    return new Promise((resolve, reject) => {
      this.#pendingAppends.push({ batch, resolve, reject });
      this.#flushing ??= this.#flush();
    });
  }

  /**
   * Reads the entries from `from` through `through`: at least one, and no more than fit in `maxBytes` with their
   * overhead. Returns none if the first one is overwritten during the read.
   *
   * @param termAt returns the term of the valid entry at an index: the file may also hold entries that were overwritten
   * @throws ConclaveError `COMPACTED` if the first entry was deleted, `DATA_CORRUPT`, `DISK_FAILED`
   */
  read(from: number, through: number, maxBytes: number, termAt: (index: number) => number | null): Promise<WalEntry[]> {
    return readEntries(this.#data, this.#index, { from, through, maxBytes, termAt });
  }

  /**
   * Deletes the oldest segments that hold no entry after `through`, but never the newest segment. A snapshot that
   * covers the entry at `through` must be durable.
   *
   * @throws ConclaveError `DISK_FAILED`; the log stays usable, and the next call tries again. `CLOSED`
   */
  compact(through: number): Promise<void> {
    if (this.#failure !== null) return Promise.reject(this.#failure);
    this.#index.dropThrough(through);
    this.#compacting = this.#compacting.catch(() => {}).then(() => this.#deleteDropped());
    return this.#compacting;
  }

  /**
   * Waits for pending appends, and closes the files. Appends that wait for disk space fail. Unless the disk is full, it
   * writes an empty last frame, which proves that the previous frame was durable (see `wal-recovery.ts`).
   * @throws ConclaveError `DISK_FAILED`. Appends that were reported as durable are safe even then
   */
  async close(): Promise<void> {
    const isUsable = this.#failure === null;
    this.#failure ??= new ConclaveError("CLOSED", "The log is closed.");
    this.#cancelRetry();
    await this.#flushing;
    await this.#compacting.catch(() => {});
    try {
      try {
        if (isUsable && hasCode(this.#failure, "CLOSED")) await this.#finishSegment();
      } finally {
        await Promise.all([this.#pendingSegment?.close(), this.#file?.close()]);
      }
    } catch (error) {
      throw diskFailed(`The log in ${this.#data.folder} can't be closed`, error);
    } finally {
      this.#needsEndFrame = false;
      this.#pendingSegment = null;
      this.#file = null;
    }
  }

  async #flush(): Promise<void> {
    // Waits for a microtask, so that all appends of this turn share the first frame.
    await Promise.resolve();
    while (this.#pendingAppends.length > 0) {
      const group = this.#takeGroup();
      try {
        await this.#writeWithRetry(group.map(({ batch }) => batch));
        for (const append of group) append.resolve();
      } catch (error) {
        const path = segmentPath(this.#data.folder, this.#index.newestSegment);
        const failure = toWriteError(error, path);
        if (failure.code !== "DISK_FULL") this.#failure = failure;
        for (const append of [...group, ...this.#pendingAppends]) append.reject(failure);
        this.#pendingAppends = [];
      }
    }
    this.#flushing = null;
  }

  /** Removes the oldest pending appends that fit in one frame, at least one. */
  #takeGroup(): PendingAppend[] {
    let bytes = 0;
    const end = this.#pendingAppends.findIndex(({ batch }, i) => {
      bytes += batchBytes(batch);
      return i > 0 && bytes > MAX_FRAME_BYTES;
    });
    return this.#pendingAppends.splice(0, end < 0 ? Number.POSITIVE_INFINITY : end);
  }

  /** Writes a frame. On a full disk, tries again until there is space or the log is closed. */
  async #writeWithRetry(batches: readonly WalBatch[]): Promise<void> {
    for (;;) {
      try {
        await this.#write(batches);
        this.#setFull(false);
        return;
      } catch (error) {
        if (!hasCode(error, "DISK_FULL")) throw error;
        this.#setFull(true);
        await this.#waitForRetry();
        if (this.#failure !== null) throw error;
      }
    }
  }

  #setFull(isFull: boolean): void {
    if (isFull !== this.#isFull) this.#options.onFull?.(isFull);
    this.#isFull = isFull;
  }

  #waitForRetry(): Promise<void> {
    if (this.#failure !== null) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = this.#options.clock.setTimer(DISK_FULL_RETRY_MS, resolve);
      this.#cancelRetry = () => {
        timer.cancel();
        resolve();
      };
    });
  }

  /** Leaves the segment as it is if the lock is lost, because the segment might belong to another process now. */
  async #finishSegment(): Promise<void> {
    try {
      if (this.#needsEndFrame) await this.#writeEndFrame();
      if (this.#file !== null) await this.#releaseReserved(this.#file);
    } catch (error) {
      if (!hasCode(error, "DATA_LOCKED")) throw error;
    }
  }

  async #writeEndFrame(): Promise<void> {
    try {
      await this.#write([]);
    } catch (error) {
      if (!hasCode(error, "DISK_FULL") && !isNotFoundError(error)) throw error;
    }
  }

  /** Writes a frame and makes it durable. @throws ConclaveError `DISK_FULL`, and then nothing has changed */
  async #write(batches: readonly WalBatch[]): Promise<void> {
    const index = this.#index;
    const { clock, maxSegmentBytes, record } = this.#options;
    if (index.end >= maxSegmentBytes) await this.#startSegment(index.newestSegment + 1);
    if (record && record.newestSegment < index.newestSegment) await record.storeNewestSegment(index.newestSegment);
    const file = this.#file;
    if (file === null) throw new Error("the log is closed");
    const { end } = index;
    const frame = encodeFrame(this.#options.salt, index.nextFrame, batches);
    await this.#writeIfSpace(file, end, frame);
    await this.#reserveAfter(file, end + frame.byteLength, frame.byteLength);
    const path = segmentPath(this.#data.folder, index.newestSegment);
    const startMs = clock.nowMs();
    await file.sync(path);
    index.beginFrame(end);
    this.flushSeconds.observe((clock.nowMs() - startMs) / 1_000);
    for (const batch of batches) visitRecords(batch, index);
    index.endFrame(end + frame.byteLength);
    this.#needsEndFrame = true;
  }

  /**
   * Reserves more space after a small frame, if the reserved space is used up. It writes zeros, which are not a valid
   * frame.
   */
  async #reserveAfter(file: DiskFile, end: number, frameBytes: number): Promise<void> {
    const { reserveBytes, maxSegmentBytes } = this.#options;
    const bytes = Math.min(reserveBytes, maxSegmentBytes - end);
    if (end <= this.#reservedTo || frameBytes > MAX_SMALL_FRAME_BYTES || bytes <= 0) return;
    try {
      await file.write(end, [new Uint8Array(bytes)]);
      this.#reservedTo = end + bytes;
    } catch (error) {
      // If the disk is nearly full, reserves nothing, because the remaining space is needed for frames.
      if (!isNoSpaceError(error)) throw error;
      await file.truncate(end);
    }
  }

  /** Truncates reserved space. A crash can undo that, which does no harm. */
  async #releaseReserved(file: DiskFile): Promise<void> {
    const { end } = this.#index;
    if (this.#reservedTo > end) await file.truncate(end);
    this.#reservedTo = end;
  }

  /** Creates a segment. It is used once its header and its name in the folder are durable. */
  async #startSegment(segment: number): Promise<void> {
    const { disk, folder, salt } = this.#data;
    const header = { segment, ...this.#index.nextSegmentStart };
    const bytes = encodeSegmentHeader(salt, header);
    this.#pendingSegment ??= await disk.open(segmentPath(folder, segment), "create").catch(throwDiskFull);
    const file = this.#pendingSegment;
    await this.#writeIfSpace(file, 0, bytes);
    await file.sync();
    await disk.syncFolder(folder);
    const previous = this.#file;
    if (previous !== null) await this.#releaseReserved(previous);
    this.#file = file;
    this.#pendingSegment = null;
    this.#index.beginSegment(header, bytes.byteLength);
    this.#reservedTo = bytes.byteLength;
    await previous?.close();
  }

  /** Writes all of the bytes, or truncates the partial write if the disk is full. @throws ConclaveError `DISK_FULL` */
  async #writeIfSpace(file: DiskFile, offset: number, bytes: Uint8Array): Promise<void> {
    try {
      await file.write(offset, [bytes]);
    } catch (error) {
      if (isNoSpaceError(error)) {
        await file.truncate(offset);
        this.#reservedTo = Math.min(this.#reservedTo, offset);
      }
      throwDiskFull(error);
    }
  }

  async #deleteDropped(): Promise<void> {
    const { disk, folder } = this.#data;
    for (let segment = this.#index.oldestDropped; segment !== null; segment = this.#index.oldestDropped) {
      if (this.#failure !== null) throw this.#failure;
      const path = segmentPath(folder, segment);
      try {
        await removeIfExists(disk, path); // An earlier attempt may have deleted it.
        // Makes each deletion durable before the next, so that a crash can't leave a gap between segments.
        await disk.syncFolder(folder);
      } catch (error) {
        throw diskFailed(`${path} can't be deleted`, error);
      }
      this.#index.forgetDropped();
    }
  }
}

function toWriteError(error: unknown, path: string): ConclaveError {
  if (hasCode(error, "DISK_FULL", "DATA_LOCKED")) return error;
  return isNotFoundError(error) ? missingFileError(path) : diskFailed(`A write to ${path} failed`, error);
}

function throwDiskFull(error: unknown): never {
  throw isNoSpaceError(error) ? diskFull("The log can't grow", error) : error;
}

/** Returns the index of the last entry after a batch. @throws RangeError if an entry leaves a gap */
function lastIndexAfter({ reset, entries }: WalBatch, lastBefore: number): number {
  let last = reset?.index ?? lastBefore;
  for (const { index } of entries) {
    if (index < 1 || index > last + 1) throw new RangeError(`entry ${index} would leave a gap after entry ${last}`);
    last = index;
  }
  return last;
}
