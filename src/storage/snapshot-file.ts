/** Writes, reads and verifies one snapshot file, as a stream, so that the whole snapshot is never in memory. */

import { ByteWriter, joinBytes } from "../base/codec/bytes.ts";
import type { SnapshotPiece } from "../base/codec/payload.ts";
import type { Disk, DiskFile } from "../base/environment.ts";
import { dataError, openForReading, toDiskError, withFile } from "./files.ts";
import {
  decodePayloadList,
  decodePlaces,
  encodePayloadList,
  encodePlaces,
  MAX_PLACE_BYTES,
  NO_PAYLOADS,
  type PayloadFileInfo,
} from "./payload-format.ts";
import type { PayloadWriter } from "./payload-writer.ts";
import {
  addChunk,
  CHUNK_HEADER_BYTES,
  type Chunk,
  ChunkKind,
  decodeEnd,
  END_CHUNK_BYTES,
  encodeEnd,
  encodeHeader,
  INITIAL_PROGRESS,
  isConsistent,
  MAX_SNAPSHOT_CHUNK_BYTES,
  readChunk,
  type SnapshotHeader,
  type SnapshotInfo,
  type SnapshotProgress,
  writeChunk,
} from "./snapshot-format.ts";

/** The size of one read or write. */
const BUFFER_BYTES = 256 * 1024;

/** The state of a state machine, in pieces of any size. */
export type Pieces = Iterable<SnapshotPiece> | AsyncIterable<SnapshotPiece>;

/** A chunk of a file with its position, and the state of the reader after that chunk. */
export interface ScannedChunk {
  readonly chunk: Chunk;
  readonly offset: number;
  readonly end: number;
  readonly progress: SnapshotProgress;
}

/** Consecutive chunks of a file, to be sent to another node. */
export interface Chunks {
  readonly bytes: Uint8Array;
  /** The offset of the next chunk. */
  readonly next: number;
  /** Whether the file ends there. */
  readonly done: boolean;
}

export interface VerifiedSnapshot extends SnapshotInfo {
  readonly pieces: number;
}

/** Yields the bytes of a snapshot, and then returns its description. */
export type EncodedSnapshot = AsyncGenerator<Uint8Array, SnapshotInfo>;

/**
 * Writes a snapshot to an empty file, durably. Its payload files are durable before that. Throws what the disk and the
 * pieces throw.
 */
export async function writeSnapshot(
  file: DiskFile,
  ...snapshot: Parameters<typeof encodeSnapshot>
): Promise<SnapshotInfo> {
  const info = await consumeEncoded(encodeSnapshot(...snapshot), (bytes, offset) => file.write(offset, [bytes]));
  await file.sync();
  return info;
}

/** Passes all bytes of a snapshot to `write`. If that throws, the error also ends the iteration of the pieces. */
export async function consumeEncoded(
  encoded: EncodedSnapshot,
  write: (bytes: Uint8Array, offset: number) => unknown,
): Promise<SnapshotInfo> {
  for (let offset = 0; ;) {
    const step = await encoded.next();
    if (step.done === true) return step.value;
    try {
      await write(step.value, offset);
    } catch (error) {
      await encoded.throw(error);
    }
    offset += step.value.byteLength;
  }
}

/** @param payloads required if the pieces have handles */
export async function* encodeSnapshot(
  salt: number,
  header: SnapshotHeader,
  pieces: Pieces,
  maxChunkBytes = MAX_SNAPSHOT_CHUNK_BYTES,
  payloads?: Pick<PayloadWriter, "add" | "finish">,
): EncodedSnapshot {
  const partBytes = Math.min(maxChunkBytes, MAX_SNAPSHOT_CHUNK_BYTES);
  let progress = INITIAL_PROGRESS;
  let buffer = new ByteWriter(BUFFER_BYTES);
  let bytes = 0;
  const add = (kind: Chunk["kind"], content: Uint8Array): void => {
    progress = addChunk(progress, writeChunk(buffer, salt, { number: progress.chunks, kind, content }));
  };
  const takeBuffer = (): Uint8Array => {
    const full = buffer.finish();
    buffer = new ByteWriter(BUFFER_BYTES);
    bytes += full.byteLength;
    return full;
  };
  /** The buffer is taken before it would have to grow, because growing would copy it. */
  const isFullFor = ({ byteLength }: Uint8Array): boolean =>
    buffer.length > 0 && buffer.length + CHUNK_HEADER_BYTES + byteLength > BUFFER_BYTES;
  add(ChunkKind.header, encodeHeader(header));
  for await (const piece of pieces) {
    if (!(piece instanceof Uint8Array)) {
      if (payloads === undefined) throw new TypeError("a snapshot with payloads needs a writer for them");
      for (const places = await payloads.add(piece); places.length > 0;) {
        const content = encodePlaces(places.splice(0, Math.ceil(partBytes / MAX_PLACE_BYTES)));
        if (isFullFor(content)) yield takeBuffer();
        add(ChunkKind.places, content);
      }
      continue;
    }
    let rest = piece;
    while (rest.byteLength > partBytes) {
      add(ChunkKind.part, rest.subarray(0, partBytes));
      rest = rest.subarray(partBytes);
      yield takeBuffer();
    }
    if (isFullFor(rest)) yield takeBuffer();
    add(ChunkKind.piece, rest);
  }
  const list = (await payloads?.finish()) ?? NO_PAYLOADS;
  if (list.files.length + list.missingPayloads > 0) add(ChunkKind.files, encodePayloadList(list));
  add(ChunkKind.end, encodeEnd(progress));
  yield takeBuffer();
  return { ...header, ...list, configuration: header.configuration.slice(), bytes, checksum: progress.checksum };
}

/**
 * Reads only the first chunk of a file, the list of its payload files, and the last chunk.
 *
 * @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW`, `DISK_FAILED`
 */
export function readSnapshotInfo(disk: Disk, path: string, salt: number): Promise<SnapshotInfo> {
  return withFile(disk, path, async (file) => {
    const bytes = await file.size();
    const first = readChunk(salt, await file.read(0, CHUNK_HEADER_BYTES + MAX_SNAPSHOT_CHUNK_BYTES), 0);
    const header = first.type === "chunk" ? addChecked(path, 0, INITIAL_PROGRESS, first.chunk).header : null;
    if (header === null) throw dataError(path, 0, "the header is invalid");
    const endOffset = Math.max(bytes - END_CHUNK_BYTES, 0);
    const last = readChunk(salt, await file.read(endOffset, END_CHUNK_BYTES), 0);
    if (last.type !== "chunk" || last.chunk.kind !== ChunkKind.end || last.end !== END_CHUNK_BYTES) {
      throw dataError(path, endOffset, "the end is missing");
    }
    const { checksum, listBytes } = decodeEnd(last.chunk.content);
    if (listBytes === 0) return { ...header, ...NO_PAYLOADS, bytes, checksum };
    const listOffset = Math.max(endOffset - CHUNK_HEADER_BYTES - listBytes, 0);
    const list = readChunk(salt, await file.read(listOffset, endOffset - listOffset), 0);
    if (list.type !== "chunk" || list.chunk.kind !== ChunkKind.files) {
      throw dataError(path, listOffset, "the list of payload files is invalid");
    }
    return { ...header, ...decodePayloadList(list.chunk.content), bytes, checksum };
  });
}

/**
 * Reads a whole snapshot and checks every chunk. Does not check its payload files.
 *
 * @param start see `scanChunks`
 * @throws ConclaveError `DATA_CORRUPT` with the offset of the first invalid chunk, `DATA_TOO_NEW`, `DISK_FAILED`
 */
export function verifySnapshot(disk: Disk, path: string, salt: number, start = 0): Promise<VerifiedSnapshot> {
  return withFile(disk, path, async (file) => {
    let progress = INITIAL_PROGRESS;
    let bytes = start;
    for await (const scanned of scanChunks(file, path, salt, start)) ({ progress, end: bytes } = scanned);
    const { header, payloads, pieces, checksum } = progress;
    if (header === null) throw dataError(path, start, "the file is empty");
    return { ...header, ...payloads, bytes, checksum, pieces };
  });
}

/**
 * Returns the pieces that were written. The snapshot is complete and intact only if the iteration ends without an
 * error.
 *
 * @param files the payload files that the snapshot lists
 * @param start see `scanChunks`
 * @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW`, `DISK_FAILED`
 */
export async function* readSnapshot(
  disk: Disk,
  path: string,
  salt: number,
  files: readonly PayloadFileInfo[] = [],
  start = 0,
): AsyncGenerator<SnapshotPiece> {
  const file = await openForReading(disk, path);
  try {
    yield* piecesOfChunks(scanChunks(file, path, salt, start), files);
  } catch (error) {
    throw toDiskError(error, `${path} can't be read`);
  } finally {
    await file.close();
  }
}

/** Joins the chunks of a snapshot to its pieces. @param files the payload files that the snapshot lists */
export async function* piecesOfChunks(
  chunks: AsyncIterable<Pick<ScannedChunk, "chunk">>,
  files: readonly PayloadFileInfo[],
): AsyncGenerator<SnapshotPiece> {
  let parts: Uint8Array[] = [];
  for await (const { chunk } of chunks) {
    if (chunk.kind === ChunkKind.places) yield decodePlaces(chunk.content, files);
    if (chunk.kind === ChunkKind.part) parts.push(chunk.content);
    if (chunk.kind !== ChunkKind.piece) continue;
    yield joinBytes([...parts, chunk.content]);
    parts = [];
  }
}

/**
 * Reads whole chunks: as many as fit in `maxBytes`, and at least one.
 *
 * @param offset the offset of a chunk
 * @throws ConclaveError `DATA_CORRUPT` if a chunk is damaged, or if none starts at `offset`; `DISK_FAILED`
 */
export function readChunks(disk: Disk, path: string, salt: number, offset: number, maxBytes: number): Promise<Chunks> {
  return withFile(disk, path, async (file) => {
    const size = await file.size();
    let bytes = await file.read(offset, Math.max(maxBytes, CHUNK_HEADER_BYTES));
    let result = readChunk(salt, bytes, 0);
    if (result.type === "incomplete" && offset + result.end <= size) {
      bytes = await file.read(offset, result.end);
      result = readChunk(salt, bytes, 0);
    }
    let end = 0;
    let last: Chunk | null = null;
    for (; result.type !== "incomplete"; result = readChunk(salt, bytes, end)) {
      if (result.type === "damaged" || (last !== null && result.chunk.number !== last.number + 1)) {
        throw dataError(path, offset + end, "the checksum does not match");
      }
      last = result.chunk;
      end = result.end;
    }
    const next = offset + end;
    if (last === null || (last.kind === ChunkKind.end) !== (next === size)) {
      throw dataError(path, next, "the file is incomplete, or has data after the end chunk");
    }
    return { bytes: bytes.subarray(0, end), next, done: next === size };
  });
}

/**
 * Reads the chunks of a file one after the other, and checks that they make up a whole snapshot.
 *
 * @param start the offset of the snapshot in a backup, in which payload files follow it; 0 for a file of its own
 * @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW`, or what the disk throws
 */
export async function* scanChunks(file: DiskFile, path: string, salt: number, start = 0): AsyncGenerator<ScannedChunk> {
  const size = await file.size();
  let progress = INITIAL_PROGRESS;
  let at = start;
  let readBytes = BUFFER_BYTES;
  while (at < size) {
    const length = Math.min(readBytes, size - at);
    const bytes = await file.read(at, length);
    let offset = 0;
    let result = readChunk(salt, bytes, 0);
    for (; result.type === "chunk"; result = readChunk(salt, bytes, offset)) {
      progress = addChecked(path, at + offset, progress, result.chunk);
      yield { chunk: result.chunk, offset: at + offset, end: at + result.end, progress };
      if (start > 0 && progress.end !== null) return;
      offset = result.end;
    }
    if (result.type === "damaged") throw dataError(path, at + offset, "the checksum does not match");
    if (bytes.byteLength < length || (at + result.end > size && at + offset < size)) {
      throw dataError(path, at + offset, "the file is incomplete");
    }
    readBytes = Math.max(BUFFER_BYTES, result.end - offset);
    at += offset;
  }
  if (progress.end === null) throw dataError(path, at, "the end is missing");
}

/** @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW` */
function addChecked(path: string, offset: number, progress: SnapshotProgress, chunk: Chunk): SnapshotProgress {
  try {
    const next = addChunk(progress, chunk);
    if (next.end !== null && !isConsistent(next)) throw new RangeError("the file mixes several snapshots");
    return next;
  } catch (error) {
    throw dataError(path, offset, error);
  }
}
