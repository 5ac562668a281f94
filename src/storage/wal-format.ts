/**
 * The format of the log. It consists of segments: `wal-0000000001.log`, `wal-0000000002.log` and so on. A segment is a
 * header, followed by frames. A frame holds the records of one write. Numbers are little-endian; a u53 is a safe integer in 8
 * bytes.
 *
 *     header  8 bytes "CONCLAVE", u32 format version, u32 length of the header, u53 number of the segment,
 *             u53 number of its first frame, u53 index and u53 term of the last entry before the segment,
 *             the current state without its first byte (if there is one), u32 CRC of the header
 *     frame   u32 CRC of the next three fields, u32 length of the records, u32 CRC of the records,
 *             u53 number of the frame (counted across segments), records
 *
 *     records:
 *     entry   u8 1, u8 kind, u53 index, u53 term, u32 length, data
 *     state   u8 2, u53 term, u53 commit index, u8 1 if the node has voted in this term, u32 length, votedFor
 *     reset   u8 3, u53 index, u53 term
 *
 * Since each header repeats the current state, the oldest segments can be deleted as soon as a snapshot covers their entries.
 *
 * The CRCs start from a salt that differs from node to node. So a frame of another log is invalid here, even if a user has
 * stored a copy of that log as a value.
 *
 * In every version of this format, the header starts with the same three fields and ends with its CRC.
 */

import { ByteReader, ByteWriter, utf8Length } from "../base/codec/bytes.ts";
import { crc32 } from "../base/codec/crc32.ts";
import type { ConclaveError } from "../base/errors.ts";
import { checkVersion, DAMAGE_ADVICE, dataError } from "./files.ts";

const FORMAT_VERSION = 1;
export const FRAME_HEADER_BYTES = 20;
const MAGIC = new TextEncoder().encode("CONCLAVE");
/** Magic, version and length of the header. */
const PREFIX_BYTES = MAGIC.length + 8;
const SEGMENT_NAME = /^wal-(\d{10})\.log$/;

/** Identifies an entry. Two logs that contain it are equal up to it (paper, 5.3). */
export interface EntryId {
  readonly index: number;
  readonly term: number;
}

export interface WalEntry extends EntryId {
  /** See `EntryKind` in `raft/`. */
  readonly kind: number;
  readonly data: Uint8Array;
}

/** The hard state: what a node must not forget besides its log (paper, Figure 2). */
export interface StoredState {
  readonly term: number;
  readonly votedFor: string | null;
  readonly commitIndex: number;
}

/** Records that are written atomically, in the order of the fields. */
export interface WalBatch {
  /** Discards the log. The next entry follows this position, which is the last entry of an installed snapshot. */
  readonly reset: EntryId | null;
  readonly entries: readonly WalEntry[];
  readonly state: StoredState | null;
}

/** Receives the records of a log in the order in which they were written. */
export interface RecordHandler {
  /** Discards all entries so far. The next entry follows this position. */
  reset(index: number, term: number): void;
  /** Replaces the entry at its index, if there is one, and discards all later ones. */
  entry(entry: WalEntry): void;
  state(state: StoredState): void;
}

/** Receives a whole log when it is opened. */
export interface LogHandler extends RecordHandler {
  /**
   * Called first, unless the log is empty, with the last entry before the oldest segment. Later records can overwrite
   * that entry and older ones.
   */
  base(index: number, term: number): void;
  /** Called after the last record, and before the log is repaired. If it throws, no file has changed. */
  end?(): void;
}

/** The state of the log at the start of a segment. */
export interface SegmentStart {
  readonly firstFrame: number;
  /** The last entry before the segment. */
  readonly base: EntryId;
  /** The term, vote and commit index; null if they were never written. */
  readonly state: StoredState | null;
}

export interface SegmentHeader extends SegmentStart {
  readonly segment: number;
}

/**
 * Keeps the number of the newest segment outside of the log, because a log that has lost its newest segments looks
 * complete. The number is stored after the segment is durable, and before the segment gets its first frame.
 */
export interface SegmentRecord {
  /** 0 until the log gets its first frame. */
  readonly newestSegment: number;
  /** Resolves when the number is durable. @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
  storeNewestSegment(segment: number): Promise<void>;
}

/** The sizes of the records, without the data of an entry, and without the name in a vote. */
const ENTRY_BYTES = 22;
const RESET_BYTES = 17;
const STATE_BYTES = 22;
const RecordKind = { entry: 1, state: 2, reset: 3 } as const;

/** Returns the name of a segment's file. */
export const segmentName = (segment: number): string => `wal-${String(segment).padStart(10, "0")}.log`;

export const segmentPath = (folder: string, segment: number): string => `${folder}/${segmentName(segment)}`;

/** Returns the error for a segment that can't be used; see `dataError`. */
export const segmentError = (folder: string, segment: number, offset: number, why: unknown): ConclaveError =>
  dataError(segmentPath(folder, segment), offset, why, DAMAGE_ADVICE);

/** Returns the numbers of the segments among the sorted names of a folder. */
export const segmentNumbers = (names: readonly string[]): number[] =>
  names.flatMap((name) => SEGMENT_NAME.exec(name)?.[1] ?? []).map(Number);

export function encodeSegmentHeader(salt: number, { segment, firstFrame, base, state }: SegmentHeader): Uint8Array {
  const rest = new ByteWriter(128).u53(segment).u53(firstFrame).u53(base.index).u53(base.term);
  if (state !== null) writeState(rest, state);
  const length = PREFIX_BYTES + rest.length + 4;
  const fields = new ByteWriter(length).raw(MAGIC).u32(FORMAT_VERSION).u32(length).raw(rest.finish()).finish();
  return new ByteWriter(length).raw(fields).u32(crc32(fields, salt)).finish();
}

/**
 * Returns the header and its length; null if the bytes do not start with a valid header of this log.
 *
 * @throws the error of `checkVersion`
 */
export function decodeSegmentHeader(salt: number, bytes: Uint8Array): { header: SegmentHeader; end: number } | null {
  if (bytes.byteLength < PREFIX_BYTES || MAGIC.some((byte, i) => bytes[i] !== byte)) return null;
  const prefix = new ByteReader(bytes.subarray(MAGIC.length, PREFIX_BYTES));
  const version = prefix.u32();
  const end = prefix.u32();
  if (end < PREFIX_BYTES + 4 || end > bytes.byteLength) return null;
  if (new ByteReader(bytes.subarray(end - 4, end)).u32() !== crc32(bytes.subarray(0, end - 4), salt)) return null;
  checkVersion(version, FORMAT_VERSION);
  const reader = new ByteReader(bytes.subarray(PREFIX_BYTES, end - 4));
  const segment = reader.u53();
  const firstFrame = reader.u53();
  const base = readEntryId(reader);
  const state = reader.remaining > 0 ? readState(reader) : null;
  return { header: { segment, firstFrame, base, state }, end };
}

/** Returns the size of a batch in the body of a frame. */
export function batchBytes({ reset, entries, state }: WalBatch): number {
  const resetBytes = reset === null ? 0 : RESET_BYTES;
  const stateBytes = state === null ? 0 : STATE_BYTES + utf8Length(state.votedFor ?? "");
  return entries.reduce((sum, { data }) => sum + ENTRY_BYTES + data.byteLength, resetBytes + stateBytes);
}

/** Encodes batches as one frame. This is the only copy of an entry's data on its way from the network to the disk. */
export function encodeFrame(salt: number, frame: number, batches: readonly WalBatch[]): Uint8Array {
  const length = batches.reduce((sum, batch) => sum + batchBytes(batch), 0);
  const writer = new ByteWriter(FRAME_HEADER_BYTES + length).raw(new Uint8Array(FRAME_HEADER_BYTES));
  for (const { reset, entries, state } of batches) {
    if (reset !== null) writer.u8(RecordKind.reset).u53(reset.index).u53(reset.term);
    for (const { index, term, kind, data } of entries) {
      writer.u8(RecordKind.entry).u8(kind).u53(index).u53(term).bytes(data);
    }
    if (state !== null) writeState(writer.u8(RecordKind.state), state);
  }
  const bytes = writer.finish();
  const bodyCrc = crc32(bytes.subarray(FRAME_HEADER_BYTES), salt);
  const fields = new ByteWriter(FRAME_HEADER_BYTES - 4).u32(length).u32(bodyCrc).u53(frame).finish();
  bytes.set(new ByteWriter(4).u32(crc32(fields, salt)).finish());
  bytes.set(fields, 4);
  return bytes;
}

/** A valid frame in the bytes of a segment. */
export interface WalFrame {
  readonly number: number;
  readonly offset: number;
  readonly body: Uint8Array;
  /** The offset after the frame. */
  readonly end: number;
}

/** Returns the frame header at `offset`; null if there is no valid one. */
function readFrameHeader(
  salt: number,
  bytes: Uint8Array,
  offset: number,
): { number: number; length: number; crc: number } | null {
  if (offset + FRAME_HEADER_BYTES > bytes.byteLength) return null;
  const fields = bytes.subarray(offset + 4, offset + FRAME_HEADER_BYTES);
  const reader = new ByteReader(bytes.subarray(offset, offset + FRAME_HEADER_BYTES));
  if (reader.u32() !== crc32(fields, salt)) return null;
  const length = reader.u32();
  const crc = reader.u32();
  return { length, crc, number: reader.u53() };
}

/** Returns how many more bytes are needed to read the whole frame at `offset`; 0 if no valid header is there. */
export function missingBytes(salt: number, bytes: Uint8Array, offset: number): number {
  const header = readFrameHeader(salt, bytes, offset);
  return header === null ? 0 : Math.max(0, offset + FRAME_HEADER_BYTES + header.length - bytes.byteLength);
}

/** Returns the frame at `offset`; null if it is incomplete or damaged. */
export function readFrame(salt: number, bytes: Uint8Array, offset: number): WalFrame | null {
  const header = readFrameHeader(salt, bytes, offset);
  if (header === null) return null;
  const start = offset + FRAME_HEADER_BYTES;
  const body = bytes.subarray(start, start + header.length);
  if (body.byteLength < header.length || crc32(body, salt) !== header.crc) return null;
  return { number: header.number, offset, body, end: start + header.length };
}

/** Whether a valid frame header with a higher number than `frame` follows somewhere after `offset`. */
export function hasLaterFrame(salt: number, bytes: Uint8Array, offset: number, frame: number): boolean {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const maxLater = frame + 1 + bytes.byteLength / FRAME_HEADER_BYTES;
  for (let at = offset + 1; at + FRAME_HEADER_BYTES <= bytes.byteLength; at++) {
    const later = view.getUint32(at + 12, true) + view.getUint32(at + 16, true) * 2 ** 32;
    if (later > frame && later <= maxLater && readFrameHeader(salt, bytes, at) !== null) return true;
  }
  return false;
}

/** Passes the records in the body of a frame to a handler. @throws RangeError, TypeError if the body is invalid */
export function decodeRecords(body: Uint8Array, handler: RecordHandler): void {
  const reader = new ByteReader(body);
  while (reader.remaining > 0) {
    const record = reader.u8();
    if (record === RecordKind.entry) {
      const kind = reader.u8();
      const { index, term } = readEntryId(reader);
      handler.entry({ index, term, kind, data: reader.bytes() });
    } else if (record === RecordKind.state) {
      handler.state(readState(reader));
    } else if (record === RecordKind.reset) {
      const { index, term } = readEntryId(reader);
      handler.reset(index, term);
    } else {
      throw new RangeError(`unknown record kind ${record}`);
    }
  }
}

/** Passes the records of a batch to a handler, as `decodeRecords` does after the batch was written. */
export function visitRecords({ reset, entries, state }: WalBatch, handler: RecordHandler): void {
  if (reset !== null) handler.reset(reset.index, reset.term);
  for (const entry of entries) handler.entry(entry);
  if (state !== null) handler.state(state);
}

function readEntryId(reader: ByteReader): EntryId {
  const index = reader.u53();
  return { index, term: reader.u53() };
}

const writeState = (writer: ByteWriter, { term, commitIndex, votedFor }: StoredState): ByteWriter =>
  writer
    .u53(term)
    .u53(commitIndex)
    .u8(votedFor === null ? 0 : 1)
    .text(votedFor ?? "");

function readState(reader: ByteReader): StoredState {
  const term = reader.u53();
  const commitIndex = reader.u53();
  const hasVote = reader.u8() === 1;
  const votedFor = reader.text();
  return { term, commitIndex, votedFor: hasVote ? votedFor : null };
}
