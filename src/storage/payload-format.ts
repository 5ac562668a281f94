/**
 * The format of payload files, and of the two kinds of chunks by which a snapshot refers to them. The format version of
 * the snapshot covers all three. A count is a number of variable length, see `ByteWriter.count`.
 *
 *     file     records, one after the other
 *     record   u32 CRC of the content, u32 length of the content, content
 *
 *     places   for each payload: count id, count length, u32 CRC, count number of its file, count offset of its record
 *     files    count of the missing payloads. Then for each file: count index, u32 tag, count size, count live bytes
 *
 * The first file of the list has the number 1. A payload with the number 0 is missing, because it was damaged.
 */

import { ByteReader, ByteWriter } from "../base/codec/bytes.ts";
import { crc32 } from "../base/codec/crc32.ts";
import { PayloadHandle } from "../base/codec/payload.ts";
import { checksumOf, checksumOfBytes } from "../base/codec/payload-checksum.ts";
import type { DiskFile } from "../base/environment.ts";
import { dataError } from "./files.ts";

export const RECORD_HEADER_BYTES = 8;
/** No payload is larger, so a record that claims more is damaged. */
const MAX_CONTENT_BYTES = 16 * 1024 * 1024;
/** The size of one read or write of a whole file. */
export const BUFFER_BYTES = 1024 * 1024;
/** The largest size of one payload's place in a chunk of places. */
export const MAX_PLACE_BYTES = 32;

/** A payload file, as a snapshot lists it. */
export interface PayloadFileInfo {
  readonly name: string;
  readonly bytes: number;
  /** The size of the records to which the snapshot refers. */
  readonly liveBytes: number;
}

/** The payloads of a snapshot. */
export interface PayloadList {
  readonly files: readonly PayloadFileInfo[];
  /** The number of payloads that are in no file, because they were damaged. */
  readonly missingPayloads: number;
}

export const NO_PAYLOADS: PayloadList = { files: [], missingPayloads: 0 };

/** Returns the size of the files. */
export const bytesOfFiles = (files: readonly PayloadFileInfo[]): number =>
  files.reduce((sum, { bytes }) => sum + bytes, 0);

const NAME = /^payloads-(\d{16})-([0-9a-f]{8})$/;

/**
 * Returns the name of a file. Files with the same name have the same content, on every node.
 *
 * @param index the index of the snapshot that has written the file
 * @param tag see `addToTag`
 */
export const payloadFileName = (index: number, tag: number): string =>
  `payloads-${String(index).padStart(16, "0")}-${tag.toString(16).padStart(8, "0")}`;

/** Returns the name of a file with the same index, but other records. */
export const withTag = (name: string, tag: number): string => payloadFileName(Number(NAME.exec(name)?.[1]), tag);

export const isPayloadFile = (name: string): boolean => NAME.test(name);

export const encodeRecordHeader = (payload: PayloadHandle): Uint8Array =>
  new ByteWriter(RECORD_HEADER_BYTES).u32(checksumOf(payload)).u32(payload.byteLength).finish();

/** Returns the tag of a file after one more record. It covers the id, because several jobs can have the same data. */
export const addToTag = (tag: number, payload: PayloadHandle): number =>
  crc32(new ByteWriter(16).u53(payload.id).u32(checksumOf(payload)).u32(payload.byteLength).finish(), tag);

export const recordBytesOf = ({ byteLength }: PayloadHandle): number => RECORD_HEADER_BYTES + byteLength;

/** The intact records at the start of some bytes. */
interface IntactRecords {
  readonly end: number;
  /** The number of bytes that would include the next record; null if that record is damaged. */
  readonly neededBytes: number | null;
}

export function checkRecords(bytes: Uint8Array): IntactRecords {
  const reader = new ByteReader(bytes);
  for (let end = 0; ; end = bytes.byteLength - reader.remaining) {
    if (reader.remaining < RECORD_HEADER_BYTES) return { end, neededBytes: end + RECORD_HEADER_BYTES };
    const checksum = reader.u32() | 0;
    const length = reader.u32();
    if (length === 0 || length > MAX_CONTENT_BYTES) return { end, neededBytes: null };
    if (length > reader.remaining) return { end, neededBytes: end + RECORD_HEADER_BYTES + length };
    if (checksumOfBytes(reader.raw(length)) !== checksum) return { end, neededBytes: null };
  }
}

/** The records of a payload file: all of a file on the disk, or a part of a backup. */
export interface RecordRange {
  readonly path: string;
  readonly start: number;
  readonly end: number;
}

/**
 * Reads and checks whole records: as many as fit in `maxBytes`, and at least one.
 *
 * @throws ConclaveError `DATA_CORRUPT` if the first record is damaged; or what the disk throws
 */
export async function readRecords(file: DiskFile, range: RecordRange, maxBytes: number): Promise<Uint8Array> {
  const { path, start, end } = range;
  for (let length = Math.min(maxBytes, end - start); ;) {
    const bytes = await file.read(start, length);
    const intact = checkRecords(bytes);
    if (intact.end > 0) return bytes.subarray(0, intact.end);
    if (bytes.byteLength < length) throw dataError(path, start, "the file is incomplete");
    if (intact.neededBytes === null || start + intact.neededBytes > end) {
      throw dataError(path, start, "the checksum of a payload does not match");
    }
    length = intact.neededBytes;
  }
}

/** Yields all records of a range, several at a time. @throws like `readRecords` */
export async function* scanRecords(file: DiskFile, range: RecordRange): AsyncGenerator<Uint8Array> {
  for (let { start } = range; start < range.end;) {
    const records = await readRecords(file, { ...range, start }, BUFFER_BYTES);
    start += records.byteLength;
    yield records;
  }
}

/** Where a snapshot has a payload. */
export interface PayloadPlace {
  readonly payload: PayloadHandle;
  /** The number of the file in the snapshot's list; 0 if the payload is missing. */
  readonly file: number;
  readonly offset: number;
}

export function encodePlaces(places: readonly PayloadPlace[]): Uint8Array {
  const writer = new ByteWriter(places.length * MAX_PLACE_BYTES);
  for (const { payload, file, offset } of places) {
    writer.count(payload.id).count(payload.byteLength).u32(checksumOf(payload)).count(file).count(offset);
  }
  return writer.finish();
}

/** @throws RangeError */
export function decodePlaces(content: Uint8Array, files: readonly PayloadFileInfo[]): PayloadHandle[] {
  const payloads: PayloadHandle[] = [];
  const reader = new ByteReader(content);
  // `Math.floor` makes V8 store a small integer. Without it, V8 allocates a heap number.
  const count = (): number => Math.floor(reader.count());
  while (reader.remaining > 0) {
    const id = count();
    const byteLength = count();
    const checksum = reader.u32() | 0;
    const number = count();
    const home = number === 0 ? null : files[number - 1]?.name;
    if (home === undefined) throw new RangeError(`the snapshot lists no payload file with the number ${number}`);
    payloads.push(new PayloadHandle(id, byteLength, home, count(), checksum));
  }
  return payloads;
}

export function encodePayloadList({ files, missingPayloads }: PayloadList): Uint8Array {
  const writer = new ByteWriter().count(missingPayloads);
  for (const { name, bytes, liveBytes } of files) {
    const [, index = "", tag = ""] = NAME.exec(name) ?? [];
    writer.count(Number(index)).u32(Number.parseInt(tag, 16)).count(bytes).count(liveBytes);
  }
  return writer.finish();
}

/** @throws RangeError */
export function decodePayloadList(content: Uint8Array): PayloadList {
  const reader = new ByteReader(content);
  const missingPayloads = reader.count();
  const files: PayloadFileInfo[] = [];
  while (reader.remaining > 0) {
    const name = payloadFileName(reader.count(), reader.u32());
    files.push({ name, bytes: reader.count(), liveBytes: reader.count() });
  }
  return { files, missingPayloads };
}
