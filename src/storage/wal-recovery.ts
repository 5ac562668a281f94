/**
 * Opens the log after a restart: reads all segments, oldest first, and passes their records to a handler.
 *
 * **Torn write.** A crash can leave the last frame of the newest segment incomplete. That frame was never reported as
 * durable. It is truncated, and the log continues at its offset.
 *
 * **Damage.** Any other invalid frame was durable once. The log does not open, and the error names file and offset.
 *
 * A frame is written only after the previous one is durable. So an invalid frame before a valid one is damage, and an
 * invalid frame at the end is a torn write. `Wal.close` adds an empty last frame, so that damage to the final records
 * is not mistaken for a torn write.
 */

import type { DiskFile } from "../base/environment.ts";
import { type DataFolder, isNoSpaceError, missingFileError, replaceFile } from "./files.ts";
import {
  decodeRecords,
  decodeSegmentHeader,
  encodeSegmentHeader,
  hasLaterFrame,
  type LogHandler,
  type RecordHandler,
  readFrame,
  type SegmentHeader,
  type SegmentStart,
  segmentError,
  segmentNumbers,
  segmentPath,
  type WalFrame,
} from "./wal-format.ts";
import { WalIndex } from "./wal-index.ts";

export interface RecoveredLog {
  readonly index: WalIndex;
  /** The newest segment, open for writing; null if the log is empty. */
  readonly file: DiskFile | null;
  /** The size of the torn write that was truncated; 0 if there was none. */
  readonly tornBytes: number;
  /** Whether the last frame has records, so that closing the log has to write an empty frame. */
  readonly needsEndFrame: boolean;
}

/**
 * @param recorded see `SegmentRecord`
 * @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW`, or what the disk throws
 */
export async function recoverLog(data: DataFolder, recorded: number, handler: LogHandler): Promise<RecoveredLog> {
  const { disk, folder } = data;
  const numbers = segmentNumbers(await disk.list(folder));
  const missing = missingSegment(numbers, recorded);
  if (missing !== null) throw missingFileError(segmentPath(folder, missing));
  const index = new WalIndex();
  let newest: { readonly file: DiskFile; readonly scan: SegmentScan } | null = null;
  try {
    for (const segment of numbers) {
      const start = index.newestSegment === 0 ? null : index.nextSegmentStart;
      const expected = { folder, segment, start, recorded, isNewest: segment === numbers.at(-1) };
      const file = await disk.open(segmentPath(folder, segment), "existing");
      const scan = await recoverSegment(data, expected, file, index, handler);
      if (scan === null) continue;
      await newest?.file.close();
      newest = { file, scan };
    }
  } catch (error) {
    await newest?.file.close().catch(() => {});
    throw error;
  }
  if (newest === null) return { index, file: null, tornBytes: 0, needsEndFrame: false };
  const { file, scan } = newest;
  const needsEndFrame = (scan.frames.at(-1)?.body.byteLength ?? 0) > 0;
  return { index, file, tornBytes: scan.tornBytes, needsEndFrame };
}

/**
 * Replaces the newest segment by a copy, if the log was not closed. An earlier process that still has the segment open
 * then writes into a deleted file, and not over the frames of this process. Skips the copy on a full disk, because the
 * node has to start there too.
 */
export async function detachNewestSegment({ disk, folder }: DataFolder, log: RecoveredLog): Promise<RecoveredLog> {
  const { file, index, needsEndFrame } = log;
  if (file === null || !needsEndFrame) return log;
  const path = segmentPath(folder, index.newestSegment);
  const content = await file.read(0, index.end).finally(() => file.close());
  await replaceFile(disk, path, content).catch(async (error: unknown) => {
    if (!isNoSpaceError(error)) throw error;
    await disk.syncFolder(folder); // The copy might have been renamed already.
  });
  return { ...log, file: await disk.open(path, "existing") };
}

/** Deletes an unfinished segment, closes its file and returns null. For any other segment, the file stays open. */
async function recoverSegment(
  data: DataFolder,
  expected: ExpectedSegment,
  file: DiskFile,
  index: WalIndex,
  handler: LogHandler,
): Promise<SegmentScan | null> {
  const { disk, folder, salt } = data;
  const { segment, isNewest } = expected;
  try {
    const bytes = await file.read(0, await file.size());
    const scan = scanSegment(salt, bytes, expected);
    if (scan !== null) {
      if (scan.damage !== null) throw segmentError(folder, segment, scan.end, scan.damage);
      replaySegment(folder, scan, index, handler);
    }
    if (isNewest) handler.end?.();
    if (scan === null) {
      await file.close();
      await disk.remove(segmentPath(folder, segment));
      await disk.syncFolder(folder);
      return null;
    }
    if (isNewest && !disk.isAppendOnly) await rewriteLastFrame(data, file, bytes, scan);
    return scan;
  } catch (error) {
    await file.close().catch(() => {});
    throw error;
  }
}

function replaySegment(
  folder: string,
  { header, headerBytes, frames }: SegmentScan,
  index: WalIndex,
  handler: LogHandler,
): void {
  const { segment, base, state } = header;
  let offset = 0;
  try {
    if (index.newestSegment === 0) {
      handler.base(base.index, base.term);
      if (state !== null) handler.state(state);
    }
    index.beginSegment(header, headerBytes);
    const both = toBoth(index, handler);
    for (const frame of frames) {
      offset = frame.offset;
      index.beginFrame(offset);
      decodeRecords(frame.body, both);
      index.endFrame(frame.end);
    }
  } catch (error) {
    // The record can't be decoded, or the handler rejects it.
    throw segmentError(folder, segment, offset, error);
  }
}

const toBoth = (first: RecordHandler, second: RecordHandler): RecordHandler => ({
  reset: (index, term) => {
    first.reset(index, term);
    second.reset(index, term);
  },
  entry: (entry) => {
    first.entry(entry);
    second.entry(entry);
  },
  state: (state) => {
    first.state(state);
    second.state(state);
  },
});

/**
 * Makes the last frame durable. If the previous process was killed, or its flush failed, the frame might exist only in
 * the cache of the operating system. After a failed flush, another flush can report success without writing anything,
 * so the frame is written again first.
 */
async function rewriteLastFrame(
  { disk, folder }: DataFolder,
  file: DiskFile,
  bytes: Uint8Array,
  { frames, end }: SegmentScan,
): Promise<void> {
  if (bytes.byteLength > end) await file.truncate(end);
  const lastFrame = frames.at(-1)?.offset ?? 0;
  await file.write(lastFrame, [bytes.subarray(lastFrame, end)]);
  await file.sync();
  await disk.syncFolder(folder);
}

/**
 * Returns the number of a missing segment; null if the segments have no gap, and reach the recorded segment.
 *
 * @param recorded see `SegmentRecord`
 */
export function missingSegment(numbers: readonly number[], recorded: number): number | null {
  const before = numbers.find((number, i) => i + 1 < numbers.length && numbers[i + 1] !== number + 1);
  if (before !== undefined) return before + 1;
  return (numbers.at(-1) ?? 0) < recorded ? recorded : null;
}

/** The properties that a segment must have. */
export interface ExpectedSegment {
  readonly folder: string;
  readonly segment: number;
  /** The state of the log after the previous segment; null for the oldest segment. */
  readonly start: SegmentStart | null;
  /** The segments up to this number were complete once; see `SegmentRecord`. */
  readonly recorded: number;
  /** Only the newest segment can end in a torn write. */
  readonly isNewest: boolean;
}

export interface SegmentScan {
  readonly header: SegmentHeader;
  readonly headerBytes: number;
  /** All frames up to the first invalid one. */
  readonly frames: readonly WalFrame[];
  /** The offset after the last valid frame. */
  readonly end: number;
  /** The number of bytes after `end`. Zeros at the end of the file do not count, because they are reserved space. */
  readonly tornBytes: number;
  /** Why the bytes after `end` are damage; null if they are a torn write, or if there are none. */
  readonly damage: string | null;
}

/**
 * Finds the valid frames of a segment. Changes nothing.
 *
 * @returns null if the segment is unfinished: a crash has interrupted its creation, and it holds no frames
 * @throws ConclaveError `DATA_CORRUPT` if the header is invalid, `DATA_TOO_NEW`
 */
export function scanSegment(salt: number, bytes: Uint8Array, expected: ExpectedSegment): SegmentScan | null {
  const { folder, segment, start, isNewest } = expected;
  const decoded = decodeHeader(salt, bytes, expected);
  if (decoded === null) {
    if (isUnfinished(salt, bytes, expected)) return null;
    throw segmentError(folder, segment, 0, "the header is damaged or belongs to another log");
  }
  const { header, end: headerBytes } = decoded;
  if (header.segment !== segment || (start !== null && !isSameStart(header, start))) {
    throw segmentError(folder, segment, 0, "the segment does not continue the previous one");
  }
  const frames: WalFrame[] = [];
  let next = header.firstFrame;
  let end = headerBytes;
  for (let frame = readFrame(salt, bytes, end); frame?.number === next; frame = readFrame(salt, bytes, end)) {
    frames.push(frame);
    next++;
    end = frame.end;
  }
  const tornBytes = lengthWithoutZeros(bytes, end) - end;
  const isDamaged = tornBytes > 0 && (!isNewest || hasLaterFrame(salt, bytes, end, next));
  const damage = isDamaged ? "the checksum does not match, and valid data follows" : null;
  return { header, headerBytes, frames, end, tornBytes, damage };
}

function decodeHeader(salt: number, bytes: Uint8Array, { folder, segment }: ExpectedSegment) {
  try {
    return decodeSegmentHeader(salt, bytes);
  } catch (error) {
    throw segmentError(folder, segment, 0, error);
  }
}

function lengthWithoutZeros(bytes: Uint8Array, from: number): number {
  let length = bytes.byteLength;
  while (length > from && bytes[length - 1] === 0) length--;
  return length;
}

const EMPTY_LOG: SegmentStart = { firstFrame: 1, base: { index: 0, term: 0 }, state: null };

/**
 * Whether a crash has interrupted the creation of this segment. Such a file is at most as long as a header, because the
 * first frame is written only after the header is durable. The only segment of a compacted log is never unfinished,
 * because older segments are deleted only after it is complete.
 */
function isUnfinished(
  salt: number,
  bytes: Uint8Array,
  { segment, start, recorded, isNewest }: ExpectedSegment,
): boolean {
  if (!isNewest || segment <= recorded || (start === null && segment !== 1)) return false;
  return bytes.byteLength <= encodeSegmentHeader(salt, { segment, ...(start ?? EMPTY_LOG) }).byteLength;
}

const isSameStart = (a: SegmentStart, b: SegmentStart): boolean =>
  a.firstFrame === b.firstFrame &&
  a.base.index === b.base.index &&
  a.base.term === b.base.term &&
  a.state?.term === b.state?.term &&
  a.state?.votedFor === b.state?.votedFor &&
  a.state?.commitIndex === b.state?.commitIndex;
