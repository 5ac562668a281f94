/** Reads entries from the files of an open log, while others are appended and old segments are deleted. */

import { ConclaveError } from "../base/errors.ts";
import { type DataFolder, diskFailed } from "./files.ts";
import {
  decodeRecords,
  FRAME_HEADER_BYTES,
  missingBytes,
  type RecordHandler,
  readFrame,
  segmentError,
  segmentPath,
  type WalEntry,
} from "./wal-format.ts";
import type { Extent, FramePosition, WalIndex } from "./wal-index.ts";

const READ_BYTES = 256 * 1024;

/** The entries to read; see `Wal.read`. */
export interface ReadRange {
  readonly from: number;
  readonly through: number;
  readonly maxBytes: number;
  readonly termAt: (index: number) => number | null;
}

/** @throws ConclaveError `COMPACTED`, `DATA_CORRUPT`, `DISK_FAILED` */
export async function readEntries(data: DataFolder, index: WalIndex, range: ReadRange): Promise<WalEntry[]> {
  const { folder } = data;
  const { from, termAt } = range;
  const start = index.find(from);
  const term = termAt(from);
  const collector = new EntryCollector(range);
  try {
    if (start !== null) await readFrom(data, index, start, collector);
  } catch (error) {
    if (index.isCompacted(from)) throw compacted(from);
    throw error instanceof ConclaveError ? error : diskFailed(`The log in ${folder} can't be read`, error);
  }
  if (collector.entries.length > 0) return collector.entries;
  if (index.isCompacted(from)) throw compacted(from);
  // The entry was overwritten during the read.
  if (termAt(from) !== term) return [];
  const { segment, offset } = start ?? { segment: index.newestSegment, offset: 0 };
  throw segmentError(folder, segment, offset, `entry ${from} is missing`);
}

const compacted = (index: number): ConclaveError =>
  new ConclaveError("COMPACTED", `Entry ${index} is no longer in the log: a snapshot has replaced it.`);

async function readFrom(
  data: DataFolder,
  index: WalIndex,
  start: FramePosition,
  collector: EntryCollector,
): Promise<void> {
  for (let { segment } = start; segment <= index.newestSegment && !collector.isDone; segment++) {
    const extent = index.extentOf(segment);
    if (extent === null) return; // The segment was dropped during the read.
    await readSegment(data, segment === start.segment ? { ...extent, start: start.offset } : extent, collector);
  }
}

async function readSegment(
  { disk, folder, salt }: DataFolder,
  { segment, start, end }: Extent,
  collector: EntryCollector,
): Promise<void> {
  const file = await disk.open(segmentPath(folder, segment), "reading");
  try {
    let at = start;
    let readBytes = READ_BYTES;
    while (at < end && !collector.isDone) {
      const length = Math.min(readBytes, end - at);
      const bytes = await file.read(at, length);
      let offset = 0;
      for (let frame = readFrame(salt, bytes, 0); frame !== null; frame = readFrame(salt, bytes, offset)) {
        try {
          decodeRecords(frame.body, collector);
        } catch (error) {
          throw segmentError(folder, segment, at + offset, error);
        }
        offset = frame.end;
        if (collector.isDone) return;
      }
      if (offset === 0 && (bytes.byteLength < length || length === end - at)) {
        throw segmentError(folder, segment, at, "the checksum does not match");
      }
      // If no frame is complete in these bytes, read more of them.
      readBytes =
        offset > 0 ? READ_BYTES : Math.max(bytes.byteLength * 2, bytes.byteLength + missingBytes(salt, bytes, 0));
      at += offset;
    }
  } finally {
    await file.close();
  }
}

/** Collects the wanted entries, and skips those that were overwritten. */
class EntryCollector implements RecordHandler {
  readonly entries: WalEntry[] = [];
  readonly #range: ReadRange;
  #bytes = 0;
  #isFull = false;

  constructor(range: ReadRange) {
    this.#range = range;
  }

  get isDone(): boolean {
    return this.#isFull || this.#next > this.#range.through;
  }

  get #next(): number {
    return this.#range.from + this.entries.length;
  }

  entry(entry: WalEntry): void {
    const { maxBytes, termAt } = this.#range;
    if (this.isDone || entry.index !== this.#next || entry.term !== termAt(entry.index)) return;
    this.#bytes += entry.data.byteLength + FRAME_HEADER_BYTES;
    this.#isFull = this.#bytes > maxBytes && this.entries.length > 0;
    if (!this.#isFull) this.entries.push(entry);
  }

  state(): void {}

  reset(): void {}
}
