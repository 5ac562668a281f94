/**
 * The format of a snapshot, on the disk and between nodes. It is a sequence of chunks: a header, the pieces of the state
 * machine's state with the places of its payloads, the list of its payload files if it has any, and an end.
 *
 * Numbers are little-endian; a u53 is a safe integer in 8 bytes.
 *
 *     chunk   u32 CRC of the rest of the chunk, u32 length of the content, u32 number of the chunk, u8 kind, content
 *
 *     content of each kind:
 *     header  1: 8 bytes "CONCSNAP", u32 format version, u53 index and u53 term of the last entry, configuration
 *     piece   2: a piece, or its last part
 *     part    3: a part of a piece that continues in the next chunk
 *     places  6: the payloads to which the following pieces refer, see `payload-format.ts`
 *     files   7: the payload files, see `payload-format.ts`
 *     end     4: u53 number of pieces, u53 their size, u32 CRC of the CRCs of all other chunks, u32 length of `files`
 *
 * Between nodes and in a backup, the payload files follow the end chunk, in the order of the list.
 *
 * The CRCs start from a salt that is the same on all members of a cluster. So a node rejects the snapshots of other clusters.
 *
 * In every version of this format, the first chunk has these fields, and its content starts with the same two.
 */

import { ByteReader, ByteWriter } from "../base/codec/bytes.ts";
import { crc32 } from "../base/codec/crc32.ts";
import { invalidArgument } from "../base/errors.ts";
import { checkVersion } from "./files.ts";
import { bytesOfFiles, decodePayloadList, NO_PAYLOADS, type PayloadList } from "./payload-format.ts";
import type { EntryId } from "./wal-format.ts";

const FORMAT_VERSION = 1;
const MAGIC = new TextEncoder().encode("CONCSNAP");
export const CHUNK_HEADER_BYTES = 13;
/** The largest content of a chunk. */
export const MAX_SNAPSHOT_CHUNK_BYTES = 256 * 1024;
const END_BYTES = 24;
export const END_CHUNK_BYTES = CHUNK_HEADER_BYTES + END_BYTES;

/** The last entry that a snapshot covers, and the configuration of the cluster at that entry. */
export interface SnapshotHeader extends EntryId {
  /** Encoded by the caller. */
  readonly configuration: Uint8Array;
}

export interface SnapshotInfo extends SnapshotHeader, PayloadList {
  /** The size of the file. */
  readonly bytes: number;
  /** The CRC in the end chunk. Two snapshots of a cluster with the same checksum are equal. */
  readonly checksum: number;
}

/** Returns the size of a snapshot with its payload files. */
export const totalBytesOf = ({ bytes, files }: Pick<SnapshotInfo, "bytes" | "files">): number =>
  bytes + bytesOfFiles(files);

export const ChunkKind = {
  header: 1,
  piece: 2,
  part: 3,
  end: 4,
  /** The header of a backup, before the snapshot's own: see `backup-file.ts`. */
  backup: 5,
  places: 6,
  files: 7,
} as const;
type ChunkKind = (typeof ChunkKind)[keyof typeof ChunkKind];

export interface Chunk {
  readonly number: number;
  readonly kind: ChunkKind;
  readonly content: Uint8Array;
  readonly crc: number;
}

/** The result of reading a chunk. */
export type ChunkResult =
  | { readonly type: "chunk"; readonly chunk: Chunk; readonly end: number }
  /** The chunk needs more bytes, at least up to `end`. */
  | { readonly type: "incomplete"; readonly end: number }
  | { readonly type: "damaged" };

/** The state of a reader after some of the chunks. */
export interface SnapshotProgress {
  readonly chunks: number;
  /** Null before the first chunk. */
  readonly header: SnapshotHeader | null;
  readonly pieces: number;
  readonly pieceBytes: number;
  readonly isWithinPiece: boolean;
  /** The CRC of the CRCs so far. */
  readonly checksum: number;
  /** The content of the chunk `files`, and its length. */
  readonly payloads: PayloadList;
  readonly listBytes: number;
  /** The content of the end chunk; null before it. */
  readonly end: Pick<SnapshotProgress, "pieces" | "pieceBytes" | "checksum" | "listBytes"> | null;
}

export const INITIAL_PROGRESS: SnapshotProgress = {
  chunks: 0,
  header: null,
  pieces: 0,
  pieceBytes: 0,
  isWithinPiece: false,
  checksum: 0,
  payloads: NO_PAYLOADS,
  listBytes: 0,
  end: null,
};

/** Appends a chunk to `writer`, and returns it. */
export function writeChunk(
  writer: ByteWriter,
  salt: number,
  { number, kind, content }: Pick<Chunk, "number" | "kind" | "content">,
): Chunk {
  const fields = new ByteWriter(CHUNK_HEADER_BYTES - 4).u32(content.byteLength).u32(number).u8(kind).finish();
  const crc = crc32(content, crc32(fields, salt));
  writer.u32(crc).raw(fields).raw(content);
  return { number, kind, content, crc };
}

/** Reads the chunk at `offset`. */
export function readChunk(salt: number, bytes: Uint8Array, offset: number): ChunkResult {
  const start = offset + CHUNK_HEADER_BYTES;
  if (start > bytes.byteLength) return { type: "incomplete", end: start };
  const fields = bytes.subarray(offset + 4, start);
  const reader = new ByteReader(bytes.subarray(offset, start));
  const crc = reader.u32();
  const length = reader.u32();
  const number = reader.u32();
  const kind = kindOf(reader.u8());
  if (kind === null || length > MAX_SNAPSHOT_CHUNK_BYTES) return { type: "damaged" };
  const end = start + length;
  if (end > bytes.byteLength) return { type: "incomplete", end };
  const content = bytes.subarray(start, end);
  if (crc32(content, crc32(fields, salt)) !== crc) return { type: "damaged" };
  return { type: "chunk", chunk: { number, kind, content, crc }, end };
}

const kindOf = (kind: number): ChunkKind | null => Object.values(ChunkKind).find((one) => one === kind) ?? null;

/** @throws ConclaveError `INVALID_ARGUMENT` if the configuration does not fit into a chunk */
export function encodeHeader({ index, term, configuration }: SnapshotHeader): Uint8Array {
  const content = new ByteWriter(64).raw(MAGIC).u32(FORMAT_VERSION).u53(index).u53(term).raw(configuration).finish();
  if (content.byteLength <= MAX_SNAPSHOT_CHUNK_BYTES) return content;
  throw invalidArgument(
    `The configuration has ${configuration.byteLength} bytes, too many for a snapshot. Remove members from the cluster.`,
  );
}

export const encodeEnd = ({ pieces, pieceBytes, checksum, listBytes }: SnapshotProgress): Uint8Array =>
  new ByteWriter(END_BYTES).u53(pieces).u53(pieceBytes).u32(checksum).u32(listBytes).finish();

/**
 * Adds the next chunk of a snapshot.
 *
 * @throws RangeError if this chunk can't come next, or as `checkVersion` does
 */
export function addChunk(progress: SnapshotProgress, chunk: Chunk): SnapshotProgress {
  const { number, kind, content } = chunk;
  const { chunks, header, isWithinPiece, end } = progress;
  if (number !== chunks) throw new RangeError(`expected chunk ${chunks}, found chunk ${number}`);
  if (end !== null) throw new RangeError("there is data after the end chunk");
  if (kind === ChunkKind.backup) throw new RangeError("unexpected header of a backup");
  if ((kind === ChunkKind.header) !== (header === null))
    throw new RangeError("the first chunk must be the only header");
  if (kind === ChunkKind.end && isWithinPiece) throw new RangeError("the last piece is incomplete");
  const next = { ...progress, chunks: chunks + 1 };
  if (kind === ChunkKind.end) return { ...next, end: decodeEnd(content) };
  const checksum = crc32(new ByteWriter(4).u32(chunk.crc).finish(), progress.checksum);
  if (kind === ChunkKind.header) return { ...next, checksum, header: decodeHeader(content) };
  if (kind === ChunkKind.places) return { ...next, checksum };
  if (kind === ChunkKind.files) {
    return { ...next, checksum, payloads: decodePayloadList(content), listBytes: content.byteLength };
  }
  const isWhole = kind === ChunkKind.piece;
  return {
    ...next,
    checksum,
    pieces: progress.pieces + (isWhole ? 1 : 0),
    pieceBytes: progress.pieceBytes + content.byteLength,
    isWithinPiece: !isWhole,
  };
}

/** Whether the end chunk matches the chunks before it. If not, the file mixes chunks of several snapshots. */
export const isConsistent = ({ end, pieces, pieceBytes, checksum }: SnapshotProgress): boolean =>
  end !== null && end.pieces === pieces && end.pieceBytes === pieceBytes && end.checksum === checksum;

function decodeHeader(content: Uint8Array): SnapshotHeader {
  const reader = new ByteReader(content);
  const magic = reader.raw(MAGIC.length);
  if (MAGIC.some((byte, i) => magic[i] !== byte)) throw new RangeError("this is not a snapshot");
  checkVersion(reader.u32(), FORMAT_VERSION);
  const index = reader.u53();
  const term = reader.u53();
  return { index, term, configuration: reader.raw(reader.remaining).slice() };
}

/** @throws RangeError */
export function decodeEnd(content: Uint8Array): NonNullable<SnapshotProgress["end"]> {
  const reader = new ByteReader(content);
  const pieces = reader.u53();
  const pieceBytes = reader.u53();
  const checksum = reader.u32();
  const listBytes = reader.u32();
  reader.end();
  return { pieces, pieceBytes, checksum, listBytes };
}
